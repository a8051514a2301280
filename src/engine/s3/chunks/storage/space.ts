/**
 * The bytes and inodes that chunks may take. Some is kept free so that metadata, and with it deletes, can still
 * be written. Each thread measures the disk for itself, and counts what it has taken since.
 */
import { EngineError } from "../../../base/errors.ts";
import { usableInodes } from "../../../host/disks.ts";
import type { Files } from "../../../host/files.ts";
import type { Space } from "../../../store/os/file-system.ts";

/** Free space that chunks leave alone: 5 % of the disk, within these bounds. */
const RESERVE_SHARE = 0.05;
const RESERVE_BYTES = { min: 64 * 1_024 ** 2, max: 1_024 ** 3 };

/** With less free space than this, a node or a disk is chosen last for new chunks. */
export const AMPLE_SPACE_BYTES = 256 * 1_024 * 1_024;

export const diskReserveOf = ({ totalBytes }: Space): number =>
  Math.min(Math.max(RESERVE_BYTES.min, totalBytes * RESERVE_SHARE), RESERVE_BYTES.max);

/** A disk is short of space below 10 % of its size, within these bounds. The upper one exceeds the largest PUT. */
const SHORT_SHARE = 0.1;
const SHORT_BYTES = { min: AMPLE_SPACE_BYTES, max: 8 * 1_024 ** 3 };

/** Whether so little is left for new data that the node should give back all the space that it can. */
export const isShortOfSpace = (space: Space): boolean =>
  space.freeBytes - diskReserveOf(space) <
  Math.min(Math.max(SHORT_BYTES.min, space.totalBytes * SHORT_SHARE), SHORT_BYTES.max);

export const diskFull = (): EngineError => new EngineError("CHUNK_FULL", "the disk is full");

export class ChunkSpace {
  private readonly files: Files;
  private readonly slackBytes: () => number;
  private measured: Space | null = null; // the baseline for `leftBytes` and `leftFiles`
  private leftBytes = 0;
  private leftFiles = 0;

  /** `slackBytes` gives the space that databases hold without using it, which counts as free. */
  constructor(files: Files, slackBytes: () => number = () => 0) {
    this.files = files;
    this.slackBytes = slackBytes;
  }

  /** Whether this many bytes would fit now. */
  has(bytes: number): boolean {
    this.measure();
    return bytes <= this.leftBytes;
  }

  /** Whether an inode is left for one more chunk. */
  hasFile(): boolean {
    this.measure();
    return this.leftFiles > 0;
  }

  countFile(): void {
    this.leftFiles--;
  }

  /** Counts these bytes as used. Throws CHUNK_FULL if they do not fit. */
  take(bytes: number): void {
    if (!this.has(bytes)) throw diskFull();
    this.leftBytes -= bytes;
  }

  private measure(): void {
    const space = this.files.space();
    if (space === this.measured) return;
    const reserve = diskReserveOf(space);
    // Free pages may be too scattered to use, so half of the reserve is kept in any case.
    const slack = space.freeBytes < 2 * reserve ? this.slackBytes() : 0;
    this.measured = space;
    this.leftBytes = space.freeBytes - reserve + Math.min(slack, reserve / 2);
    this.leftFiles = usableInodes(space);
  }
}
