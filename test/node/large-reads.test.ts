/** Large reads between a real store and a lane's reader, both in this thread. */

import { afterEach, beforeEach, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fromUtf8, joinBytes, utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { Pipe, type PipeHandlers } from "../../src/engine/host/pipe.ts";
import { largeListRead } from "../../src/engine/kv/api/list.ts";
import { FORMAT_KEY } from "../../src/engine/kv/schema.ts";
import type { Lane } from "../../src/engine/node/lane/lanes.ts";
import { serveReads } from "../../src/engine/node/lane/reader.ts";
import { LaneReads } from "../../src/engine/node/lane/reads.ts";
import { type Disk, openDisk } from "../../src/engine/node/store/disk.ts";
import {
  collectRead,
  overlayRows,
  rowsUnder,
  unappliedIn,
} from "../../src/engine/paxos/services/large-read.ts";
import {
  addToOverlay,
  emptyOverlay,
  type RowOverlay,
} from "../../src/engine/paxos/services/overlay.ts";
import { overlaid, viewAt } from "../../src/engine/paxos/services/view.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";

const KEYS = Array.from({ length: 400 }, (_, at) => `k${1_000 + at}`);
const ALL = { prefix: utf8("k"), after: null, limit: 1_024 };
const rowKey = (key: string): Uint8Array => replicatedKeys.kv(utf8(key));
const put = (key: string, value: string): Op => ({
  op: "put",
  key: rowKey(key),
  value: utf8(`${value} of ${key}`.padEnd(8_000)),
});

class Bench {
  readonly dir = mkdtempSync(join(tmpdir(), "cairn-reads-"));
  disk!: Disk;
  reads!: LaneReads;
  /** Newest first. */
  layers: RowOverlay[] = [];
  /** Messages wait for this. */
  delivered = Promise.resolve();
  readonly damage: string[] = [];
  /** The functions of the lane that were called. */
  readonly calls: string[] = [];

  async open(paranoidBytesMax?: number): Promise<this> {
    const disk = await openDisk(this.dir, { paranoidBytesMax });
    const later =
      (pipe: () => Pipe<PipeHandlers>) =>
      (message: Parameters<Pipe<PipeHandlers>["receive"]>[0]) => {
        if (message[0] === "call") this.calls.push(message[2]);
        void this.delivered.then(() =>
          setImmediate(() => pipe().receive(structuredClone(message))),
        );
      };
    const near: Pipe<PipeHandlers> = new Pipe(later(() => far));
    const far: Pipe<PipeHandlers> = new Pipe(later(() => near));
    serveReads(far as never, 0);
    const first = { channel: { pipe: () => near } } as unknown as Lane;
    const hold = () => {
      const views = disk.views();
      const view = views.open();
      return { rows: views.read(view), stepped() {}, close: () => views.close(view) };
    };
    this.disk = disk;
    this.reads = new LaneReads({
      disk,
      lanes: { first, laneAt: (number) => (number === 0 ? first : null) },
      replica: {
        hold,
        pinDump: hold,
        unapplied: (spans) => unappliedIn(this.layers, spans, 9),
      },
      onDamage: ({ message }) => void this.damage.push(message),
    });
    await this.write("first");
    return this;
  }

  get snapshotCount(): number {
    return this.disk.environmentStat().store!.openSnapshotCount;
  }

  write(value: string): Promise<void> {
    return this.disk.write({
      db: "replicated",
      batch: KEYS.map((key) => put(key, value)),
      wroteAt: 1,
    });
  }

  async list(check?: () => void): Promise<string[]> {
    return valuesIn((await collectRead(this.reads.run(largeListRead, ALL), check)).parts);
  }
}

const valuesIn = (parts: readonly Uint8Array[]): string[] =>
  Array.from(
    fromUtf8(joinBytes(parts)).matchAll(/"value":"(\w+ of \w+)/g),
    ([, value = ""]) => value,
  );
const FIRST = KEYS.map((key) => `first of ${key}`);

let bench: Bench;
beforeEach(() => {
  bench = new Bench();
});
afterEach(async () => {
  await bench.disk.close();
  rmSync(bench.dir, { recursive: true });
});

test("a lane reads the state of the read's start, however often the store is rewritten", async () => {
  await bench.open();
  const { promise, resolve } = Promise.withResolvers<void>();
  bench.delivered = promise;
  const listing = bench.list();
  for (const value of ["second", "third", "fourth", "fifth"]) await bench.write(value);
  resolve();
  expect(await listing).toEqual(FIRST);
  expect([bench.calls[0], bench.snapshotCount]).toEqual(["begin", 0]);
});

test("it sees the versions that are not in the store yet, and gets only the rows that it needs", async () => {
  await bench.open();
  const older = emptyOverlay();
  const newer = emptyOverlay();
  addToOverlay(older, 8, [
    put("k1000", "older"),
    put("k1002", "older"),
    put("k1003", "older"),
    put("z", ""),
  ]);
  addToOverlay(newer, 9, [
    put("k1000", "newer"),
    { op: "del", key: rowKey("k1001") },
    { op: "delRange", key: rowKey("k1003"), end: rowKey("k1399") },
    put("k1100", "newer"),
  ]);
  bench.layers = [newer, older];
  expect(await bench.list()).toEqual([
    "newer of k1000",
    "older of k1002",
    "newer of k1100",
    "first of k1399",
  ]);
  const { rows } = unappliedIn(bench.layers, [rowsUnder(rowKey("k"))], 9);
  expect(overlayRows.decode(rows).rows).toHaveLength(4);
});

test("a read of rows that it did not name fails, and the lane goes on", async () => {
  await bench.open();
  // The first lacks a range that the read scans, and the second a row that it looks up.
  for (const named of [[rowKey("k1"), FORMAT_KEY], [rowKey("")]]) {
    const spansOf = () => named.map(rowsUnder);
    await expect(collectRead(bench.reads.run({ ...largeListRead, spansOf }, ALL))).rejects.toThrow(
      "that it named",
    );
  }
  expect(await bench.list()).toEqual(FIRST);
});

test("a read that has begun does not wait for a crowd of new ones", async () => {
  await bench.open();
  const begun = bench.reads.run(largeListRead, ALL);
  await begun.next();
  const crowd = Array.from({ length: 40 }, () =>
    collectRead(bench.reads.run(largeListRead, { ...ALL, limit: 1 })),
  );
  await collectRead(begun);
  await Promise.all(crowd);
  expect(bench.calls.indexOf("next")).toBeWithin(1, 10);
});

test("a read that is given up frees its snapshot and its place in the lane", async () => {
  await bench.open();
  const leave = (): void => {
    throw new Error("the client has left");
  };
  await expect(bench.list(leave)).rejects.toThrow("has left");
  expect([bench.calls, bench.snapshotCount]).toEqual([["begin", "drop"], 0]);
});

test("damage that a lane meets fails the read, and is reported to the main thread", async () => {
  await bench.open();
  const path = join(bench.dir, "store", "data.mdb");
  const bytes = readFileSync(path);
  writeFileSync(
    path,
    bytes.fill("F", bytes.indexOf("first of k1200"), bytes.indexOf("first of k1200") + 1),
    { flag: "r+" },
  );
  await expect(bench.list()).rejects.toMatchObject({ code: "STORE_CORRUPT" });
  expect([bench.damage, bench.snapshotCount]).toEqual([[expect.stringContaining("k1200")], 0]);
});

test("a compaction succeeds among reads that always overlap, and they go on in the new file", async () => {
  await bench.open();
  let isOver = false;
  const read = async (delay: number): Promise<void> => {
    for (let turn = 0; turn < delay; turn++) await new Promise(setImmediate);
    do expect(await bench.list()).toEqual(FIRST);
    while (!isOver);
  };
  const compact = () =>
    bench.disk.compact().finally(() => {
      isOver = true;
    });
  const [compacted] = await Promise.all([compact(), read(0), read(3), read(5)]);
  expect(compacted).toMatchObject([{ file: "store/data.mdb" }]);
  expect(await bench.list()).toEqual(FIRST);
});

test("the main thread counts keys without reading their values, also among rows that are not applied", async () => {
  await bench.open();
  const waiting = emptyOverlay();
  addToOverlay(waiting, 2, [{ op: "del", key: rowKey("k1000") }]);
  const applying = { leaving: emptyOverlay(), waiting, unmerged: [] };
  const state = { last: 2, votes: { accepted: new Map() }, applying };
  using snap = bench.disk.snapshot();
  const view = overlaid(viewAt({ state, snap }, 2), emptyOverlay());
  const rows = [...view.range(rowKey("k"), rowKey("l"), { isKeysOnly: true })];
  expect(rows.map(({ key, value }) => [key, value.length])).toEqual(
    KEYS.slice(1).map((key) => [rowKey(key), 0]),
  );
});

test("with --paranoid, a large read stays with the copy in memory that checks it", async () => {
  await bench.open(2 ** 26);
  expect([await bench.list(), bench.calls, bench.snapshotCount]).toEqual([FIRST, [], 0]);
});
