/**
 * Leaves each chunk on one disk of the node, none on a disk that is being emptied, and no small one in
 * the node's directory while it has data disks (docs/design/disks.md). No metadata changes for that.
 */
import type { OwedWork } from "../../../base/backlog.ts";
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { sleep } from "../../../host/host.ts";
import { SavedCursor } from "../../../host/saved-cursor.ts";
import { forEachTask, type Task, type TaskMutex } from "../../../host/task.ts";
import type { Space } from "../../../store/os/file-system.ts";
import { text } from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import { chunkAt } from "../../metadata/chunk-table.ts";
import { chunkOfFile, shardIdOf, shardPlaceOf } from "../../metadata/codes.ts";
import { keptOn } from "../../metadata/layout.ts";
import type { ChunkId } from "../../metadata/schema.ts";
import { CHECKSUM_BYTES, type ChunkFile, fileOf } from "../blocks.ts";
import { type ChunkSources, disksDigest, type S3Deps } from "../deps.ts";
import { RETRY_MS } from "../repair/repair.ts";
import type { ChunkStore } from "./store.ts";

/** How many chunks move between disks at once. Repair and garbage collection wait for each such batch. */
const WIDTH = { files: 4, rows: 32 };

/** The stored digest of the disks on which the last pass found no misplaced chunk. */
const settledRow = record("settled disks", { disks: text(16) });

/**
 * How many rows may become files. They are safe where they are, so they leave half of each disk's inodes
 * to new chunks. A file may need a second inode for its folder.
 */
const rowsThatFit = (spaces: readonly Space[]): number =>
  spaces.reduce(
    (sum, { freeInodes = 0, totalInodes = 0 }) =>
      sum +
      (totalInodes === 0
        ? Number.POSITIVE_INFINITY
        : Math.max(0, Math.floor((freeInodes - totalInodes / 2) / 2))),
    0,
  );

export class DiskMigrator {
  private readonly deps: S3Deps;
  private readonly store: ChunkStore;
  /** The repairer's lock, which keeps the collector from racing a copy. */
  private readonly lock: TaskMutex;
  private readonly saved: SavedCursor<{ disks: string }>;
  /** The count of disk changes at the last pass, and when that ended. */
  private tried: { readonly changes: number; readonly atMs: number } | null = null;
  private rowsTriedMs = -RETRY_MS;
  /** Why the last move of this pass that failed did so, or null. */
  private failure: string | null = null;

  constructor(deps: S3Deps, store: ChunkStore, lock: TaskMutex) {
    this.deps = deps;
    this.store = store;
    this.lock = lock;
    this.saved = new SavedCursor(deps, "s3/settled", settledRow, { disks: "" });
  }

  owed(): OwedWork[] {
    const reason = this.failure ?? "it moves them to its other disks, and then looks again";
    const isBlocked = this.failure !== null;
    return this.deps
      .chunkDisks()
      .filter(({ isEmptying }) => isEmptying)
      .map(({ name }) => ({
        job: "migration",
        subject: `the chunks on ${name}`,
        reason,
        isBlocked,
      }));
  }

  *settleSoon(): Task {
    if (this.deps.chunkDisks().length > 1) yield* this.saved.save({ disks: "" });
  }

  *run(): Task {
    if (!this.store.takesRows && this.deps.monotonicMs() - this.rowsTriedMs >= RETRY_MS) {
      yield* this.moveRows();
      this.rowsTriedMs = this.deps.monotonicMs();
    }
    yield* this.settleFiles();
  }

  /** Moves misplaced chunk files after the disks have changed, until a repeated pass finds none. */
  private *settleFiles(): Task {
    const { deps, saved, tried } = this;
    const changes = deps.diskChanges();
    const disks = disksDigest(deps);
    const isRepeated = changes === tried?.changes;
    if (changes === 0 && deps.chunkDisks().length <= 1) return;
    if (disks === saved.value.disks && changes === (tried?.changes ?? 0)) return;
    if (isRepeated && deps.monotonicMs() - tried.atMs < RETRY_MS) return;
    yield* saved.save({ disks: "" });
    this.failure = null;
    // An upload can still end on a disk that is being emptied.
    let isDone = !(yield* this.store.lane.call("isEmptying"));
    const move = (ids: readonly ChunkId[]): Task =>
      this.moveAll(ids, WIDTH.files, (id) => this.settle(id));
    yield* this.store.eachFilePage("misplaced", "", ({ ids }) => {
      isDone = false;
      return move(ids);
    });
    this.tried = { changes, atMs: deps.monotonicMs() };
    if (isDone && isRepeated) yield* saved.save({ disks });
  }

  private *moveRows(): Task {
    let leftCount = rowsThatFit(this.deps.chunkSpaces());
    for (const page of this.store.small.pages()) {
      const ids = page.slice(0, leftCount);
      if (ids.length === 0) return;
      leftCount -= ids.length;
      yield* this.moveAll(ids, WIDTH.rows, (id) => this.moveRow(id));
    }
  }

  private *moveAll(ids: readonly ChunkId[], width: number, move: (id: ChunkId) => Task): Task {
    const { deps } = this;
    const postpone = ({ message }: EngineError): void => {
      this.failure = message;
      deps.mark("table.work-postponed", message);
    };
    function* attempt(id: ChunkId): Task {
      try {
        yield* move(id);
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        postpone(error);
      }
    }
    for (let at = 0; at < ids.length; at += width)
      yield* this.lock.hold(forEachTask(ids.slice(at, at + width), width, attempt));
    yield* sleep(deps, 1, "settle");
  }

  private *settle(id: ChunkId): Task {
    const { file, sources } = this.sourcesOf(id);
    yield* this.store.lane.call("settle", id, file, sources);
  }

  private *moveRow(id: ChunkId): Task {
    const { store } = this;
    const { file, sources } = this.sourcesOf(id);
    const chunk = { id, size: file?.size ?? (store.small.read(id)?.length ?? 0) - CHECKSUM_BYTES };
    if (chunk.size > 0 && store.small.has(id)) yield* store.copy({ ...chunk, chunk }, sources);
  }

  /** Returns a file and its sources, itself first. One without a row moves too: a command or a backup may still need it. */
  private sourcesOf(id: ChunkId): {
    readonly file: ChunkFile | null;
    readonly sources: ChunkSources;
  } {
    const { deps } = this;
    const { self } = deps;
    const row = deps.read((rows) => chunkAt(rows, chunkOfFile(id)));
    const isOther = (node: NodeId): boolean => node !== self && deps.members().includes(node);
    const { holders, shards } = keptOn(row ?? { holders: [], shards: [] }, isOther);
    const place = shardPlaceOf(id);
    const otherShards = shards.filter((shard) => shardIdOf(id, shard) !== id);
    const sources =
      place === null
        ? { holders: [self, ...holders], shards, doubted: [] }
        : { holders, shards: [{ ...place, node: self }, ...otherShards], doubted: [] };
    return { file: row && fileOf(row, id, deps.settings.blockBytes), sources };
  }
}
