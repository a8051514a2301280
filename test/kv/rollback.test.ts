/** The rules of a rollback of keys, on rows in memory. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { mustHaveRoom } from "../../src/engine/backup/keys/room.ts";
import { isImport } from "../../src/engine/backup/keys/saved-keys.ts";
import { rollbackSteps } from "../../src/engine/backup/keys/send-keys.ts";
import { fromUtf8, utf8 } from "../../src/engine/base/bytes.ts";
import { type KvCommand, kvRequestOf } from "../../src/engine/kv/commands.ts";
import { changesAt } from "../../src/engine/kv/stored.ts";
import { Bench, fill, listed, plainPut, put, remove } from "./etcd/bench.ts";
import { prefix } from "./etcd/client.ts";
import { ADMIN, Node, turn } from "./etcd/node.ts";
import {
  commandsOf,
  finishRestore,
  insist,
  keysInSnapshot,
  livePagesIn,
  snapshotOf,
} from "./etcd/saving.ts";

const MIB = 1_024 ** 2;

function benchWith(...commands: KvCommand[]): Bench {
  const bench = new Bench().upgraded().finalized();
  for (const command of commands) bench.run(command);
  return bench;
}

/** Stages the rollback to a snapshot, and returns its switch. */
async function staged(bench: Bench, snapshot: Uint8Array, under = ""): Promise<KvCommand> {
  const restore = { saved: keysInSnapshot(snapshot, under), target: utf8(under) };
  const steps = rollbackSteps(restore, livePagesIn(bench, under));
  const commands = await commandsOf(steps, BigInt(bench.version));
  for (const command of commands.slice(0, -1))
    expect(bench.run(command)).toMatchObject({ kind: "done" });
  return commands.at(-1)!;
}

const valuesIn = (bench: Bench): string[] => listed(bench).map((line) => line.split(" ")[0]);

test("only the keys that differ are written, at the next revision", async () => {
  const bench = benchWith(put("a/same", "1"), put("a/changed", "1"), put("a/deleted", "1"));
  const snapshot = snapshotOf(bench);
  for (const command of [put("a/changed", "2"), remove("a/deleted"), put("a/new"), put("b")])
    bench.run(command);
  const before = listed(bench);
  const last = await staged(bench, snapshot, "a/");
  expect(bench.rows("kv/new/key/")).toEqual(["a/changed", "a/deleted", "a/new"]);
  const switched = bench.run(last);
  for (const isMoved of [false, true]) {
    if (isMoved) finishRestore(bench);
    expect(listed(bench)).toEqual([
      "a/changed=1 3 9 3",
      "a/deleted=1 9 9 1",
      "a/same=1 2 2 1",
      "b= 8 8 1",
    ]);
    expect(listed(bench, 8)).toEqual(before);
    expect(bench.run(last)).toEqual(switched);
  }
  expect(changesAt(bench.source, 9)).toHaveLength(3);
});

test("a key with a lease stays, also one that gets it late, and a saved one does not return", async () => {
  const grants = [1n, 2n].map((id) => ({ kind: "grant", id, ttlSeconds: 60 }) as const);
  const saved = [put("leader", "first", 1n), put("freed", "", 1n), put("late"), put("gone")];
  const bench = benchWith(...grants, ...saved);
  const snapshot = snapshotOf(bench);
  for (const command of [put("leader", "second", 2n), remove("freed"), remove("gone")])
    bench.run(command);
  const last = await staged(bench, snapshot);
  for (const key of ["late", "gone", "lock"]) bench.run(put(key, "held", 2n));
  bench.run(last);
  const held = ["gone=held", "late=held", "leader=second", "lock=held"];
  expect(valuesIn(bench)).toEqual(held);
  finishRestore(bench);
  expect(valuesIn(bench)).toEqual(held);
});

test("what is written after the comparison is taken back too, over several commands", async () => {
  const bench = benchWith();
  fill(bench, 2_500);
  const [snapshot, before] = [snapshotOf(bench), valuesIn(bench)];
  const last = await staged(bench, snapshot, "k");
  bench.run(put("k-new"));
  insist(bench, remove("k1", "l"));
  expect(insist(bench, last)).toMatchObject({ more: true });
  expect(valuesIn(bench)).toEqual(["k-new=", "k0="]);
  while (insist(bench, last)["more"]);
  expect(valuesIn(bench)).toEqual(before);
});

test("a rollback whose history is compacted, or whose disks have filled, changes nothing", async () => {
  const bench = benchWith(put("a", "1"));
  const last = await staged(bench, snapshotOf(bench));
  bench.run(put("a", "2"));
  bench.term.isTight = true;
  expect(bench.run(last)).toMatchObject({ fault: "no-room" });
  bench.term.isTight = false;
  bench.run({ kind: "compact", revision: 3 });
  expect([bench.run(last), valuesIn(bench)]).toMatchObject([
    { fault: "restore-compacted" },
    ["a=2"],
  ]);
});

test("only a write to a key that is not moved yet waits", async () => {
  const bench = benchWith(put("a/1", "saved"), put("a/2"));
  const snapshot = snapshotOf(bench);
  bench.run(put("a/1", "mistake"));
  bench.run(await staged(bench, snapshot, "a/"));
  const answers = bench.propose(plainPut("a/2", "x"), plainPut("b", "x"), plainPut("a/1", "x"));
  expect(answers.map((answer) => answer?.kind)).toEqual(["kv.written", "kv.written", undefined]);
  insist(bench, put("a/1", "later"));
  expect(listed(bench)[0]).toBe("a/1=later 2 8 4");
});

test("a watch gets the changes as one revision, and one on other keys goes on meanwhile", async () => {
  const node = new Node();
  const bench = node.bench.finalized();
  fill(bench, 500);
  const snapshot = snapshotOf(bench);
  bench.run(remove("k", "l"));
  const { got, ask } = node.stream("watch", ADMIN);
  await ask({ create_request: prefix("k") }, { create_request: prefix("other") });
  const heard = async (): Promise<number[]> => {
    for (let turns = 0; turns < 10; turns++) {
      node.store.wake();
      await turn();
    }
    return got.splice(0).map((each) => each["events"]?.length ?? 0);
  };
  await heard();
  bench.run(await staged(bench, snapshot, "k"));
  bench.run({ kind: "restore-step" });
  bench.run(put("other"));
  expect(await heard()).toEqual([1]);
  finishRestore(bench);
  expect(await heard()).toEqual([500]);
});

test("the keys of a store with a higher revision get a still higher one, unless they are a copy", async () => {
  const source = benchWith(put("a/1"), put("a/1"), put("a/1", "saved"));
  const revisionAfter = async (target: string): Promise<number> => {
    const bench = benchWith(put("b"));
    const restore = { saved: keysInSnapshot(snapshotOf(source), "a/"), target: utf8(target) };
    for (const command of await commandsOf(rollbackSteps(restore, livePagesIn(bench, target)), 1n))
      bench.run(command);
    finishRestore(bench);
    expect(valuesIn(bench)).toContain(`${target}1=saved`);
    return bench.source.state.revision;
  };
  expect([await revisionAfter("a/"), await revisionAfter("c/")]).toEqual([1_000_000_005, 3]);
});

test("a value that does not fit into one version with the one that it replaces is refused", async () => {
  const source = benchWith(put("a", "x".repeat(3 * MIB)));
  const bench = new Bench();
  bench.propose(plainPut("a", "y".repeat(MIB)));
  bench.upgraded().finalized();
  const restore = { saved: keysInSnapshot(snapshotOf(source)), target: utf8("") };
  const commands = await commandsOf(rollbackSteps(restore, livePagesIn(bench, "")), 1n);
  expect(commands.map((command) => bench.run(command)["fault"])).toContain("values-too-large");
});

test("keys keep their revisions only in an empty store that has not passed them", () => {
  const saved = keysInSnapshot(snapshotOf(benchWith(put("a"), put("a"))));
  const stores = [
    [0, 1],
    [1, 2],
    [0, 4],
  ];
  expect(stores.map(([count, revision]) => isImport(saved, count, revision))).toEqual([
    true,
    false,
    false,
  ]);
});

test("a rollback needs room for its writes, for uploads and for a compaction", () => {
  const check = (rowMib: number, liveMib: number, freeMib: number) => () =>
    mustHaveRoom(rowMib * MIB, liveMib * MIB, [
      { id: "a", disk: null },
      { id: "b", disk: { freeBytes: freeMib * MIB, totalBytes: 1_000 * MIB } },
    ]);
  expect(check(0.5, 500, 1)).not.toThrow();
  expect(check(10, 500, 200)).not.toThrow();
  expect(check(10, 500, 45)).toThrow("node b has 45 MiB");
  expect(check(50, 200, 400)).toThrow("need 462 MiB");
});

test("a record is no key, and takes the place of the key that 0.10.0 left", async () => {
  const bench = benchWith(put("cairn/import/x", "old"), put("a"));
  const access = (value: string | null) => {
    const command = { kind: "record", name: "x", value: value === null ? null : utf8(value) };
    const found = bench.run(command)["value"];
    return found && fromUtf8(found);
  };
  const snapshot = snapshotOf(bench);
  expect([access(null), access("new"), valuesIn(bench)]).toEqual(["old", null, ["a="]]);
  bench.run(put("cairn/import/y"));
  bench.run(await staged(bench, snapshot));
  expect([access(null), valuesIn(bench)]).toEqual(["new", ["a=", "cairn/import/y="]]);
});

test("the rows of a rollback and of a record are written and read as they were first released", async () => {
  const bench = benchWith(put("a/1", "saved"), put("a/2", "saved"));
  const snapshot = snapshotOf(bench);
  for (const command of [put("a/1", "mistake"), put("a/3")]) bench.run(command);
  bench.propose(kvRequestOf({ kind: "record", name: "x", value: utf8("{}") }));
  bench.run(await staged(bench, snapshot, "a/"));
  const lines = Array.from(
    bench.view.range(utf8("kv/key/"), utf8("kv0")),
    ({ key, value, version }) => `${key.toHex()} ${version} ${value.toHex()}\n`,
  ).join("");
  const path = join(import.meta.dir, "../../fixtures/formats/kv-v3-rollback/rows.txt");
  expect(lines).toBe(readFileSync(path, "utf8"));
  expect(valuesIn(bench)).toEqual(["a/1=saved", "a/2=saved"]);
});
