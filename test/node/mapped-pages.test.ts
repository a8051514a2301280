/** Resident memory does not follow the store: what a process has read is let go, and reads again as it was. */
import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { readFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { u64be } from "../../src/engine/base/bytes.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { MappedPages, mappingsOf, releasePages } from "../../src/engine/node/store/mapped-pages.ts";
import { openEnvironment, openEnvironmentSync } from "../../src/engine/store/lmdb/store.ts";

const ROWS = 256;
const ROW_BYTES = 64 * 1_024;
const ALL_KIB = (ROWS * ROW_BYTES) / 1_024;

const key = (i: number): Uint8Array => Uint8Array.of(1, i);
const value = (i: number): Uint8Array => new Uint8Array(ROW_BYTES).fill(i);
const onLinux = test.skipIf(process.platform !== "linux");

let dir: string;
beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), "cairn-mapped-"));
  const disk = await openDisk(dir);
  await disk.write({
    db: "log",
    batch: Array.from(
      { length: ROWS },
      (_, i) => ({ op: "put", key: key(i), value: value(i) }) as const,
    ),
  });
  await disk.close();
});
afterAll(() => rm(dir, { recursive: true, force: true }));

/** KiB of mapped files that are resident in this process. */
function residentKib(): number {
  const status = readFileSync("/proc/self/status", "utf8");
  return Number(/^RssFile:\s+(\d+)/m.exec(status)?.[1]);
}

onLinux("pages that were read are let go, and read again as they were", async () => {
  const environment = await openEnvironment(join(dir, "log"), ["log"]);
  const mappings = mappingsOf(join(dir, "log", "data.mdb"));
  expect(mappings.length).toBe(1);
  const readAll = (): void => {
    using snap = environment.stores.log.snapshot();
    for (let i = 0; i < ROWS; i++) expect(snap.get(key(i))).toEqual(value(i));
  };
  readAll();
  const beforeKib = residentKib();
  for (const mapping of mappings) releasePages(mapping);
  expect(beforeKib - residentKib()).toBeGreaterThan(ALL_KIB / 2);
  readAll();
  await environment.close();
  expect(mappingsOf(join(dir, "log", "data.mdb"))).toEqual([]);
});

onLinux("rows that clients ask for stay resident", async () => {
  const disk = await openDisk(dir);
  {
    using snap = disk.snapshot();
    for (let i = 0; i < ROWS; i++) expect(snap.row("log", key(i))?.value.length).toBe(ROW_BYTES);
  }
  const keptKib = residentKib();
  for (const mapping of mappingsOf(join(dir, "log", "data.mdb"))) releasePages(mapping);
  expect(keptKib - residentKib()).toBeGreaterThan(ALL_KIB * 0.75);
  await disk.close();
});

onLinux("one long step through a store keeps a part of it resident", async () => {
  const disk = await openDisk(dir);
  const walk = (): void => {
    using snap = disk.snapshot();
    for (let i = 0; i < ROWS; i++) expect(snap.get("log", key(i))?.length).toBe(ROW_BYTES);
  };
  walk();
  for (const mapping of mappingsOf(join(dir, "log", "data.mdb"))) releasePages(mapping);
  const beforeKib = residentKib();
  walk();
  expect(residentKib() - beforeKib).toBeLessThan(ALL_KIB * 0.75);
  await disk.close();
});

onLinux("a range that is erased keeps a part of its pages resident", async () => {
  const rowCount = 32 * 1_024; // of a KiB
  const disk = await openDisk(join(dir, "erased"));
  await disk.write({
    db: "log",
    batch: Array.from(
      { length: rowCount },
      (_, i) => ({ op: "put", key: u64be(i), value: new Uint8Array(1_000) }) as const,
    ),
  });
  const seenKib = [residentKib()];
  const { erased } = MappedPages.prototype;
  using told = spyOn(MappedPages.prototype, "erased").mockImplementation(function (
    this: MappedPages,
  ) {
    if (told.mock.calls.length % 256 === 0) seenKib.push(residentKib());
    erased.call(this);
  });
  await disk.write({ db: "log", batch: [{ op: "delRange", key: u64be(1), end: u64be(rowCount) }] });
  expect(told).toHaveBeenCalledTimes(rowCount - 1);
  expect(Math.max(...seenKib) - Math.min(...seenKib)).toBeLessThan(rowCount / 2);
  await disk.close();
});

onLinux("pages are still released after the file has outgrown its first mapping", async () => {
  const grown = join(dir, "grown");
  const file = join(grown, "data.mdb");
  const pages = new MappedPages();
  const { stores, close } = pages.opening(file, () =>
    openEnvironmentSync(grown, ["a"], { create: true, mapBytes: 2 ** 20 }),
  );
  await stores.a.commit(
    Array.from({ length: ROWS }, (_, i) => ({ op: "put", key: key(i), value: value(i) }) as const),
  );
  expect(mappingsOf(file).length).toBeGreaterThan(1);
  {
    using snap = stores.a.snapshot();
    for (let i = 0; i < ROWS; i++) expect(snap.get(key(i))?.length).toBe(ROW_BYTES);
  }
  const beforeKib = residentKib();
  pages.reading(ROWS);
  expect(beforeKib - residentKib()).toBeGreaterThan(ALL_KIB / 2);
  pages.close();
  await close();
});
