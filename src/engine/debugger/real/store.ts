/**
 * The replicas of a real cluster: its names, disk IDs and settings, on simulated disks that overlay its
 * image.
 */
import type { ClientPort, NodeImage } from "../../assembly/image.ts";
import { clusterMapInRows } from "../../assembly/recovery.ts";
import { compareBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { sizeText } from "../../base/text.ts";
import { CLOCK_SKEW_MS_MAX } from "../../health/clocks.ts";
import { kvStateOf as revisionsIn } from "../../kv/schema.ts";
import { mergeFilePath, OTHER_ZONES_FILE } from "../../log/merge/files.ts";
import type { ClusterMap } from "../../paxos/cluster/cluster-map.ts";
import { PUT_FINALIZED } from "../../paxos/cluster/finalized.ts";
import type { PaxosConfig } from "../../paxos/config.ts";
import type { RegisterOwner } from "../../paxos/services/log.ts";
import { type View, viewAt } from "../../paxos/services/view.ts";
import { WHOLE_NODE_WIRE } from "../../sim/node/cluster.ts";
import { storeAtRest } from "../../sim/paxos/store-at-rest.ts";
import type { SyncProfile } from "../../sim/paxos/world.ts";
import { ScriptedPaxos } from "../../sim/sync/scripted.ts";
import { applyFlush, type DiskImage } from "../../sim/world/disk.ts";
import { acceptsKeys, localKeys } from "../../store/keys.ts";
import { lazyTreeOver, type RankedRows } from "../../store/ranked.ts";
import { storedNumber, versionsIn } from "../../store/versions.ts";
import { syncRows } from "../../sync/records.ts";
import { DEFAULT_LIMITS, SYNC_TIMING, type SyncConfig } from "../../sync/state.ts";
import { mountImageDisks } from "./disks.ts";
import type { RealMember, RealMembers } from "./members.ts";

/** The number of versions that a trim keeps, as on a real node. */
const KEEP_COUNT = 500;
const CLUSTER_BYTES = 8;
/** The size limit of a merge file, which is read whole. `logorder` reaches it at eleven million entries. */
const MERGE_FILE_BYTES_MAX = 1_024 ** 3;
/** The properties of a node that `node add` has created. */
const ADDED = {
  hasImage: true,
  knowsDisks: true,
  isBackup: false,
  hasLogKey: false,
  notes: [],
  events: [],
  disks: [],
};

/** The newest state that any store has. */
export type NewestStore = { readonly id: NodeId; readonly version: number; readonly view: View };

export class RealStore extends ScriptedPaxos {
  readonly real: RealMembers;
  /** The nodes whose captured disk was recovered or replaced, and so no longer counts as a backup or as unseen. */
  readonly unmarked = new Set<NodeId>();

  constructor(real: RealMembers, nodes: readonly NodeImage[], seed: number) {
    const { founders, merge, syncMode: mode } = real.newest;
    super({
      ...WHOLE_NODE_WIRE,
      seed,
      nodeCount: real.byId.size,
      real: { nodeIds: [...real.byId.keys()], members: founders, log: merge.log },
      keepCount: KEEP_COUNT,
      sync: {
        limits: DEFAULT_LIMITS,
        timing: SYNC_TIMING,
        isResuming: true,
        holdsAll: false,
        mode,
      },
    });
    this.real = real;
    const { world } = this;
    world.epochMs = usualTimeOf(nodes);
    for (const node of nodes) {
      const aheadMs = node.timeMs - world.epochMs;
      if (node.wasRunning && Math.abs(aheadMs) > CLOCK_SKEW_MS_MAX)
        world.skewClock(node.id, aheadMs);
      const disk = diskOver(node);
      world.changeDisk(node.id, () => disk);
      if (node.lacksDamagedRows) this.demandCopy(node.id);
      mountImageDisks(this, node);
    }
    for (const id of this.nodeIds)
      world.setups.set(id, { ...nodes.find((node) => node.id === id)?.setup });
    this.hasRevisions = revisionsIn(this.known().view) !== null;
  }

  /**
   * Removes the checkers of all services, which need to have seen a cluster's history from its start.
   * The cores still check their own invariants.
   */
  dropCheckers(): void {
    this.world.check = () => this.maintain();
  }

  memberOf(id: NodeId): RealMember {
    return this.real.byId.get(this.world.node(id).id) ?? { ...ADDED, settings: this.real.newest };
  }

  isBackup(id: NodeId): boolean {
    return this.memberOf(id).isBackup && !this.unmarked.has(id);
  }

  override hasUnseenDisk(id: NodeId): boolean {
    return !this.memberOf(id).hasImage && !this.unmarked.has(id);
  }

  /** The nodes that open a port. If none does, all count, so that a rehearsal still checks for losses. */
  override nodesWithPort(port: ClientPort): readonly NodeId[] {
    const open = this.nodeIds.filter((id) => {
      const member = this.real.byId.get(id);
      return member?.hasImage !== true || member.settings.closedPorts?.includes(port) !== true;
    });
    return open.length > 0 ? open : this.nodeIds;
  }

  override birthOf(id: NodeId): Uint8Array {
    return this.snapOf(id).get("local", localKeys.birth()) ?? super.birthOf(id);
  }

  override loseDisk(id: NodeId, next: Uint8Array | null = null): Uint8Array {
    this.unmarked.add(id);
    return super.loseDisk(id, next);
  }

  knownAt(id: NodeId): NewestStore {
    const snap = this.snapOf(id);
    const running = this.stateOf(id);
    if (running !== null && running.last > 0)
      return { id, version: running.last, view: viewAt({ state: running, snap }, running.last) };
    return { id, ...storeAtRest(snap) };
  }

  known(): NewestStore {
    const whole = this.nodeIds.filter((id) => !this.isCopying(id));
    return (whole.length > 0 ? whole : this.nodeIds)
      .map((id) => this.knownAt(id))
      .reduce((best, each) => (each.version > best.version ? each : best));
  }

  mapIn({ view }: NewestStore): ClusterMap {
    return clusterMapInRows(this.members, { get: (key) => view.get(key)?.value });
  }

  protected override configOf(self: NodeId): PaxosConfig {
    const { clusterId, founders } = this.memberOf(self).settings;
    return {
      ...super.configOf(self),
      cluster: clusterId.slice(0, CLUSTER_BYTES),
      members: this.added.get(self) ?? founders,
      isBackup: this.isBackup(self),
      foundingOps: [PUT_FINALIZED],
    };
  }

  protected override syncConfigOf(paxos: PaxosConfig, profile: SyncProfile): SyncConfig {
    const { members, ...config } = super.syncConfigOf(paxos, profile);
    const { memberIds, syncMode: mode } = this.memberOf(paxos.self).settings;
    const founders = members.filter((id) => memberIds.includes(id));
    return { ...config, mode, members: [...new Set([...founders, ...memberIds])] };
  }

  protected override registerOwnerOf(self: NodeId): RegisterOwner {
    return this.memberOf(self).settings.merge;
  }

  /** Flags a node's store for a full sync, as a real node does on damage. Until then it neither votes nor serves. */
  private demandCopy(id: NodeId): void {
    const snap = this.snapOf(id);
    const applied = storedNumber(snap.get("accepts", acceptsKeys.applied())) ?? 0;
    const flag = { provider: "", transfer: new Uint8Array(8), isForced: false, isCleared: true };
    const floor = Math.max(applied, versionsIn(snap).last);
    const batch = [syncRows.putFlag(flag), syncRows.putFloor(floor)];
    this.world.changeDisk(id, (disk) => applyFlush(disk, { change: "commit", db: "local", batch }));
  }
}

/** The latest of the nodes' clocks, ignoring any far ahead of the median, which would expire data early. */
function usualTimeOf(nodes: readonly NodeImage[]): number {
  const times = nodes.map(({ timeMs }) => timeMs).sort((a, b) => a - b);
  const median = times[times.length >> 1] as number;
  return Math.max(...times.filter((timeMs) => timeMs <= median + CLOCK_SKEW_MS_MAX));
}

function diskOver(node: NodeImage): DiskImage {
  const { replicated, local, log, small, accepts } = node.dbs;
  return {
    dbs: {
      replicated: lazyTreeOver(replicated),
      local: lazyTreeOver(local),
      log: lazyTreeOver(log),
      small: lazyTreeOver(small),
      accepts: lazyTreeOver(accepts),
    },
    files: lazyTreeOver(mergeFilesOf(node)),
  };
}

/** A node's merge files as rows. The file `elsewhere` is left out: only a real daemon keeps it up to date. */
function mergeFilesOf({ id, files, settings: { merge } }: NodeImage): RankedRows {
  const rows = [...files]
    .filter(([path]) => path.startsWith(`${merge.folder}/`))
    .filter(([path]) => path !== mergeFilePath(merge, OTHER_ZONES_FILE))
    .map(([path, file]) => ({ path, key: utf8(path), file, bytes: null as Uint8Array | null }))
    .sort((a, b) => compareBytes(a.key, b.key));
  const rowAt = (rank: number) => rows[rank] as (typeof rows)[number];
  return {
    count: rows.length,
    keyAt: (rank) => rowAt(rank).key,
    storedAt(rank) {
      const row = rowAt(rank);
      if (row.bytes !== null) return row.bytes;
      if (row.file.size > MERGE_FILE_BYTES_MAX)
        throw new EngineError(
          "INPUT_TOO_LARGE",
          `${row.path} of node ${id} has ${sizeText(row.file.size)}, and a simulated merge reads files of at most ${sizeText(MERGE_FILE_BYTES_MAX)}`,
        );
      const bytes = new Uint8Array(row.file.size);
      row.file.read(0, bytes);
      row.bytes = bytes;
      return bytes;
    },
    bytesBefore: (rank) =>
      rows.slice(0, rank).reduce((sum, { key, file }) => sum + key.length + file.size, 0),
  };
}
