/**
 * A chunk file from its first block until it is sealed or discarded. A file of several blocks is written past
 * the page cache (`appender.ts`), so its first GET reads the disk.
 */
import { EngineError } from "../../../base/errors.ts";
import { parentFolder } from "../../../host/files.ts";
import { Future, spawn, type Task, TaskMutex, whenAll } from "../../../host/task.ts";
import type { S3Deps } from "../deps.ts";
import { Appender } from "./appender.ts";
import type { SealBatcher, SealSteps } from "./seal-groups.ts";
import { type ChunkSpace, diskFull } from "./space.ts";

/** A long chunk is synced as it grows, so that its last fsync stays short. */
export const SYNC_EVERY_BLOCKS = 128;
/** A buffer for direct writes is as long as the data of this many blocks. */
const BUFFER_BLOCKS = 4;
/** The disk is given a chunk's blocks while the rest arrives, and not all at its end. */
const WRITEBACK_EVERY_BLOCKS = 8;

export type ChunkDeps = Pick<S3Deps, "files" | "halt" | "monotonicMs" | "timer"> & {
  readonly settings: Pick<S3Deps["settings"], "blockBytes">;
  /** Whether this is a separate data disk, which can fail while the node keeps running. */
  readonly isApart?: boolean;
};

/** What a draft needs of its disk. */
type DraftDisk = {
  readonly deps: ChunkDeps;
  readonly groups: SealBatcher;
  readonly freeSpace: ChunkSpace;
  readonly isLost: boolean;
  unlessLost<T>(work: Task<T>): Task<T>;
};

/** A draft's file, its name once it is sealed, and the bytes of a whole block in it. */
type DraftPlace = {
  readonly path: string;
  readonly sealedPath: string;
  readonly strideBytes: number;
};

/** Blocks that go to the bytes `[from, to)` of a draft in one write. More may join until that has begun. */
type BlockRun = {
  readonly from: number;
  to: number;
  readonly blocks: Uint8Array[];
  /** Whether the only block is a borrowed buffer, which no other may join. */
  readonly isDirect: boolean;
  hasBegun: boolean;
};

/** A chunk that is being written. Nobody can read it before it is sealed. */
export class ChunkDraft<Disk extends DraftDisk = DraftDisk> implements SealSteps {
  readonly chunks: Disk;
  /** Whether a repair or a move writes this draft, and not a client. */
  isCopy = false;
  private readonly path: string;
  private readonly sealedPath: string;
  private readonly strideBytes: number;
  private readonly writing = new Set<Future<void>>(); // the runs that are not written yet
  /** One write runs at a time, since a direct and a cached write of one page must not overlap. */
  private readonly turns = new TaskMutex();
  private newest: { readonly run: BlockRun; readonly written: Future<void> } | null = null;
  /** Gathers the blocks for as long as they come in order. */
  private appender: Appender | null = null;
  private hasData = false; // some block has been written
  /** A failed sync may have lost any earlier block, so a draft never recovers from a failure. */
  private failure: unknown = null;

  constructor(chunks: Disk, { path, sealedPath, strideBytes }: DraftPlace) {
    this.chunks = chunks;
    this.path = path;
    this.sealedPath = sealedPath;
    this.strideBytes = strideBytes;
  }

  /**
   * Takes a block other than the last. The caller keeps it unchanged until the result is there, which may
   * be before it is written. A full disk rejects this call or a later one with CHUNK_FULL.
   */
  write(index: number, block: Uint8Array): Future<void> {
    if (index === 0 && this.newest === null) this.beginAppending();
    this.add(index, block);
    // Waiting for the newest write paces the sender by the disk.
    return this.newest?.written ?? new Future<void>().resolve();
  }

  /** Writes the last block, unless it is empty. Returns when the chunk is durable. Replaces any copy. */
  *seal(index: number, block: Uint8Array): Task {
    const { chunks } = this;
    try {
      if (block.length > 0) this.add(index, block);
      this.appender?.flush();
      yield* whenAll([...this.writing]);
      yield* this.guarded(chunks.groups.seal(this));
    } catch (error) {
      this.discard();
      throw error;
    }
  }

  discard(): void {
    this.chunks.groups.forget(this);
    this.appender?.discard();
    whenAll([...this.writing]).onDone(() => {
      const { files, isApart } = this.chunks.deps;
      try {
        if (isApart !== true) files.remove(this.path);
        else if (!this.chunks.isLost) files.removeLater(this.path);
      } catch (error) {
        if (!(error instanceof EngineError)) throw error; // the next start removes the file
      }
    });
  }

  *syncContent(): Task {
    if (!(yield* this.chunks.deps.files.syncData(this.path))) throw diskFull();
  }

  *rename(): Task {
    const { files } = this.chunks.deps;
    if (!(yield* files.rename(this.path, this.sealedPath))) throw diskFull();
    files.release(this.sealedPath);
  }

  *syncName(): Task {
    yield* this.chunks.deps.files.syncNames(parentFolder(this.sealedPath));
  }

  private beginAppending(): void {
    const { deps } = this.chunks;
    // The file is created at once, since a disk is not given up while it has a draft.
    this.start({ from: 0, to: 0, blocks: [], isDirect: false, hasBegun: false });
    this.appender = new Appender(deps, BUFFER_BLOCKS * deps.settings.blockBytes, {
      plain: (at, bytes) => this.writeCached(at, bytes),
      buffered: (from, { bytes, release }) => {
        const to = from + bytes.length;
        this.start({ from, to, blocks: [bytes], isDirect: true, hasBegun: false }).onDone(release);
      },
    });
  }

  private add(index: number, block: Uint8Array): void {
    if (index === 0) this.chunks.groups.expect(this);
    const from = index * this.strideBytes;
    if (this.appender?.size === from) this.appender.append(block);
    else this.writeCached(from, block);
  }

  /** Writes bytes together with their neighbours, if those come while the file is busy. */
  private writeCached(from: number, bytes: Uint8Array): void {
    const run = this.newest?.run;
    const to = from + bytes.length;
    if (run?.to === from && !run.hasBegun && !run.isDirect) {
      run.blocks.push(bytes);
      run.to = to;
    } else this.start({ from, to, blocks: [bytes], isDirect: false, hasBegun: false });
  }

  private start(run: BlockRun): Future<void> {
    const written = spawn(this.append(run));
    this.newest = { run, written };
    this.writing.add(written);
    written.onDone(() => this.writing.delete(written));
    return written;
  }

  private *append(run: BlockRun): Task {
    const { files } = this.chunks.deps;
    yield* this.turns.hold(this.guarded(this.writeRun(run)));
    const passes = (blockCount: number): boolean =>
      run.to % (blockCount * this.strideBytes) < run.to - run.from;
    if (!run.isDirect && passes(WRITEBACK_EVERY_BLOCKS)) files.startWriteback(this.path);
    if (passes(SYNC_EVERY_BLOCKS)) yield* this.guarded(this.syncContent());
  }

  private *writeRun(run: BlockRun): Task {
    const { chunks, path } = this;
    const { files } = chunks.deps;
    run.hasBegun = true;
    chunks.freeSpace.take(run.to - run.from);
    // The temporary file was deleted. Writing would recreate it without its earlier blocks.
    if (this.hasData && files.size(path) === 0)
      throw new EngineError("UNAVAILABLE", `${path} was removed`);
    const how = run.isDirect ? "writeUncached" : "write";
    if (!(yield* files[how](path, run.from, ...run.blocks.splice(0)))) throw diskFull();
    this.hasData ||= run.to > run.from;
  }

  private *guarded(work: Task): Task {
    if (this.failure !== null) throw this.failure;
    try {
      yield* this.chunks.unlessLost(work);
    } catch (cause) {
      this.failure = cause;
      if (cause instanceof EngineError && cause.code === "FAILED")
        this.chunks.deps.halt(new EngineError("STORE_SYNC_FAILED", cause.message, { cause }));
      throw cause;
    }
  }
}
