/**
 * The disks on which a thread keeps chunks or mirrors (docs/design/disks.md). The driver adds and
 * removes them while the service runs.
 */
import type { EngineError } from "../base/errors.ts";
import type { Inodes, Space } from "../store/os/file-system.ts";
import type { Files } from "./files.ts";

/** Limit on the entries of `[data] dirs`. */
export const DATA_DIRS_MAX = 32;
/** The number of disk indexes: enough for the configured disks and as many more that are being emptied. */
export const DISK_SLOTS = 2 * DATA_DIRS_MAX;

/** The inodes that new chunks and mirrors must leave free for the log, journals and the node's own files. */
export const RESERVE_INODES = 64;
/** A disk with fewer free inodes than this count or share is reported, and is chosen last. */
const LOW_INODES = { count: 100, share: 0.01 };

/** The number of files that new data may still create on the disk, given the inode reserve. */
export const usableInodes = ({ freeInodes = 0, totalInodes = 0 }: Inodes): number =>
  totalInodes > 0 ? freeInodes - RESERVE_INODES : Number.POSITIVE_INFINITY;

export const isLowOnInodes = ({ freeInodes = 0, totalInodes = 0 }: Inodes): boolean =>
  totalInodes > 0 && freeInodes < Math.max(LOW_INODES.count, totalInodes * LOW_INODES.share);

export type DataConfig = {
  /** The absolute paths of the data directories. */
  readonly dirs: readonly string[];
  /** Whether the node's own directory keeps chunks and mirrors too. */
  readonly useOwnDir: boolean;
};

/** The data folders in the node's directory, and in each of `[data] dirs`. */
export const DATA_FOLDERS = ["chunks", "volumes"] as const;
export type DataFolder = (typeof DATA_FOLDERS)[number];

/** A data disk in use. A disk that fails and returns is represented by a new object. */
export type DataDisk = {
  /** The service's folder on this disk. */
  readonly files: Files;
  /** The disk's index, which is the same in every worker thread and below `DISK_SLOTS`. */
  readonly slot: number;
  /** The disk's name, which is stable across restarts. */
  readonly name: string;
  /** The device number. Disks on the same device share their free space. */
  readonly device: number;
  /**
   * Whether the node survives this disk's failure. Once such a disk has left `Disks.all`, its pending
   * futures never complete, and its files must not be used.
   */
  readonly isApart: boolean;
  /** Whether this disk's data is to move to the other disks. */
  readonly isEmptying: boolean;
  readonly takesNew: boolean;
  /** Takes the disk out of use, or stops the node if `isApart` is false. */
  fail(error: EngineError): void;
};

export class Disks {
  /** The disks in use. A change replaces the array. */
  all: readonly DataDisk[];
  /** Called when the set of disks changes, possibly from within a file operation. */
  onChange: () => void = () => {};

  constructor(all: readonly DataDisk[] = []) {
    this.all = all;
  }

  set(all: readonly DataDisk[]): void {
    this.all = all;
    this.onChange();
  }

  /** The total space of the disks that take new data. */
  space(): Space {
    const taking = this.all.filter(({ takesNew }) => takesNew);
    return totalSpace([
      ...new Map(taking.map(({ device, files }) => [device, files.space()])).values(),
    ]);
  }
}

export const totalSpace = (spaces: readonly Space[]): Space => ({
  freeBytes: spaces.reduce((sum, { freeBytes }) => sum + freeBytes, 0),
  totalBytes: spaces.reduce((sum, { totalBytes }) => sum + totalBytes, 0),
});

/** Describes the node's own directory as a data disk. Its failure halts the node, since it holds the store. */
export const nodeDirDisk = (files: Files, halt: DataDisk["fail"]): DataDisk => ({
  files,
  slot: 0,
  name: "",
  device: 0,
  isApart: false,
  isEmptying: false,
  takesNew: true,
  fail: halt,
});
