/**
 * Checks the Paxos invariants I1 to I6 over a simulated cluster after every event
 * (docs/design/simulator.md). A node is reread only if its disk or newest version changed. The
 * oracle is deliberately naive: one list of batches by version, and one key map folded from it. It
 * trusts nothing that a node reports about itself.
 */

import { equalBytes, toHex } from "../../base/bytes.ts";
import type { Op, WriteBatch } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import { type Ballot, ballotText, compareBallots, NO_BALLOT } from "../../paxos/ballot.ts";
import {
  type ClusterMap,
  initialMap,
  majorityOf,
  mapInBatch,
} from "../../paxos/cluster/cluster-map.ts";
import { hasLeaseQuorum } from "../../paxos/core/leases.ts";
import { isLeaderReady } from "../../paxos/core/reads.ts";
import type { PaxosEntry } from "../../paxos/core/state.ts";
import {
  paxosEntry,
  readAccepted,
  type StoredAccepted,
  storedAccepted,
  storedVote,
} from "../../paxos/records.ts";
import type { PaxosState } from "../../paxos/state.ts";
import { acceptsKeys } from "../../store/keys.ts";
import { treeIterate } from "../../store/tree.ts";
import { decodeStored, keyText } from "../../store/value.ts";
import { batchHash, batchOf, replicatedOf, versionsIn } from "../../store/versions.ts";
import { hasSyncFlag, syncRows } from "../../sync/records.ts";
import { monotonicMsOf } from "../world/clocks.ts";
import { type DiskImage, DiskSnapshot } from "../world/disk.ts";
import { DAEMON } from "../world/process.ts";
import type { PaxosCluster } from "./world.ts";

/** A chosen version, which must never change. */
type Chosen = {
  readonly hash: Uint8Array;
  readonly ops: WriteBatch;
  readonly by: NodeId;
  /** The ballot under which the version was first seen to be chosen. */
  readonly ballot: Ballot;
};
/** A node's state as of the checker's last look at it. */
type Seen = {
  disk: DiskImage | null;
  last: number;
  epoch: number;
  promised: Ballot;
  first: number;
  applied: number;
  /** The node's store is being replaced: `sync/synchronizing` is on disk. */
  isFlagged: boolean;
  leading: PaxosState["leading"];
  process: number;
  /** The daemon's state as of this event; null if it is down. */
  state: PaxosState | null;
  /** Accepted entries on disk, by version. */
  accepted: Map<number, Ballot>;
};

const NOTHING: Seen = {
  disk: null,
  last: 0,
  epoch: 0,
  promised: NO_BALLOT,
  first: 1,
  applied: 0,
  isFlagged: false,
  leading: null,
  process: 0,
  state: null,
  accepted: new Map(),
};

export class PaxosCheckers {
  /** The chosen batches by version. Index 0 is unused. */
  readonly chosen: (Chosen | undefined)[] = [];
  /** The newest version acknowledged to a client. */
  acknowledged = 0;
  /** The maps of members that were chosen, oldest first. */
  private readonly maps: ClusterMap[] = [];
  /** Called for each new version, to check client histories. */
  onChosen: ((version: number, ops: WriteBatch) => string | null) | null = null;
  private readonly cluster: PaxosCluster;
  private readonly seen = new Map<NodeId, Seen>();
  /**
   * Batches, by node and hash, that were on a disk that was lost before the client was answered.
   */
  private readonly heldBefore = new Set<string>();
  private readonly leaders = new Map<number, NodeId>();
  /** Values of every key after each version that touched it, oldest first. */
  private readonly keys = new Map<
    string,
    { readonly version: number; readonly value: Uint8Array | null }[]
  >();
  /**
   * Decoded votes by their immutable stored form, since each new vote rescans hundreds on the disk.
   */
  private readonly decodedVotes = new WeakMap<Uint8Array, StoredAccepted>();

  constructor(cluster: PaxosCluster) {
    this.cluster = cluster;
    for (const id of cluster.nodeIds) this.seen.set(id, { ...NOTHING, accepted: new Map() });
  }

  /** The violated invariant, or null. */
  check(): string | null {
    for (const id of this.cluster.nodeIds) {
      const wrong = this.checkNode(id, this.seen.get(id) as Seen);
      if (wrong !== null) return wrong;
    }
    return this.checkNoRivalLeader();
  }

  /**
   * I13: while a leader may still read on its leases, no node leads under a newer ballot, since
   * that one could have acknowledged a write.
   */
  private checkNoRivalLeader(): string | null {
    let newest: { readonly id: NodeId; readonly ballot: Ballot } | null = null;
    const others: NodeId[] = [];
    for (const id of this.cluster.nodeIds) {
      const leading = this.seen.get(id)?.state?.leading;
      if (!leading) continue;
      if (newest === null || compareBallots(leading.ballot, newest.ballot) > 0) {
        if (newest !== null) others.push(newest.id);
        newest = { id, ballot: leading.ballot };
      } else others.push(id);
    }
    for (const id of others) {
      const state = this.seen.get(id)?.state;
      const { nowMs } = this.cluster.world;
      if (
        state &&
        isLeaderReady(state) &&
        hasLeaseQuorum(state, monotonicMsOf(this.cluster.world.node(id), nowMs))
      )
        return `I13 ${id} may still read on its leases, and ${newest?.id} leads under ${ballotText(newest?.ballot ?? NO_BALLOT)}`;
    }
    return null;
  }

  /** The newest version that is known to be chosen. */
  get newest(): number {
    return this.chosen.length - 1;
  }

  /** The newest map of members that was chosen. */
  get map(): ClusterMap | null {
    return this.maps.at(-1) ?? null;
  }

  /** The cluster map of the latest membership change, or null if there has been none. */
  get change(): ClusterMap | null {
    return this.maps.length > 1 ? this.map : null;
  }

  /** The map that decided a version. A change takes effect from the next version on. */
  private mapFor(version: number): ClusterMap {
    return this.maps.findLast((map) => map.version < version) ?? initialMap(this.cluster.members);
  }

  /** The newest version on a node's disk. */
  appliedOn(id: NodeId): number {
    return versionsIn(this.cluster.snapOf(id)).last;
  }

  /** A key's value as of a Paxos version, with the version that wrote it. */
  valueAt(
    key: Uint8Array,
    version: number,
  ): { readonly version: number; readonly value: Uint8Array | null } {
    const writes = this.keys.get(toHex(key)) ?? [];
    for (let at = writes.length - 1; at >= 0; at--) {
      const found = writes[at];
      if (found !== undefined && found.version <= version) return found;
    }
    return { version: 0, value: null };
  }

  /** I2: a version acknowledged to a client is on the disks of a majority. */
  checkAcknowledged(version: number): string | null {
    if (version <= this.acknowledged) return null;
    this.acknowledged = version;
    const map = this.mapFor(version);
    const holders = map.members
      .filter(
        ({ id, birth }) => equalBytes(birth, this.cluster.birthOf(id)) && this.holds(id, version),
      )
      .map(({ id }) => id);
    const hash = toHex(this.chosen[version]?.hash ?? new Uint8Array(0));
    const lost = map.members.filter(
      ({ id }) => !holders.includes(id) && this.heldBefore.has(`${id} ${hash}`),
    );
    const wanted = majorityOf(map);
    return holders.length + lost.length >= wanted
      ? null
      : `I2 version ${version} was acknowledged and is on ${holders.join(", ") || "no disk"} only`;
  }

  private holds(id: NodeId, version: number): boolean {
    const snap = this.cluster.snapOf(id);
    // The sync flag alone removes nothing: the store stays complete until its rows are cleared.
    if (versionsIn(snap).last >= version && syncRows.flag(snap)?.isCleared !== true) return true;
    const wanted = this.chosen[version]?.hash;
    const row = snap.get("accepts", acceptsKeys.accepted(version));
    return (
      wanted !== undefined &&
      row !== undefined &&
      equalBytes(batchHash(readAccepted(acceptsKeys.accepted(version), row).batch), wanted)
    );
  }

  // ── one node ─────────────────────────────────────────────────────────────────────────────────────────────────────

  private checkNode(id: NodeId, seen: Seen): string | null {
    const node = this.cluster.world.node(id);
    const process = node.running.get(DAEMON) ?? 0;
    if (process !== seen.process) {
      const wrong = this.ended(id, seen.process);
      if (wrong !== null) return wrong;
      Object.assign(seen, { process, last: 0, leading: null });
    }
    const state = this.cluster.stateOf(id);
    seen.state = state;
    if (node.disk !== seen.disk) seen.isFlagged = hasSyncFlag(this.cluster.snapOf(id));
    if (state?.phase === "syncing" || seen.isFlagged) return this.checkFlagged(id, seen);
    if (state !== null && state.last !== seen.last) {
      const wrong = this.checkHistory(id, state, seen);
      if (wrong !== null) return wrong;
    }
    if (state !== null && state.leading !== seen.leading) {
      seen.leading = state.leading;
      const wrong = this.checkLeader(id, state);
      if (wrong !== null) return wrong;
    }
    if (node.disk === seen.disk) return null;
    const before = seen.disk;
    seen.disk = node.disk;
    const snap = new DiskSnapshot(node.disk, id);
    return (
      (before?.dbs.accepts === node.disk.dbs.accepts ? null : this.checkVotes(id, snap, seen)) ??
      this.checkApplied(id, before, snap, seen)
    );
  }

  /**
   * While a store is being replaced, only the node's promises are checked. The store is compared in
   * full once the flag is cleared.
   */
  private checkFlagged(id: NodeId, seen: Seen): string | null {
    const { disk } = this.cluster.world.node(id);
    seen.last = 0;
    if (disk === seen.disk) return null;
    const before = seen.disk;
    Object.assign(seen, { disk, first: 1, applied: 0 });
    return before?.dbs.accepts === disk.dbs.accepts
      ? null
      : this.checkVotes(id, new DiskSnapshot(disk, id), seen);
  }

  private ended(id: NodeId, process: number): string | null {
    const end = this.cluster.world.processes.get(process)?.end;
    return end?.kind === "halted" && end.code !== "STORE_SYNC_FAILED"
      ? `I1 ${id} halted with ${end.code}: ${end.detail}`
      : null;
  }

  /** I1 and I5: every node that holds a version as chosen holds the same batch, and each follows the one before. */
  private checkHistory(id: NodeId, state: PaxosState, seen: Seen): string | null {
    if (state.last < seen.last)
      return `I5 ${id} went back from version ${seen.last} to ${state.last}`;
    for (const { version, ballot, batch } of state.applying.unapplied) {
      if (version <= seen.last) continue;
      const wrong = this.agree(id, paxosEntry(version, ballot, batch));
      if (wrong !== null) return wrong;
    }
    seen.last = state.last;
    const known = this.chosen[state.last];
    if (state.last > 0 && known !== undefined && !equalBytes(known.hash, state.lastHash))
      return `I1 version ${state.last} is ${toHex(state.lastHash).slice(0, 12)} on ${id} and ${toHex(known.hash).slice(0, 12)} on ${known.by}`;
    return null;
  }

  private agree(id: NodeId, entry: PaxosEntry): string | null {
    const { version, hash, ops } = entry;
    const known = this.chosen[version];
    if (known !== undefined)
      return equalBytes(known.hash, hash)
        ? null
        : `I1 version ${version} is ${toHex(hash).slice(0, 12)} on ${id} and ${toHex(known.hash).slice(0, 12)} on ${known.by}`;
    if (version > 1 && this.chosen[version - 1] === undefined)
      return `I5 version ${version} is chosen before ${version - 1}`;
    const map = mapInBatch(ops);
    if (map !== null) this.maps.push(map);
    this.chosen[version] = { hash, ops, by: id, ballot: entry.ballot };
    return this.fold(version, ops) ?? this.onChosen?.(version, ops) ?? null;
  }

  /** Applies a version to the checker's model of the keys, and checks that it writes no key twice (I6). */
  private fold(version: number, ops: WriteBatch): string | null {
    const written = new Set<string>();
    for (const op of ops) {
      if (op.op === "delRange") {
        this.foldRange(version, op);
        continue;
      }
      const key = toHex(op.key);
      // An S3 command sees the earlier ones of its version, and may replace their rows.
      if (written.has(key) && !keyText(op.key).startsWith("table/"))
        return `I6 version ${version} writes ${keyText(op.key)} twice`;
      written.add(key);
      const writes = this.keys.get(key) ?? [];
      if (writes.length === 0) this.keys.set(key, writes);
      writes.push({ version, value: op.op === "put" ? op.value : null });
    }
    return null;
  }

  private foldRange(version: number, { key, end }: Extract<Op, { op: "delRange" }>): void {
    const [from, to] = [toHex(key), toHex(end)]; // hex sorts like the bytes
    for (const [name, writes] of this.keys)
      if (from <= name && name < to) writes.push({ version, value: null });
  }

  /** Checks that an epoch has one leader (I3), which has every acknowledged version before it proposes (I2). */
  private checkLeader(id: NodeId, state: PaxosState): string | null {
    const { leading } = state;
    if (leading === null) return null;
    const other = this.leaders.get(state.votes.epoch);
    if (other !== undefined && other !== id)
      return `I3 epoch ${state.votes.epoch} is led by ${id} and by ${other}`;
    this.leaders.set(state.votes.epoch, id);
    for (let version = state.last + 1; version <= this.acknowledged; version++) {
      const entry = state.votes.accepted.get(version);
      const known = this.chosen[version];
      // A node in the collect phase that missed a newer leader only believes that it leads.
      if (known !== undefined && compareBallots(known.ballot, leading.ballot) >= 0) continue;
      if (entry === undefined || known === undefined || !equalBytes(entry.hash, known.hash))
        return `I2 ${id} leads under ${ballotText(leading.ballot)} without version ${version}, which was acknowledged`;
    }
    return null;
  }

  /** I3 and I4, from the disk: promise and epoch never fall, and nothing is accepted below the promise. */
  private checkVotes(id: NodeId, snap: DiskSnapshot, seen: Seen): string | null {
    const { epoch, promised } = storedVote(snap);
    if (epoch < seen.epoch) return `I3 ${id}: epoch fell from ${seen.epoch} to ${epoch}`;
    if (compareBallots(promised, seen.promised) < 0)
      return `I3 ${id}: promise fell from ${ballotText(seen.promised)} to ${ballotText(promised)}`;
    const accepted = new Map<number, Ballot>();
    const { accepts } = this.cluster.world.node(id).disk.dbs;
    for (const [key, stored] of treeIterate(
      accepts,
      acceptsKeys.accepted(0),
      acceptsKeys.accepted(Number.MAX_SAFE_INTEGER),
    )) {
      const { version, ballot } = this.decodedVotes.get(stored) ?? this.readOnce(id, key, stored);
      accepted.set(version, ballot);
      // An accepted entry is removed once it is applied, but the promise stays.
      if (compareBallots(ballot, promised) > 0)
        return `I4 ${id} has version ${version} of ${ballotText(ballot)} on disk, and the promise of ${ballotText(promised)}`;
      const before = seen.accepted.get(version);
      if (before !== undefined && compareBallots(before, ballot) === 0) continue;
      if (compareBallots(ballot, seen.promised) < 0)
        return `I4 ${id} accepted version ${version} under ${ballotText(ballot)}, promised ${ballotText(seen.promised)}`;
    }
    Object.assign(seen, { epoch, promised, accepted });
    return null;
  }

  private readOnce(id: NodeId, key: Uint8Array, stored: Uint8Array): StoredAccepted {
    const entry = readAccepted(key, decodeStored(`${id}/accepts`, key, stored));
    this.decodedVotes.set(stored, entry);
    return entry;
  }

  /** I5 and I6, from the disk: `[first, last]` has no gap, trim leaves enough, and rows are what the batches say. */
  private checkApplied(
    id: NodeId,
    before: DiskImage | null,
    snap: DiskSnapshot,
    seen: Seen,
  ): string | null {
    if (before?.dbs.replicated === this.cluster.world.node(id).disk.dbs.replicated) return null;
    const { first, last } = versionsIn(snap);
    if (first < seen.first || last < seen.applied)
      return `I5 ${id}: versions fell from [${seen.first}, ${seen.applied}] to [${first}, ${last}]`;
    if (first > seen.first) {
      const left = last - first + 1;
      if (left < this.cluster.keepCount)
        return `I5 ${id}: a trim left ${left} versions, at least ${this.cluster.keepCount} are kept`;
      if (batchOf(replicatedOf(snap), first - 1) !== undefined)
        return `I5 ${id}: version ${first - 1} is below first and was not removed`;
    }
    for (let version = Math.max(seen.applied + 1, first); version <= last; version++) {
      const known = this.chosen[version];
      if (known === undefined)
        return `I5 ${id} applied version ${version}, which is not known to be chosen`;
      const wrong = this.checkRows(id, snap, known.ops, last);
      if (wrong !== null) return wrong;
    }
    Object.assign(seen, { first, applied: last });
    return null;
  }

  private checkRows(id: NodeId, snap: DiskSnapshot, ops: WriteBatch, last: number): string | null {
    for (const op of ops) {
      if (op.op === "delRange") continue;
      const wanted = this.valueAt(op.key, last);
      const found = snap.get("replicated", op.key);
      const isEqual =
        wanted.value === null
          ? found === undefined
          : found !== undefined && equalBytes(found, wanted.value);
      const wroteAt = snap.wroteAt("replicated", op.key) ?? wanted.version;
      if (!isEqual || wroteAt !== wanted.version)
        return `I6 ${id}: ${keyText(op.key)} is not what version ${wanted.version} made of it`;
    }
    return null;
  }

  /**
   * Call before a node's disk is lost or restored from an older copy. The checker forgets the node's
   * promises, but still counts the disk as having held its versions.
   */
  diskReplaced(id: NodeId): void {
    const snap = this.cluster.snapOf(id);
    for (const { batch } of storedAccepted(snap))
      this.heldBefore.add(`${id} ${toHex(batchHash(batch))}`);
    for (let version = this.acknowledged + 1; version <= versionsIn(snap).last; version++)
      this.heldBefore.add(`${id} ${toHex(this.chosen[version]?.hash ?? new Uint8Array(0))}`);
    this.seen.set(id, { ...NOTHING, accepted: new Map(), disk: null });
  }
}
