/**
 * What the volume code needs beside the common `Host`, and its limits.
 */
import type { NodeId } from "../base/ids.ts";
import type { Topology } from "../base/zones.ts";
import type { Disks } from "../host/disks.ts";
import type { Host } from "../host/host.ts";
import type { VolumeMessage } from "../wire/volume-messages.ts";
import type { BufferPool } from "./buffer-pool.ts";
import type { LaneContext } from "./lanes.ts";

export type VolumeHost = Omit<Host, "files"> & {
  readonly disks: Disks;
  readonly limits: VolumeLimits;
  readonly bufferPool: BufferPool;
  readonly lane: LaneContext;
  /** Whether trace events for single transactions are wanted. They cost time in the hot path. */
  readonly isTracing: boolean;
  /**
   * Sends a message, best effort, even to this node. It never calls back synchronously, and takes a
   * reference to any pooled buffer that it queues.
   */
  send(to: NodeId, message: VolumeMessage): void;
  /** Forwards a message to another worker thread, starting it if needed. Null means all running threads. */
  pass(lane: number | null, from: NodeId, message: VolumeMessage): void;
  /** Whether earlier messages to that peer are still queued. */
  isBacklogged(to: NodeId): boolean;
  /** The bytes received so far of a peer's incomplete messages. */
  partialBytes(from: NodeId): number;
  /** Frees the buffers of a message that came from `send`. */
  release(message: VolumeMessage): void;
  /** A number that changes when this node's store has applied a change to a volume map. */
  mapCounter(): number;
  layout(): MemberLayout;
};

/** What a mirror needs. `files` is the folder of the volumes on its disk. */
export type MirrorHost = Pick<
  Host,
  "self" | "files" | "monotonicMs" | "random" | "timer" | "mark"
> &
  Pick<VolumeHost, "limits" | "lane" | "isTracing" | "send" | "release">;

/** What the cluster map says about where mirrors may go, and whether the cluster is a trial restore. */
export type MemberLayout = {
  readonly places: Topology;
  readonly leaving: readonly NodeId[];
  readonly isTrial?: boolean;
};

const MIB = 1_024 * 1_024;

/** A mirror applies backpressure at this multiple of the backlog that starts a sync or a checkpoint. */
export const BACKLOG_FACTOR = 4;

export const VOLUME_LIMITS = {
  /** All timeouts are checked this often. */
  tickMs: 50,
  pingMs: 250,
  /** A mirror answers no new owner for this long after its last ack to the old one. */
  leaseMs: 2_000,
  /** A mirror that acks nothing for this long while it has work is marked stale. */
  lagMs: 500,
  /** The delay after which the owner records a completed flush in the volume's map. */
  recordMs: 500,
  resendMs: 200,
  resendMaxMs: 5_000,
  /** The owner's timeout for a request. */
  requestMs: 30_000,
  /** Whether a request that times out fails with EIO, or is resent once the volume serves again. */
  onOutage: "wait" as "wait" | "error",
  /** A mirror whose node is down for this long is replaced on a spare node. 0: never. */
  replaceMs: 600_000,
  /** The limit on the unflushed client writes that a gateway retains for one volume, in bytes. */
  keptBytes: 64 * MIB,
  /** The limit on the unflushed client writes that a node retains for all volumes, in bytes. */
  nodeKeptBytes: 192 * MIB,
  /** Writes that no client waits for are collected for this long before they are sent. */
  batchMs: 5,
  /** A read from the local disk that is faster than this is not worth sending to another mirror. */
  fastReadMs: 0.25,
  /** The limit on the transactions in flight that an owner buffers for one volume, in bytes. */
  windowBytes: 64 * MIB,
  /** The limit on the transactions in flight that a node buffers for all volumes, in bytes. */
  nodeWindowBytes: 192 * MIB,
  /** The limit on the unacknowledged bytes that are sent to one mirror. */
  inFlightBytes: 8 * MIB,
  /** The total rate limit for the resyncs of all volumes that this node owns. 0 means no limit. */
  resyncBytesPerSecond: 0,
  /** The rate limit for mirrors that move to another zone. With 0, none moves. */
  spreadBytesPerSecond: 32 * MIB,
  /** A write of this size goes straight to its extent. A smaller one goes through the journal. */
  directBytesMin: 32 * 1_024,
  /** From this size on, adjacent writes to an extent bypass the page cache, except on the owner's node. */
  uncachedBytesMin: 128 * 1_024,
  /** How many 1 MiB pages on a node may keep the disk space of overwritten blocks, for reuse by later writes. */
  sparePages: 4_096,
  segmentBytes: 16 * MIB,
  /** The journal is synced at this age or size even if no client flushes. */
  syncMs: 1_000,
  syncBytes: 16 * MIB,
  /** A checkpoint starts at this journal size. At four times the size, writes wait for it. */
  checkpointBytes: 512 * MIB,
  checkpointIdleMs: 30_000,
  /** Pages of block tables (1 MiB of a volume each) that a node caches, at 4 KiB each. */
  cachedPages: 8_192,
  /**
   * The number of changed table pages (6 KiB each) on a node that starts checkpoints. At most 4 times
   * as many exist.
   */
  dirtyPages: 4_096,
  /** Free space that volumes leave for the node's other data. */
  reserveBytes: 32 * MIB,
};
export type VolumeLimits = Readonly<typeof VOLUME_LIMITS>;
