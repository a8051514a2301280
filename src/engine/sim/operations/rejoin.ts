/**
 * A whole node that starts from settings on an empty directory (docs/design/founding.md). It asks the
 * running members in turn, and each decides by the real rules of admission.
 */
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sleep, waitAtMost } from "../../host/host.ts";
import { immediateTask, type Task } from "../../host/task.ts";
import { type Admitter, admitApplicant, getsLogKey } from "../../operations/join/admission.ts";
import { UNPROTECTED } from "../../operations/join/protection.ts";
import { attempt } from "../../operations/tasks.ts";
import { RELEASE_FORMAT } from "../../paxos/cluster/finalized.ts";
import { Founder, type FounderReport } from "../../paxos/cluster/founding.ts";
import { publicKeysOf } from "../../wire/identity.ts";
import { sha256OfText } from "../paxos/world.ts";
import { adminNodeOf } from "./admin-transport.ts";
import type { Operations } from "./operations.ts";
import type { RunningNode } from "./running-node.ts";

const ROUND_MS = 250;
const ADMISSION_MS = 15_000;

type Welcome = { readonly from: NodeId; readonly hasLogKey: boolean };

/** Requests admission from the members. Returns null if the node is stopped before one admits it. */
export function* requestAdmission(operations: Operations, id: NodeId): Task<Welcome | null> {
  const { paxos, log } = operations.services;
  const { world } = paxos;
  const birth = paxos.birthOf(id);
  const { crashCount } = world.node(id);
  const isWaiting = (): boolean =>
    world.node(id).crashCount === crashCount &&
    equalBytes(paxos.birthOf(id), birth) &&
    !paxos.isUp(id);
  const applicant = {
    id,
    birth,
    ...publicKeysOf(sha256OfText(birth.toHex())),
    address: addressOf(id),
    release: RELEASE_FORMAT,
    protection: UNPROTECTED,
  };
  const newcomer = new Founder(id, birth.toHex(), "");
  const askBack = (): FounderReport =>
    isWaiting() ? newcomer.report() : { kind: "silent", detail: "does not answer" };
  while (isWaiting()) {
    yield* sleep(operations.operator, ROUND_MS, "round");
    for (const from of paxos.nodeIds) {
      const member = operations.nodeAt(from);
      if (!isWaiting() || member?.reachOf(id) !== "absent") continue;
      const admitter = admitterOf(member, askBack);
      const answer = member.start("admission", attempt(admitApplicant(admitter, applicant)));
      const isAnswered = yield* waitAtMost(operations.operator, ADMISSION_MS, answer);
      if (!isAnswered || answer.result() instanceof EngineError || !isWaiting()) continue;
      return {
        from,
        hasLogKey: getsLogKey(admitter, { name: id, votes: true }, log.config(from).failover),
      };
    }
  }
  return null;
}

function addressOf(id: string): { peer: string; log: string; admin: string } {
  const { admin } = adminNodeOf(id);
  return { peer: admin, log: admin, admin };
}

function admitterOf(
  { self, replica, services: { log }, mark, ask }: RunningNode,
  askBack: () => FounderReport,
): Admitter {
  return {
    name: self,
    map: replica.map,
    row: (key) => replica.chosen((view) => view.get(key)?.value ?? null),
    listed: addressOf,
    isFounder: false,
    isPrimary: (id) => log.config(self).primary === id,
    hasLogKey: () => log.keyHolders.has(self),
    protections: () => [],
    mark: (name, text) => mark(name, text ?? name),
    ask,
    askBack: () => immediateTask(askBack),
    // Nothing needs preparing, since the node is a member and has its roles.
    makeRoom: () => immediateTask(() => {}),
  };
}
