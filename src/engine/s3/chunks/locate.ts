/**
 * Tells a reader where the files of a chunk are. The row says that. An object that was deleted during its
 * download or backup has no row, and the members are then asked for the files that their grace period keeps.
 */
import type { NodeId } from "../../base/ids.ts";
import { forEachTask, type Task } from "../../host/task.ts";
import { chunkAt } from "../metadata/chunk-table.ts";
import { shardPlaceOf } from "../metadata/codes.ts";
import { keptOn, type Layout } from "../metadata/layout.ts";
import { type ChunkId, rowKeys, type Shard } from "../metadata/schema.ts";
import type { ChunkSources, S3Deps } from "./deps.ts";
import type { Placement } from "./placement.ts";

export function* locateChunk(deps: S3Deps, placement: Placement, id: ChunkId): Task<ChunkSources> {
  const row = deps.read((rows) => chunkAt(rows, id));
  const listed = row ?? (yield* findFreedFiles(deps, placement, id));
  // A removed node never answers, so waiting for it would call a loss temporary.
  const members = deps.members();
  const { holders, shards } = keptOn(listed, (node) => members.includes(node));
  const doubted = shards.map(({ node }) => node).filter((node) => placement.isDown(node));
  return { holders: placement.sources(holders), shards, doubted };
}

function* findFreedFiles(deps: S3Deps, placement: Placement, id: ChunkId): Task<Layout> {
  const members = deps.members();
  const wasAnyCoded = deps.read((rows) => rows.has(rowKeys.codingTotals()));
  const asked = wasAnyCoded ? members.filter((node) => !placement.silent.has(node)) : [];
  const holders: NodeId[] = [];
  const shards = new Map<ChunkId, Shard>();
  yield* forEachTask(asked, asked.length, function* (node) {
    const answer = yield* deps.call(node, { kind: "chunk.files", id });
    if (answer.kind !== "chunk.files-are") return placement.failed(node);
    for (const file of answer.ids) {
      const place = shardPlaceOf(file);
      if (place === null) holders.push(node);
      else shards.set(file, { ...place, node });
    }
  });
  return { holders: shards.size === 0 ? members : holders, shards: [...shards.values()] };
}
