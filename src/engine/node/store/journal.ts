/**
 * The journal: a small store whose commits cost one fsync each (docs/design/storage.md). Rows live
 * in memory, and batches are appended to one of two preallocated files, `<name>.0` and `<name>.1`.
 * When a file is long enough, all rows are written to the other as its first record and appending
 * continues there, so an fsync never changes file metadata. Commits that arrive during an fsync
 * share the next one.
 *
 * Opening replays the newer file and drops a torn tail. A damaged record followed by later ones is
 * STORE_CORRUPT and a truncated file is STORE_TRUNCATED, since acknowledged data would be lost.
 * Values are stored verbatim; a client cannot forge a record inside a value, because record numbers
 * are unguessable. Lack of space is STORE_FULL and leaves nothing behind. Any other failed write or
 * fsync is fatal. The node's lock ensures that only one process uses a journal.
 */
import {
  closeSync,
  existsSync,
  fdatasync,
  fdatasyncSync,
  fstatSync,
  openSync,
  renameSync,
  writeSync,
} from "node:fs";
import { open, rm } from "node:fs/promises";
import { dirname } from "node:path";
import { promisify } from "node:util";
import type { Op, WriteBatch } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { COMMIT_DELAY_MS } from "../../base/progress.ts";
import { afterNextTick } from "../../os/tick.ts";
import { BATCH_OPS_MAX, copiedOps, encodeBatch, encodedOpBytes } from "../../store/batch.ts";
import { encodeRecord, recordBytes } from "../../store/journal-record.ts";
import { cloneOp, JournalRows } from "../../store/journal-rows.ts";
import { treeSnapshot } from "../../store/memory.ts";
import { isNoSpace, syncFolder, syncFolderNow } from "../../store/os/file-system.ts";
import { type ByteTree, treeBytes, treeCount, treeIterate } from "../../store/tree.ts";
import type { Store, StoreSnapshot, StoreStat } from "../../store/types.ts";
import { payloadView, wroteAtOf } from "../../store/value.ts";
import {
  GROW_BYTES,
  journalFaultBefore,
  mayRotateJournal,
  OVERDUE_BYTES,
  type RecoveredJournal,
  recoverJournal,
  SEGMENT_BYTES,
} from "./journal-files.ts";

/**
 * The journal of the `accepts` database in a node's directory. Its files are `accepts.0` and
 * `accepts.1`.
 */
export const JOURNAL_FILE = "accepts";

/** The attempts to read another process's journal, where a concurrent write can look like corruption. */
const READS_MAX = 5;
const PAGE_BYTES = 4_096;
const PAGE = new Uint8Array(PAGE_BYTES);
/** Zeros that overwrite the start of a record. */
const NO_RECORD = new Uint8Array(8);
/** Maximum bytes of queued batches per flush. */
const GROUP_BYTES_MAX = 4 * 1_024 * 1_024;
/** After a commit that was this slow, the next one waits briefly so that more batches can share it. */
const SLOW_COMMIT_MS = 200;
/**
 * The journal rotates only when at most this many new rows must be copied, as just after old votes were
 * deleted. Copying two thousand stalls the node for 30 ms.
 */
const CARRIED_COUNT = 256;
/** The rows of a full record are split into batches of this size. */
const PART_BYTES = 2 * 1_024 * 1_024;

/** A record above this size, or one with all rows, is built in a later event-loop iteration than its batches. */
const LONG_RECORD_BYTES = 512 * 1_024;

export type JournalStore = Store & {
  /** Rereads the current file, and returns the corruption that would fail a restart, or null. */
  faultOnDisk(): string | null;
  /** Writes all rows to the other file, so that nothing in the current one is needed any more. */
  rewrite(): Promise<void>;
  /** Overwrites the deleted rows in both files. */
  erase(): Promise<void>;
  /** Appends an empty record, so that later damage to the last vote is not mistaken for a torn write and dropped. */
  seal(): Promise<void>;
};

/** The system calls that can fail. Tests replace them. */
export type JournalCalls = {
  /** Opens a file for writing records. */
  open(path: string): number;
  /** Writes to memory; durable after the next flush. */
  write(fd: number, bytes: Uint8Array, at: number): void;
  datasync(fd: number): Promise<void>;
  /** The synchronous flush used while opening. */
  datasyncNow(fd: number): void;
};

export const journalCalls: JournalCalls = {
  open: (path) => openSync(path, "r+"),
  write: (fd, bytes, at) => {
    for (let done = 0; done < bytes.length;)
      done += writeSync(fd, bytes, done, bytes.length - done, at + done);
  },
  datasync: promisify(fdatasync),
  datasyncNow: fdatasyncSync,
};

/** Durably creates an empty journal. `path` is the files' path without the number. */
export async function makeJournal(path: string, calls: JournalCalls = journalCalls): Promise<void> {
  const fd = openSync(`${path}.tmp`, "w", 0o600);
  try {
    calls.write(fd, encodeRecord(randomSequence(), true, []), 0);
    await calls.datasync(fd);
  } finally {
    closeSync(fd);
  }
  renameSync(`${path}.tmp`, `${path}.0`);
  syncFolderNow(dirname(path));
}

/** Picks the first record number from 2^52 values, which leaves as many again for later records. */
const randomSequence = (): number =>
  Number((crypto.getRandomValues(new BigUint64Array(1))[0] as bigint) >> 12n) + 1;

export async function removeJournal(path: string): Promise<void> {
  for (const number of [0, 1]) await rm(`${path}.${number}`, { force: true });
  syncFolderNow(dirname(path));
}

/**
 * Opens a journal. Throws STORE_CORRUPT if a record is damaged or no file starts with a complete one,
 * and STORE_TRUNCATED if the newer file was truncated.
 */
export function openJournal(path: string, calls: JournalCalls = journalCalls): JournalStore {
  const found = recoverJournal(path);
  keepLast(`${path}.${found.current}`, found, calls);
  return new Journal(path, calls, found).asStore();
}

/**
 * Reads a journal that another process owns. Writes nothing; the last record may not be durable
 * yet.
 */
export function readJournal(path: string): Pick<Store, "snapshot" | "stat"> {
  for (let left = READS_MAX; ; left--)
    try {
      return new Journal(path, journalCalls, recoverJournal(path)).asStore();
    } catch (error) {
      // Retry until the last attempt, since a record may have been written during the read.
      if (left === 1) throw error;
    }
}

/**
 * Rewrites the last record in place. From now on it counts as durable, but it may exist only in the
 * page cache: its process was killed before the flush, or the flush failed, after which Linux marks
 * the pages as clean.
 */
function keepLast(path: string, { last, end }: RecoveredJournal, calls: JournalCalls): void {
  const fd = openSync(path, "r+");
  try {
    calls.write(fd, last, end - last.length);
    calls.datasyncNow(fd);
  } catch (cause) {
    throw new EngineError(
      isNoSpace(cause) ? "STORE_FULL" : "STORE_SYNC_FAILED",
      `${path}: ${cause instanceof Error ? cause.message : String(cause)}`,
      {
        cause,
      },
    );
  } finally {
    closeSync(fd);
  }
}

// ------------------------------------------------------------------ the open store

type Pending = {
  readonly batch: WriteBatch;
  readonly encoded: Uint8Array;
  /** Whether the file is first filled with zeros after its last record. */
  readonly clearsTail: boolean;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
};
type Segment = {
  readonly path: string;
  fd: number | null;
  /** Allocated size; known after the first write. */
  size: number;
};

class Journal {
  private readonly path: string;
  private readonly calls: JournalCalls;
  private readonly segments: readonly [Segment, Segment];
  private current: 0 | 1;
  private readonly rows: JournalRows;
  private sequence: number;
  private end: number;
  private readonly queue: Pending[] = [];
  private wasSlow = false;
  private running: Promise<void> | null = null;
  private broken: EngineError | null = null;
  private mustRotate = false;
  /** Whether `seal` has nothing to do: this process has written no rows since its last empty record. */
  private isSealed = true;
  private openCount = 0;
  private closed = false;

  constructor(
    path: string,
    calls: JournalCalls,
    { current, root, sequence, end }: RecoveredJournal,
  ) {
    this.path = path;
    this.calls = calls;
    this.segments = [
      { path: `${path}.0`, fd: null, size: 0 },
      { path: `${path}.1`, fd: null, size: 0 },
    ];
    this.current = current;
    this.rows = new JournalRows(root);
    this.sequence = sequence;
    this.end = end;
  }

  asStore(): JournalStore {
    return {
      name: this.path,
      commit: (batch, wroteAt = 0, copied = []) =>
        this.commit(copied.length === 0 ? batch : [...copiedOps(copied), ...batch], wroteAt),
      snapshot: () => this.snapshot(),
      stat: () => this.stat(),
      close: () => this.close(),
      faultOnDisk: () => journalFaultBefore(this.segments[this.current].path, this.end),
      rewrite: () => this.rewrite(),
      erase: async () => {
        for (const _ of this.segments) {
          await this.rewrite();
          await this.enqueue([], 0, true);
        }
      },
      seal: async () => {
        await this.running;
        if (!this.isSealed) await this.enqueue([]);
      },
    };
  }

  private rewrite(): Promise<void> {
    this.mustRotate = true;
    return this.enqueue([]);
  }

  private snapshot(): StoreSnapshot {
    invariant(!this.closed, `${this.path} is open`);
    this.openCount++;
    return treeSnapshot(this.rows.tree(), this.path, () => this.openCount--);
  }

  private stat(): StoreStat {
    invariant(!this.closed, `${this.path} is open`);
    const fileBytes = this.segments.reduce((sum, { size }) => sum + size, 0);
    return {
      keyCount: treeCount(this.rows.tree()),
      fileBytes,
      liveBytes: treeBytes(this.rows.tree()),
      openSnapshotCount: this.openCount,
    };
  }

  private commit(batch: WriteBatch, wroteAt: number): Promise<void> {
    return batch.length === 0 && !this.closed ? Promise.resolve() : this.enqueue(batch, wroteAt);
  }

  private enqueue(batch: WriteBatch, wroteAt = 0, clearsTail = false): Promise<void> {
    return new Promise((resolve, reject) => {
      invariant(!this.closed, "a journal is written while it is open");
      this.isSealed = batch.length === 0;
      const own = batch.map((op) => cloneOp(op, wroteAt));
      this.queue.push({ batch: own, encoded: encodeBatch(own, null), clearsTail, resolve, reject });
      this.running ??= this.drain();
    });
  }

  /** Writes all queued batches. It never rejects, since errors go to each batch's promise. */
  private async drain(): Promise<void> {
    await null; // group the batches submitted in the same turn
    while (this.queue.length > 0) {
      if (this.wasSlow) await Bun.sleep(COMMIT_DELAY_MS);
      const group = this.nextGroup();
      const startMs = performance.now();
      const failure = this.broken ?? (await this.write(group));
      this.wasSlow = performance.now() - startMs >= SLOW_COMMIT_MS;
      for (const { resolve, reject } of group) failure === null ? resolve() : reject(failure);
    }
    this.running = null;
  }

  private nextGroup(): Pending[] {
    let count = 0;
    for (let bytes = 0; count < this.queue.length; count++) {
      bytes += (this.queue[count] as Pending).encoded.length;
      if (count > 0 && bytes > GROUP_BYTES_MAX) break;
    }
    return this.queue.splice(0, count);
  }

  /**
   * Writes and flushes one record. Returns null once it is durable; only then do its rows become
   * visible.
   */
  private async write(group: readonly Pending[]): Promise<EngineError | null> {
    const parts = group.map(({ encoded }) => encoded);
    const sequence = this.sequence + 1;
    const mayRotate = this.rows.unreadCount <= CARRIED_COUNT || this.end >= OVERDUE_BYTES;
    // Yield first: at this file length, the rotation check builds the tree of rows, which can be slow.
    if (mayRotate && this.end >= SEGMENT_BYTES) await new Promise<void>(afterNextTick);
    const { mustRotate } = this;
    const rotates = mustRotate || (mayRotate && mayRotateJournal(this.end, this.rows.tree));
    const into = rotates ? (this.current === 0 ? 1 : 0) : this.current;
    const at = rotates ? 0 : this.end;
    if (rotates || recordBytes(parts) > LONG_RECORD_BYTES) await new Promise<void>(afterNextTick);
    const all = rotates ? [...(await wholeParts(this.rows.tree())), ...parts] : parts;
    const record = encodeRecord(sequence, rotates, all);
    if (record.length > PART_BYTES) await new Promise<void>(afterNextTick);
    try {
      if (group.some(({ clearsTail }) => clearsTail)) await this.clearTail();
      // The old file is grown first, because recovery would mistake a short one for a truncated one.
      if (mustRotate) await this.grow(this.segments[this.current], SEGMENT_BYTES);
      await this.store(this.segments[into], record, at);
      if (rotates) await this.leave(sequence);
    } catch (error) {
      return this.failed(error);
    }
    if (mustRotate) this.mustRotate = false;
    this.current = into;
    this.sequence = sequence;
    this.end = at + record.length;
    for (const { batch } of group) this.rows.add(batch);
    return null;
  }

  /**
   * Ends the old file with an empty record before anything is acknowledged in the new one.
   * Otherwise the loss of the new file would go unnoticed.
   */
  private async leave(sequence: number): Promise<void> {
    try {
      await this.store(this.segments[this.current], encodeRecord(sequence, false, []), this.end);
    } catch (error) {
      if (!isNoSpace(error)) throw error; // the requested write itself is stored
    }
  }

  private async store(segment: Segment, record: Uint8Array, at: number): Promise<void> {
    segment.fd ??= await openSegment(segment.path, this.calls);
    if (at + record.length > segment.size) await this.grow(segment, at + record.length);
    try {
      this.calls.write(segment.fd, withNewPages(record, at), at);
      await this.calls.datasync(segment.fd);
    } catch (error) {
      if (isNoSpace(error)) await this.takeBack(segment.path, at);
      throw error;
    }
  }

  /**
   * Extends a journal file with zeros and syncs it, so that a power cut cannot leave it too short for
   * its records. It syncs even a file that is long enough, which a killed process may have grown.
   */
  private async grow(segment: Segment, wanted: number): Promise<void> {
    const fd = openSync(segment.path, "r+");
    try {
      const before = fstatSync(fd).size;
      const size = Math.ceil(Math.max(wanted, before) / GROW_BYTES) * GROW_BYTES;
      // write zeros, since merely allocated space needs a metadata update on first use
      await this.writeZeros(fd, before, size);
      segment.size = size;
    } finally {
      closeSync(fd);
    }
  }

  /** Overwrites what the current file's earlier turns left after its last record. */
  private async clearTail(): Promise<void> {
    const fd = openSync(this.segments[this.current].path, "r+");
    try {
      await this.writeZeros(fd, this.end, fstatSync(fd).size);
    } finally {
      closeSync(fd);
    }
  }

  /** Durably zeroes `[start, end)`, page by page, since what is cached as one unit is written back as one. */
  private async writeZeros(fd: number, start: number, end: number): Promise<void> {
    for (let from = start; from < end; from += PAGE_BYTES - (from % PAGE_BYTES))
      this.calls.write(fd, PAGE.subarray(from % PAGE_BYTES), from);
    await this.calls.datasync(fd);
  }

  /**
   * Erases a refused record. Thin volumes report a full disk only at the flush, when the record is
   * already complete in memory or on disk, and the next process would read it. Gap: if this flush
   * also finds no space, a power cut may bring the record back, as a vote that was never sent.
   */
  private async takeBack(path: string, at: number): Promise<void> {
    try {
      const fd = openSync(path, "r+");
      try {
        this.calls.write(fd, NO_RECORD, at);
        await this.calls.datasync(fd).catch((error: unknown) => {
          if (!isNoSpace(error)) throw error;
        });
      } finally {
        closeSync(fd);
      }
    } catch (cause) {
      throw new EngineError(
        "STORE_SYNC_FAILED",
        `${path}: could not undo a record that did not fit on the disk`,
        { cause },
      );
    }
  }

  /** Converts a write error. A full disk is recoverable; any other error breaks the journal for good. */
  private failed(error: unknown): EngineError {
    const what = error instanceof Error ? error.message : String(error);
    if (isNoSpace(error))
      return new EngineError("STORE_FULL", `${this.path}: no room for a record (${what})`, {
        cause: error,
      });
    this.broken = new EngineError("STORE_SYNC_FAILED", `${this.path}: a commit failed: ${what}`, {
      cause: error,
    });
    return this.broken;
  }

  private async close(): Promise<void> {
    if (this.closed) return;
    this.closed = true;
    await this.running;
    for (const { fd } of this.segments) if (fd !== null) closeSync(fd);
  }
}

/** Pads a record with zeros to the end of a page that it starts, to avoid a read-modify-write of that page. */
function withNewPages(record: Uint8Array, at: number): Uint8Array {
  const pageEnd = Math.ceil((at + record.length) / PAGE_BYTES) * PAGE_BYTES;
  if (pageEnd - PAGE_BYTES < at) return record;
  const filled = new Uint8Array(pageEnd - at);
  filled.set(record);
  return filled;
}

async function openSegment(path: string, calls: JournalCalls): Promise<number> {
  if (!existsSync(path)) await (await open(path, "wx", 0o600)).close();
  await syncFolder(dirname(path)); // even if it existed: its creator may have been killed before syncing
  return calls.open(path);
}

/** Encodes all rows as batches, and yields to the event loop for each long batch. */
async function wholeParts(root: ByteTree): Promise<Uint8Array[]> {
  const parts: Uint8Array[] = [];
  let batch: Op[] = [];
  let bytes = 0;
  const cut = async (): Promise<void> => {
    if (batch.length > 0) parts.push(encodeBatch(batch, null));
    if (bytes > LONG_RECORD_BYTES) await new Promise<void>(afterNextTick);
    batch = [];
    bytes = 0;
  };
  for (const [key, stored] of treeIterate(root)) {
    const op: Op = { op: "put", key, value: payloadView(stored), wroteAt: wroteAtOf(stored) };
    batch.push(op);
    bytes += encodedOpBytes(op);
    if (bytes >= PART_BYTES || batch.length === BATCH_OPS_MAX) await cut();
  }
  await cut();
  return parts;
}
