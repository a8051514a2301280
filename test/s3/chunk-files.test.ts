/** The chunk files of a node that is short of space or of descriptors, or whose folder is tampered with. */
import { expect, spyOn, test } from "bun:test";
import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Future, toPromise } from "../../src/engine/host/task.ts";
import { CHECKSUM_BYTES } from "../../src/engine/s3/chunks/blocks.ts";
import { DEFAULT_SETTINGS } from "../../src/engine/s3/chunks/deps.ts";
import { SYNC_EVERY_BLOCKS } from "../../src/engine/s3/chunks/storage/draft.ts";
import { diskReserveOf } from "../../src/engine/s3/chunks/storage/space.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { openChunks } from "./disk-chunks.ts";

const ID = chunkIdOf(1, 0);
const blockOf = (fill: number): Uint8Array =>
  new Uint8Array(DEFAULT_SETTINGS.blockBytes + CHECKSUM_BYTES).fill(fill);

test("on a full disk, small chunks reuse the space of deleted ones", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path);
  const { chunks, small, files } = opened;
  const put = (id: string): Promise<void> => toPromise(small.write(id, new Uint8Array(60_000)));
  const ids = Array.from({ length: 20 }, (_, at) => chunkIdOf(1, at));
  await Promise.all(ids.map((id) => put(id)));
  const space = files.space();
  files.space = () => ({ ...space, freeBytes: diskReserveOf(space) });
  await toPromise(small.remove(ids));
  await put(chunkIdOf(2, 0));
  const file = chunks.stage(chunkIdOf(2, 1)).seal(0, new Uint8Array(200_000));
  await expect(toPromise(file)).rejects.toMatchObject({ code: "CHUNK_FULL" });
});

test("a block's buffer is used again only after it is given back, and never for a shorter block", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path);
  const { chunks } = opened;
  const read = async (index: number) => (await toPromise(chunks.read(ID, index)))!;
  const draft = chunks.stage(ID);
  for (const index of [0, 1]) await toPromise(draft.write(index, blockOf(index + 1)));
  await toPromise(draft.seal(2, blockOf(3).subarray(0, 100)));
  const first = await read(0);
  expect((await read(1)).buffer).not.toBe(first.buffer);
  chunks.spare.release(first.subarray(0, 10));
  chunks.spare.release(first.subarray(10, 20));
  expect((await read(2)).buffer.byteLength).toBe(100);
  const second = await read(1);
  expect(second.buffer).toBe(first.buffer);
  expect(second).toEqual(blockOf(2));
  expect((await read(0)).buffer).not.toBe(first.buffer);
});

test("more chunks than descriptors can wait for their next block, and are sealed whole", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path, 4);
  const { chunks } = opened;
  const ids = Array.from({ length: 8 }, (_, at) => chunkIdOf(1, at));
  const drafts = ids.map((id) => chunks.stage(id));
  for (const indexes of [[0], [1, 2]]) {
    const writes = drafts.flatMap((draft, at) =>
      indexes.map((index) => draft.write(index, blockOf(4 * at + index + 1))),
    );
    await Promise.all(writes.map(toPromise));
  }
  for (const [at, draft] of [...drafts.entries()].reverse()) {
    await toPromise(draft.seal(3, blockOf(4 * at + 4)));
    for (const index of [0, 1, 2, 3])
      expect(await toPromise(chunks.read(ids[at]!, index))).toEqual(blockOf(4 * at + index + 1));
  }
});

test("neighbours that come while the file is busy share one write, and every block lands in its place", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path);
  const { chunks, files } = opened;
  const write = spyOn(files, "write");
  const draft = chunks.stage(ID);
  const order = [1, 2, 3, 4, 6, 7, 5, 0];
  await Promise.all(order.map((index) => toPromise(draft.write(index, blockOf(index + 1)))));
  await toPromise(draft.seal(8, blockOf(9)));
  expect(write.mock.calls.map(([, , ...blocks]) => blocks.length)).toEqual([1, 3, 2, 1, 1, 1]);
  for (const index of [...order, 8])
    expect(await toPromise(chunks.read(ID, index))).toEqual(blockOf(index + 1));
});

test("a draft is synced when the block that is due lies inside a shared write", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path);
  const sync = spyOn(opened.files, "syncData");
  const draft = opened.chunks.stage(ID);
  const indexes = [-3, -2, -1, 0].map((offset) => SYNC_EVERY_BLOCKS + offset);
  await Promise.all(indexes.map((index) => toPromise(draft.write(index, blockOf(1)))));
  expect(sync).toHaveBeenCalledTimes(1);
});

test("blocks that wait behind a failed write fail too, and are not written", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path);
  const first = new Future<boolean>();
  const write = spyOn(opened.files, "write").mockReturnValueOnce(first);
  const draft = opened.chunks.stage(ID);
  const writes = [0, 1, 2].map((index) => toPromise(draft.write(index, blockOf(1))));
  first.resolve(false);
  const full = { status: "rejected", reason: { code: "CHUNK_FULL" } };
  expect(await Promise.allSettled(writes)).toMatchObject([full, full, full]);
  expect(write).toHaveBeenCalledTimes(1);
});

test("a draft is never sealed after a sync of it ran out of space", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path);
  const { chunks, files } = opened;
  const [draft, { syncData }] = [chunks.stage(ID), files];
  files.syncData = () => new Future<boolean>().resolve(false);
  const full = { code: "CHUNK_FULL" };
  await expect(toPromise(draft.write(SYNC_EVERY_BLOCKS - 1, blockOf(1)))).rejects.toMatchObject(
    full,
  );
  files.syncData = syncData;
  await expect(toPromise(draft.seal(SYNC_EVERY_BLOCKS, blockOf(2)))).rejects.toMatchObject(full);
  expect([chunks.bytesOf(ID), readdirSync(join(folder.path, "chunks/tmp"))]).toEqual([0, []]);
});

test("a draft that was removed under the node is not sealed with a hole, and the next one works", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path, 4);
  const { chunks } = opened;
  const drafts = Array.from({ length: 8 }, (_, at) => chunks.stage(chunkIdOf(1, at)));
  for (const draft of drafts)
    for (const index of [0, 1, 2, 3]) await toPromise(draft.write(index, blockOf(1)));
  rmSync(join(folder.path, "chunks"), { recursive: true });
  for (const draft of drafts)
    await expect(toPromise(draft.seal(4, blockOf(2)))).rejects.toMatchObject({
      code: "UNAVAILABLE",
    });
  await toPromise(chunks.stage(ID).seal(0, blockOf(3)));
  expect([await toPromise(chunks.read(ID, 0)), opened.halts]).toEqual([blockOf(3), []]);
});

test("a write that fails for any other reason stops the node", async () => {
  await using folder = await emptyFolder();
  await using opened = await openChunks(folder.path);
  mkdirSync(join(folder.path, `chunks/tmp/${ID}.1`), { recursive: true });
  await expect(toPromise(opened.chunks.stage(ID).write(0, blockOf(1)))).rejects.toThrow("EISDIR");
  expect(opened.halts).toEqual(["STORE_SYNC_FAILED"]);
});
