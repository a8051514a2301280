/**
 * The small chunks of a node without data disks. Each is one row of the database `small`, where many share an fsync.
 * They stay with the main thread, which has that database.
 */
import type { Task } from "../../../host/task.ts";
import { nextRowKey } from "../../metadata/rows.ts";
import { type ChunkId, FIRST_CHUNK } from "../../metadata/schema.ts";
import type { S3Deps, SmallChunkDb } from "../deps.ts";
import { ChunkSpace, diskFull } from "./space.ts";

export const IDS_PER_PAGE = 256;

export class SmallChunks {
  /** The space for small chunks. The database files never shrink, so their slack counts. */
  readonly freeSpace: ChunkSpace;
  private readonly rows: SmallChunkDb;

  constructor({ files, small }: Pick<S3Deps, "files" | "small">) {
    this.rows = small;
    this.freeSpace = new ChunkSpace(files, () => small.slackBytes());
  }

  /** Returns the chunk's only block, or null. */
  read(id: ChunkId): Uint8Array | null {
    return this.rows.get(Uint8Array.fromHex(id)) ?? null;
  }

  /** Stores a small chunk durably, replacing any existing copy. Throws CHUNK_FULL. */
  *write(id: ChunkId, block: Uint8Array): Task {
    this.freeSpace.take(block.length);
    const put = { op: "put", key: Uint8Array.fromHex(id), value: block } as const;
    if (!(yield* this.rows.commit([put]))) throw diskFull();
  }

  /** Whether the chunk has a row here, even a damaged one. */
  has(id: ChunkId): boolean {
    return this.rows.keys(Uint8Array.fromHex(id), 1)[0]?.toHex() === id;
  }

  /** Lists the IDs from `first` on, in pages. Chunks that are written meanwhile may be missed. */
  *pages(first: ChunkId = FIRST_CHUNK): Generator<readonly ChunkId[]> {
    for (let from: Uint8Array = Uint8Array.fromHex(first); ;) {
      const keys = this.rows.keys(from, IDS_PER_PAGE);
      const last = keys.at(-1);
      if (last === undefined) return;
      yield keys.map((key) => key.toHex());
      from = nextRowKey(last);
    }
  }

  *remove(ids: readonly ChunkId[]): Task {
    const batch = ids.map((id) => ({ op: "del", key: Uint8Array.fromHex(id) }) as const);
    if (!(yield* this.rows.commit(batch))) throw diskFull();
  }
}
