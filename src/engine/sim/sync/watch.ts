/**
 * Runs the store sync checkers on a cluster of members. It records the store at each version, as
 * first seen on a serving node, and the first version left by each chosen trim. Only the newest
 * versions are remembered.
 */
import type { NodeId } from "../../base/ids.ts";
import { hasLeaseQuorum } from "../../paxos/core/leases.ts";
import { isLeaderReady } from "../../paxos/core/reads.ts";
import type { ByteTree } from "../../store/tree.ts";
import type { SyncState } from "../../sync/state.ts";
import type { PaxosCluster } from "../paxos/world.ts";
import type { DiskImage } from "../world/disk.ts";
import { SyncCheckers, type SyncClusterView } from "./checkers.ts";

const VERSIONS_MAX = 2_000;

class Watched implements SyncClusterView {
  private readonly cluster: PaxosCluster;
  private readonly trees = new Map<number, ByteTree>();
  constructor(cluster: PaxosCluster) {
    this.cluster = cluster;
  }
  get nodeIds(): readonly NodeId[] {
    return this.cluster.nodeIds;
  }
  diskOf(id: NodeId): DiskImage {
    return this.cluster.world.node(id).disk;
  }
  syncOf(id: NodeId): SyncState | null {
    return this.cluster.syncOf(id);
  }
  monotonicMs(id: NodeId): number {
    return this.cluster.monotonicMs(id);
  }
  sincePauseMs(id: NodeId): number {
    return this.cluster.world.sincePauseMs(id);
  }
  sleptMs(id: NodeId): number {
    return this.cluster.world.node(id).sleptMs;
  }

  mayGrant(id: NodeId): boolean {
    const state = this.cluster.stateOf(id);
    return state !== null && isLeaderReady(state) && hasLeaseQuorum(state, this.monotonicMs(id));
  }
  chosenFirst(): number {
    let first = 1;
    for (const id of this.nodeIds) first = Math.max(first, this.cluster.stateOf(id)?.first ?? 1);
    return first;
  }
  treeAt(version: number): ByteTree | undefined {
    return this.trees.get(version);
  }
  showTree(version: number, tree: ByteTree): void {
    this.trees.set(version, tree);
    this.trees.delete(version - VERSIONS_MAX);
  }
  markCount(name: string): number {
    return this.cluster.world.trace.marks.get(name) ?? 0;
  }
}

export const syncCheckersFor = (cluster: PaxosCluster): SyncCheckers =>
  new SyncCheckers(new Watched(cluster));
