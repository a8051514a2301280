/**
 * Checks the store sync invariants (I4 and I7 to I12) over a simulated cluster after every event
 * (docs/design/simulator.md). When a disk changes, it is compared with the same version on other
 * nodes. The checks trust only what is on disk and what was promised to others. I1 to I6 are in
 * `sim/paxos/checkers.ts`.
 */

import { compareBytes, equalBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { treeSnapshot } from "../../store/memory.ts";
import { type ByteTree, type TreeNode, treeCount, treeGet, treeIterate } from "../../store/tree.ts";
import { versionRangeOf } from "../../store/versions.ts";
import { lowestHeldVersion } from "../../sync/hold.ts";
import { hasTrimHold } from "../../sync/provider.ts";
import { type CursorRow, syncRows } from "../../sync/records.ts";
import type { SyncState, TrimHold } from "../../sync/state.ts";
import { mustAbstain } from "../../sync/sync.ts";
import { type DiskImage, DiskSnapshot } from "../world/disk.ts";

/** What the checkers inspect: a cluster of members, or one with a scripted Paxos. */
export type SyncClusterView = {
  readonly nodeIds: readonly NodeId[];
  diskOf(id: NodeId): DiskImage;
  /** The state of a node's daemon, or null where it is down. */
  syncOf(id: NodeId): SyncState | null;
  monotonicMs(id: NodeId): number;
  /** The time since the node was last paused. Its timers are late then, so its trim holds may outlive their leases. */
  sincePauseMs(id: NodeId): number;
  /** Whether the node may grant a hold against trimming: it is a settled leader with a majority's leases. */
  mayGrant(id: NodeId): boolean;
  /** The total time for which the node was suspended. */
  sleptMs(id: NodeId): number;
  /** The oldest Paxos version that remains after the latest chosen trim. */
  chosenFirst(): number;
  /** `replicated` as it was at a version, where that is known. */
  treeAt(version: number): ByteTree | undefined;
  /** Records the store that a serving node has at this version. */
  showTree(version: number, tree: ByteTree): void;
  /** How often a mark (a named trace event) has occurred. */
  markCount(name: string): number;
};

/** What a disk holds, read once per change. */
type OnDisk = {
  readonly disk: DiskImage;
  readonly last: number;
  readonly flagged: boolean;
  readonly floor: number;
  readonly row: CursorRow | null;
  /** The `replicated` database at the start of the running delta copy. */
  readonly found: ByteTree;
};

export class SyncCheckers {
  /** Set when a copy is corrupted on purpose, so that a failed verification is expected. */
  damaged = false;
  private readonly cluster: SyncClusterView;
  private readonly seen = new Map<NodeId, OnDisk>();
  /** When each hold against trimming was last granted or renewed. */
  private readonly renewed = new Map<TrimHold, number>();
  /** Cache of subtrees with equal rows. A version shares most of them with the previous one. */
  private readonly equal = new WeakMap<TreeNode, TreeNode>();

  constructor(cluster: SyncClusterView) {
    this.cluster = cluster;
  }

  /** The violated invariant, or null. */
  check(): string | null {
    const { cluster } = this;
    const first = cluster.chosenFirst();
    for (const id of cluster.nodeIds) {
      const disk = cluster.diskOf(id);
      const before = this.seen.get(id);
      if (disk !== before?.disk) {
        const now = readDisk(disk, id, before);
        this.seen.set(id, now);
        const wrong = this.checkDisk(now, before);
        if (wrong !== null) return `${wrong} (${id})`;
      }
      const state = cluster.syncOf(id);
      const wrong = state === null ? null : this.checkPromises(id, state, first);
      if (wrong !== null) return `${wrong} (${id})`;
    }
    return !this.damaged && cluster.markCount("sync.mismatch") + cluster.markCount("sync.alarm") > 0
      ? "I11 a verification failed and nothing was damaged"
      : null;
  }

  /** Forgets a node's earlier state, after its disk was lost or restored from an older copy. */
  diskReplaced(id: NodeId): void {
    this.seen.delete(id);
  }

  private checkDisk(now: OnDisk, before: OnDisk | undefined): string | null {
    const { replicated } = now.disk.dbs;
    if (
      before !== undefined &&
      before.disk.dbs.local === now.disk.dbs.local &&
      before.disk.dbs.replicated === replicated
    )
      return null;
    if (now.flagged) return this.checkCopy(replicated, now);
    if (before !== undefined && !before.flagged && now.last < before.last)
      return `I8 it had version ${before.last}, has ${now.last}, and no flag`;
    if (now.last < now.floor) return `I12 serves ${now.last}, below its floor ${now.floor}`;
    if (before !== undefined && replicated === before.disk.dbs.replicated && !before.flagged)
      return null;
    const want = this.cluster.treeAt(now.last);
    if (want === undefined) this.cluster.showTree(now.last, replicated);
    else if (!this.sameRows(replicated, want))
      return `I8 no flag, and its keys are not those of version ${now.last}`;
    return null;
  }

  private sameRows(a: ByteTree, b: ByteTree): boolean {
    if (a === b) return true;
    if (a === null || b === null || a.count !== b.count) return false;
    if (this.equal.get(a) === b) return true;
    const isAlike = treeCount(a.left) === treeCount(b.left) && equalBytes(a.key, b.key);
    const isSame = isAlike
      ? equalBytes(a.value, b.value) &&
        this.sameRows(a.left, b.left) &&
        this.sameRows(a.right, b.right)
      : sameIterators(treeIterate(a), treeIterate(b));
    if (isSame) this.equal.set(a, b);
    return isSame;
  }

  /** I9: the copied rows equal the snapshot's, and there are no others. */
  private checkCopy(replicated: ByteTree, { row, found }: OnDisk): string | null {
    // If the store is flagged but not yet copying, none of its rows will be trusted.
    if (row === null || this.damaged) return null;
    if (row.oldest !== row.version || row.position !== row.version)
      return this.checkMixture(replicated, row);
    const tree = this.cluster.treeAt(row.version);
    if (tree === undefined) return null;
    if (
      row.isDelta &&
      row.cursor !== null &&
      !sameIterators(treeIterate(replicated, row.cursor), treeIterate(found, row.cursor))
    )
      return `I9 behind the cursor: not the rows that were here before version ${row.version} was copied`;
    const has =
      row.isDelta && row.cursor !== null
        ? treeIterate(replicated, undefined, row.cursor)
        : treeIterate(replicated);
    const want = row.cursor === null ? treeIterate(tree) : treeIterate(tree, undefined, row.cursor);
    return sameIterators(has, want)
      ? null
      : `I9 up to chunk ${row.number}: not the rows of version ${row.version}`;
  }

  private checkMixture(replicated: ByteTree, row: CursorRow): string | null {
    const versions: ByteTree[] = [];
    for (let version = row.oldest; version <= Math.max(row.version, row.position); version++) {
      const tree = this.cluster.treeAt(version);
      if (tree === undefined) return null;
      versions.push(tree);
    }
    for (const [key, stored] of treeIterate(replicated)) {
      if (row.cursor !== null && compareBytes(key, row.cursor) >= 0)
        return "I9 a row at or behind the cursor";
      if (!versions.some((tree) => sameBytes(treeGet(tree, key), stored)))
        return `I9 ${key.toHex()} is of no version from ${row.oldest} on`;
    }
    return null;
  }

  /** Checks what a node's in-memory state promises to others against the disks. */
  private checkPromises(id: NodeId, state: SyncState, first: number): string | null {
    const monotonicMs = this.cluster.monotonicMs(id);
    const { flag } = state.requester;
    if (flag !== null && !mustAbstain(state)) return "I8 flagged, and it would vote";
    if (flag !== null && state.transfers.size > 0) return "I8 flagged, and it provides";
    for (const transfer of state.transfers.values()) {
      const row = this.seen.get(transfer.requester)?.row ?? null;
      // A newer snapshot may restart the chunk numbers. Until the requester is ready, `acked` refers to
      // the old snapshot.
      if (
        row !== null &&
        transfer.isReady &&
        transfer.acked > row.number &&
        equalBytes(row.transfer, transfer.id)
      )
        return `I10 chunk ${transfer.acked} is acknowledged, ${row.number} durable`;
      const last = this.seen.get(id)?.last ?? 0;
      if (last < transfer.floor) return `I12 provides ${last} to a floor of ${transfer.floor}`;
      const { phase, oldest, version, ack } = transfer;
      // The requester's own disk determines what it needs next, whatever the provider believes.
      const isBegun = row !== null && equalBytes(row.transfer, transfer.id);
      const needs =
        phase === "holding"
          ? (ack?.first ?? first)
          : (isBegun ? row.position : (oldest ?? version)) + 1;
      if (first > needs && hasTrimHold({ state, monotonicMs }, transfer))
        return `I7 trimmed to ${first}, a hold keeps ${needs}`;
    }
    for (const hold of state.holds.values()) {
      if (this.renewed.get(hold) === hold.renewedMs) continue;
      this.renewed.set(hold, hold.renewedMs);
      if (!this.cluster.mayGrant(id))
        return `I7 hold ${hold.name} was granted by a leader without a majority's leases`;
    }
    // A hold ends by a timer, which stands still during a suspend.
    const sleptMs = this.cluster.sleptMs(id);
    for (const hold of state.holds.values())
      if (
        monotonicMs - hold.renewedMs > (hold.leaseMs + sleptMs) * 1.05 &&
        this.cluster.sincePauseMs(id) > 100
      )
        return `I7 hold ${hold.name} was renewed ${monotonicMs - hold.renewedMs} ms ago`;
    if (
      state.holds.size === 0 &&
      state.leading !== null &&
      monotonicMs >= state.leading.waitUntilMs &&
      lowestHeldVersion(state, monotonicMs) !== null
    )
      return "I7 trimming is off, and nothing is held";
    return null;
  }
}

function readDisk(disk: DiskImage, id: NodeId, before: OnDisk | undefined): OnDisk {
  const snap = new DiskSnapshot(disk, id);
  const { last } = versionRangeOf(treeSnapshot(disk.dbs.replicated, id));
  const row = syncRows.cursor(snap);
  const isSame =
    before?.row?.isDelta === true &&
    row?.isDelta === true &&
    equalBytes(before.row.transfer, row.transfer) &&
    before.row.version === row.version;
  const found = isSame ? before.found : disk.dbs.replicated;
  return {
    disk,
    last,
    flagged: syncRows.flag(snap) !== null,
    floor: syncRows.floor(snap),
    row,
    found,
  };
}

function sameIterators(
  left: Iterator<readonly [Uint8Array, Uint8Array]>,
  right: Iterator<readonly [Uint8Array, Uint8Array]>,
): boolean {
  for (;;) {
    const [a, b] = [left.next(), right.next()];
    if (a.done === true || b.done === true) return a.done === b.done;
    if (!equalBytes(a.value[0], b.value[0]) || !equalBytes(a.value[1], b.value[1])) return false;
  }
}

const sameBytes = (a: Uint8Array | undefined, b: Uint8Array): boolean =>
  a !== undefined && equalBytes(a, b);
