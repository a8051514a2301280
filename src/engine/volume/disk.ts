/**
 * A volume as one client connection sees it: reads, writes, flushes and block status.
 * The owner provides it for one epoch, a gateway across epochs, and any node for a read-only view
 * of one mirror.
 * A callback may be called before the method returns.
 */
import type { BlockRange, Extent } from "./runs.ts";
import type { Stamp } from "./stamp.ts";

export type IoError = "EIO" | "ENOSPC" | "EPERM" | "ESHUTDOWN";
export type IoDone = (error: IoError | null) => void;

/** Blocks of one write with data: 256 KiB, unless `takesLongWrites`. Longer requests become several writes. */
export const WRITE_BLOCKS_MAX = 64;
/**
 * Blocks of a long write: 512 KiB. After a takeover its gateway sends it to another node, and a write
 * of 1 MiB with its checksums would not fit into that message.
 */
export const LONG_WRITE_BLOCKS_MAX = 128;

export type Write = BlockRange & {
  /** `DATA`, `ZERO` or `HOLE`. */
  readonly kind: number;
  /** The data, preceded by unfilled room for a checksum per block. The volume takes ownership of the buffer. */
  readonly body: Uint8Array;
  /** How many bytes at the start of the first block stay unchanged. `keepTail` is the same for the last's end. */
  readonly keepHead: number;
  readonly keepTail: number;
  readonly done: IoDone;
};

/** The connection as the volume sees it. */
export type Client = {
  readonly id: string;
  /** Reply bytes that the client has not read yet. */
  unreadBytes(): number;
  /** Called when the write that had to wait is admitted or fails. */
  resume(): void;
  /** Called when the volume stops serving this connection. */
  close(): void;
};

export type Disk = {
  /** Reads at most 256 blocks into `target` at offset `at`. */
  read(range: BlockRange, target: Uint8Array, at: number, done: IoDone): void;
  /** Reads if that needs no waiting. Otherwise returns false, and may have changed the target. */
  readNow?(range: BlockRange, target: Uint8Array, at: number): boolean;
  /** Whether the range is known, without waiting, to be a hole. */
  isKnownHole?(range: BlockRange): boolean;
  /** Whether the next write may have `LONG_WRITE_BLOCKS_MAX` blocks, which costs less than two of the usual size. */
  takesLongWrites?(): boolean;
  /** Allocates a buffer for a write's data. It is pooled, so it may contain an earlier write. */
  newBody?(length: number): Uint8Array;
  /** Submits a write. Returns false for backpressure: the client then sends no other until `resume`. */
  write(write: Write): boolean;
  flush(done: IoDone): void;
  /** The newest transaction that this connection's latest flush has made durable. */
  readonly flushedUpTo?: Stamp;
  /** Reports the block status, perhaps of less than the range, or null on an error. */
  extents(range: BlockRange, done: (extents: readonly Extent[] | null) => void): void;
  /** Closes the disk after its client has gone. Admitted writes still complete. */
  close(isClosedByClient?: boolean): void;
};
