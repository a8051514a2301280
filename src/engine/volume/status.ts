/**
 * What `cairn volume status` and `cairn debug volume txns` show, as plain objects (docs/volumes.md).
 */
import { BLOCK_BYTES, type VolumeMap } from "../wire/volume-messages.ts";
import { type ExclusiveStatus, exclusiveStatus } from "./access.ts";
import { type ClaimStatus, claimStatus } from "./assignment/rules.ts";
import type { VolumeHost, VolumeLimits } from "./host.ts";
import { isUsersSnapshot } from "./layers/identity.ts";
import { scheduledSnapshots, scheduleText } from "./layers/schedule.ts";
import { treeOf } from "./layers/tree.ts";
import { cleanNodes } from "./map.ts";
import type { Peer, ResyncFigures } from "./owner/peer.ts";
import type { OwnerState } from "./owner/state.ts";
import { whyTakeoverWaits } from "./owner/takeover.ts";
import type { Txn } from "./owner/window.ts";
import {
  type Membership,
  missingMirrorCount,
  type PresenceByNode,
  whyCannotServe,
} from "./placement.ts";
import { isUp } from "./presence.ts";
import { flushQuorum } from "./quorums.ts";
import { stampText } from "./stamp.ts";

export type MirrorStatus = {
  readonly id: string;
  readonly node: string;
  readonly state: "clean" | "stale" | "resyncing";
  readonly dirtyBytes: number;
  readonly prefix: string;
  readonly pending: number;
  readonly lagMs: number;
  readonly reason: string | null;
  readonly isAttached: boolean;
  readonly reads: number;
  /** The resync that is running, or else the last one of this epoch. */
  readonly resync: ResyncFigures | null;
};

export type VolumeStatus = ClaimStatus & {
  readonly name: string;
  readonly sizeBytes: number;
  /** The space that the data takes on a mirror, or null while no owner answers. */
  readonly allocatedBytes: number | null;
  readonly epoch: number;
  readonly owner: string;
  readonly writeQuorum: number;
  /** How many mirrors the volume wants, or null if its operator has yet to say. Unset if its map has no plan. */
  readonly wantedMirrors: number | null | undefined;
  /** How many more mirrors the volume should have in this cluster. It is degraded until it has them. */
  readonly missingMirrors: number;
  readonly state: "ok" | "degraded" | "suspended";
  readonly answer: string;
  /** Who may write to an exclusive volume, or null for any other volume. */
  readonly exclusive: ExclusiveStatus | null;
  /** The number of snapshots, without those of running backups and of the schedule. */
  readonly snapshotCount: number;
  /** The snapshot schedule as `EVERY:KEEP`, or null if the volume has none. */
  readonly snapshotSchedule: string | null;
  readonly scheduledSnapshotCount: number;
  /** How late the next scheduled snapshot is and why, or null unless its owner finds it overdue. */
  readonly overdueSnapshot: { readonly lateMs: number; readonly reason: string } | null;
  /** The origin of a clone, as `VOLUME:SNAPSHOT`. */
  readonly origin: string | null;
  /** Set while a restore keeps clients out. Only a list or a status of the admin port reports this. */
  readonly isUnfinished: true | undefined;
  /** The mark of its Kubernetes, which only the admin port adds. */
  readonly siteMark: string | undefined;
  /** Why the volume is suspended, or null. */
  readonly reason: string | null;
  readonly window: { bytes: number; bytesMax: number; count: number; notDurableBytes: number };
  readonly mirrors: readonly MirrorStatus[];
  readonly clients: readonly { id: string; bytes: number; unreadBytes: number; slowed: boolean }[];
  readonly counters: Readonly<Record<keyof OwnerState["counters"], number>>;
};

export type TxnStatus = {
  readonly id: string;
  readonly kind: string;
  readonly offset: number;
  readonly bytes: number;
  readonly ageMs: number;
  readonly client: string;
  readonly copies: Readonly<Record<string, string>>;
  readonly tries: Readonly<Record<string, number>>;
  readonly answered: boolean;
};

/** A scheduled snapshot is overdue once it is this late, which outlasts a takeover. */
const OVERDUE_MS = 60_000;
const KIND_NAMES = ["hole", "data", "zero", "unknown"];

/** The part of a status from which a program decides whether it may take or delete the volume. */
export function storedStatus(
  map: VolumeMap,
): ClaimStatus & Pick<VolumeStatus, "snapshotCount" | "origin"> {
  const { snapshots, origin } = treeOf(map);
  return {
    snapshotCount: snapshots.filter(isUsersSnapshot).length,
    origin: origin && `${origin.volumeName}:${origin.snapshotName}`,
    ...claimStatus(map),
  };
}

/** Builds a status from the map alone. With a `reason`, the volume is suspended. */
export function mapStatus(
  map: VolumeMap,
  limits: VolumeLimits,
  reason: string | null,
): VolumeStatus {
  const { name, sizeBytes, epoch, owner, writeQuorum, answer } = map;
  return {
    name,
    sizeBytes,
    allocatedBytes: epoch === 0 ? 0 : null,
    epoch,
    owner,
    writeQuorum,
    state: reason === null ? "ok" : "suspended",
    wantedMirrors: map.plan && (map.plan.mirrors || null),
    missingMirrors: 0,
    answer,
    exclusive: map.exclusive === undefined ? null : exclusiveStatus(map.exclusive),
    ...storedStatus(map),
    snapshotSchedule: map.schedule === undefined ? null : scheduleText(map.schedule),
    scheduledSnapshotCount: scheduledSnapshots(map).length,
    overdueSnapshot: null,
    isUnfinished: undefined,
    siteMark: undefined,
    reason,
    window: { bytes: 0, bytesMax: limits.windowBytes, count: 0, notDurableBytes: 0 },
    mirrors: map.mirrors.map((row) => ({
      id: row.node,
      node: row.node,
      state: row.isClean ? "clean" : "stale",
      dirtyBytes: 0,
      prefix: stampText(row.prefix),
      pending: 0,
      lagMs: 0,
      reason: row.reason || null,
      isAttached: false,
      reads: 0,
      resync: null,
    })),
    clients: [],
    counters: {
      resent: 0,
      late: 0,
      stale: 0,
      repaired: 0,
      resyncBytes: 0,
      transactions: 0,
      acks: 0,
    },
  };
}

/** Calls a volume degraded if it serves, but lacks a mirror or cannot use one. */
export function judgedStatus(
  known: VolumeStatus,
  map: VolumeMap,
  cluster: Membership,
  isWhole: boolean,
): VolumeStatus {
  const missingMirrors = missingMirrorCount(map, cluster);
  const isDegraded = known.state === "ok" && (!isWhole || missingMirrors > 0);
  return { ...known, missingMirrors, state: isDegraded ? "degraded" : known.state };
}

/** Builds the status of a never used volume, which has no owner to ask: what a first client would find. */
export function unusedStatus(
  map: VolumeMap,
  host: Membership & Pick<VolumeHost, "limits">,
  { presences, hasQuorum }: { readonly presences: PresenceByNode; readonly hasQuorum: boolean },
): VolumeStatus {
  const reason =
    whyCannotServe(map, presences) ?? (hasQuorum ? null : "its first use needs a Paxos quorum");
  const known = mapStatus(map, host.limits, reason);
  const mirrors = known.mirrors.map((mirror) =>
    isUp(presences.get(mirror.node)) ? mirror : { ...mirror, reason: "its node is down" },
  );
  const isWhole = mirrors.every((mirror) => mirror.reason === null);
  return { ...judgedStatus(known, map, host, isWhole), mirrors };
}

export function ownerStatus(owner: OwnerState): VolumeStatus {
  const { map, window, peers, host } = owner;
  const known = mapStatus(map, host.limits, suspensionOf(owner));
  const isWhole = peers.every((peer) => peer.isReadable);
  return {
    ...judgedStatus(known, map, host, isWhole),
    allocatedBytes: owner.allocatedBytes(),
    overdueSnapshot: overdueSnapshotOf(owner, known.reason),
    window: {
      ...known.window,
      bytes: window.bytes,
      count: window.count,
      notDurableBytes: owner.notDurableBytes(),
    },
    mirrors: peers.map(mirrorStatus),
    clients: [...owner.shares].map(({ client, bytes, isSlowed }) => ({
      id: client.id,
      bytes,
      unreadBytes: client.unreadBytes(),
      slowed: isSlowed,
    })),
    counters: { ...owner.counters },
  };
}

function overdueSnapshotOf(
  { map, host, scheduling: { lastMs, obstacle } }: OwnerState,
  suspension: string | null,
): VolumeStatus["overdueSnapshot"] {
  if (map.schedule === undefined || lastMs === null || obstacle === null) return null;
  const lateMs = Math.floor(host.monotonicMs() - lastMs - map.schedule.everyMs);
  if (lateMs < OVERDUE_MS) return null;
  return { lateMs, reason: suspension === null ? obstacle : "the volume is suspended" };
}

function suspensionOf(owner: OwnerState): string | null {
  if (owner.phase !== "active") return whyTakeoverWaits(owner);
  if (owner.isServing()) return null;
  const { map, peers } = owner;
  const missing = peers.filter(
    (peer) => !peer.isReadable || peer.leaseUntilMs <= owner.host.monotonicMs(),
  );
  const why = (peer: Peer): string =>
    `${peer.node} (${peer.resync !== null ? "resyncing" : peer.reason || "it does not answer"})`;
  const waits = owner.proposed === null ? "" : "; a change of the map waits for a Paxos quorum";
  return `writes need ${flushQuorum(map)} clean mirrors, and the map has ${cleanNodes(map).length}; missing: ${missing.map(why).join(", ") || "none"}${waits}`;
}

function mirrorStatus(peer: Peer): MirrorStatus {
  const { node, resync, isClean } = peer;
  const running =
    resync === null
      ? null
      : { changedBytes: resync.changedBytes, sentBytes: resync.sentBytes, ms: resync.ms };
  return {
    id: node,
    node,
    state: isClean ? "clean" : resync === null ? "stale" : "resyncing",
    dirtyBytes: isClean
      ? 0
      : running === null
        ? peer.dirtyBytes
        : Math.max(0, running.changedBytes - running.sentBytes),
    prefix: stampText(peer.prefix),
    pending: peer.pending + (peer.isStreaming ? Math.max(0, peer.sent - peer.applied) : 0),
    lagMs: Math.round(peer.lagMs),
    reason: peer.isReadable ? null : peer.reason || null,
    isAttached: peer.link !== 0,
    reads: peer.reads,
    resync: running ?? peer.lastResync,
  };
}

export function txnStatus(
  owner: OwnerState,
  { run, share, admittedMs, resent, isAnswered }: Txn,
): TxnStatus {
  const copyOn = (peer: Peer): string => {
    if (!peer.holds) return "excused";
    if (run.seq <= peer.durable) return "durable";
    return peer.has(run.seq) ? "applied" : run.seq <= peer.sent ? "sent" : "queued";
  };
  return {
    id: stampText(run),
    kind: KIND_NAMES[run.kind] ?? "",
    offset: run.first * BLOCK_BYTES,
    bytes: run.count * BLOCK_BYTES,
    ageMs: Math.round(owner.host.monotonicMs() - admittedMs),
    client: share.client.id,
    copies: Object.fromEntries(owner.peers.map((peer) => [peer.node, copyOn(peer)])),
    tries: Object.fromEntries([...(resent ?? [])].map(([node, count]) => [node, count + 1])),
    answered: isAnswered,
  };
}
