/**
 * The chunk files on all disks of a node (docs/design/disks.md). Nothing records which disk has a
 * chunk. A rendezvous hash, weighted by the disks' sizes, gives the order in which a new chunk looks
 * for space and a reader looks for the chunk. Hot path.
 */
import { EngineError } from "../../../base/errors.ts";
import { type DataDisk, type Disks, isLowOnInodes } from "../../../host/disks.ts";
import { sleep } from "../../../host/host.ts";
import type { Task } from "../../../host/task.ts";
import type { ChunkId } from "../../metadata/schema.ts";
import { CHECKSUM_BYTES } from "../blocks.ts";
import { BlockPool } from "../transfer/block-pool.ts";
import { chunkPath, DiskChunks, isChunkId } from "./chunks.ts";
import type { ChunkDeps, ChunkDraft } from "./draft.ts";
import { AMPLE_SPACE_BYTES, diskFull } from "./space.ts";

const NAMES_PER_TURN = 8_192;

type Deps = Pick<ChunkDeps, "monotonicMs" | "timer" | "settings"> & { readonly disks: Disks };
export type ChunkDisk = { readonly disk: DataDisk; readonly chunks: DiskChunks };

export class ChunkDisks {
  readonly spare: BlockPool;
  private readonly deps: Deps;
  private readonly lane: number;
  private all: readonly ChunkDisk[] = [];

  constructor(deps: Deps, lane = 0) {
    this.deps = deps;
    this.lane = lane;
    this.spare = new BlockPool(deps, deps.settings.blockBytes + CHECKSUM_BYTES);
    deps.disks.onChange = () => this.follow();
    this.follow();
  }

  /** Deletes the unfinished chunk files of the last process. Separate data disks are already clean. */
  removeDrafts(): void {
    for (const { disk, chunks } of this.all) if (!disk.isApart) chunks.removeDrafts();
  }

  markedDamaged(): ChunkId[] {
    return this.fromAll((chunks) => chunks.markedDamaged());
  }

  *markDamaged(id: ChunkId): Task {
    const chunks = this.all.find(({ disk }) => disk.takesNew)?.chunks;
    if (chunks !== undefined) yield* chunks.markDamaged(id);
  }

  unmarkDamaged(id: ChunkId): void {
    for (const each of this.all) attempt(each, undefined, (chunks) => chunks.unmarkDamaged(id));
  }

  /** Starts a temporary chunk file on the best disk. `bytes` is its final size, if known. Throws CHUNK_FULL. */
  stage(id: ChunkId, bytes = 0): ChunkDraft<DiskChunks> {
    const order = this.orderOf(id).filter(
      ({ disk, chunks }) => disk.takesNew && chunks.freeSpace.hasFile(),
    );
    if (order.length === 0)
      throw new EngineError("CHUNK_FULL", "no data disk is in use and has inodes to spare");
    const withRoom = (wanted: number): ChunkDisk | undefined =>
      order.find(({ chunks }) => wanted === 0 || chunks.freeSpace.has(wanted));
    const isRoomy = ({ disk, chunks }: ChunkDisk): boolean =>
      chunks.freeSpace.has(bytes + AMPLE_SPACE_BYTES) && !isLowOnInodes(disk.files.space());
    const best =
      this.all.length === 1
        ? withRoom(bytes)
        : (order.find(isRoomy) ?? withRoom(bytes || this.deps.settings.blockBytes));
    if (best === undefined) throw diskFull();
    best.chunks.freeSpace.countFile();
    return best.chunks.stage(id);
  }

  /** Reads a block, or returns null if no disk can. Throws UNAVAILABLE for a transient failure. */
  *read(id: ChunkId, index: number): Task<Uint8Array | null> {
    for (const { chunks } of this.orderOf(id)) {
      const block = yield* chunks.read(id, index);
      if (block !== null) return block;
    }
    return null;
  }

  /** Reads a block of this length if the page cache has it, and otherwise returns null. */
  readCached(id: ChunkId, index: number, length: number): Uint8Array | null {
    for (const { chunks } of this.orderOf(id)) {
      const block = chunks.readCached(id, index, length);
      if (block !== null) return block;
    }
    return null;
  }

  /** The stored size of the copy that a reader finds, or 0 without one. */
  bytesOf(id: ChunkId): number {
    for (const each of this.orderOf(id)) {
      const bytes = bytesOn(each, id);
      if (bytes > 0) return bytes;
    }
    return 0;
  }

  /** The disks that have the chunk, in the order in which a reader asks them. */
  holdersOf(id: ChunkId): ChunkDisk[] {
    return this.orderOf(id).filter((each) => bytesOn(each, id) > 0);
  }

  shards(): string[] {
    return this.fromAll((chunks) => chunks.shards());
  }

  /** Lists the chunks in one shard folder of all disks. `misplaced` ones are duplicated or on a disk being emptied. */
  *list(shard: string): Task<Record<"all" | "misplaced", ChunkId[]>> {
    const [all, misplaced] = [new Set<ChunkId>(), new Set<ChunkId>()];
    for (const each of this.all) {
      const names = yield* attemptLater(each, [], each.chunks.namesIn(shard));
      for (const [at, name] of names.entries()) {
        if (at % NAMES_PER_TURN === NAMES_PER_TURN - 1) yield* sleep(this.deps, 0, "list");
        if (!isChunkId(name)) continue;
        if (each.disk.isEmptying || all.has(name)) misplaced.add(name);
        all.add(name);
      }
    }
    return { all: [...all], misplaced: [...misplaced] };
  }

  /** Returns up to `count` chunk IDs from one shard folder of the named disk. */
  *someOn(name: string, shard: string, count: number): Task<ChunkId[]> {
    const each = this.all.find(({ disk }) => disk.name === name);
    if (each === undefined) return [];
    const names = yield* attemptLater(each, [], each.chunks.namesIn(shard));
    return names.values().filter(isChunkId).take(count).toArray();
  }

  *syncRemovals(): Task {
    for (const each of this.all) yield* attemptLater(each, undefined, each.chunks.syncRemovals());
  }

  *adopt(id: ChunkId): Task {
    const holders = this.all.length === 1 ? this.all : this.holdersOf(id);
    for (const { chunks } of holders) yield* chunks.adopt(id);
  }

  *remove(ids: readonly ChunkId[]): Task {
    for (const each of this.all) yield* removeFrom(each, ids);
  }

  /** Deletes a chunk's files from all disks but `kept`, provided that `kept` is in use and has its own file. */
  *removeDuplicates(id: ChunkId, kept: DiskChunks): Task {
    for (const each of this.all) {
      if (each.chunks === kept || kept.isLost) continue;
      const original = kept.deps.files.identity(chunkPath(id));
      const copy = attempt(each, null, ({ deps }) => deps.files.identity(chunkPath(id)));
      if (original !== null && copy !== null && copy !== original) yield* removeFrom(each, [id]);
    }
  }

  /** Orders the disks for a chunk. A disk being emptied comes first, so a reader cannot miss a chunk that moves. */
  private orderOf(id: ChunkId): readonly ChunkDisk[] {
    if (this.all.length === 1) return this.all;
    const costOf = ({ name, files, isEmptying }: DataDisk): number => {
      const draw = (Bun.hash.xxHash32(`${id}/${name}`) + 0.5) / 2 ** 32;
      return isEmptying ? 0 : -Math.log(draw) / Math.max(1, files.space().totalBytes);
    };
    return this.all
      .map((each) => ({ each, cost: costOf(each.disk) }))
      .sort((a, b) => a.cost - b.cost)
      .map(({ each }) => each);
  }

  private fromAll<T extends string>(namesOf: (chunks: DiskChunks) => T[]): T[] {
    return [...new Set(this.all.flatMap((each) => attempt(each, [], namesOf)))].sort();
  }

  private follow(): void {
    const { deps, spare } = this;
    const before = this.all;
    const open = (disk: DataDisk): ChunkDisk => {
      const own: ChunkDeps = {
        files: disk.files,
        isApart: disk.isApart,
        settings: deps.settings,
        halt: (error) => disk.fail(error),
        monotonicMs: () => deps.monotonicMs(),
        timer: (ms, name, work) => deps.timer(ms, name, work),
      };
      return { disk, chunks: new DiskChunks(own, this.lane, spare) };
    };
    this.all = deps.disks.all.map((disk) => before.find((old) => old.disk === disk) ?? open(disk));
    for (const each of before) if (!this.all.includes(each)) each.chunks.abandon();
  }
}

function* removeFrom({ disk, chunks }: ChunkDisk, ids: readonly ChunkId[]): Task {
  if (disk.isApart) yield* chunks.removeLater(ids);
  else chunks.remove(ids);
}

const bytesOn = (each: ChunkDisk, id: ChunkId): number =>
  attempt(each, 0, (chunks) => chunks.bytesOf(id));

/** Runs `work` on a disk. If a separate data disk fails, it is taken out of use and `absent` is returned. */
function attempt<T>({ disk, chunks }: ChunkDisk, absent: T, work: (chunks: DiskChunks) => T): T {
  try {
    return chunks.isLost ? absent : work(chunks);
  } catch (error) {
    if (!disk.isApart || !(error instanceof EngineError) || error.code !== "FAILED") throw error;
    disk.fail(error);
    return absent;
  }
}

function* attemptLater<T>(each: ChunkDisk, absent: T, work: Task<T>): Task<T> {
  try {
    return yield* work;
  } catch (error) {
    return attempt(each, absent, () => {
      throw error;
    });
  }
}
