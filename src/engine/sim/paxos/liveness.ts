/**
 * The client side of the liveness property L1 (docs/design/simulator.md): once faults have stopped
 * and a majority is connected, a write to any node succeeds within ten virtual seconds. A rejected
 * client retries.
 */
import type { NodeId } from "../../base/ids.ts";
import { runFor } from "../world/steer.ts";
import { kvPutRequest, type PaxosClients } from "./clients.ts";
import type { PaxosCall, PaxosCluster } from "./world.ts";

const PROGRESS_MS = 10_000;
const AGAIN_MS = 100;

/**
 * Describes a write that makes no progress. Null if all succeed, or if another invariant broke
 * meanwhile.
 */
export function findStuckWrite(
  { world }: Pick<PaxosCluster, "world">,
  clients: PaxosClients,
  ids: readonly NodeId[],
): string | null {
  const isBroken = (): boolean => world.violations.length > 0;
  for (const id of ids) {
    const endMs = world.nowMs + PROGRESS_MS;
    let call: PaxosCall | null = null;
    while (world.nowMs < endMs && !isBroken()) {
      call = clients.ask(id, kvPutRequest("live", clients.nextValue()));
      const request = call;
      runFor(world, endMs - world.nowMs, () => request.state !== "waiting" || isBroken());
      if (request.body?.kind === "kv.written") break;
      runFor(world, AGAIN_MS);
    }
    if (isBroken()) return null;
    if (call?.body?.kind !== "kv.written")
      return `L1 a write at ${id} did not go through within ${PROGRESS_MS / 1_000} s of a whole majority`;
  }
  return null;
}

/** Reports a node that was mistaken for an old copy. Call it at the end of a run that replaced no disk. */
export const checkNoFalseOldCopy = ({ world }: PaxosCluster): string | null =>
  world.trace.marks.has("paxos.old-copy")
    ? "I4 a disk that is no old copy was taken for one"
    : null;
