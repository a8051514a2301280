/**
 * The size of LMDB's data file, and whether a failed commit hit a full disk
 * (docs/design/storage.md).
 */
import { closeSync, openSync, statSync, unlinkSync, writeSync } from "node:fs";
import { constants } from "node:os";
import { errnoOf, isNoSpace } from "../os/file-system.ts";

/** LMDB reports errors by number, and EDQUOT's differs between systems. */
const { ENOSPC, EDQUOT, EFBIG, EIO } = constants.errno;
const PROBE_BYTES = 1_024 * 1_024;

type FailedCommit = {
  readonly code: unknown;
  readonly commitBytes: number;
  /** Whether the data file had preallocated space for the commit. */
  readonly hasRoom: boolean;
};

/**
 * Whether a failed commit hit a full disk. LMDB reports a short write as EIO, and a full disk starts
 * with one. So on EIO, a probe file as long as the commit is written at the data file's end offset. If
 * that fits, the EIO was a real disk error. It was also real if the data file had preallocated space,
 * unless the file size limit was hit.
 */
export function wasDiskFull(
  dataPath: string,
  { code, commitBytes, hasRoom }: FailedCommit,
): boolean {
  if (code === ENOSPC || code === EDQUOT || code === EFBIG) return true;
  if (code !== EIO) return false;
  const probePath = `${dataPath}.space`;
  try {
    const probe = openSync(probePath, "w");
    try {
      writeZeros(probe, fileBytesOf(dataPath), commitBytes + PROBE_BYTES);
      return false;
    } finally {
      closeSync(probe);
      unlinkSync(probePath);
    }
  } catch (error) {
    return hasRoom ? errnoOf(error) === "EFBIG" : isNoSpace(error);
  }
}

/** Writes `length` zeros or throws. After a short write, the next write reports the reason. */
function writeZeros(fd: number, start: number, length: number): void {
  const block = new Uint8Array(PROBE_BYTES);
  for (let at = 0; at < length;) at += writeSync(fd, block, 0, block.length, start + at);
}

export const fileBytesOf = (path: string): number => statSync(path).size;
