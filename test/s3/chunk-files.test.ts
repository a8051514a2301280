/** The chunk files of a node that is short of space or of descriptors. */
import { expect, test } from "bun:test";
import { promised } from "../../src/engine/host/task.ts";
import { openDisk } from "../../src/engine/node/disk/disk.ts";
import { DiskChunks, reserveOf } from "../../src/engine/node/s3/chunk-files.ts";
import { CHECKSUM_BYTES } from "../../src/engine/table/data/blocks.ts";
import { DEFAULT_SETTINGS } from "../../src/engine/table/data/ports.ts";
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

test("more chunks than descriptors can wait for their next block, and are sealed whole", async () => {
  await using folder = await emptyFolder();
  const disk = await openDisk(folder.path);
  try {
    const chunks = new DiskChunks(folder.path, disk, () => {}, 4);
    const ids = Array.from({ length: 8 }, (_, at) => chunkIdOf(1, at));
    const drafts = ids.map((id) => chunks.stage(id));
    const blockOf = (at: number, index: number): Uint8Array =>
      new Uint8Array(DEFAULT_SETTINGS.blockBytes + CHECKSUM_BYTES).fill(4 * at + index + 1);
    for (const indexes of [[0], [1, 2]]) {
      const writes = drafts.flatMap((draft, at) =>
        indexes.map((index) => draft.write(index, blockOf(at, index))),
      );
      await Promise.all(writes.map((write) => promised(write[Symbol.iterator]())));
    }
    for (const [at, draft] of [...drafts.entries()].reverse()) {
      await promised(draft.seal(3, blockOf(at, 3))[Symbol.iterator]());
      for (const index of [0, 1, 2, 3])
        expect(await promised(chunks.read(ids[at]!, index)[Symbol.iterator]())).toEqual(
          blockOf(at, index),
        );
    }
  } finally {
    await disk.close();
  }
});
