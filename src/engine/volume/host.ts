/**
 * What the volume code needs from its node: a clock, timers, links, Paxos and block files.
 * The real node and the simulator each implement it, so both run the same volume code.
 * File reads and writes return at once, as the page cache does. Only `sync` takes time.
 */
import type { NodeId } from "../base/ids.ts";
import type { Answer, Request } from "../wire/messages.ts";
import type { VolumeMessage } from "../wire/volume-messages.ts";

/** Paths are relative to the folder of all volumes: `vol0/journal.1`. */
export type BlockFiles = {
  /** The names in a folder, sorted. Empty if it does not exist. */
  list(folder: string): readonly string[];
  size(file: string): number;
  /** Returns the bytes read: fewer at the end of the file, 0 without a file, -1 on a media error. */
  read(file: string, at: number, into: Uint8Array, offset: number, length: number): number;
  /** Creates the file if needed. Returns false if the disk is full; a part may have been written. */
  write(file: string, at: number, bytes: Uint8Array): boolean;
  /** Reserves space for the file's first bytes. Returns false if the disk is full. */
  allocate(file: string, bytes: number): boolean;
  /** Gives a range its space. Its content is undefined afterwards. Returns false if the disk is full. */
  provision(file: string, at: number, bytes: number): boolean;
  /** Frees a range, if the file system can. Its content is undefined afterwards. */
  punch(file: string, at: number, bytes: number): void;
  /** Makes the file and the names in its folder durable. A failure halts the node instead. */
  sync(file: string, done: () => void): void;
  /** The same for one or more files, at far less cost if they are many. */
  syncAll(files: readonly string[], done: () => void): void;
  rename(from: string, to: string): void;
  remove(file: string): void;
  removeFolder(folder: string): void;
  freeBytes(): number;
};

export type VolumeHost = {
  readonly self: NodeId;
  readonly limits: VolumeLimits;
  readonly files: BlockFiles;
  /** Whether marks for single transactions are wanted. They cost time in the hot path. */
  readonly isTracing: boolean;
  members(): readonly NodeId[];
  /** Monotonic. */
  nowMs(): number;
  /** A random integer from 1 to 2^48. */
  random(): number;
  /** With 0 ms, the work runs after the input that is waiting now. `name` is for traces. */
  after(ms: number, name: string, work: () => void): void;
  /** Best effort, also to this node itself. Never calls back from within. */
  send(to: NodeId, message: VolumeMessage): void;
  /** Whether earlier messages to this node have not left yet. */
  isBacklogged(to: NodeId): boolean;
  /** Asks Paxos. A failure or an unknown outcome is a `refused` answer. */
  ask(request: Request, timeoutMs: number, done: (answer: Answer) => void): void;
  /** A number that changes when this node's store has applied a change to a volume map. */
  mapCounter(): number;
  mark(name: string, text: string): void;
};

const MIB = 1_024 * 1_024;

export const VOLUME_LIMITS = {
  /** All timeouts are checked this often. */
  tickMs: 50,
  pingMs: 250,
  /** A mirror answers no new owner for this long after its last ack to the old one. */
  leaseMs: 2_000,
  /** A mirror that acks nothing for this long while it has work is marked stale. */
  lagMs: 500,
  /** An answered flush is written into the map after this long. */
  recordMs: 500,
  resendMs: 200,
  resendMaxMs: 5_000,
  /** A client's request fails with EIO after this long. */
  requestMs: 30_000,
  /** A mirror whose node is away for this long is replaced on a spare node. 0: never. */
  replaceMs: 600_000,
  /** Bytes of a client's writes that its node keeps until they are flushed: for a volume, and for all. */
  keptBytes: 64 * MIB,
  nodeKeptBytes: 192 * MIB,
  /** Writes that no client waits for are collected for this long before they are sent. */
  batchMs: 1,
  /** A local read that is faster than this is not worth sending to another mirror. */
  fastReadMs: 0.25,
  /** Bytes of transactions that an owner holds for one volume, and for all volumes together. */
  windowBytes: 64 * MIB,
  nodeWindowBytes: 192 * MIB,
  /** Bytes that are sent to one mirror and not acked yet. */
  inFlightBytes: 8 * MIB,
  /** Data that the resyncs of all volumes which this node owns may copy. 0: no limit. */
  resyncBytesPerSecond: 0,
  segmentBytes: 16 * MIB,
  /** The journal is synced at this age or size even if no client flushes. */
  syncMs: 1_000,
  syncBytes: 16 * MIB,
  /** A checkpoint starts at this journal size. At four times the size, writes wait for it. */
  checkpointBytes: 512 * MIB,
  checkpointIdleMs: 30_000,
  /** Pages of block tables (1 MiB of a volume each) that a node caches, at 4 KiB each. */
  cachedPages: 8_192,
  /** Changed pages of a node, at 6 KiB each, that start checkpoints. Never more than about four times that. */
  dirtyPages: 4_096,
  /** Free space that volumes leave for the node's other data. */
  reserveBytes: 32 * MIB,
};
export type VolumeLimits = Readonly<typeof VOLUME_LIMITS>;
