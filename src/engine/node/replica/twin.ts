/**
 * Detects another process running as this node. If a directory is copied and both copies are
 * started, peers reach only one of them, and the other disk misses what that one acknowledged.
 * Before listening, this process connects to the node's advertised address: anything that proves
 * the node's key there is a twin. Finding none proves nothing, as a twin may be unreachable.
 */
import { EngineError } from "../../base/errors.ts";
import type { MemberConfig, NodeConfig } from "../../config/config.ts";
import { endpointText } from "../../os/endpoint.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import { callOnce } from "../link/link.ts";
import { identityOf, linkAddressOf } from "../link/member-links.ts";
import { probeRequestOf } from "./replica.ts";

/** The timeout of the probe for a duplicate process. It is short, since it can delay every start. */
const TWIN_MS = 1_000;

/** Throws NODE_RUNNING if another process already runs as this node. */
export async function rejectDuplicateNode(node: NodeConfig): Promise<void> {
  const { self, dir } = node;
  if (self.peer.port === 0 || (await probeMember(node, self, TWIN_MS)) !== null) return;
  const twin = `${self.name} is already running at ${endpointText(self.peer)}, with the identity in ${dir}`;
  throw new EngineError(
    "NODE_RUNNING",
    `${twin}: if that is another directory, one of them is a copy, and only one may ever run`,
    {
      hint: `leave the node that runs alone, and move ${dir} aside. On a cloned machine, then start its own node on an empty directory, as \`sudo cairn node install --name NAME\` does`,
    },
  );
}

/** Sends one request to a member on a new link. Returns the reply or the error, such as TIMEOUT. */
export function callMemberOnce(
  node: NodeConfig,
  member: MemberConfig,
  body: WireRequest,
  withinMs: number,
): Promise<Answer | EngineError> {
  return callOnce(linkAddressOf(identityOf(node), member), body, withinMs);
}

/** Probes a member. Returns null if it replies, and otherwise the reason why it did not. */
export async function probeMember(
  node: NodeConfig,
  member: MemberConfig,
  withinMs: number,
  onAnswer: (answer: Answer) => void = () => {},
): Promise<string | null> {
  const answer = await callMemberOnce(node, member, probeRequestOf(node), withinMs);
  if (answer instanceof EngineError) return answer.message;
  onAnswer(answer);
  return null;
}
