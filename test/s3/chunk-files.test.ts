/** The chunk files of a node whose disk is full. */
import { expect, test } from "bun:test";
import { openDisk } from "../../src/engine/node/disk/disk.ts";
import { DiskChunks, reserveOf } from "../../src/engine/node/s3/chunk-files.ts";
import { promised } from "../../src/engine/table/data/task.ts";
import { chunkIdOf } from "../../src/engine/table/schema.ts";
import { emptyFolder } from "../cli/run-cairn.ts";

test("on a full disk, small chunks reuse the space of deleted ones", async () => {
  await using folder = await emptyFolder();
  const disk = await openDisk(folder.path);
  try {
    const chunks = (): DiskChunks => new DiskChunks(folder.path, disk, () => {});
    const put = (id: string, length = 60_000): Promise<void> =>
      promised(chunks().stage(id).seal(0, new Uint8Array(length))[Symbol.iterator]());
    const ids = Array.from({ length: 20 }, (_, at) => chunkIdOf(1, at));
    await Promise.all(ids.map((id) => put(id)));
    disk.freeBytes = () => reserveOf(folder.path);
    await promised(chunks().remove(ids)[Symbol.iterator]());
    await put(chunkIdOf(2, 0));
    await expect(put(chunkIdOf(2, 1), 200_000)).rejects.toMatchObject({ code: "CHUNK_FULL" });
  } finally {
    await disk.close();
  }
});
