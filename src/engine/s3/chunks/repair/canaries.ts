/**
 * Canaries: a few live chunks from each location where a node keeps copies, which are its rows of small
 * chunks and each disk. They join the sample that a restart checks, which could otherwise miss a
 * location.
 */
import { SavedCursor } from "../../../host/saved-cursor.ts";
import type { Task } from "../../../host/task.ts";
import { list, struct, text } from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import { chunkId } from "../../../wire/s3-messages.ts";
import { chunkAt } from "../../metadata/chunk-table.ts";
import { chunkOfFile } from "../../metadata/codes.ts";
import { lastS3Version } from "../../metadata/format.ts";
import { nodesOf } from "../../metadata/layout.ts";
import type { Chunk, ChunkId } from "../../metadata/schema.ts";
import { sampleCoversAll } from "../chunk-rows.ts";
import { changeDigest, type S3Deps } from "../deps.ts";
import type { ChunkStore } from "../storage/store.ts";

const LANDMARK_COUNT = 16;
const PLACE_COUNT_MAX = 1_024;
/** After searching for canary chunks, the node pauses for this multiple of the search's duration. */
const REST_FACTOR = 100;

const landmarksRow = record("landmarks of chunks", {
  places: list(struct({ name: text(16), ids: list(chunkId, LANDMARK_COUNT) }), PLACE_COUNT_MAX),
});
type LandmarksRow = ReturnType<typeof landmarksRow.decode>;

export class CanaryChunks {
  private readonly deps: S3Deps;
  private readonly store: ChunkStore;
  private readonly saved: SavedCursor<LandmarksRow>;
  private isNeeded = false; // the chunks have outnumbered what one sample covers
  private renewed = { facts: "", restsUntilMs: 0 };

  constructor(deps: S3Deps, store: ChunkStore) {
    this.deps = deps;
    this.store = store;
    this.saved = new SavedCursor<LandmarksRow>(deps, "s3/landmarks", landmarksRow, { places: [] });
  }

  chunks(): Chunk[] {
    return this.saved.value.places.flatMap(({ ids }) => this.ownAmong(ids));
  }

  /** Picks new canaries for each location that has none, or has lost half of them to deletes. */
  *renew(): Task {
    const { deps } = this;
    const facts = `${deps.read(lastS3Version)} ${deps.diskChanges()}`;
    const startMs = deps.monotonicMs();
    if (facts === this.renewed.facts || startMs < this.renewed.restsUntilMs) return;
    this.isNeeded ||= !deps.read(sampleCoversAll);
    const disks = this.isNeeded ? [null, ...deps.chunkDisks().map(({ name }) => name)] : [];
    const places: LandmarksRow["places"][number][] = [];
    for (const disk of disks.slice(0, PLACE_COUNT_MAX)) {
      const name = changeDigest(disk);
      const { ids = [] } = this.saved.value.places.find((each) => each.name === name) ?? {};
      const areEnough = 2 * this.ownAmong(ids).length > ids.length;
      places.push({ name, ids: areEnough ? ids : yield* this.find(disk) });
    }
    this.renewed = {
      facts,
      restsUntilMs: deps.monotonicMs() + REST_FACTOR * (deps.monotonicMs() - startMs),
    };
    if (places.length > 0) yield* this.saved.save({ places });
  }

  /**
   * Picks canaries on a disk, or among the small chunks if `disk` is null. A disk's come from random
   * folders, since an interrupted copy of the disk has the first folders.
   */
  private *find(disk: string | null): Task<ChunkId[]> {
    const { lane, small } = this.store;
    const found = disk === null ? this.ownAmong(small.pages().next().value ?? []) : [];
    const shards = disk === null ? [] : [...(yield* lane.call("shards"))];
    while (disk !== null && shards.length > 0 && found.length < LANDMARK_COUNT) {
      const [shard = ""] = shards.splice(this.deps.random() % shards.length, 1);
      const ids = yield* lane.call("someOn", disk, shard, LANDMARK_COUNT);
      found.push(...this.ownAmong(ids).slice(0, 1));
    }
    return found.slice(0, LANDMARK_COUNT).map(({ id }) => id);
  }

  private ownAmong(ids: readonly ChunkId[]): Chunk[] {
    const { deps } = this;
    const chunks = deps.read((rows) => ids.flatMap((id) => chunkAt(rows, chunkOfFile(id)) ?? []));
    return chunks.filter((chunk) => nodesOf(chunk).includes(deps.self));
  }
}
