/**
 * Sends an operator action to running nodes: a POST to an admin port, answered by one object. If it
 * is not known which node can perform it, they are tried in turn. The next is tried only if the
 * last one certainly did nothing.
 */

import type { ErrorCode } from "../base/errors.ts";
import { fetchNode } from "../node/http/fetch-node.ts";
import { askInTurn, brokenOff, SENT_ONCE, statusError } from "./ask-in-turn.ts";
import { type ClientCluster, type ClientNode, patienceFor } from "./cluster.ts";
import { boundedBody, type Fields, parseObject, toldError } from "./http-answer.ts";

/** An answer says what was done, in a few fields. */
const ANSWER_BYTES_MAX = 64 * 1_024;

/** Errors after which the node certainly did nothing, so another may be tried. */
const TRY_NEXT: readonly ErrorCode[] = ["PAXOS_NO_QUORUM", "NOT_READY", "UNAVAILABLE"];

/** Throws the node's error, or PAXOS_OUTCOME_UNKNOWN if the operation may have happened. */
export async function postNode(
  node: ClientNode,
  path: string,
  body: object,
  timeoutMs: number,
  { method = "POST", bytesMax = ANSWER_BYTES_MAX } = {},
): Promise<Fields> {
  const headers = { ...patienceFor(node, timeoutMs), "content-type": "application/json" };
  const at = `${node.id} at ${node.admin}`;
  let answer: Response;
  let bytes: Uint8Array;
  try {
    answer = await fetchNode(`${node.admin}${path}`, {
      method,
      headers,
      body: method === "POST" ? JSON.stringify(body) : null,
      signal: AbortSignal.timeout(timeoutMs),
      redirect: "error",
      ...SENT_ONCE,
    });
    bytes = await boundedBody(answer, at, bytesMax);
  } catch (cause) {
    throw brokenOff(at, "POST", cause);
  }
  const said = parseObject(bytes);
  const told = toldError(said);
  if (told !== null) throw told;
  if (!answer.ok || said === null) throw statusError(at, method, answer.status);
  return said;
}

/** Posts to each node in turn until one carries it out. */
export const postCluster = (
  cluster: ClientCluster,
  path: string,
  body: object,
  timeoutMs: number,
): Promise<Fields> =>
  askInTurn(cluster, {
    timeoutMs,
    tryNext: TRY_NEXT,
    ask: (node, leftMs) => postNode(node, path, body, leftMs),
  });
