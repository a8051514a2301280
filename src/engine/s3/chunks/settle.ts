/**
 * Leaves each chunk file on one disk of the node, and none on a disk that is being emptied
 * (docs/design/disks.md). No metadata changes for that.
 */
import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import { eachOf, type Lock, type Task } from "../../host/task.ts";
import { type ChunkId, chunkRow, rowKeys } from "../metadata/schema.ts";
import type { S3Ports } from "./ports.ts";
import type { ChunkStore } from "./store.ts";

/** Chunks that move at the same time, while the repair and the collector wait. */
const WIDTH = 4;

/**
 * Returns whether it found nothing to do, and no upload can still end on a disk that is being emptied.
 * `lock` keeps the collector from racing a copy.
 */
export function* settleChunks(ports: S3Ports, { lane }: ChunkStore, lock: Lock): Task<boolean> {
  let isDone = !(yield* lane.call("isEmptying"));
  function* settle(id: ChunkId): Task {
    // One without a row moves too: its command may be on its way, or a backup may hold it.
    const row = ports.read((rows) => rows.get(rowKeys.chunk(id), chunkRow));
    const others = ports.members().filter((node) => node !== ports.self);
    const holders = others.filter((node) => row?.holders.includes(node));
    try {
      yield* lane.call("settle", id, row?.size ?? null, [ports.self, ...holders]);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      ports.mark("table.work-postponed", error.message);
    }
  }
  for (const shard of yield* lane.call("shards")) {
    const ids = yield* lane.call("misplaced", shard);
    isDone &&= ids.length === 0;
    for (let at = 0; at < ids.length; at += WIDTH)
      yield* lock.hold(eachOf(ids.slice(at, at + WIDTH), WIDTH, settle));
    yield* sleep(ports, 1, "settle");
  }
  return isDone;
}
