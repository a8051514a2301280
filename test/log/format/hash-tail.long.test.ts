/** The tail of the hash index answers as the log itself does, through appends, cuts and runs. */
import { expect, test } from "bun:test";
import { nextBelow, prng } from "../../../src/engine/base/prng.ts";
import { encodeBundle } from "../../../src/engine/log/format/entry.ts";
import {
  findHashes,
  indexInsertOps,
  startRebuildOps,
} from "../../../src/engine/log/format/hash-index.ts";
import { readManifest } from "../../../src/engine/log/format/hash-manifest.ts";
import {
  readIndexTail,
  TAIL_COUNT_MAX,
  TAIL_INSERTS_MAX,
} from "../../../src/engine/log/format/hash-tail.ts";
import { leafHashes } from "../../../src/engine/log/format/merkle.ts";
import { LogReader } from "../../../src/engine/log/format/reader.ts";
import { cutTo, growOps, LOG, storedEdge } from "./grow.ts";
import { MapSnapshot } from "./map-snapshot.ts";

const AT = { log: LOG, space: "i" };
const range = (from, to) => Array.from({ length: to - from }, (_, i) => from + i);
const entriesOf = (numbers) => numbers.map((n) => Uint8Array.of(n >> 16, n >> 8, n));

function append(snap, numbers, mayDefer = true) {
  const entries = entriesOf(numbers);
  const index = indexInsertOps(
    snap,
    LOG,
    "i",
    leafHashes(encodeBundle(entries)),
    storedEdge(snap).size,
    mayDefer,
  );
  snap.apply([...growOps(snap, entries), ...index]);
}

function indexesOf(snap, numbers) {
  const reader = new LogReader(snap, LOG);
  return [
    ...findHashes(snap, LOG, "i", leafHashes(encodeBundle(entriesOf(numbers))), (index) =>
      reader.hashAt(index),
    ),
  ];
}

test.each(range(1, 9))(
  "two logs in one process each find exactly their own entries, with seed %d",
  (seed) => {
    // The process keeps its table from earlier tests, until it meets a shorter tail.
    const short = new MapSnapshot();
    append(short, [seed]);
    expect(indexesOf(short, [seed])).toEqual([0]);
    const rng = prng(seed);
    const logs = [0, 1].map(() => ({ snap: new MapSnapshot(), numbers: [] }));
    for (let step = 0, next = 0; step < 60; step++) {
      const { snap, numbers } = logs[nextBelow(rng, 5) === 0 ? 1 : 0];
      if (nextBelow(rng, 5) === 0) {
        numbers.length = nextBelow(rng, numbers.length + 1);
        cutTo(snap, numbers.length);
      } else {
        const added = range(next, next + 1 + nextBelow(rng, 120));
        next += added.length;
        numbers.push(...added);
        append(snap, added, nextBelow(rng, 3) === 0);
      }
      if (nextBelow(rng, 2) === 0) continue;
      const indexes = new Map(numbers.map((number, index) => [number, index]));
      expect(indexesOf(snap, range(0, next))).toEqual(
        range(0, next).map((n) => indexes.get(n) ?? -1),
      );
    }
  },
);

test("a full tail becomes one run", () => {
  const snap = new MapSnapshot();
  const last = TAIL_COUNT_MAX - 1;
  append(snap, range(0, last));
  expect(readManifest(snap, AT).runs).toBeEmpty();
  expect(indexesOf(snap, [0, last - 1, last])).toEqual([0, last - 1, -1]);
  append(snap, [last]);
  expect(readManifest(snap, AT).runs.map((run) => run.recordCount)).toEqual([TAIL_COUNT_MAX]);
  expect(indexesOf(snap, [0, last - 1, last])).toEqual([0, last - 1, last]);
});

test("a tail ends after many small inserts", () => {
  const snap = new MapSnapshot();
  for (const n of range(0, TAIL_INSERTS_MAX)) append(snap, [n]);
  expect(readIndexTail(snap, AT)).toBeNull();
  expect(indexesOf(snap, range(0, TAIL_INSERTS_MAX))).toEqual(range(0, TAIL_INSERTS_MAX));
});

test("merges go on while a tail grows", () => {
  const snap = new MapSnapshot();
  for (const n of range(0, 10)) append(snap, range(1_024 * n, 1_024 * (n + 1)), n >= 4);
  expect(readManifest(snap, AT)).toMatchObject({
    runs: [{ recordCount: 4_096 }],
    merges: [],
    leaving: [],
  });
});

test("an index that is built anew has no tail", () => {
  const snap = new MapSnapshot();
  append(snap, range(0, 100));
  snap.apply(startRebuildOps(snap, LOG, "i"));
  expect(readIndexTail(snap, AT)).toBeNull();
});
