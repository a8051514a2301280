/** What a compaction means for watches: those that read go on, and none holds history for ever. */
import { expect, test } from "bun:test";
import { kvRequestOf } from "../../src/engine/kv/commands.ts";
import { isSweepDue, WATCH_RETENTION_MS } from "../../src/engine/kv/history.ts";
import { WorkBudget } from "../../src/engine/kv/range.ts";
import type { WatchNotice } from "../../src/engine/kv/watches.ts";
import { EVERY_KEY, fill, listed, put, remove, textOf } from "./etcd/bench.ts";
import { Node } from "./etcd/node.ts";

const WANTS = { wantsPuts: true, wantsDeletes: true, wantsPrev: true };
const ALL = { ...EVERY_KEY, ...WANTS, id: 0n, wantsProgress: false, wantsFragments: false };

function sim(format: number) {
  const { bench, store } = new Node(format);
  const { watches } = store;
  /** With one row, a watch gets one page. */
  const advance = (rows = 1e9): boolean => watches.advance(bench.source, new WorkBudget(rows, 1e9));
  const watch = (fromRevision = 0): WatchNotice[] => {
    const got: WatchNotice[] = [];
    const stream = watches.open({
      send: (notice) => notice.isCreated || got.push(notice),
      encode: (events) => new Uint8Array(events.filter(({ prev }) => prev !== null).length),
      isFull: () => false,
    });
    watches.create(stream, { ...ALL, fromRevision }, bench.source.state.revision);
    return got;
  };
  const compact = (): number => {
    const { revision } = bench.source.state;
    bench.run({ kind: "compact", revision });
    return revision;
  };
  const sweepAfter = (ms: number, keepBytes = 1e9): void => {
    bench.term.monotonicMs += ms;
    while ((bench.run({ kind: "sweep", keepBytes }) as { more: boolean }).more);
  };
  return { bench, store, advance, watch, compact, sweepAfter };
}

test.each([2, 3])("a watch gets what was compacted just now, in format %d", (format) => {
  const { bench, advance, watch, compact, sweepAfter } = sim(format);
  const live = watch();
  for (const command of [put("a", "1"), put("b", "2"), put("a", "3"), remove("a")])
    bench.run(command);
  const compacted = compact();
  sweepAfter(WATCH_RETENTION_MS - 1);
  const late = watch(2);
  while (advance());
  const events = live.flatMap(({ events = [] }) => events);
  expect(events.map(({ entry, prev }) => [textOf(entry), prev && textOf(prev)])).toEqual([
    ["a=1 2 2 1", null],
    ["b=2 3 3 1", null],
    ["a=3 2 4 2", "a=1 2 2 1"],
    ["a= 0 5 0", "a=3 2 4 2"],
  ]);
  expect(late).toMatchObject([{ isCanceled: true, compacted }]);
});

test("compacted events stay for as long as a watch reads them, and no longer", async () => {
  const { bench, store, advance, watch, compact, sweepAfter } = sim(3);
  fill(bench, 1_500);
  const got = watch();
  advance();
  for (const command of [remove("k", "l"), put("z")]) bench.run(command);
  const compacted = compact();
  advance();
  bench.term.monotonicMs += WATCH_RETENTION_MS;
  await store.keepWatched();
  bench.finishRemoval();
  for (let hasMore = true; hasMore; await store.keepWatched()) {
    sweepAfter(WATCH_RETENTION_MS - 1);
    hasMore = advance(1);
  }
  expect(got.flatMap(({ parts = [] }) => parts.flatMap((part) => [...part]))).toHaveLength(1_500);
  expect(got.at(-1)).toMatchObject({ revision: compacted, events: [{}] });
  sweepAfter(WATCH_RETENTION_MS);
  await store.keepWatched();
  sweepAfter(0);
  expect(bench.source.state.swept).toBe(compacted);
});

test.each([2, 3])("a watch is canceled once its events are erased, in format %d", (format) => {
  for (const cause of ["time", "excess", "full disk"]) {
    const { bench, advance, watch, compact, sweepAfter } = sim(format);
    const got = watch();
    for (const key of ["a", "b", "c"]) bench.run(put(key));
    const compacted = compact();
    bench.term.isTight = cause === "full disk";
    sweepAfter(cause === "time" ? WATCH_RETENTION_MS : 0, cause === "excess" ? 0 : 1e9);
    while (advance());
    expect([cause, got]).toMatchObject([cause, [{ isCanceled: true, compacted }]]);
  }
});

test.each([2, 3])("a watch is canceled if a full disk kept no value, in format %d", (format) => {
  const { bench, advance, watch } = sim(format);
  const got = watch();
  bench.term.isTight = true;
  for (const value of ["1", "2"]) bench.run(put("a", value));
  while (advance());
  expect(got).toMatchObject([{ isCanceled: true, compacted: 3 }]);
});

test("a compaction succeeds on a full disk, although the last write has done its work", () => {
  const { bench } = sim(3);
  bench.term.isTight = true;
  for (const value of ["1", "2"]) bench.run(put("a", value));
  const { revision } = bench.source.state;
  for (const each of [revision, revision - 1])
    expect(bench.run({ kind: "compact", revision: each })).toMatchObject({ kind: "done" });
  expect(bench.source.state.compacted).toBe(revision);
  bench.term.isTight = false;
  expect(bench.run({ kind: "compact", revision })).toMatchObject({ fault: "compacted" });
});

test.each([125, 4_500])("a compaction at a delete of %d keys erases their values", (count) => {
  const { bench, compact, sweepAfter } = sim(3);
  fill(bench, count);
  bench.run(remove("k", "l"));
  bench.finishRemoval();
  const compacted = compact();
  sweepAfter(WATCH_RETENTION_MS - 1);
  expect([bench.rows("kv/value/").length, bench.source.state.swept < compacted]).toEqual([
    count,
    true,
  ]);
  sweepAfter(1);
  expect([bench.rows("kv/value/").length, bench.source.state.swept]).toEqual([0, compacted]);
});

test("a compaction among the revisions of one version erases only the values that it drops", () => {
  const { bench, sweepAfter } = sim(3);
  for (const value of ["old", "new"])
    bench.propose(...["a", "b", "c"].map((key) => kvRequestOf(put(key, value))));
  const { revision: newest } = bench.source.state;
  for (const oldCount of [2, 1]) {
    bench.run({ kind: "compact", revision: newest - oldCount });
    expect(isSweepDue(bench.source.state, 1e9)).toBe(true);
    sweepAfter(WATCH_RETENTION_MS);
    expect(bench.rows("kv/value/")).toHaveLength(3 + oldCount);
    const keys = listed(bench, newest - oldCount);
    expect(keys.filter((line) => line.includes("=old"))).toHaveLength(oldCount);
  }
});

test("a watch that is reading the delete at the compacted revision gets all its values", async () => {
  const { bench, store, advance, watch, compact, sweepAfter } = sim(3);
  fill(bench, 1_500);
  const got = watch();
  bench.run(remove("k", "l"));
  bench.finishRemoval();
  compact();
  for (let hasMore = true; hasMore; sweepAfter(WATCH_RETENTION_MS - 1)) {
    hasMore = advance(1);
    await store.keepWatched();
  }
  expect(got.flatMap(({ parts = [] }) => parts.flatMap((part) => [...part]))).toHaveLength(1_500);
});
