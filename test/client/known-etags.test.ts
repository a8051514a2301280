/** When a sync may trust a remembered ETag instead of reading the file. */
import { afterAll, expect, test } from "bun:test";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Copier } from "../../src/engine/client/copier/copier.ts";
import { DirectorySide } from "../../src/engine/client/copier/directory.ts";
import { nameFilterOf } from "../../src/engine/client/copier/filter.ts";
import { KnownEtags, THIS_MACHINE } from "../../src/engine/client/copier/known-etags.ts";
import type { Side } from "../../src/engine/client/copier/side.ts";

const SIZE = 100_000;
const EXT4 = 0xef53;
const folder = fs.mkdtempSync(join(tmpdir(), "known-etags-"));
afterAll(() => fs.rmSync(folder, { recursive: true }));

const etagOf = (data: Uint8Array): string => `"${Bun.MD5.hash(data, "hex")}"`;

/** A bucket in memory. It counts the questions for part sizes, of which one precedes each reading of a file. */
function bucketOf(objects: Map<string, Buffer>, counts: { read: number }): Side {
  const unused = (): never => {
    throw new Error("not expected");
  };
  return {
    ...{ placeOf: String, find: unused, remove: unused },
    async *list() {
      for (const name of [...objects.keys()].sort())
        yield { name, size: SIZE, stamp: etagOf(objects.get(name)!) };
    },
    open: async (name) => ({ size: SIZE, stamp: "", pieces: [objects.get(name)!], close() {} }),
    async write(name, { pieces }) {
      objects.set(name, Buffer.concat(await Array.fromAsync(pieces)));
      return { size: SIZE, etag: etagOf(objects.get(name)!) };
    },
    etagOf: async ({ stamp }) => stamp,
    async partSizesOf() {
      counts.read++;
      return null;
    },
  };
}

function benchOf(limits = { fileCount: 10, recordCount: 2 }) {
  const root = fs.mkdtempSync(join(folder, "case-"));
  const [dir, state] = [join(root, "dir"), join(root, "state")];
  fs.mkdirSync(dir);
  /** Keeps the size, the inode and the time of modification, and lets the file system's clock tick. */
  const write = (name: string, fill: string): void => {
    const path = join(dir, name);
    const before = fs.statSync(path, { throwIfNoEntry: false })?.ctimeMs;
    fs.writeFileSync(path, Buffer.alloc(SIZE, fill));
    do fs.utimesSync(path, 1_000, 1_000);
    while (fs.statSync(path).ctimeMs === before);
  };
  for (const name of ["a", "b", "c"]) write(name, name);
  const objects = new Map<string, Buffer>();
  const machine = { ...THIS_MACHINE, nowMs: () => Date.now() + 60_000, fileSystemOf: () => EXT4 };
  const open = (job = "") => new KnownEtags(job, state, machine, limits);
  const sync = async (direction: "up" | "down" = "up", job = "") => {
    const [known, counts, { signal }] = [open(job), { read: 0 }, new AbortController()];
    const [local, bucket] = [new DirectorySide(dir, { signal, known }), bucketOf(objects, counts)];
    const copier = new Copier({
      ...(direction === "up"
        ? { source: local, target: bucket }
        : { source: bucket, target: local }),
      ...{ signal, filter: nameFilterOf([]), keeps: "same-content", deletesExtra: false },
      ...{ moves: false, isDryRun: false, report: async () => {} },
    });
    await copier.copyTree();
    await known.save({ hasSeenAll: true });
    return { ...counts, copied: copier.tally.copied };
  };
  const records = (): string[] =>
    fs.readdirSync(join(state, "etags")).map((name) => join(state, "etags", name));
  return { dir, state, write, objects, machine, open, sync, records };
}

test.each(["up", "down"] as const)("a sync %s reads only what has changed", async (direction) => {
  const { dir, write, objects, sync } = benchOf();
  expect(await sync()).toEqual({ read: 0, copied: 3 });
  expect(await sync(direction)).toEqual({ read: 0, copied: 0 });
  write("a", "edited");
  objects.set("b", Buffer.alloc(SIZE, "replaced"));
  expect(await sync(direction)).toEqual({ read: 2, copied: 2 });
  for (const [name, data] of objects) expect(fs.readFileSync(join(dir, name))).toEqual(data);
  expect(await sync(direction)).toEqual({ read: direction === "up" ? 0 : 2, copied: 0 });
  expect(await sync(direction)).toEqual({ read: 0, copied: 0 });
});

test("a file is read again if its next edit could have had the same ctime", async () => {
  const { dir, machine, sync } = benchOf();
  machine.nowMs = () => fs.statSync(join(dir, "a")).ctimeMs + 1_000;
  await sync();
  expect(await sync()).toEqual({ read: 3, copied: 0 });
});

test.each(Object.entries({ fat: 0x4d44, fuse: 0x6573_5546, nfs: 0x6969, tmpfs: 0x0102_1994 }))(
  "every file on %s is read each time",
  async (_, type) => {
    const { machine, sync } = benchOf();
    machine.fileSystemOf = () => type;
    await sync();
    expect(await sync()).toEqual({ read: 3, copied: 0 });
  },
);

test("a file that is open for writing is not remembered, since a write may be under way", async () => {
  const { dir, sync } = benchOf();
  {
    await using _ = await fs.promises.open(join(dir, "a"), "r+");
    await sync();
  }
  expect(await sync()).toEqual({ read: 1, copied: 0 });
  expect(await sync()).toEqual({ read: 0, copied: 0 });
});

test("a file that is being read does not hold up a writer", async () => {
  const { dir, open } = benchOf();
  await using file = await fs.promises.open(join(dir, "a"));
  expect(await open().beforeReading(file.fd, SIZE)).toBeFunction();
  const flags = fs.constants.O_WRONLY | fs.constants.O_NONBLOCK;
  expect(() => fs.closeSync(fs.openSync(join(dir, "a"), flags))).not.toThrow();
});

test("a file whose content may not be on the disk is not remembered", async () => {
  const { machine, sync } = benchOf();
  machine.flush = () => Promise.reject(new Error("EIO"));
  await sync();
  expect(await sync()).toEqual({ read: 3, copied: 0 });
});

test("the ETag of a file's beginning is not taken for that of the file", async () => {
  const { dir, open } = benchOf();
  await using file = await fs.promises.open(join(dir, "a"));
  expect(await open().beforeReading(file.fd, SIZE)).toBeFunction();
  expect(await open().beforeReading(file.fd, SIZE - 1)).toBeUndefined();
});

test("a record is private, and damage or a folder that takes none only costs time", async () => {
  const { state, sync, records } = benchOf();
  await sync();
  const [record = ""] = records();
  expect(fs.statSync(record).mode & 0o777).toBe(0o600);
  fs.writeFileSync(record, fs.readFileSync(record).fill(0, 0, 4).subarray(0, -1));
  expect(await sync()).toEqual({ read: 2, copied: 0 });
  expect(await sync()).toEqual({ read: 0, copied: 0 });
  fs.rmSync(state, { recursive: true });
  fs.writeFileSync(state, "");
  expect(await sync()).toEqual({ read: 3, copied: 0 });
});

test("concurrent and interrupted runs leave a whole record", async () => {
  const { state, open, sync } = benchOf();
  await sync();
  fs.rmSync(state, { recursive: true });
  await Promise.all([sync(), sync(), sync()]);
  await open().save({ hasSeenAll: false });
  expect(await sync()).toEqual({ read: 0, copied: 0 });
});

test("the records and their files are bounded", async () => {
  const { sync, records } = benchOf({ fileCount: 2, recordCount: 2 });
  await sync();
  expect(await sync()).toEqual({ read: 1, copied: 0 });
  for (const job of ["second", "third"]) await sync("up", job);
  expect(records().map((path) => fs.statSync(path).size)).toEqual([32, 32]);
});
