/**
 * The commits of one environment. They run in the order requested, off the event loop, and those that
 * queue up share one transaction.
 *
 * A full disk is STORE_FULL, which leaves nothing behind and may be temporary. Any other failed
 * commit is STORE_SYNC_FAILED and fatal, because a later successful fsync would prove nothing.
 */
import { truncateSync } from "node:fs";
import { dirname } from "node:path";
import { freeBuffer } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { CapacityCheck } from "./capacity.ts";
import { fileBytesOf, wasDiskFull } from "./file.ts";
import type { OpenLock } from "./lock.ts";
import type { LmdbHandle, LmdbRootHandle } from "./read.ts";
import type { LmdbReaders } from "./readers.ts";
import { type AsyncReserve, FileSpace } from "./space.ts";
import { canAppendRows, type DatabaseWrite, type EncodedOps } from "./write.ts";

/** Byte limit of one transaction, which bounds how long its first batch waits for its last. */
const GROUP_BYTES_MAX = 32 * 1_024 * 1_024;

export type CommitOptions = {
  /**
   * Called for each row that a range erases, since LMDB maps pages meanwhile and no timer can run.
   * A throw aborts the commit.
   */
  readonly onErased?: () => void;
  /**
   * A short sleep, for a commit that must wait while another process opens the environment. Without
   * it the whole process blocks.
   */
  readonly pause?: () => Promise<void>;
  /** Yields to the event loop. If given, a long batch is copied in slices, and must not change until it commits. */
  readonly turn?: (() => Promise<void>) | undefined;
  /** Reserves space in another thread, so that a stalled disk does not block this one. */
  readonly reserveAside?: AsyncReserve | undefined;
};

type Opened = {
  readonly dataPath: string;
  /** The page size of the system that created the file: 4 KiB, or up to 64 KiB on arm64. */
  readonly pageBytes: number;
  readonly root: LmdbRootHandle;
  readonly lock: OpenLock;
  readonly readers: LmdbReaders;
};

/** A commit that waits for its transaction. */
type Pending = {
  readonly parts: readonly DatabaseWrite[];
  readonly bytes: number;
  readonly hasRange: boolean;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
};

export class Committer {
  private readonly dir: string;
  private readonly dataPath: string;
  private readonly root: LmdbRootHandle;
  private readonly lock: OpenLock;
  private readonly readers: LmdbReaders;
  private readonly space: FileSpace;
  private readonly capacity: CapacityCheck;
  private readonly onErased: () => void;
  private readonly pause: CommitOptions["pause"];
  readonly turn: CommitOptions["turn"];
  private readonly queue: Pending[] = [];
  private running: Promise<void> | null = null;
  private broken: EngineError | null = null;

  constructor({ dataPath, pageBytes, root, lock, readers }: Opened, options: CommitOptions) {
    this.dir = dirname(dataPath);
    this.dataPath = dataPath;
    this.root = root;
    this.lock = lock;
    this.readers = readers;
    this.onErased = options.onErased ?? (() => {});
    this.pause = options.pause;
    this.turn = options.turn;
    this.space = new FileSpace(dataPath, options.reserveAside);
    this.capacity = new CapacityCheck(dataPath, pageBytes, this.space, readers);
  }

  commit(encode: () => readonly DatabaseWrite[]): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.broken !== null) throw this.broken;
      const parts = encode();
      if (parts.length === 0) return resolve();
      let bytes = 0;
      for (const { encoded } of parts) bytes += encoded.bytes;
      this.queue.push({
        parts,
        bytes,
        hasRange: parts.some(({ encoded }) => encoded.hasRange),
        resolve,
        reject,
      });
      this.running ??= this.drain();
    });
  }

  /** Commits all queued batches. It never rejects, but settles each batch's own promise. */
  private async drain(): Promise<void> {
    await null; // group the batches submitted in the same tick
    while (this.queue.length > 0) {
      const group = this.nextGroup();
      for (const { parts } of group)
        for (const { encoded } of parts)
          for (const copy of encoded.copies) await this.turn?.().then(copy);
      const failure =
        this.broken ?? (await this.lock.committing(() => this.write(group), this.pause));
      for (const { parts } of failure === null ? group : [])
        for (const { encoded } of parts)
          if (encoded.buffer !== undefined) freeBuffer(encoded.buffer);
      for (const pending of group) failure === null ? pending.resolve() : pending.reject(failure);
    }
    this.running = null;
  }

  /** Picks the batches for the next group commit. A range delete goes alone, since it must read what it deletes. */
  private nextGroup(): Pending[] {
    let count = 0;
    for (let bytes = 0; count < this.queue.length; count++) {
      const next = this.queue[count] as Pending;
      bytes += next.bytes;
      if (count > 0 && (next.hasRange || bytes > GROUP_BYTES_MAX)) break;
      if (next.hasRange) return this.queue.splice(0, 1);
    }
    return this.queue.splice(0, count);
  }

  /** Waits for the pending commits. */
  async close(): Promise<void> {
    await this.running;
    this.space.close();
  }

  /** Commits a group in one transaction. Returns null once it is durable, or the error. */
  private async write(group: readonly Pending[]): Promise<EngineError | null> {
    const appending = new Set<EncodedOps>();
    const apply = (): void => {
      for (const { parts } of group)
        for (const { db, encoded } of parts)
          encoded.apply(db, appending.has(encoded), this.onErased);
    };
    // Runs under LMDB's write lock, so that no other process uses up the free space that was found.
    const applyWhereRoom = (): void => {
      this.space.onTruncated(); // another process may have truncated the file
      const refused = this.capacity.refusalOf(group);
      if (refused !== null) throw refused;
      apply();
    };
    try {
      const isTight = this.space.isTight;
      const addBytes = isTight ? 0 : this.capacity.growthOf(group);
      if (!isTight) await this.capacity.reserveAhead(addBytes);
      const refused = isTight ? null : this.capacity.refusalOf(group, addBytes);
      if (refused !== null) return refused;
      // Only the first batch can append: the others cannot see its rows yet.
      for (const { db, encoded } of group[0]?.parts ?? [])
        if (this.goesBehind(db, encoded)) appending.add(encoded);
      if (isTight) await this.root.childTransaction(applyWhereRoom);
      // A range must read what it deletes, and outside a transaction each of a copy's thousands of
      // rows would get its own promise.
      else if (group[0]?.hasRange === true || appending.size > 0)
        await this.root.childTransaction(apply);
      else await this.root.batch(apply);
      this.readers.follow();
      return null;
    } catch (error) {
      if (error instanceof EngineError) return error; // the disk is full
      const cause = await commitCause(error);
      const failure = this.classify(
        cause,
        group.reduce((total, pending) => total + pending.bytes, 0),
      );
      if (failure.code !== "STORE_FULL") this.broken = failure;
      return failure;
    }
  }

  private goesBehind(db: LmdbHandle, encoded: EncodedOps): boolean {
    if (encoded.copiedFrom === null) return false;
    this.readers.catchUp();
    return canAppendRows(db, encoded);
  }

  private classify(cause: unknown, commitBytes: number): EngineError {
    const code = cause instanceof Error && "code" in cause ? cause.code : undefined;
    const what = cause instanceof Error ? cause.message : String(cause);
    if (
      wasDiskFull(this.dataPath, { code, commitBytes, hasRoom: this.space.hasReservation }) &&
      this.stillUsable()
    )
      return new EngineError(
        "STORE_FULL",
        `${this.dir}: no room for a commit of ${commitBytes} bytes (${what})`,
        { cause },
      );
    return new EngineError("STORE_SYNC_FAILED", `${this.dir}: a commit failed: ${what}`, { cause });
  }

  /**
   * Whether the environment survived. A failed write of the meta page closes it for good, and then
   * a transaction fails too. Otherwise what the commit left after the last used page is truncated,
   * under LMDB's write lock, to free the space.
   */
  private stillUsable(): boolean {
    try {
      this.root.transactionSync(() => {
        const { lastPageNumber, pageSize } = this.readers.numbers();
        const usedBytes = (lastPageNumber + 1) * pageSize;
        if (fileBytesOf(this.dataPath) > usedBytes) truncateSync(this.dataPath, usedBytes);
        this.space.onTruncated();
      });
      return true;
    } catch {
      return false; // the caller's STORE_SYNC_FAILED carries the first cause
    }
  }
}

/** Unwraps a commit's error: the `lmdb` package rejects with a general error that holds a promise of the cause. */
async function commitCause(error: unknown): Promise<unknown> {
  if (!(error instanceof Error) || !("commitError" in error)) return error;
  try {
    await error.commitError;
    return error;
  } catch (cause) {
    return cause;
  }
}
