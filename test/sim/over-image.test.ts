/**
 * Trees and folders that lie over an image behave like those in memory, and read no more of it than
 * they need.
 */
import { expect, test } from "bun:test";
import type { ImageFile } from "../../src/engine/assembly/image.ts";
import { u64be } from "../../src/engine/base/bytes.ts";
import { nextBelow, prng } from "../../src/engine/base/prng.ts";
import { baseFilesOf, PAGE_BYTES } from "../../src/engine/sim/host/base-files.ts";
import { SimFiles } from "../../src/engine/sim/host/files.ts";
import { Checkpoint } from "../../src/engine/sim/world/checkpoint.ts";
import {
  applyFlush,
  type DiskImage,
  emptyDisk,
  readDiskFile,
  setFile,
} from "../../src/engine/sim/world/disk.ts";
import { lazyTreeOver, rankedRowsOfTree } from "../../src/engine/store/ranked.ts";
import {
  type ByteTree,
  treeBytes,
  treeDel,
  treeDelRange,
  treeGet,
  treeIterate,
  treePut,
} from "../../src/engine/store/tree.ts";

test("a tree over ranked rows takes the same changes as one in memory", () => {
  const rng = prng(1);
  let plain: ByteTree = null;
  for (let at = 0; at < 600; at += 2) plain = treePut(plain, u64be(at), new Uint8Array(at % 7));
  let laid = lazyTreeOver(rankedRowsOfTree(plain));
  for (let step = 0; step < 200; step++) {
    const at = nextBelow(rng, 620);
    const change = [
      (tree: ByteTree) => treePut(tree, u64be(at), u64be(step)),
      (tree: ByteTree) => treeDel(tree, u64be(at)),
      (tree: ByteTree) => treeDelRange(tree, u64be(at), u64be(at + 5)),
    ][step % 3]!;
    plain = change(plain);
    laid = change(laid);
    const options = { reverse: step % 2 === 0, limit: 30 };
    const from = u64be(nextBelow(rng, 600));
    expect([treeBytes(laid), ...treeIterate(laid, from, undefined, options)]).toEqual([
      treeBytes(plain),
      ...treeIterate(plain, from, undefined, options),
    ]);
  }
  expect([...treeIterate(laid)]).toEqual([...treeIterate(plain)]);
});

test("a write and a checkpoint read only one path of a billion rows", () => {
  let readCount = 0;
  const read = (rank: number): Uint8Array => {
    readCount++;
    return u64be(rank);
  };
  const rows = {
    count: 1e9,
    keyAt: read,
    storedAt: read,
    bytesBefore: (rank: number) => 16 * rank,
  };
  const disk = {
    laid: lazyTreeOver(rows),
    changed: treePut(lazyTreeOver(rows), u64be(12_345), u64be(0)),
  };
  new Checkpoint(disk).restore();
  expect([treeGet(disk.changed, u64be(12_345)), treeGet(disk.changed, u64be(9))]).toEqual([
    u64be(0),
    u64be(9),
  ]);
  expect(readCount).toBeLessThan(200);
});

test("appends to a long file share its bytes, and no version sees another's", () => {
  const at = 2 ** 20;
  const append = (disk: DiskImage, at: number, byte: number): DiskImage =>
    applyFlush(disk, { change: "append", file: "f", at, bytes: Uint8Array.of(byte) });
  const first = append(setFile(emptyDisk, "f", new Uint8Array(at)), at, 1);
  const disks = [first, append(first, at + 1, 2), append(first, at + 1, 3), append(first, at, 4)];
  const files = disks.map((disk) => readDiskFile(disk, "f")!);
  expect(files.map((file) => [...file.subarray(at)])).toEqual([[1], [1, 2], [1, 3], [4]]);
  expect(files[1]!.buffer === files[0]!.buffer).toBe(true);
});

const NAMES = ["v/extent", "v/state", "w/deep/extent", "top"];
/** Pages 0, 3 and 4 have data, and the file ends inside page 4. */
const RANGES = [
  [0, PAGE_BYTES],
  [3 * PAGE_BYTES, 4 * PAGE_BYTES + 100],
] as const;

function twins(): { plain: SimFiles; laid: SimFiles } {
  const plain = new SimFiles();
  const laid = new SimFiles();
  for (const files of [plain, laid]) files.process = { later: (_, __, work) => work(), halt() {} };
  const image = new Map<string, ImageFile>();
  for (const [number, name] of NAMES.entries()) {
    const bytes = new Uint8Array(RANGES[1][1]);
    for (const [from, to] of RANGES)
      plain.writeNow(name, from, bytes.fill(number + 1, from, to).subarray(from, to));
    image.set(`volumes/${name}`, {
      size: bytes.length,
      read: (at, into) => into.set(bytes.subarray(at, at + into.length)),
      dataRanges: () => RANGES,
    });
  }
  plain.syncAtOnce();
  laid.overlayOn(baseFilesOf(image, "volumes"));
  return { plain, laid };
}

function contentsOf(files: SimFiles): unknown[] {
  const contents = NAMES.map((name) => {
    const bytes = new Uint8Array(7 * PAGE_BYTES).fill(0xee);
    const count = files.readNow(name, 5, bytes, 1, bytes.length - 1);
    const data = [0, 1, 2, 3, 5].map((page) => files.nextData(name, page * PAGE_BYTES + 1));
    return [files.size(name), count, Bun.hash(bytes), data];
  });
  return [...["", "v", "w", "w/deep"].map((folder) => files.list(folder)), ...contents];
}

test("a folder over an image takes the same changes and faults as one in memory", () => {
  for (let seed = 1; seed <= 60; seed++) {
    const rng = prng(seed);
    const { plain, laid } = twins();
    const copies = new Map([plain, laid].map((files) => [files, files.copy()]));
    for (let step = 0; step < 15; step++) {
      const name = NAMES[nextBelow(rng, NAMES.length)]!;
      const other = NAMES[nextBelow(rng, NAMES.length)]!;
      const at = nextBelow(rng, 5 * PAGE_BYTES);
      const changes: ((files: SimFiles) => unknown)[] = [
        (files) => files.writeNow(name, at, new Uint8Array(700).fill(100 + step)),
        (files) => files.punch(name, at - (at % PAGE_BYTES), PAGE_BYTES),
        (files) => files.flip(name, at),
        (files) => files.remove(name),
        (files) => files.removeFolder("v"),
        (files) => files.size(name) > 0 && files.renameNow(name, other),
        (files) => files.sync(name),
        (files) => files.cutPower("none", prng(step)),
        (files) => copies.set(files, files.copy()),
        (files) => files.restore(copies.get(files)!),
      ];
      const change = changes[nextBelow(rng, changes.length)]!;
      for (const files of [plain, laid]) change(files);
      expect(contentsOf(laid)).toEqual(contentsOf(plain));
    }
  }
});
