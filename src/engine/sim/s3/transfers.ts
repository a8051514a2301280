/**
 * Moves the data of a simulated client's request between its gateway and the chunk stores.
 */

import type { Task } from "../../host/task.ts";
import type { ExpectedChunk, PendingWrite } from "../../s3/chunks/pending.ts";
import type { ChunkMover } from "../../s3/chunks/transfer/mover.ts";
import type { ChunkId, WrittenChunk } from "../../s3/metadata/schema.ts";
import type { S3Node } from "../../s3/service/node.ts";
import type { SimS3Host } from "./node.ts";

export const simHostOf = ({ deps }: S3Node): SimS3Host => deps as SimS3Host;

/** Runs a transfer on the main thread if the body is small, and otherwise on a worker thread, as a real node does. */
export function withMover<T>(
  table: S3Node,
  size: number,
  move: (mover: ChunkMover) => Task<T>,
): Task<T> {
  const node = simHostOf(table);
  return size <= node.smallBytesMax ? move(table.mover) : node.inLane(({ mover }) => move(mover));
}

/** Writes an object's data, and adds its chunk to `openedIds`. Returns null if the data is not the whole body. */
export function* writeObjectData(
  table: S3Node,
  pending: PendingWrite,
  data: Uint8Array,
  isWhole: boolean,
  openedIds?: Set<ChunkId>,
  expected: ExpectedChunk = { size: data.length, isReduced: false },
): Task<WrittenChunk | null> {
  const opened = yield* pending.open(expected);
  openedIds?.add(opened.id);
  return yield* withMover(table, data.length, function* (mover) {
    const writer = mover.openWriter(opened);
    let chunk: WrittenChunk | null = null;
    try {
      yield* writer.write(data);
      if (isWhole) chunk = yield* writer.finish();
      return chunk;
    } finally {
      if (chunk === null) writer.abandon();
    }
  });
}
