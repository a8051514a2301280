/**
 * Computes the free space left for the replicated store (docs/design/storage.md), and the space that
 * the journal keeps in reserve. Both exist so that deletes can still be decided and stored when the
 * disk is full. paxos/space.ts acts on the figure.
 */
import { closeSync, openSync } from "node:fs";
import { dirname } from "node:path";
import { reservedBytesOf } from "../../store/lmdb/space.ts";
import type { EnvironmentStat } from "../../store/lmdb/store.ts";
import { diskFreeBytes, fallocate, isNoSpace } from "../../store/os/file-system.ts";
import { GROW_BYTES, OVERDUE_BYTES } from "./journal-files.ts";

/** The pages that puts leave beyond the end of a file without free pages: 16 MiB with 4 KiB pages. */
const MARGIN_PAGES = 4_096;
/** The pages that puts always leave beyond the file's end, since its free pages may be scattered or pinned. */
const FLOOR_PAGES = 768;
/** Once this share of the file is free, puts may go down to the floor. */
const AMPLE_FREE_SHARE = 1 / 4;
/** With more free space than this, the exact amount does not matter. */
const PLENTY_BYTES = 2 * 1_024 ** 3;
/** The space reserved for each journal file: the most that it takes while few versions wait for the store. */
const JOURNAL_BYTES = OVERDUE_BYTES + GROW_BYTES;
/** The free space needed before the journal's reserve is allocated, so that it does not crowd out data. */
const JOURNAL_FREE_BYTES = 2 * JOURNAL_BYTES + 20 * 1_024 * 1_024;

/** Returns the bytes by which the store may still grow, which is negative if the safety margin is in use. */
export function storeFreeBytesOf(dataPath: string, stat: () => EnvironmentStat): number {
  const diskBytes = diskFreeBytes(dirname(dataPath));
  if (diskBytes >= PLENTY_BYTES) return diskBytes;
  return diskBytes + reservedBytesOf(dataPath) - marginBytesOf(stat());
}

/**
 * The space that puts leave beyond the file's end. It shrinks with the share of free pages, and not with
 * their number: a file that is nearly used up grows in spite of them, and never shrinks by itself. If it
 * could grow to the floor, it would refuse puts even when it is empty again.
 */
export function marginBytesOf({
  freeBytes,
  liveBytes,
  pageBytes,
}: Pick<EnvironmentStat, "freeBytes" | "liveBytes" | "pageBytes">): number {
  const [usual, floor] = [MARGIN_PAGES * pageBytes, FLOOR_PAGES * pageBytes];
  const ampleBytes = Math.max(usual - floor, (liveBytes + freeBytes) * AMPLE_FREE_SHARE);
  return usual - Math.floor((usual - floor) * Math.min(1, freeBytes / ampleBytes));
}

/** Preallocates both journal files without changing their length. Returns false if too little space is free. */
export function reserveJournal(path: string): boolean {
  if (diskFreeBytes(dirname(path)) < JOURNAL_FREE_BYTES) return false;
  try {
    for (const number of [0, 1]) {
      const fd = openSync(`${path}.${number}`, "a", 0o600);
      fallocate(fd, "reserve", 0, JOURNAL_BYTES); // best effort: some file systems lack fallocate
      closeSync(fd);
    }
    return true;
  } catch (error) {
    if (isNoSpace(error)) return false;
    throw error;
  }
}
