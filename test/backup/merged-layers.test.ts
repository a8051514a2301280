import { expect, test } from "bun:test";
import { encodeExtents, WINDOW_BYTES } from "../../src/engine/backup/extents.ts";
import { differingWindows, readSavedImage } from "../../src/engine/backup/merged-layers.ts";
import { BlobStore } from "../../src/engine/backup/repository/blobs.ts";
import { RepositoryKeys } from "../../src/engine/backup/repository/keys.ts";
import { writeBlobList } from "../../src/engine/backup/repository/lists.ts";
import { MemoryTarget } from "./memory-target.ts";

const BLOCK = 4_096;
const blobs = await BlobStore.open(new MemoryTarget(), new RepositoryKeys(new Uint8Array(32)));

/** Each blob maps windows to the byte that fills their first block. */
async function layerOf(...contents: Record<number, number>[]) {
  const ids = [];
  for (const content of contents) {
    const extents = Object.entries(content).map(([window, byte]) => ({
      offset: Number(window) * WINDOW_BYTES,
      data: new Uint8Array(BLOCK).fill(byte),
    }));
    ids.push(await blobs.putContent(encodeExtents(extents)));
  }
  return { bytes: 0, list: await writeBlobList(blobs, ids) };
}

const layers = [
  await layerOf({ 0: 1 }, { 1: 1 }, { 2: 1 }, { 5: 1 }),
  await layerOf({ 0: 2, 2: 0, 3: 2 }, { 6: 2 }),
  await layerOf({ 1: 3 }),
];

test("reading from the position of any extent gives the rest of the volume", async () => {
  const all = await Array.fromAsync(readSavedImage(blobs, { layers }));
  expect(all.map(({ offset, data }) => `${offset / WINDOW_BYTES}:${data[0]}`).join(" ")).toBe(
    "0:2 1:3 3:2 5:1 6:2",
  );
  for (const [at, { position }] of all.entries())
    expect(await Array.fromAsync(readSavedImage(blobs, { layers }, position))).toEqual(
      all.slice(at),
    );
});

test("a comparison names the windows with other bytes, and those that one side lacks", async () => {
  const differing = async (whole: Record<number, number>) =>
    (
      await Array.fromAsync(
        differingWindows(
          readSavedImage(blobs, { layers }),
          readSavedImage(blobs, { layers: [await layerOf(whole)] }),
        ),
      )
    ).map((offset) => offset / WINDOW_BYTES);
  expect(await differing({ 0: 2, 1: 3, 3: 2, 5: 1, 6: 2 })).toEqual([]);
  expect(await differing({ 0: 2, 1: 9, 4: 9, 5: 1 })).toEqual([1, 3, 4, 6]);
});
