/** The compactor on a simulated whole node, with made-up files. */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import type { NodeSim } from "../../src/engine/debugger/node/area.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { Future, type Task } from "../../src/engine/host/task.ts";
import { kvRequestOf } from "../../src/engine/kv/commands.ts";
import { kvStateIfAny } from "../../src/engine/kv/schema.ts";
import { type CompactedFiles, Compactor } from "../../src/engine/operations/compaction.ts";
import { attempt } from "../../src/engine/operations/tasks.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { versionsIn } from "../../src/engine/store/versions.ts";
import { areas } from "../../src/repl/areas.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const MIB = 2 ** 20;
const B = nodeId("b");

function bench() {
  const scenario = new Scenario(areas, {});
  const type = (text: string): void =>
    expect(scenario.answer(parseCalls(text)).join("\n")).not.toContain("error[");
  type("world node");
  const { world, operations } = scenario.open!.memory as NodeSim;
  const node = operations.nodeAt(B)!;
  const disk = {
    freeMib: 60,
    pages: {} as ReturnType<CompactedFiles["pages"]>,
    failure: null as EngineError | null,
    calls: [] as string[],
    /** The oldest version in the store at the last compaction. */
    first: 0,
  };
  function* call(name: string): Task {
    disk.calls.push(name);
    disk.first = versionsIn(operations.services.paxos.snapOf(B)).first;
    if (disk.failure !== null) throw disk.failure;
    yield* new Future<void>().resolve();
  }
  const compactor = new Compactor(node, {
    space: () => ({ freeBytes: disk.freeMib * MIB, totalBytes: 100_000 * MIB }),
    pages: () => disk.pages,
    compact: (files) => call(files.join(" ")),
    eraseJournal: () => call("journal"),
  });
  const run = <T>(task: Task<T>): T | EngineError => {
    const ended = node.start("test", attempt(task));
    runFor(world, 100_000, () => ended.isDone);
    expect(world.violations).toEqual([]);
    return ended.result();
  };
  return { type, node, disk, compactor, run };
}

test("a file is compacted if the disk is short of space, enough is gained, and the copy fits", () => {
  const { disk, compactor, run } = bench();
  const isCompacted = (freeMib: number, liveMib: number, gainMib: number): boolean => {
    const small = { liveBytes: liveMib * MIB, freeBytes: gainMib * MIB };
    Object.assign(disk, { freeMib, pages: { small }, calls: [] });
    run(compactor.reclaim());
    return disk.calls.includes("small");
  };
  expect([isCompacted(60, 1, 100), isCompacted(9_000, 400, 100)]).toEqual([true, true]);
  expect(isCompacted(10_000, 1, 100)).toBe(false);
  expect([isCompacted(60, 1, 3), isCompacted(9_000, 401, 100)]).toEqual([false, false]);
  expect([isCompacted(60, 48, 100), isCompacted(60, 49, 100)]).toEqual([true, false]);
});

test("a compaction that failed is tried again only after a pause", () => {
  const { type, disk, compactor, run } = bench();
  disk.pages = { store: { liveBytes: 0, freeBytes: 100 * MIB } };
  disk.failure = new EngineError("LOG_BUSY", "it is being read");
  for (const _ of [1, 2]) run(compactor.reclaim());
  expect(disk.calls).toEqual(["store"]);
  type("run 10s");
  run(compactor.reclaim());
  expect(disk.calls).toEqual(["store", "store"]);
});

const putOf = (key: string, bytes: number) =>
  ({
    kind: "kv.put",
    key: utf8(key),
    value: new Uint8Array(bytes),
    ifMatch: null,
    ifNoneMatch: false,
  }) as const;

test("large versions are trimmed from a disk that is nearly full, and from no other", () => {
  const { type, node, disk, compactor, run } = bench();
  const versionsAdded = (freeMib: number): number => {
    const { last } = node.replica.facts();
    disk.freeMib = freeMib;
    run(compactor.reclaim());
    return node.replica.facts().last - last;
  };
  expect(versionsAdded(60)).toBe(0);
  for (let count = 0; count < 5; count++) run(node.ask(putOf("large", 1_000_000)));
  type("run 1s");
  const { last } = node.replica.facts();
  expect(versionsAdded(1_000)).toBe(0);
  versionsAdded(60);
  type("run 1s");
  expect(node.replica.facts().first).toBeGreaterThan(last);
});

/** Compacts away the revisions of a key. Returns the last version that wrote one. */
function compactKeys({ node, run }: ReturnType<typeof bench>): number {
  const readers = [...node.replica.memberIds()];
  expect(run(node.ask({ kind: "kv.upgrade", readers, format: null }))).toHaveProperty(
    "kind",
    "kv.done",
  );
  for (const _ of [1, 2]) run(node.ask(putOf("secret", 10)));
  const { last } = node.replica.facts();
  const revision = node.replica.chosen(kvStateIfAny)?.revision ?? 0;
  run(node.ask(kvRequestOf({ kind: "compact", revision }, "")));
  return last;
}

function sweep({ type, node, run }: ReturnType<typeof bench>): void {
  type("run 2s");
  run(node.ask(kvRequestOf({ kind: "sweep", keepBytes: MIB }, "")));
}

test("Defragment compacts only once the versions that wrote compacted values have left the store", () => {
  const each = bench();
  const { disk, compactor, run } = each;
  const version = compactKeys(each);
  sweep(each);
  expect(run(compactor.defragment())).toBeUndefined();
  expect(disk.calls).toEqual(["store small", "journal"]);
  expect(disk.first).toBeGreaterThan(version);
});

test("Defragment does not answer OK while compacted values are left, and still compacts", () => {
  const each = bench();
  compactKeys(each);
  expect(each.run(each.compactor.defragment())).toMatchObject({ code: "TIMEOUT" });
  expect(each.disk.calls).toEqual(["store small", "journal"]);
});
