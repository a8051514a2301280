/** The tables of a backup command beyond their share of memory, which is turned down here. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as fc from "fast-check";
import { ChunkList } from "../../src/engine/backup/chunk-list.ts";
import { BlobIndex } from "../../src/engine/backup/repository/blob-index.ts";
import {
  ScratchArray,
  ScratchHashTable,
  ScratchSpace,
} from "../../src/engine/backup/repository/scratch.ts";
import { readU32be, writeU32be } from "../../src/engine/base/bytes.ts";
import {
  chunkIdOf,
  chunkRow,
  partRow,
  rowKeys,
  uploadRow,
} from "../../src/engine/s3/metadata/schema.ts";

const usual = tmpdir();
let folder: string;
beforeEach(() => {
  folder = mkdtempSync(join(usual, "cairn-scratch-test-"));
  process.env["TMPDIR"] = folder;
});
afterEach(() => {
  process.env["TMPDIR"] = usual;
  rmSync(folder, { recursive: true });
});

test("an index beyond its share of memory finds every blob, and leaves no file", () => {
  const scratch = new ScratchSpace(200_000);
  const index = new BlobIndex(scratch);
  const idOf = (n: number): string => Bun.MD5.hash(String(n), "hex");
  index.beginPack("only");
  for (let n = 0; n < 30_000; n++) index.add(idOf(n), 10);
  Bun.gc(true);
  const found = Array.from({ length: 31_000 }, (_, n) => index.find(idOf(n)));
  expect(found).toEqual(found.map((_, n) => (n < 30_000 ? n : -1)));
  expect(index.placeAt(29_999)).toMatchObject({ from: 299_990, to: 300_000 });
  expect(scratch.memoryBytes).toBeWithin(1, 200_001);
  expect(readdirSync(folder)).toEqual([]);
});

test("the list of chunks is the same in memory and in files", () => {
  const COUNT = 9_000;
  const listIn = (scratch: ScratchSpace): ChunkList => {
    const list = new ChunkList(scratch);
    const each = Array.from({ length: COUNT }, (_, at) => ({ at, chunk: chunkIdOf(1, at) }));
    const upload = { isReduced: false, headers: [], tags: [], algorithm: "", isFullObject: false };
    const absent = { acl: null, encryption: null, retention: null, isHeld: null, conditions: null };
    for (const { at, chunk } of each)
      list.addRow(
        rowKeys.chunk(chunk),
        chunkRow.encode({
          size: at,
          holders: [],
          shards: [],
          isReduced: false,
          isUnconverted: false,
        }),
      );
    for (const { at } of each) {
      const row = uploadRow.encode({ ...upload, ...absent, begunMs: at, activeMs: 0 });
      list.addRow(rowKeys.upload(1, "k", at * 65_536), row);
    }
    for (const { at, chunk } of each) {
      const part = { number: 1, size: at, etag: "e", checksum: null, chunk, modifiedMs: 0 };
      list.addRow(rowKeys.part(at * 65_536, 1), partRow.encode({ ...part, digests: null }));
    }
    return list;
  };
  const none = new ScratchSpace(0);
  const [inFiles, inMemory] = [[...listIn(none)], [...listIn(new ScratchSpace())]];
  expect(Bun.deepEquals(inFiles, inMemory)).toBe(true);
  expect(none.memoryBytes).toBe(0);
  // Earlier backups have this evidence, so it must not change.
  const evidenceOf = (at: number) => Bun.hash.xxHash3(`e ${Bun.hash.xxHash3(`${at} `)}`);
  const wrong = inFiles.filter(({ evidence }, at) => evidence !== evidenceOf(at));
  expect([inFiles.length, wrong]).toEqual([COUNT, []]);
});

test.skipIf(process.platform !== "linux")(
  "garbage does not pile up beside a large table (Linux)",
  () => {
    const ownMiB = (): number =>
      Number(/RssAnon:\s+(\d+)/.exec(readFileSync("/proc/self/status", "latin1"))![1]) / 1_024;
    const entries = new ScratchArray(32 * 1_024, new ScratchSpace(0));
    const views = [entries.add()];
    Bun.gc(true);
    // Memory that an earlier test has freed can hide the garbage, so the collections are counted too.
    using collect = spyOn(Bun, "gc");
    const [before, seen] = [ownMiB(), [] as number[]];
    for (let count = 0; count < 2_000_000; count++) {
      views[0] = entries.at(0);
      if (count % 100_000 === 0) seen.push(ownMiB() - before);
    }
    expect(Math.max(...seen)).toBeLessThan(40);
    expect(collect.mock.calls.length).toBeGreaterThan(10);
  },
  30_000,
);

test("without a folder for temporary files, a table stays in memory", () => {
  process.env["TMPDIR"] = join(folder, "missing");
  const scratch = new ScratchSpace(0);
  expect([scratch.take(100), scratch.memoryBytes]).toEqual([new Uint8Array(100), 100]);
});

test("property: keyed entries answer as a Map does, however their keys collide", async () => {
  const keyOf = (n: number): Uint8Array => Uint8Array.of(0, 0, n % 7, 255, n >> 8, n);
  const adds = fc.array(fc.tuple(fc.nat(999), fc.boolean()), { maxLength: 1_200, size: "max" });
  await fc.assert(
    fc.property(adds, (all) => {
      const table = new ScratchHashTable(10, new ScratchSpace());
      const model = new Map<number, number>();
      for (const [at, [n, prefersEarlier]] of all.entries()) {
        writeU32be(table.add(keyOf(n), prefersEarlier), 6, at);
        if (!prefersEarlier || !model.has(n)) model.set(n, at);
      }
      const found = Array.from({ length: 1_000 }, (_, n) => table.find(keyOf(n)));
      expect(found).toEqual(found.map((_, n) => model.get(n) ?? -1));
      for (const at of model.values()) expect(readU32be(table.entries.at(at), 6)).toBe(at);
    }),
    { numRuns: 20 },
  );
});
