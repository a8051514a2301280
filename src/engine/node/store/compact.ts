/**
 * The file work of `cairn debug store compact` (docs/design/storage.md). LMDB never shrinks a file, so the
 * live rows are copied to a new one in `compacting/`, which then replaces it by a rename. A crash
 * leaves either file, complete, and perhaps a `compacting/` to be removed. The caller keeps writes
 * away from the copy's start until the rename.
 */
import { chmodSync, closeSync, openSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { type Environment, openEnvironmentSync } from "../../store/lmdb/store.ts";
import { diskFreeBytes, syncFolderNow } from "../../store/os/file-system.ts";
import { flock } from "../../store/os/libc.ts";
import { RowBlock } from "../../store/row-block.ts";
import { requireAllRows } from "../../store/steps.ts";
import type { StoreSnapshot } from "../../store/types.ts";

const COPY_FOLDER = "compacting";
/** The size of one commit of the copy. Reading it blocks the event loop, and it sets the file's preallocation. */
const CHUNK_LIMITS = { bytes: 1_024 * 1_024, keys: 2_048 };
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
  for (let from: Uint8Array | null = FIRST_KEY; from !== null; ) {
    from = rows.fill(block, from, CHUNK_LIMITS, () => {});
    if (block.count === 0) break;
    count += block.count;
    await write(block.encode());
  }
  requireAllRows(rows, count);
  return count;
}

/**
 * Durably copies the environment in `folder`, and returns the number of rows. `onChunk` may throw to
 * stop. Throws STORE_FULL or STORE_CORRUPT.
 */
export async function writeCompactedCopy<Name extends string>(
  folder: string,
  source: Environment<Name>,
  names: readonly Name[],
  onChunk: () => void,
): Promise<number> {
  removeCopy(folder);
  const { liveBytes, pageBytes } = source.stat();
  const [freeBytes, wantBytes] = [diskFreeBytes(folder), liveBytes + SPARE_PAGES * pageBytes];
  if (freeBytes < wantBytes)
    throw new EngineError(
      "STORE_FULL",
      `${folder}: ${freeBytes} bytes are free, a compacted copy may take ${wantBytes}`,
    );
  const copy = openEnvironmentSync(join(folder, COPY_FOLDER), names, { create: true });
  try {
    using snapshot = source.snapshot();
    let rows = 0;
    for (const name of names)
      rows += await copyRowBatches(snapshot.stores[name], (chunk) => {
        onChunk();
        return copy.stores[name].commit([], 0, [chunk]);
      });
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
