/**
 * The faults of a real cluster that lie outside its rows and files: broken links, and witnesses that
 * fail (docs/design/capture.md). It also finds out which findings of the real cluster its world lacks.
 */
import { type NodeImage, withoutPrivateKeys } from "../../assembly/image.ts";
import { EngineError } from "../../base/errors.ts";
import { readWitnessFile } from "../../log/merge/publish/witness-file.ts";
import type { WitnessCounts } from "../../sim/log/witnesses.ts";
import type { MergeCluster } from "../../sim/log/world.ts";
import { worldFindingSummaries } from "../../sim/operations/assessment.ts";
import type { Operations } from "../../sim/operations/operations.ts";
import { runFor } from "../../sim/world/steer.ts";
import type { RealStore } from "./store.ts";

/** After this time the nodes have a leader, and have noticed their links and disks. */
const SETTLE_MS = 5_000;

type Parts = { readonly paxos: RealStore; readonly operations: Operations };

/** Runs a throwaway world, and returns the real cluster's findings that it does not reproduce. */
export function findUnreproduced({ paxos, operations }: Parts, gists: readonly string[]): string[] {
  try {
    paxos.world.trace.recording = false;
    runFor(paxos.world, SETTLE_MS);
    const found = worldFindingSummaries(operations);
    return gists.filter((gist) => !found.includes(gist));
  } catch (error) {
    if (error instanceof EngineError) return [...gists];
    throw error;
  }
}

/** Lists the real cluster's findings that the simulation lacks. Pass null for a capture that recorded none. */
export function unreproducedLines(unreproduced: readonly string[] | null): string[] {
  if (unreproduced === null)
    return [
      "this capture is of release 0.4.0, which recorded no faults of links, data disks and witnesses",
    ];
  return unreproduced.map((gist) => `not reproduced from the real cluster: ${gist}`);
}

export function injectImageFaults(
  { world, nodeIds }: RealStore,
  nodes: readonly NodeImage[],
): void {
  for (const { id, unreached } of nodes)
    for (const to of nodeIds) if (unreached.includes(to)) world.network.blockCalls(id, to);
}

/** Whether each witness failed when the primary last asked it, and whether that held back a checkpoint. */
function lastHeard(paxos: RealStore): { areFailing: boolean[]; isWithheld: boolean } {
  const { merge } = paxos.real.newest;
  const { witnesses, withheld } = readWitnessFile(
    paxos.snapOf(merge.primary),
    withoutPrivateKeys(merge),
  );
  return {
    areFailing: witnesses.map(({ error }) => error !== null),
    isWithheld: withheld !== null,
  };
}

/**
 * The world has witnesses only if some of the real ones fail. An image has no policy, so the quorum
 * is the largest that the working ones meet, or one more if they did not meet the real one.
 */
export function inferWitnesses(paxos: RealStore): { readonly witnesses?: WitnessCounts } {
  const { areFailing, isWithheld } = lastHeard(paxos);
  const workingCount = areFailing.filter((isFailing) => !isFailing).length;
  const needed = isWithheld ? workingCount + 1 : workingCount;
  const hasWitnessName = paxos.nodeIds.some((id) => /^w\d+$/.test(id));
  if (workingCount === areFailing.length || needed === 0 || hasWitnessName) return {};
  return { witnesses: { count: areFailing.length, needed } };
}

export function startWorkingWitnesses(paxos: RealStore, { witnesses }: MergeCluster): void {
  const { areFailing } = lastHeard(paxos);
  for (const [at, id] of witnesses?.ids.entries() ?? [])
    if (areFailing[at] === false) paxos.world.startNode(id);
}

/** Describes the real faults that the world reproduces, for its opening status. */
export function faultLines(
  { world, nodeIds, real }: RealStore,
  { witnesses }: MergeCluster,
): string[] {
  const links = nodeIds.flatMap((from) => {
    const blocked = nodeIds.filter((to) => world.network.areCallsBlocked(from, to));
    return blocked.length === 0
      ? []
      : `${from} cannot reach ${blocked.join(", ")}; \`heal\` repairs the links`;
  });
  const disks = nodeIds.flatMap((id) =>
    (real.byId.get(id)?.disks ?? [])
      .filter(({ state }) => !["ok", "empty", "emptying"].includes(state))
      .map(({ dir, state }) => `the disk ${dir} of node ${id} is ${state}`),
  );
  const failing = (witnesses?.ids ?? [])
    .filter((id) => world.runningOn(id).length === 0)
    .map((id) => `the witness ${id} fails; \`start ${id}\` repairs it`);
  return [...links, ...disks, ...failing].map((text) => `as in the real cluster: ${text}`);
}
