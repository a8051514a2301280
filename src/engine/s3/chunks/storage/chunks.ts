/**
 * The chunk files on one disk. Each is `v1/<2 hex digits>/<ID>`, made in this order: write a draft in
 * `tmp/`, sync its content, rename it, sync the folder. So a power cut leaves a whole chunk or none.
 * Concurrent chunks share those syncs (`seal-groups.ts`). Any write error other than a full disk or a
 * lack of descriptors takes the disk out of use, or stops the node if it has the store too.
 * Writes go through the page cache. Direct writes save CPU time, but reach two thirds of the rate,
 * and a GET of a new object would wait for the disk.
 */

import { EngineError } from "../../../base/errors.ts";
import { parentFolder } from "../../../host/files.ts";
import { type Future, spawn, type Task, TaskMutex, whenAll } from "../../../host/task.ts";
import type { ChunkId } from "../../metadata/schema.ts";
import { blockBytesIn, CHECKSUM_BYTES } from "../blocks.ts";
import type { S3Deps } from "../deps.ts";
import { BlockPool } from "../transfer/block-pool.ts";
import { SealBatcher, type SealSteps } from "./seal-groups.ts";
import { ChunkSpace, diskFull } from "./space.ts";

/** The folder for chunk files in the node's directory. */
export const CHUNKS_FOLDER = "chunks";
export const SEALED_FOLDER = "v1";
export const DRAFTS_FOLDER = "tmp";
export const DAMAGED_FOLDER = "damaged";
/** A long chunk is synced as it grows, so that its last fsync stays short. */
export const SYNC_EVERY_BLOCKS = 128;
/** The disk is given a chunk's blocks while the rest arrives, and not all at its end. */
const WRITEBACK_EVERY_BLOCKS = 8;

export type ChunkDeps = Pick<S3Deps, "files" | "halt" | "monotonicMs" | "timer"> & {
  readonly settings: Pick<S3Deps["settings"], "blockBytes">;
  /** Whether this is a separate data disk, which can fail while the node keeps running. */
  readonly isApart?: boolean;
};

export function chunkPath(id: ChunkId): string {
  const shard = (Bun.hash.crc32(id) & 0xff).toString(16).padStart(2, "0");
  return `${SEALED_FOLDER}/${shard}/${id}`;
}

const diskLost = (): EngineError => new EngineError("UNAVAILABLE", "the disk is out of use");

function* resultOf<T>(work: Task<T> | Future<T>): Task<T> {
  return yield* work;
}

export const isChunkId = (name: string): boolean => /^[0-9a-f]{32}$/.test(name);
export const isDraftName = (name: string): boolean => /^[0-9a-f]{32}(?:\.\d+){1,2}$/.test(name);
export const isShardName = (name: string): boolean => /^[0-9a-f]{2}$/.test(name);

export class DiskChunks {
  readonly deps: ChunkDeps;
  readonly groups: SealBatcher;
  readonly freeSpace: ChunkSpace;
  readonly spare: BlockPool;
  /** The suffix of this worker thread's temporary files, which keeps their names distinct from other threads'. */
  private readonly suffix: string;
  private draftCount = 0;
  /** The disk operations in flight, which `abandon` rejects when the disk is lost. */
  private readonly open = new Set<Future<unknown>>();
  /** The folders with deletions that are not synced yet, each with `removedCount` at its last deletion. */
  private readonly unsynced = new Map<string, number>();
  private removedCount = 0;
  isLost = false; // the disk is out of use

  constructor(deps: ChunkDeps, lane = 0, spare?: BlockPool) {
    this.freeSpace = new ChunkSpace(deps.files);
    this.suffix = lane === 0 ? "" : `.${lane}`;
    this.deps = deps;
    this.groups = new SealBatcher(deps);
    this.spare = spare ?? new BlockPool(deps, deps.settings.blockBytes + CHECKSUM_BYTES);
  }

  /** The bytes of a file's whole block on disk. */
  strideOf(id: ChunkId): number {
    return blockBytesIn(id, this.deps.settings.blockBytes) + CHECKSUM_BYTES;
  }

  /** Marks the disk as out of use, and fails whatever waits for it. */
  abandon(): void {
    this.isLost = true;
    for (const work of [...this.open]) work.reject(diskLost());
  }

  /** Awaits `work`, or throws UNAVAILABLE if the disk is lost first, since its I/O then never completes. */
  *unlessLost<T>(work: Task<T> | Future<T>): Task<T> {
    if (this.isLost) throw diskLost();
    if (this.deps.isApart !== true) return yield* work;
    const result = spawn(resultOf(work));
    if (this.isLost) throw diskLost();
    this.open.add(result);
    try {
      return yield* result;
    } finally {
      this.open.delete(result);
    }
  }

  /** Deletes the unfinished chunk files that the last process left. */
  removeDrafts(): void {
    const { files } = this.deps;
    for (const name of files.list(DRAFTS_FOLDER).filter(isDraftName))
      files.remove(`${DRAFTS_FOLDER}/${name}`);
  }

  /** Lists the chunks that have a damage marker file, from this process or an earlier one. */
  markedDamaged(): ChunkId[] {
    return this.deps.files.list(DAMAGED_FOLDER).filter(isChunkId);
  }

  /** Records a chunk as damaged, in a marker file. If that fails, the next scrub finds the damage again. */
  *markDamaged(id: ChunkId): Task {
    const { files } = this.deps;
    const path = `${DAMAGED_FOLDER}/${id}`;
    try {
      if (yield* this.unlessLost(files.write(path, 0, new Uint8Array(1))))
        yield* this.unlessLost(files.sync(path));
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
    } finally {
      files.release(path);
    }
  }

  unmarkDamaged(id: ChunkId): void {
    this.deps.files.remove(`${DAMAGED_FOLDER}/${id}`);
  }

  stage(id: ChunkId): ChunkDraft {
    return new ChunkDraft(this, id, `${DRAFTS_FOLDER}/${id}.${++this.draftCount}${this.suffix}`);
  }

  /** Reads a block, or returns null if this disk cannot. Throws UNAVAILABLE for a transient failure. */
  *read(id: ChunkId, index: number): Task<Uint8Array | null> {
    const { files } = this.deps;
    const path = chunkPath(id);
    const stride = this.strideOf(id);
    const at = index * stride;
    try {
      const length = Math.min(stride, files.size(path) - at);
      if (length <= 0) return null;
      const block = this.spare.take(length);
      const reading = files.read(path, at, block);
      const bytes = yield* this.deps.isApart === true ? this.unlessLost(reading) : reading;
      return bytes === length ? block : null;
    } catch (error) {
      if (error instanceof EngineError && (error.code === "FAILED" || this.isLost)) return null;
      throw error;
    } finally {
      files.release(path);
    }
  }

  /** Reads a block of this length if the page cache has it. It leaves every failure to `read`. */
  readCached(id: ChunkId, index: number, length: number): Uint8Array | null {
    const { files } = this.deps;
    const path = chunkPath(id);
    const block = this.spare.take(length);
    try {
      if (files.readCached(path, index * this.strideOf(id), block, 0, length) === length)
        return block;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
    } finally {
      files.release(path);
    }
    this.spare.release(block);
    return null;
  }

  /** Bytes on disk; 0 if this node has no such chunk. */
  bytesOf(id: ChunkId): number {
    return this.deps.files.size(chunkPath(id));
  }

  /** The folders that have chunks. */
  shards(): string[] {
    return this.deps.files.list(SEALED_FOLDER).filter(isShardName);
  }

  /** Lists a folder in any order, including the files of other programs. */
  *namesIn(shard: string): Task<readonly string[]> {
    return yield* this.unlessLost(this.deps.files.listLater(`${SEALED_FOLDER}/${shard}`));
  }

  /** Syncs the name of an existing chunk file, whose writer may have died right after renaming it. */
  *adopt(id: ChunkId): Task {
    yield* this.unlessLost(this.deps.files.syncNames(parentFolder(chunkPath(id))));
  }

  /** Makes the removals durable, also of files that an earlier process had removed already. */
  *syncRemovals(): Task {
    for (const [folder, count] of [...this.unsynced]) {
      yield* this.unlessLost(this.deps.files.syncNames(folder));
      if (this.unsynced.get(folder) === count) this.unsynced.delete(folder);
    }
  }

  /** Deletes chunk files. A power cut before `syncRemovals` may bring them back. */
  remove(ids: readonly ChunkId[]): void {
    for (const id of ids) this.deps.files.remove(chunkPath(id));
    this.noteRemoved(ids);
  }

  /** Removes chunks off the event loop, so that a disk which stalls holds up no other. */
  *removeLater(ids: readonly ChunkId[]): Task {
    const { files } = this.deps;
    yield* this.unlessLost(whenAll(ids.map((id) => files.removeLater(chunkPath(id)))));
    this.noteRemoved(ids);
  }

  private noteRemoved(ids: readonly ChunkId[]): void {
    for (const id of ids) this.unsynced.set(parentFolder(chunkPath(id)), ++this.removedCount);
  }
}

/** Blocks that go to the bytes `[from, to)` of a draft in one write. More may join until that has begun. */
type BlockRun = {
  readonly from: number;
  to: number;
  readonly blocks: Uint8Array[];
  hasBegun: boolean;
};

/** A chunk that is being written. Nobody can read it before it is sealed. */
export class ChunkDraft implements SealSteps {
  readonly chunks: DiskChunks;
  /** Whether a repair or a move writes this draft, and not a client. */
  isCopy = false;
  private readonly id: ChunkId;
  private readonly path: string;
  private readonly writing = new Set<Future<void>>(); // the runs that are not written yet
  /** The kernel writes to a file one call at a time, so a second call would only hold a thread. */
  private readonly turns = new TaskMutex();
  private newest: { readonly run: BlockRun; readonly written: Future<void> } | null = null;
  private hasData = false; // some block has been written
  /** A failed sync may have lost any earlier block, so a draft never recovers from a failure. */
  private failure: unknown = null;

  constructor(chunks: DiskChunks, id: ChunkId, path: string) {
    this.chunks = chunks;
    this.id = id;
    this.path = path;
  }

  /**
   * Writes a block, together with its neighbours if they come while the file is busy. The caller keeps
   * the block unchanged until the result is there. Rejects with CHUNK_FULL if the disk is full.
   */
  write(index: number, block: Uint8Array): Future<void> {
    if (index === 0) this.chunks.groups.expect(this);
    const from = index * this.chunks.strideOf(this.id);
    const { newest } = this;
    if (newest?.run.to === from && !newest.run.hasBegun) {
      newest.run.blocks.push(block);
      newest.run.to += block.length;
      return newest.written;
    }
    const run = { from, to: from + block.length, blocks: [block], hasBegun: false };
    const written = spawn(this.append(run));
    this.newest = { run, written };
    this.writing.add(written);
    written.onDone(() => this.writing.delete(written));
    return written;
  }

  /** Writes the last block, unless it is empty. Returns when the chunk is durable. Replaces any copy. */
  *seal(index: number, block: Uint8Array): Task {
    const { chunks } = this;
    try {
      if (block.length > 0) this.write(index, block);
      yield* whenAll([...this.writing]);
      yield* this.guarded(chunks.groups.seal(this));
    } catch (error) {
      this.discard();
      throw error;
    }
  }

  discard(): void {
    this.chunks.groups.forget(this);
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
    const sealed = chunkPath(this.id);
    if (!(yield* files.rename(this.path, sealed))) throw diskFull();
    files.release(sealed);
  }

  *syncName(): Task {
    yield* this.chunks.deps.files.syncNames(parentFolder(chunkPath(this.id)));
  }

  private *append(run: BlockRun): Task {
    const { files } = this.chunks.deps;
    yield* this.turns.hold(this.guarded(this.writeRun(run)));
    const passes = (blockCount: number): boolean =>
      run.to % (blockCount * this.chunks.strideOf(this.id)) < run.to - run.from;
    if (passes(WRITEBACK_EVERY_BLOCKS)) files.startWriteback(this.path);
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
    if (!(yield* files.write(path, run.from, ...run.blocks.splice(0)))) throw diskFull();
    this.hasData = true;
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
