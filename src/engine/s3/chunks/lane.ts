/**
 * The part of the S3 data path that runs in a lane, or worker thread (docs/design/lanes.md): the chunk
 * files, and the writers and readers of all but small bodies. It verifies each block on arrival, and
 * acknowledges the last one only when the whole chunk is durable. It has no replica, so the main thread
 * tells it what to copy, check and delete.
 */

import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Disks } from "../../host/disks.ts";
import { type Host, sleep } from "../../host/host.ts";
import type { Pipe } from "../../host/pipe.ts";
import { type Future, type Task, whenAll } from "../../host/task.ts";
import { TransferQueue } from "../../host/transfer-queue.ts";
import { type Answer, type RequestOf, refused, type WireRequest } from "../../wire/messages.ts";
import { possibleFilesOf, shardPlaceOf } from "../metadata/codes.ts";
import { type ChunkId, chunkName } from "../metadata/schema.ts";
import {
  blockBytesIn,
  blockCountOf,
  CHECKSUM_BYTES,
  type ChunkFile,
  type ChunkRef,
  fileBytesOf,
  isValidBlock,
  requireIntact,
  storedBytesOf,
} from "./blocks.ts";
import type { ChunkRouter, ChunkSources, S3Settings } from "./deps.ts";
import { ChunkDisks } from "./storage/chunk-disks.ts";
import type { DiskChunks } from "./storage/chunks.ts";
import type { ChunkDraft } from "./storage/draft.ts";
import { LayoutReader } from "./transfer/layout-reader.ts";
import { ChunkMover } from "./transfer/mover.ts";
import { WINDOW_BLOCKS_MAX } from "./transfer/transfer-window.ts";

/** The limit on chunks being received at once: one for each connection of 16 gateways. */
const STAGED_COUNT_MAX = 65_536;
/** The limit on new chunks queued for the garbage collector. A later sweep of the disks finds the rest. */
export const NEW_CHUNKS_MAX = 65_536;
export const ACK: Answer = { kind: "chunk.ack" };

/** How thoroughly a chunk's copy is checked: by size only, or by reading it, optionally at a limited rate. */
export type CheckDepth = { readonly reads: boolean; readonly bytesPerMs?: number };

/** A chunk, and its bytes on disk. */
export type StoredChunk = { readonly id: ChunkId; readonly bytes: number };

/** A thread's counters of chunk bytes, indexed by `WRITTEN_SLOT` and `READ_SLOT`. The main thread sums all threads'. */
export type IoByteCounts = Float64Array;
export const WRITTEN_SLOT = 0;
export const READ_SLOT = 1;

/** The dependencies of a worker thread's chunk store. Its `call` can also reach this thread itself. */
export type LaneDeps = Omit<Host, "files"> & {
  readonly disks: Disks;
  readonly settings: S3Settings;
  /** The index of this worker thread, out of `laneCount`. */
  readonly number: number;
  readonly laneCount: number;
  readonly smallBytesMax: number;
  readonly traffic: IoByteCounts;
};

export type MainChunkCalls = ChunkRouter & {
  /** Answers a chunk request on the main thread, which has only the small chunks and no chunk files. */
  answerWithoutFiles(body: WireRequest): Task<Answer>;
};

export type LaneChunkCalls = ReturnType<ChunkLane["functions"]>;

/** A chunk that is being received: its temporary file, and the indexes of the blocks in it. */
type Staging = { readonly file: ChunkDraft; readonly written: Set<number> };

export class ChunkLane {
  readonly chunks: ChunkDisks;
  readonly mover: ChunkMover;
  private readonly deps: LaneDeps;
  private readonly main: Pipe<MainChunkCalls>;
  /** Limits the blocks in flight for all background copies of this lane. */
  private readonly copyQueue: TransferQueue;
  private readonly staging = new Map<ChunkId, Staging>();
  private readonly sealed: StoredChunk[] = []; // new chunks that the collector has not taken yet

  constructor(deps: LaneDeps, main: Pipe<MainChunkCalls>) {
    this.deps = deps;
    this.main = main;
    this.copyQueue = new TransferQueue(deps, WINDOW_BLOCKS_MAX * deps.settings.blockBytes);
    this.chunks = new ChunkDisks(deps, deps.number);
    const router: ChunkRouter = {
      *sourcesOf(id) {
        return yield* main.call("sourcesOf", id);
      },
      failed: (node, isSlow) => main.notify("failed", node, isSlow),
    };
    this.mover = new ChunkMover(deps, router, deps.laneCount, {
      spare: this.chunks.spare,
      readCached: (id, index, length) => {
        const block = this.chunks.readCached(id, index, length);
        countTraffic(deps.traffic, READ_SLOT, block?.length ?? 0);
        return block;
      },
    });
    main.serve(this.functions());
  }

  /** Answers a `chunk.*` request. */
  *answer(body: WireRequest): Task<Answer> {
    try {
      if (body.kind === "chunk.abandon") {
        this.discard(body.id);
        return ACK;
      }
      if (body.kind === "chunk.write" && !isSmallWrite(body, this.deps.smallBytesMax)) {
        yield* this.write(body);
        return ACK;
      }
      if (body.kind === "chunk.files") {
        const ids = possibleFilesOf(body.id).filter((id) => this.chunks.bytesOf(id) > 0);
        return { kind: "chunk.files-are", ids };
      }
      if (body.kind === "chunk.read") {
        const block = yield* this.chunks.read(body.id, body.index);
        countTraffic(this.deps.traffic, READ_SLOT, block?.length ?? 0);
        if (block !== null || body.index > 0) return { kind: "chunk.block", block };
      }
      return yield* this.main.call("answerWithoutFiles", body);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return refused(error.code, `${this.deps.self}: ${error.message}`);
    }
  }

  /** Returns the functions of this worker thread that the main thread may call. */
  private functions() {
    const { chunks } = this;
    return {
      answer: (body: WireRequest) => this.answer(body),
      removeDrafts: () => chunks.removeDrafts(),
      staged: () => [...this.staging.keys()],
      discard: (ids: readonly ChunkId[]) => {
        for (const id of ids) this.discard(id);
      },
      shards: () => chunks.shards(),
      list: (shard: string, which: "all" | "misplaced") => this.list(shard, which),
      someOn: (disk: string, shard: string, count: number) => chunks.someOn(disk, shard, count),
      takeSealed: () => this.sealed.splice(0),
      write: (body: RequestOf<"chunk.write">) => this.write(body),
      syncRemovals: () => chunks.syncRemovals(),
      bytesOf: (ids: readonly ChunkId[]) => ids.map((id) => chunks.bytesOf(id)),
      remove: (ids: readonly ChunkId[]) => chunks.remove(ids),
      isWhole: (chunk: ChunkRef, depth: CheckDepth) => this.isWhole(chunk, depth),
      copy: (file: ChunkFile, sources: ChunkSources) => this.copy(file, sources),
      isParityRight: (file: ChunkFile, draw: number, sources: ChunkSources) =>
        this.isParityRight(file, draw, sources),
      isEmptying: () => this.deps.disks.all.some(({ isEmptying }) => isEmptying),
      settle: (id: ChunkId, file: ChunkFile | null, sources: ChunkSources) =>
        this.settle(id, file, sources),
      adopt: (id: ChunkId) => chunks.adopt(id),
      markedDamaged: () => chunks.markedDamaged(),
      markDamaged: (id: ChunkId) => chunks.markDamaged(id),
      unmarkDamaged: (id: ChunkId) => chunks.unmarkDamaged(id),
    };
  }

  /** Lists a shard's chunk IDs as one string, which costs the main thread far less than a long array. */
  private *list(shard: string, which: "all" | "misplaced"): Task<string> {
    return (yield* this.chunks.list(shard))[which].join("");
  }

  private discard(id: ChunkId): void {
    this.staging.get(id)?.file.discard();
    this.staging.delete(id);
  }

  private *write(body: RequestOf<"chunk.write">): Task<void> {
    const { id, index, isLast, block } = body;
    requireIntact(body, this.deps.settings.blockBytes);
    countTraffic(this.deps.traffic, WRITTEN_SLOT, block.length);
    if (isLast) return yield* this.seal(id, index, block);
    const staging = this.staging.get(id) ?? this.stage(id);
    yield* staging.file.write(index, block);
    staging.written.add(index);
  }

  private stage(id: ChunkId): Staging {
    if (this.staging.size >= STAGED_COUNT_MAX / this.deps.laneCount)
      throw new EngineError("UNAVAILABLE", `${this.staging.size} chunks are being written`);
    const staging = { file: this.chunks.stage(id), written: new Set<number>() };
    this.staging.set(id, staging);
    return staging;
  }

  private *seal(id: ChunkId, index: number, block: Uint8Array): Task<void> {
    const staging = this.staging.get(id);
    const count = staging?.written.size ?? 0;
    // After a restart in the middle of a chunk, its earlier blocks are gone.
    if (count !== index) {
      this.discard(id);
      throw new EngineError("UNAVAILABLE", `${count} of ${index} blocks of ${chunkName(id)} came`);
    }
    this.staging.delete(id);
    yield* (staging?.file ?? this.chunks.stage(id)).seal(index, block);
    const bytes = index * this.strideOf(id) + block.length;
    if (this.sealed.length < NEW_CHUNKS_MAX) this.sealed.push({ id, bytes });
  }

  /** Leaves one intact copy of a chunk, on a disk that is not being emptied. `listed` is null if it has no row. */
  private *settle(id: ChunkId, listed: ChunkFile | null, sources: ChunkSources): Task {
    const { chunks } = this;
    const holders = chunks.holdersOf(id);
    if (holders.length === 0) return;
    const bytes = Math.max(...holders.map((each) => each.chunks.bytesOf(id)));
    const found = { id, size: bytes - Math.ceil(bytes / this.strideOf(id)) * CHECKSUM_BYTES };
    const chunk = listed ?? { ...found, chunk: found };
    const kept = holders.find(({ disk }) => !disk.isEmptying)?.chunks;
    if (kept === undefined || !(yield* this.isWhole(chunk, { reads: true }, kept)))
      return yield* this.copy(chunk, sources);
    yield* kept.adopt(id);
    yield* chunks.removeDuplicates(id, kept);
  }

  private *isWhole(
    chunk: ChunkRef,
    { reads, bytesPerMs }: CheckDepth,
    chunks: ChunkDisks | DiskChunks = this.chunks,
  ): Task<boolean> {
    const { deps } = this;
    const { blockBytes } = deps.settings;
    if (chunks.bytesOf(chunk.id) !== fileBytesOf(chunk, blockBytes)) return false;
    if (!reads) return true;
    for (let index = 0; index < this.blockCountIn(chunk); index++) {
      const block = yield* chunks.read(chunk.id, index);
      if (block === null || !isValidBlock(chunk, index, block, blockBytes)) return false;
      if (bytesPerMs !== undefined)
        yield* sleep(deps, Math.ceil(block.length / bytesPerMs), "scrub");
    }
    return true;
  }

  /** Computes the block of a parity shard that `draw` picks, and compares it. It passes if the data cannot be read. */
  private *isParityRight(file: ChunkFile, draw: number, sources: ChunkSources): Task<boolean> {
    const index = draw % this.blockCountIn(file);
    try {
      const computed = yield* new LayoutReader(this.mover).blockOf(file, index, sources);
      const stored = yield* this.chunks.read(file.id, index);
      return stored !== null && equalBytes(stored, computed);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return true;
    }
  }

  private *copy(chunk: ChunkFile, sources: ChunkSources): Task<void> {
    const { deps, chunks } = this;
    const last = this.blockCountIn(chunk) - 1;
    const staged = chunks.stage(chunk.id, fileBytesOf(chunk, deps.settings.blockBytes));
    staged.isCopy = true;
    try {
      yield* staged.seal(last, yield* this.fill(staged, chunk, sources));
    } catch (error) {
      staged.discard();
      throw error;
    }
    yield* chunks.removeDuplicates(chunk.id, staged.chunks);
  }

  /** Fetches a chunk's blocks concurrently, and writes all but the last, which it returns. */
  private *fill(draft: ChunkDraft, chunk: ChunkFile, sources: ChunkSources): Task<Uint8Array> {
    const { copyQueue } = this;
    const blockBytes = blockBytesIn(chunk.id, this.deps.settings.blockBytes);
    const last = this.blockCountIn(chunk) - 1;
    // A block of a shard may have to be computed from a whole stripe.
    const readCount = shardPlaceOf(chunk.id)?.dataCount ?? 1;
    const reader = new LayoutReader(this.mover);
    function* copyBlock(index: number): Task {
      yield* draft.write(index, yield* reader.blockOf(chunk, index, sources));
    }
    const open: Future<void>[] = [];
    try {
      for (let index = 0; index < last; index++) {
        while (open[0]?.isDone === true) open.shift()?.result();
        open.push(yield* copyQueue.start(readCount * blockBytes, copyBlock(index)));
      }
      const lastBytes = readCount * (chunk.size - last * blockBytes);
      const lastBlock = yield* copyQueue.start(lastBytes, reader.blockOf(chunk, last, sources));
      for (const copied of open) yield* copied;
      return yield* lastBlock;
    } finally {
      // Wait for the writes in flight: a write after the draft is discarded would recreate its file.
      yield* whenAll(open);
    }
  }

  private blockCountIn({ id, size }: ChunkRef): number {
    return blockCountOf(size, blockBytesIn(id, this.deps.settings.blockBytes));
  }

  private strideOf(id: ChunkId): number {
    return blockBytesIn(id, this.deps.settings.blockBytes) + CHECKSUM_BYTES;
  }
}

export const isSmallWrite = (
  { id, index, isLast, block }: RequestOf<"chunk.write">,
  smallBytesMax: number,
): boolean =>
  index === 0 &&
  isLast &&
  block.length <= storedBytesOf(smallBytesMax, smallBytesMax) &&
  shardPlaceOf(id) === null;

export function countTraffic(traffic: IoByteCounts, direction: number, bytes: number): void {
  traffic[direction] = (traffic[direction] ?? 0) + bytes;
}
