/**
 * The store as a subject of `whatif`: its sync, its writes, and the state of the nodes, which the
 * services on top of it share.
 */
import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { paxosBacklog } from "../../paxos/backlog.ts";
import type { PaxosCluster } from "../../sim/paxos/world.ts";
import { authoritativeStores, KvProbe } from "../../sim/probes/kv.ts";
import type { ScriptedPaxos } from "../../sim/sync/scripted.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { isPaused } from "../../sync/pause.ts";
import { PAXOS_DESIGN, SYNC_DESIGN } from "../steps/designs.ts";
import type { DesignProgress } from "../steps/progress.ts";
import { type Fact, factsOf, type NodeState } from "./facts.ts";
import { fateOf } from "./fates.ts";
import type { NodeWork, Subject } from "./subject.ts";

const REQUEST_STEP = 3;
const FLAG_OFF_STEP = 14;

export const clusterFact = factsOf("cluster");

export const isInQuorum = (paxos: PaxosCluster, id: NodeId): boolean =>
  ["following", "leading"].includes(paxos.stateOf(id)?.phase ?? "") && !paxos.world.node(id).paused;

const newestVersion = (paxos: PaxosCluster): number =>
  Math.max(...paxos.nodeIds.map((id) => paxos.stateOf(id)?.last ?? 0));

export const settledLeader = (paxos: PaxosCluster): NodeId | undefined =>
  paxos.nodeIds.find((id) => paxos.isSettledAt(id));

export function nodeState(paxos: PaxosCluster, id: NodeId): NodeState {
  if (!paxos.isUp(id)) return paxos.isCopying(id) ? "flagged" : "down";
  if (paxos.world.node(id).paused) return "paused";
  if (paxos.isCopying(id)) return "copying";
  if ((paxos.stateOf(id)?.last ?? 0) < newestVersion(paxos)) return "behind";
  return isInQuorum(paxos, id) ? "up" : "outside";
}

/** Whether every node that hears the leader has its versions. A laggard follows too. */
export const haveFollowersCaughtUp = (paxos: PaxosCluster): boolean =>
  paxos.nodeIds.every((id) => !isInQuorum(paxos, id) || nodeState(paxos, id) === "up");

export const clusterFacts = (paxos: PaxosCluster): Fact[] => [
  ...paxos.nodeIds.map((id) => clusterFact("node", id, nodeState(paxos, id))),
  clusterFact("leader", "store", settledLeader(paxos) ?? ""),
];

export function paxosRoles(paxos: PaxosCluster): ReturnType<Subject["roles"]> {
  const leader = paxos.leader();
  const follower = paxos.nodeIds.find((id) => paxos.stateOf(id)?.phase === "following");
  return { leader, master: leader, follower };
}

function keyFacts(paxos: ScriptedPaxos): Fact[] {
  const [store] = authoritativeStores(paxos);
  const isDecided = settledLeader(paxos) !== undefined;
  return [...paxos.written.byKey(paxos.world.nowMs)].map(([key, writes]) => {
    const row = store?.view.get(replicatedKeys.kv(utf8(key))) ?? null;
    const held = row && { content: row.value.toHex(), version: row.version };
    return factsOf("kv")("write", `key ${key}`, fateOf(writes, held, isDecided));
  });
}

function joinedFacts(paxos: PaxosCluster, progress: DesignProgress): Fact[] {
  const id = progress.cast.get("requester");
  if (id === undefined || nodeState(paxos, id) !== "up") return [];
  const hasCopy = progress.timeOf(FLAG_OFF_STEP) > progress.timeOf(REQUEST_STEP);
  return [clusterFact("joined", id, (hasCopy && progress.cast.get("provider")) || "")];
}

export const storeBacklog = (paxos: PaxosCluster): NodeWork[] =>
  paxos.nodeIds.flatMap((node) => {
    const state = paxos.isUp(node) ? paxos.stateOf(node) : null;
    const owed = state ? paxosBacklog(state, paxos.monotonicMs(node)) : [];
    return owed.map((work) => ({ node, work }));
  });

export const syncSubject = (paxos: ScriptedPaxos): Subject => ({
  design: {
    ...SYNC_DESIGN,
    // A node follows its leader before it has fetched the versions that were chosen during the copy.
    confirmLast(id) {
      const newest = newestVersion(paxos);
      return () => (paxos.stateOf(id)?.last ?? 0) >= newest;
    },
  },
  roles: () => paxosRoles(paxos),
  probes: () => [new KvProbe(paxos)],
  backlog: () => storeBacklog(paxos),
  repairs: () =>
    paxos.nodeIds.flatMap((id) => {
      const sync = paxos.isUp(id) ? paxos.syncOf(id) : null;
      return sync && isPaused(sync.requester) ? `sync resume ${id}` : [];
    }),
  work: (up, turn) => [
    ...up.flatMap((id) => [`kv put k ${turn} at=${id} start`, `kv get k at=${id} start`]),
    "paxos trim",
  ],
  isSettled({ cast }) {
    const id = cast.get("requester");
    const isSyncing = id !== undefined && paxos.isUp(id) && nodeState(paxos, id) !== "up";
    return !isSyncing && haveFollowersCaughtUp(paxos);
  },
  facts: (progress) => [
    ...clusterFacts(paxos),
    ...joinedFacts(paxos, progress),
    ...keyFacts(paxos),
  ],
  sumsUp: ({ kind, subject, value }, { cast }) =>
    subject === cast.get("requester") && (kind === "joined" || (kind === "node" && value !== "up")),
});

export const paxosSubject = (paxos: ScriptedPaxos): Subject => ({
  design: PAXOS_DESIGN,
  roles: () => paxosRoles(paxos),
  probes: () => [],
  work: () => [],
  isSettled: () => settledLeader(paxos) !== undefined,
  facts: () => clusterFacts(paxos),
  sumsUp: ({ kind }) => kind === "leader",
});
