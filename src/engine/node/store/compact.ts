/**
 * The file work of a compaction (docs/design/storage.md). LMDB never shrinks a file, so the
 * live rows are copied to a new one in `compacting/`, which then replaces it by a rename. A crash
 * leaves either file, complete, and perhaps a `compacting/` to be removed. Writes go on during the
 * copy, and what they changed is copied again. They wait only for the last such pass and the rename.
 */

import { chmodSync, closeSync, openSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { allocatedBytesOf } from "../../store/lmdb/space.ts";
import { type Environment, openEnvironmentSync } from "../../store/lmdb/store.ts";
import { diskFreeBytes, syncFolderNow } from "../../store/os/file-system.ts";
import { flock } from "../../store/os/libc.ts";
import { RowBlock } from "../../store/row-block.ts";
import { requireAllRows } from "../../store/steps.ts";
import type { StoreSnapshot } from "../../store/types.ts";
import { type ChangedSpans, COPY_LIMITS } from "./changed-spans.ts";

const COPY_FOLDER = "compacting";
/** Writes are held once a pass over the changed rows takes at most this many commits, or is no shorter than the last. */
const LAST_PASS_COMMITS = 2;
/** The pages that the new file preallocates beyond its rows: 8 MiB with 4 KiB pages. */
const SPARE_PAGES = 2_048;
const FIRST_KEY = new Uint8Array(0);

export type CompactionResult = {
  readonly file: string;
  readonly rows: number;
  /** The file's length before the compaction. */
  readonly bytesBefore: number;
  readonly bytesAfter: number;
};

/**
 * Passes every row of a snapshot to `write`, in chunks, and returns the count. Throws STORE_CORRUPT
 * if a row is damaged or missing.
 */
export async function copyRowBatches(
  rows: StoreSnapshot,
  write: (chunk: Uint8Array) => Promise<void>,
): Promise<number> {
  const block = new RowBlock();
  let count = 0;
  for (let from: Uint8Array | null = FIRST_KEY; from !== null;) {
    from = rows.fill(block, from, COPY_LIMITS, () => {});
    if (block.count === 0) break;
    count += block.count;
    await write(block.encode());
  }
  requireAllRows(rows, count);
  return count;
}

/** The writes to an environment that is being copied. */
export type LiveWrites<Name extends string> = {
  readonly changed: ChangedSpans<Name>;
  /** Resolves once long reads have ended, so that writes never wait for them. Throws LOG_BUSY. */
  endReads(): Promise<void>;
  /** Makes later writes wait, and resolves once the earlier ones are in `changed`. */
  hold(): Promise<void>;
};

/**
 * Throws STORE_FULL unless the rest of the copy fits. Uploads may take the space while it runs, and it
 * must then give up before it takes the last bytes, without which the node stops serving.
 */
function requireRoomForCopy<Name extends string>(folder: string, source: Environment<Name>): void {
  const { liveBytes, pageBytes } = source.stat();
  const takenBytes = allocatedBytesOf(join(folder, COPY_FOLDER, "data.mdb"));
  const freeBytes = diskFreeBytes(folder) + takenBytes;
  const wantBytes = liveBytes + SPARE_PAGES * pageBytes;
  if (freeBytes < wantBytes)
    throw new EngineError(
      "STORE_FULL",
      `${folder}: ${freeBytes} bytes are free, a compacted copy may take ${wantBytes}`,
    );
}

/**
 * Durably copies the environment in `folder`, and returns the number of rows, with writes held. `onChunk`
 * may throw to stop. Throws STORE_FULL or STORE_CORRUPT.
 */
export async function writeCompactedCopy<Name extends string>(
  folder: string,
  source: Environment<Name>,
  names: readonly Name[],
  { changed, endReads, hold }: LiveWrites<Name>,
  onChunk: () => void,
): Promise<number> {
  removeCopy(folder);
  requireRoomForCopy(folder, source);
  const beforeChunk = (): void => {
    onChunk();
    requireRoomForCopy(folder, source);
  };
  const copy = openEnvironmentSync(join(folder, COPY_FOLDER), names, { create: true });
  try {
    {
      using snapshot = source.snapshot();
      for (const name of names)
        await copyRowBatches(snapshot.stores[name], (chunk) => {
          beforeChunk();
          return copy.stores[name].commit([], 0, [chunk]);
        });
    }
    const catchUp = async (): Promise<void> => {
      for (let before = Number.POSITIVE_INFINITY; ;) {
        const commits = await changed.copyAgain(source, copy, beforeChunk);
        if (commits <= LAST_PASS_COMMITS || commits >= before) return;
        before = commits;
      }
    };
    await catchUp();
    await endReads();
    await catchUp();
    await hold();
    await changed.copyAgain(source, copy, onChunk);
    using snapshot = source.snapshot();
    let rows = 0;
    for (const name of names) {
      const { keyCount } = copy.stores[name].stat();
      requireAllRows(snapshot.stores[name], keyCount);
      rows += keyCount;
    }
    return rows;
  } finally {
    await copy.close();
  }
}

/**
 * Renames the compacted copy over the data file, after removing the old lock file. Processes that have
 * the old file open keep reading it. Returns false, with nothing changed, if another process is opening
 * the database right now (store/lmdb/lock.ts).
 */
export function replaceByCopy(folder: string): boolean {
  const [from, to] = [join(folder, COPY_FOLDER, "data.mdb"), join(folder, "data.mdb")];
  const fd = openSync(folder, "r");
  try {
    if (!flock(fd, "exclusive")) return false;
    chmodSync(from, statSync(to).mode);
    rmSync(join(folder, "lock.mdb"), { force: true });
    renameSync(from, to);
    syncFolderNow(folder);
    return true;
  } finally {
    closeSync(fd);
  }
}

export const removeCopy = (folder: string): void =>
  rmSync(join(folder, COPY_FOLDER), { recursive: true, force: true });

/** How long a compaction waits for snapshots of the old file to end. */
const READERS_END_MS = 3_000;

/** Retries the switch to a compacted file until the old one has no readers. Throws LOG_BUSY on timeout. */
export async function retryUntilNoReaders(folder: string, trySwitch: () => boolean): Promise<void> {
  for (const untilMs = performance.now() + READERS_END_MS; !trySwitch(); await Bun.sleep(1))
    if (performance.now() > untilMs)
      throw new EngineError(
        "LOG_BUSY",
        `${folder} is being read for a sync, a comparison or a long list, so it was left as it is`,
      );
}
