/** The rules of an import of keys, and of the end of one that 0.10.0 has begun, on rows in memory. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Snapshot } from "../../src/engine/base/effects.ts";
import { changesAfter, changesOfVersion } from "../../src/engine/kv/api/watch.ts";
import { type KvCommand, kvRequestOf } from "../../src/engine/kv/commands.ts";
import { ABANDONED_MS } from "../../src/engine/kv/restore.ts";
import { currentKeyState } from "../../src/engine/kv/stored.ts";
import { unlimitedRange } from "../../src/engine/kv/txn.ts";
import {
  Bench,
  fill,
  leasesOf,
  listed,
  plainPut,
  put,
  remove,
  resultOf,
  span,
} from "./etcd/bench.ts";
import { prefix } from "./etcd/client.ts";
import { ADMIN, Node, SHOP, turn } from "./etcd/node.ts";
import {
  beginRestore,
  finishRestore,
  insist,
  replacingKeys,
  savedEntry,
  stageEntries,
  switchTo,
} from "./etcd/saving.ts";

const ready = (): Bench => replacingKeys(new Bench().upgraded().finalized());
const faultOf = (bench: Bench, command: KvCommand): string | undefined =>
  (insist(bench, command) as { fault?: string }).fault;
const switchOf = (id: bigint, keyCount: number): KvCommand => ({
  kind: "restore-switch",
  id,
  keyCount,
});
const leaseOf = (bench: Bench, key: string): bigint | undefined =>
  currentKeyState(bench.source, utf8(key))?.lease;

test("the switch needs every key, and a repeated one changes nothing", () => {
  const bench = ready();
  const stage = stageEntries(1n, [savedEntry("a/1")]);
  for (const command of [put("a/2"), beginRestore(1n, "a/"), stage, stage]) bench.run(command);
  expect(faultOf(bench, switchOf(1n, 2))).toBe("restore-lost");
  expect(listed(bench)).toEqual(["a/2= 2 2 1"]);
  const first = bench.run(switchOf(1n, 1));
  insist(bench, put("a/1", "later"));
  finishRestore(bench);
  for (const late of [beginRestore(1n, "a/"), stage, switchOf(1n, 1)])
    expect(bench.run(late)).toEqual(first);
  expect(listed(bench)).toEqual(["a/1=later 2 1000000101 3"]);
});

test("a command that follows the switch in its proposal sees the restored keys", () => {
  const bench = ready();
  for (const command of [put("a/1"), beginRestore(1n, "a/"), stageEntries(1n, [savedEntry("a/2")])])
    bench.run(command);
  const ifAbsent = { ...plainPut("a/1", "mine"), ifNoneMatch: true };
  const [, answer] = bench.propose(kvRequestOf(switchOf(1n, 1)), ifAbsent);
  finishRestore(bench);
  expect(answer ?? bench.propose(ifAbsent)[0]).toMatchObject({ kind: "kv.written" });
  const read = { kind: "range", ...unlimitedRange(span("a/", "a0")) } as const;
  expect(resultOf(bench.propose(kvRequestOf(read))[0])).toMatchObject({ count: 2 });
});

test("a later restore takes over from one that only stages, and inherits none of its keys", () => {
  const bench = ready();
  bench.run(beginRestore(1n, "a/"));
  bench.run(stageEntries(1n, [savedEntry("a/first", "", 7n)]));
  expect(bench.run(beginRestore(2n, "a/"))).toMatchObject({ more: true });
  expect(bench.run(beginRestore(2n, "a/"))).toMatchObject({ more: false });
  expect(faultOf(bench, stageEntries(1n, [savedEntry("a/late")]))).toBe("restore-lost");
  for (const command of [
    { kind: "restore-drop", id: 1n } as const,
    stageEntries(2n, [savedEntry("a/2")]),
    switchOf(2n, 1),
  ])
    bench.run(command);
  expect([listed(bench), leasesOf(bench, "")]).toEqual([["a/2=saved 2 3 2"], []]);
});

test("the leader drops the keys of a client that has gone silent", async () => {
  const { bench, store } = new Node();
  bench.finalized().run(beginRestore(1n, "a/"));
  bench.term.monotonicMs = ABANDONED_MS;
  bench.run(stageEntries(1n, [savedEntry("a/1")]));
  const stagedAfter = async (monotonicMs: number): Promise<number> => {
    bench.term.monotonicMs = monotonicMs;
    while (await store.maintain(1e9, false));
    return bench.rows("kv/new/").length;
  };
  expect([await stagedAfter(2 * ABANDONED_MS), await stagedAfter(2 * ABANDONED_MS + 1)]).toEqual([
    1, 0,
  ]);
  expect(bench.source.state.restore).toBeNull();
});

test("a key outside the prefix, or with impossible revisions, is not staged", () => {
  const bench = ready();
  bench.run(beginRestore(1n, "a/"));
  const entries = [savedEntry("b/1"), savedEntry("a/1", "", 0n, 101), savedEntry("a/1", "", 0n, 1)];
  for (const entry of entries) expect(faultOf(bench, stageEntries(1n, [entry]))).toBe("bad-import");
  expect(bench.rows("kv/new/")).toEqual([]);
});

test("the switch waits for a wide delete, which then takes no restored key", () => {
  const bench = ready();
  fill(bench, 1_125);
  for (const command of [
    beginRestore(1n, "k"),
    stageEntries(1n, [savedEntry("k999")]),
    remove("k", "l"),
  ])
    bench.run(command);
  insist(bench, switchOf(1n, 1));
  expect(listed(bench)).toEqual(["k999=saved 2 3 2"]);
  bench.finishRemoval();
  finishRestore(bench);
  expect(listed(bench)).toEqual(["k999=saved 2 3 2"]);
});

test("a wide delete waits for the move, and on a full disk tells its client to split it", () => {
  const bench = ready();
  const entries = ["k1", "k2"].map((key) => savedEntry(key, "x".repeat(700_000)));
  switchTo(bench, "k", ...entries);
  const { term } = bench;
  bench.term = { ...term, isTight: true, opsMax: 96 };
  for (let step = 0; step < 2; step++) bench.run({ kind: "restore-step" });
  expect(bench.run({ kind: "restore-step" })).toMatchObject({ more: false });
  expect([faultOf(bench, remove("k", "l")), listed(bench).length]).toEqual(["too-wide", 2]);
  bench.term = term;
  insist(bench, remove("k", "l"));
  finishRestore(bench);
  expect(listed(bench)).toEqual([]);
});

test("nearly full disks refuse a restore before it has changed a key", () => {
  const bench = ready();
  bench.run(beginRestore(1n, "a/"));
  bench.term.isTight = true;
  for (const command of [stageEntries(1n, [savedEntry("a/1")]), beginRestore(2n, "a/")])
    expect(faultOf(bench, command)).toBe("no-room");
});

test("the largest values are moved, replaced and deleted within the size of a version", () => {
  const bench = ready();
  const large = (key: string) => savedEntry(key, "x".repeat(3 * 1_024 * 1_024));
  bench.run(beginRestore(1n, "a/"));
  for (const key of ["a/1", "a/2", "a/3"]) bench.run(stageEntries(1n, [large(key)]));
  bench.run(stageEntries(1n, [savedEntry("a/0", "x".repeat(900_000))]));
  bench.run(switchOf(1n, 4));
  const other = plainPut("b", "y".repeat(500_000));
  const own = plainPut("a/3", "y".repeat(1_024 * 1_024));
  const step = kvRequestOf({ kind: "restore-step" });
  for (let count = 0; count < 3; count++) bench.propose(other, step);
  while (bench.propose(own)[0] === undefined);
  insist(bench, remove("a/1"));
  expect(listed(bench).map((line) => line.slice(0, 5))).toEqual([
    "a/0=x",
    "a/2=x",
    "a/3=y",
    "b=yyy",
  ]);
});

test("leased keys join the live lease, or get it back with its whole time", () => {
  const bench = ready();
  bench.run({ kind: "grant", id: 1n, ttlSeconds: 60 });
  bench.term.monotonicMs = 59_000;
  switchTo(bench, "a/", savedEntry("a/1", "", 1n), savedEntry("a/2", "", 2n));
  bench.run({ kind: "sweep", keepBytes: 1e9 });
  expect(leasesOf(bench, "")).toEqual([1n, 2n]);
  expect(bench.run({ kind: "renew", ids: [2n] })).toMatchObject({ ttlsSeconds: [60] });
  const countAt = (monotonicMs: number): number => {
    bench.term.monotonicMs = monotonicMs;
    for (let round = 0; round < 5; round++) bench.propose(kvRequestOf({ kind: "expire" }));
    return listed(bench).length;
  };
  expect([countAt(61_000), countAt(120_000), countAt(121_001)]).toEqual([2, 2, 0]);
  expect([leasesOf(bench, ""), bench.source.state.leaseCount]).toEqual([[], 0]);
});

test("a new leader counts a restored lease once, though it has not heard of it", () => {
  const bench = ready();
  switchTo(bench, "a/", savedEntry("a/1", "", 1n));
  bench.term.memory = new Map();
  for (const monotonicMs of [0, 6_000]) {
    bench.term.monotonicMs = monotonicMs;
    bench.run({ kind: "expire" });
  }
  finishRestore(bench);
  expect(bench.source.state.leaseCount).toBe(1);
});

test("no restored key hangs on another's lease, and a copy has leases of its own", () => {
  const bench = ready();
  bench.run({ kind: "grant", id: 1n, ttlSeconds: 2 });
  bench.run({ kind: "grant", id: 3n, ttlSeconds: 60 });
  bench.run(beginRestore(9n, "a/"));
  bench.run(stageEntries(9n, [savedEntry("a/1", "", 1n), savedEntry("a/2", "", 2n)]));
  expect(faultOf(bench, { kind: "grant", id: 2n, ttlSeconds: 2 })).toBe("lease-exists");
  bench.run(switchOf(9n, 2));
  finishRestore(bench);
  bench.run(beginRestore(20n, "b/", true));
  for (const key of ["b/1", "b/2"]) bench.run(stageEntries(20n, [savedEntry(key, "", 3n)]));
  bench.run(switchOf(20n, 2));
  for (const id of [1n, 3n]) insist(bench, { kind: "revoke", id });
  expect(listed(bench)).toHaveLength(4);
  expect(leaseOf(bench, "b/1")).toBe(leaseOf(bench, "b/2")!);
  expect(leaseOf(bench, "b/1")).not.toBe(0n);
});

test("a token cannot renew a restored lease whose keys are not its own", () => {
  const { bench } = new Node();
  switchTo(bench.finalized(), "", savedEntry("shop/1", "", 1n), savedEntry("mail/1", "", 2n));
  expect([1n, 2n].map((id) => bench.run({ kind: "renew", ids: [id] }, "shop").kind)).toEqual([
    "renewed",
    "failed",
  ]);
  expect(leasesOf(bench, "shop")).toEqual([1n]);
});

test("the history before the switch cannot erase a restored value", () => {
  for (const isWritten of [false, true]) {
    const bench = ready();
    for (const value of ["1", "2", "3"]) bench.run(put("a/1", value));
    const revision = switchTo(bench, "a/", savedEntry("a/1"));
    if (isWritten) insist(bench, put("a/1", "later"));
    finishRestore(bench);
    bench.run({ kind: "sweep", keepBytes: 1e9 });
    expect(listed(bench, revision)).toEqual(["a/1=saved 2 3 2"]);
  }
});

test("the switch ends every watch, also one that is up to date or on other keys", async () => {
  const node = new Node();
  switchTo(replacingKeys(node.bench).finalized(), "other/", savedEntry("other/1"));
  finishRestore(node.bench);
  const { got, ask } = node.stream("watch", ADMIN);
  await ask({ create_request: prefix("a/") }, { create_request: prefix("b/") });
  await turn();
  const revision = switchTo(node.bench, "a/", savedEntry("a/1"));
  node.store.wake();
  await turn();
  const ended = { canceled: true, compact_revision: `${revision}` };
  expect(got.slice(2)).toMatchObject([ended, ended]);
  await ask({ create_request: { ...prefix("a/"), start_revision: revision + 1 } });
  insist(node.bench, put("a/1", "later"));
  finishRestore(node.bench);
  node.store.wake();
  await turn();
  expect(got.flatMap((each) => each["events"] ?? [])).toMatchObject([{ kv: { version: "3" } }]);
});

test("a watch of /kv/ from before the switch must list again", () => {
  const bench = ready();
  switchTo(bench, "a/", savedEntry("a/1"));
  const row = (_: string, key: Uint8Array) => {
    const found = bench.view.get(key);
    return found === null ? undefined : { value: found.value, wroteAt: found.version };
  };
  const snap = { row, get: (db: string, key: Uint8Array) => row(db, key)?.value } as Snapshot;
  const from = (after: number) => () =>
    changesAfter(snap, { prefix: utf8("a/"), after }, changesOfVersion);
  expect(from(bench.version - 1)).toThrow("has restored keys");
  expect(from(bench.version)().changes).toEqual([]);
});

test("an import is refused if the store has a key at its beginning, or at its switch", () => {
  const bench = new Bench().upgraded().finalized();
  for (const command of [beginRestore(1n, "a/"), stageEntries(1n, [savedEntry("a/1")]), put("b")])
    bench.run(command);
  expect(faultOf(bench, switchOf(1n, 1))).toBe("not-empty");
  expect(bench.run(beginRestore(2n, "a/"))).toMatchObject({ more: true });
  expect(faultOf(bench, beginRestore(2n, "a/"))).toBe("not-empty");
  expect(listed(bench)).toEqual(["b= 2 2 1"]);
});

test("a token that may not read every key gets no snapshot", async () => {
  expect(await new Node().call("snapshot", {}, SHOP)).toMatchObject({ code: 7 });
});

test("the rows of a restore are written and read as they were first released", () => {
  const bench = replacingKeys(new Bench());
  bench.version = 10;
  bench.propose(plainPut("a/old", "0"));
  switchTo(bench.upgraded().finalized(), "a/", savedEntry("a/1"));
  finishRestore(bench);
  switchTo(bench, "b/", savedEntry("b/1", "leased", 5n));
  const lines = Array.from(
    bench.view.range(utf8("kv/key/"), utf8("kv0")),
    ({ key, value, version }) => `${key.toHex()} ${version} ${value.toHex()}\n`,
  ).join("");
  const path = join(import.meta.dir, "../../fixtures/formats/kv-v3-restore/rows.txt");
  expect(lines).toBe(readFileSync(path, "utf8"));
  expect(listed(bench)).toEqual(["a/1=saved 2 3 2", "b/1=leased 2 3 2"]);
  expect(bench.rows("kv/new/").map((name) => name.split("/")[0])).toEqual([
    "key",
    "lease",
    "leased",
  ]);
});
