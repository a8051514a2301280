/**
 * The history with which an aged seed's store begins: hundreds of revisions that are mostly compacted,
 * a trimmed Paxos log, a disk that was full, and a new disk for every member. The seed's checkers watch
 * all of it.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { type Prng, pickRandom } from "../../base/prng.ts";
import { KV_FORMAT } from "../../kv/schema.ts";
import type { WireRequest } from "../../wire/messages.ts";
import type { PaxosCheckers } from "../paxos/checkers.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import { runFor } from "../world/steer.ts";
import type { SyncFaults } from "./faults.ts";

const REVISIONS = 200;
const FULL_MS = 1_000;
const WRITE_MS = 50;
/** Each step of the history must succeed within this time. */
const STEP_MS = 120_000;

export type AgeingStore = {
  readonly cluster: PaxosCluster;
  readonly rng: Prng;
  readonly checkers: PaxosCheckers;
  readonly faults: SyncFaults;
  /** Has the clients send a few writes, and now and then has the leader erase old revisions. */
  write(): void;
};

/** Gives the store its revisions, and fills one disk meanwhile. Throws BrokenInvariant. */
export function ageStore(store: AgeingStore): void {
  const { cluster, rng } = store;
  const { world, nodeIds } = cluster;
  const stateNow = () => cluster.revisionsOf(cluster.leader() ?? pickRandom(rng, nodeIds))?.state;
  const upgrade = { kind: "kv.upgrade", readers: nodeIds, format: KV_FORMAT } as const;
  repeatUntil(store, "the store has no revisions", () => stateNow() !== undefined, upgrade);
  const revision = (stateNow()?.revision ?? 0) + REVISIONS;
  const { faults } = world.node(pickRandom(rng, nodeIds));
  const fullUntilMs = world.nowMs + FULL_MS;
  faults.full = true;
  repeatUntil(store, "time stands still", () => world.nowMs >= fullUntilMs);
  faults.full = false;
  repeatUntil(store, "too few writes succeed", () => (stateNow()?.revision ?? 0) >= revision);
  repeatUntil(store, "no revision is erased", () => (stateNow()?.swept ?? 0) >= REVISIONS / 2);
}

/** Gives each member in turn an empty disk, so that no founder's disk is left. Throws BrokenInvariant. */
export function replaceEveryMember(store: AgeingStore): void {
  const { cluster, checkers, faults } = store;
  const isWhole = (id: NodeId): boolean =>
    cluster.syncOf(id)?.requester.phase === "joined" &&
    checkers.appliedOn(id) >= (checkers.map?.version ?? 0);
  const awaitAll = (): void =>
    repeatUntil(store, "a member does not catch up", () => cluster.nodeIds.every(isWhole));
  for (const id of cluster.nodeIds) {
    awaitAll();
    faults.putDisk(id, null);
    const birth = cluster.birthOf(id);
    const isMember = (): boolean =>
      checkers.map?.members.some((member) => equalBytes(member.birth, birth)) === true;
    const change = { kind: "cluster.change", what: "replace", id, rank: 0, birth } as const;
    repeatUntil(store, `the new disk of ${id} is not admitted`, isMember, change);
  }
  awaitAll();
}

/** Repeats the request to the leader, or without one lets the clients write, until the condition holds. */
function repeatUntil(
  { cluster, write }: AgeingStore,
  failure: string,
  isMet: () => boolean,
  request?: WireRequest,
): void {
  const { world } = cluster;
  const isOver = (): boolean => world.violations.length > 0 || isMet();
  for (const endMs = world.nowMs + STEP_MS; !isOver(); runFor(world, WRITE_MS)) {
    if (world.nowMs > endMs) throw new BrokenInvariant(`L1 ${failure}`);
    const leader = cluster.leader();
    if (request === undefined) write();
    else if (leader !== null) cluster.request(leader, request);
  }
}
