/**
 * How much more the replicated store may take (docs/design/storage.md), and the space that the
 * journal keeps in reserve. Both exist so that deletes can still be decided and stored when the disk
 * is full. paxos/space.ts acts on the figure.
 */
import { closeSync, openSync } from "node:fs";
import { dirname } from "node:path";
import { reservedBytesOf } from "../../store/lmdb/space.ts";
import type { EnvironmentStat } from "../../store/lmdb/store.ts";
import { fallocate, isNoSpace, roomBytesOf } from "../../store/os/file-system.ts";

/** Puts leave this many pages of the disk, or of the file's free pages: 16 MiB with 4 KiB pages. */
const MARGIN_PAGES = 4_096;
/** They leave this many beyond the file's end in any case, since free pages may be scattered or pinned. */
const FLOOR_PAGES = 768;
/** Above this, the exact figure changes nothing. */
const PLENTY_BYTES = 2 * 1_024 ** 3;
/** A journal file takes turns at 4 MiB, and grows by 1 MiB at a time. */
const JOURNAL_BYTES = 6 * 1_024 * 1_024;
/** On a disk with less, the reserve would take the place of the data. */
const JOURNAL_FREE_BYTES = 32 * 1_024 * 1_024;

/** Negative if the margin is already used. */
export function storeRoomOf(dataPath: string, stat: () => EnvironmentStat): number {
  const diskBytes = roomBytesOf(dirname(dataPath));
  if (diskBytes >= PLENTY_BYTES) return diskBytes;
  const { freeBytes, pageBytes } = stat();
  const beyond = diskBytes + reservedBytesOf(dataPath);
  return Math.min(beyond - FLOOR_PAGES * pageBytes, beyond + freeBytes - MARGIN_PAGES * pageBytes);
}

/** Reserves space for both files of a journal without changing their length. False: no room yet. */
export function reserveJournal(path: string): boolean {
  if (roomBytesOf(dirname(path)) < JOURNAL_FREE_BYTES) return false;
  try {
    for (const number of [0, 1]) {
      const fd = openSync(`${path}.${number}`, "a");
      fallocate(fd, "reserve", 0, JOURNAL_BYTES); // not every file system can
      closeSync(fd);
    }
    return true;
  } catch (error) {
    if (isNoSpace(error)) return false;
    throw error;
  }
}
