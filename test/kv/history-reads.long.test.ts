/** Reads that share what they find in the history: watches that resume, and the pages of a list at an old revision. */
import { expect, test } from "bun:test";
import { fromUtf8, keySuccessor } from "../../src/engine/base/bytes.ts";
import { nextBelow, pickRandom, prng } from "../../src/engine/base/prng.ts";
import type { KvEntry } from "../../src/engine/kv/commands.ts";
import type { KeptChanges } from "../../src/engine/kv/past.ts";
import { findRange, WorkBudget, withValues } from "../../src/engine/kv/range.ts";
import { type KeySpan, spanContains } from "../../src/engine/kv/spans.ts";
import { changesAt, type KvView } from "../../src/engine/kv/stored.ts";
import { unlimitedRange } from "../../src/engine/kv/txn.ts";
import { Watches } from "../../src/engine/kv/watches.ts";
import { runToCompletion } from "../../src/engine/store/steps.ts";
import { onlyComputes } from "../only-computes.ts";
import { Bench, EVERY_KEY, fill, listed, put, remove, span, textOf, txn } from "./etcd/bench.ts";
import { Node } from "./etcd/node.ts";

onlyComputes();

const WANTS = { wantsPuts: true, wantsDeletes: true, wantsPrev: false };
const OPTIONS = { ...WANTS, id: 0n, wantsProgress: false, wantsFragments: false };

/** The store, and the number of bytes that have been looked up in it. */
function counted({ source: { view, state } }: Bench): KvView & { bytes: number } {
  const get = (key: Uint8Array) => {
    const row = view.get(key);
    source.bytes += row?.value.length ?? 0;
    return row;
  };
  const source = { state, view: { range: view.range, get }, bytes: 0 };
  return source;
}

function watch(watches: Watches, bench: Bench, keys: KeySpan, fromRevision: number): string[] {
  const got: string[] = [];
  const take = (events: readonly { entry: KvEntry }[]): Uint8Array => {
    for (const { entry } of events) got.push(`${fromUtf8(entry.key)}@${entry.modRevision}`);
    return new Uint8Array(1);
  };
  const send = ({ events = [] }: { events?: readonly { entry: KvEntry }[] }) => void take(events);
  const stream = watches.open({ send, encode: take, isFull: () => false });
  watches.create(stream, { ...OPTIONS, ...keys, fromRevision }, bench.source.state.revision);
  return got;
}

test.each([1, 2, 3])("watches that resume anywhere get exactly their events, seed %d", (seed) => {
  const [bench, watches, random] = [new Bench().upgraded(), new Watches(), prng(seed)];
  const anyKey = (): string => `a${nextBelow(random, 40)}`;
  const all: { keys: KeySpan; from: number; got: string[] }[] = [];
  for (let round = 0; round < 200; round++) {
    const others = Array.from({ length: nextBelow(random, 120) }, (_, at) => put(`b${at}`));
    bench.run(txn(...others, pickRandom(random, [put(anyKey()), remove(anyKey()), put("z")])));
    if (round === 60) fill(bench, 1_625);
    if (round === 120) bench.run(remove("k", "l"));
    if (round === 150) bench.finishRemoval();
    const key = anyKey();
    const keys = pickRandom(random, [
      span(key),
      span(key, `${key}5`),
      span("k999"),
      span("y", "\0"),
    ]);
    const from = 1 + nextBelow(random, bench.source.state.revision);
    all.push({ keys, from, got: watch(watches, bench, keys, from) });
    for (let left = nextBelow(random, 20); left > 0; left--)
      watches.advance(bench.source, new WorkBudget(nextBelow(random, 1_000), 1e9));
  }
  while (watches.advance(bench.source, new WorkBudget(1_000, 1e9)));
  const history = Array.from({ length: bench.source.state.revision }, (_, at) =>
    changesAt(bench.source, at + 1).map(({ key }) => ({ key, revision: at + 1 })),
  ).flat();
  for (const { keys, from, got } of all)
    expect(got).toEqual(
      history
        .filter(({ key, revision }) => revision >= from && spanContains(keys, key))
        .map(({ key, revision }) => `${fromUtf8(key)}@${revision}`),
    );
});

test("a watch that resumes does not read what another has just passed over", () => {
  const [bench, watches] = [new Bench().upgraded(), new Watches()];
  fill(bench, 6_000);
  bench.run(put("a"));
  const bytesToResume = (): number => {
    const [source, got] = [counted(bench), watch(watches, bench, span("a"), 1)];
    while (watches.advance(source, new WorkBudget(1_000, 1e9)));
    expect(got).toEqual([`a@${source.state.revision}`]);
    return source.bytes;
  };
  const first = bytesToResume();
  expect(bytesToResume()).toBeLessThan(first / 10);
  for (let beat = 0; beat < 100; beat++) watches.age();
  expect(bytesToResume()).toBeGreaterThan(first / 2);
});

type List = { key: Uint8Array; readonly revision: number; readonly texts: string[] };

/** Adds a page to the list, and returns whether more follow. */
function readPage(list: List, limit: number, source: KvView, kept: Set<KeptChanges>): boolean {
  const { key, revision } = list;
  const range = { ...unlimitedRange(EVERY_KEY), key, revision, limit };
  const found = runToCompletion(findRange(range, source, new WorkBudget(1e9, 1e9), { kept }));
  const { entries, more } = withValues(source, found);
  list.texts.push(...entries.map(textOf));
  list.key = keySuccessor(entries.at(-1)?.key ?? key);
  return more;
}

test.each([2, 3])("paged lists see their revision while keys change, in format %d", (format) => {
  const [bench, random, kept] = [
    new Bench().upgraded(format),
    prng(format),
    new Set<KeptChanges>(),
  ];
  const write = (): void => {
    const key = `${pickRandom(random, ["a", "m"])}${nextBelow(random, 60)}`;
    bench.run(pickRandom(random, [put(key, `${bench.version}`), put(key), remove(key, `${key}3`)]));
  };
  for (let round = 0; round < 6; round++) {
    for (let count = 0; count < 40; count++) write();
    if (round === 3) fill(bench, 1_625);
    const [{ revision }, expected] = [bench.source.state, listed(bench)];
    const lists = [0, 1].map((): List => ({ key: EVERY_KEY.key, revision, texts: [] }));
    for (let open = lists, page = 0; open.length > 0; page++) {
      write();
      if (round === 3 && page === 2) bench.run(remove("k", "l"));
      const { removal } = bench.source.state;
      if (removal !== null) bench.run({ kind: "finish", revision: removal.revision });
      const limit = (): number => 1 + nextBelow(random, expected.length >> 3);
      open = open.filter((list) => readPage(list, limit(), bench.source, kept));
    }
    bench.finishRemoval();
    expect(lists.map(({ texts }) => texts)).toEqual([expected, expected]);
  }
});

test("the pages of a list at an old revision search the history once", () => {
  const bench = new Bench().upgraded();
  fill(bench, 2_000);
  const { revision } = bench.source.state;
  fill(bench, 2_000);
  const bytesFor = (limit: number): number => {
    const [source, kept] = [counted(bench), new Set<KeptChanges>()];
    const list = { key: EVERY_KEY.key, revision, texts: [] };
    while (readPage(list, limit, source, kept));
    expect([list.texts.length, kept.size]).toEqual([2_000, 1]);
    return source.bytes;
  };
  expect(bytesFor(100)).toBe(bytesFor(2_000));
});

test("a page that names no revision counts its keys again after a write", async () => {
  const node = new Node();
  fill(node.bench, 125);
  const countFrom = async (key: string): Promise<string> =>
    (await node.call("range", { key: btoa(key), range_end: btoa("l"), limit: 1 }))["count"];
  expect([await countFrom("k"), await countFrom("k0\0")]).toEqual(["125", "124"]);
  node.bench.run(put("kz"));
  expect(await countFrom("k0\0")).toBe("125");
  // A lane may read a later revision than the one for which the count was looked up.
  const { source } = node.bench;
  const known = { revision: source.state.revision - 1, count: 125 };
  const range = { ...unlimitedRange(EVERY_KEY), limit: 1 };
  const found = findRange(range, source, new WorkBudget(1e9, 1e9), { known });
  expect(runToCompletion(found).count).toBe(126);
});

test.each([2, 3])("a whole list at an old revision has its values, in format %d", (format) => {
  const [bench, random] = [new Bench().upgraded(format), prng(format)];
  const scatter = (): void => {
    for (let from = 0; from < 30; from++) {
      const keys = Array.from({ length: 100 }, (_, at) => `k${30 * at + from}`);
      const touched = keys.filter(() => nextBelow(random, 4) > 0);
      const anyValue = (): string => `${bench.version}`.repeat(nextBelow(random, 5));
      const change = (key: string) =>
        nextBelow(random, 9) > 0 ? put(key, anyValue()) : remove(key);
      bench.run(txn(...touched.map(change)));
    }
  };
  scatter();
  const [{ revision }, expected] = [bench.source.state, listed(bench)];
  scatter();
  expect(listed(bench, revision)).toEqual(expected);
  const range = { ...unlimitedRange(EVERY_KEY), revision };
  const found = runToCompletion(findRange(range, bench.source, new WorkBudget(1e9, 1e9)));
  // The length of the answer is sent before any value is read.
  expect(found.heads.map(({ valueBytes }) => valueBytes)).toEqual(
    withValues(bench.source, found).entries.map(({ value }) => value.length),
  );
  expect(found.heads.filter(({ value }) => value === null).length).toBeGreaterThan(1_000);
});
