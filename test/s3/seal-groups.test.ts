/** Chunks that end together on a simulated node share their syncs, and are as durable as any. */
import { expect, test } from "bun:test";
import type { EngineError } from "../../src/engine/base/errors.ts";
import { prng } from "../../src/engine/base/prng.ts";
import { Future, spawn } from "../../src/engine/host/task.ts";
import { makeBlock } from "../../src/engine/s3/chunks/blocks.ts";
import { chunkPath, DiskChunks } from "../../src/engine/s3/chunks/storage/chunks.ts";
import {
  DRAFT_AGE_MS_MAX,
  GROUP_WAIT_MS,
  SYNC_BATCH_FULL,
  SYNC_BATCH_MIN,
} from "../../src/engine/s3/chunks/storage/seal-groups.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";
import { SimFiles } from "../../src/engine/sim/host/files.ts";

/** Several sectors, so that a block can be torn. */
const BLOCK_BYTES = 3_000;

type Event = { readonly name: string; readonly atMs: number; readonly work: () => void };

/** A chunk store on a simulated disk, run one event at a time. */
class Bench {
  readonly files = new SimFiles();
  readonly chunks: DiskChunks;
  readonly done: string[] = [];
  readonly halts: string[] = [];
  readonly eventMs: Record<string, number> = { write: 1, rename: 1, fsync: 3, syncfs: 3 };
  nowMs = 0;
  private events: Event[] = [];
  private count = 0;

  constructor() {
    const halt = ({ code }: EngineError): void => void this.halts.push(code);
    const timer = (ms: number, name: string, work: () => void): (() => void) => {
      const event = { name, atMs: this.nowMs + ms, work };
      this.events = [...this.events, event].sort((one, other) => one.atMs - other.atMs);
      return () => {
        this.events = this.events.filter((each) => each !== event);
      };
    };
    this.files.process = { later: (name, _, work) => timer(this.eventMs[name]!, name, work), halt };
    this.chunks = new DiskChunks({
      files: this.files,
      settings: { blockBytes: BLOCK_BYTES },
      monotonicMs: () => this.nowMs,
      timer,
      halt,
    });
  }

  step(): boolean {
    const event = this.events.shift();
    if (event === undefined) return false;
    this.nowMs = event.atMs;
    this.done.push(event.name);
    event.work();
    return true;
  }

  /** Returns the syncs and waits that it took. It does not wait for the buffers of unfinished drafts. */
  run(): string[] {
    while (this.events.some(({ name }) => name !== "buffer")) this.step();
    return this.done.splice(0).filter((name) => name !== "write" && name !== "rename");
  }

  /** Writes the first of two blocks of each new chunk. */
  begin(count: number) {
    const begun = Array.from({ length: count }, () => {
      const id = chunkIdOf(1, ++this.count);
      const data = new Uint8Array(BLOCK_BYTES).fill(this.count);
      const [first, last] = [0, 1].map((index) => makeBlock(id, index, [data], BLOCK_BYTES));
      const draft = this.chunks.stage(id);
      draft.write(0, first!);
      return {
        draft,
        seal: () => spawn(draft.seal(1, last!)),
        state: (): string => {
          const found = Buffer.alloc(this.files.size(chunkPath(id)));
          this.files.readNow(chunkPath(id), 0, found, 0, found.length);
          if (!this.files.list(chunkPath(id).slice(0, 5)).includes(id)) return "absent";
          return found.equals(Buffer.concat([first!, last!])) ? "whole" : "torn";
        },
      };
    });
    this.run();
    return begun;
  }
}

/** Cuts the power after each event of a group. Returns the syncs of a group that is left alone. */
function cutAtEveryStep(prepare: (bench: Bench) => void): string[] {
  for (let count = 0; ; count++)
    for (const keep of ["none", "all", "torn", "torn", "torn"] as const) {
      const bench = new Bench();
      prepare(bench);
      const begun = bench.begin(SYNC_BATCH_MIN);
      const seals = begun.map(({ seal }) => seal());
      let steps = 0;
      while (steps < count && bench.step()) steps++;
      bench.files.cutPower(keep, prng(count + 1));
      for (const [at, { state }] of begun.entries())
        expect(state()).toMatch(seals[at]!.isDone ? /whole/ : /whole|absent/);
      if (steps === count) continue;
      expect(seals.map((seal) => seal.result())).toHaveLength(SYNC_BATCH_MIN);
      return bench.run();
    }
}

test("chunks that end together share two syncs, and a power cut leaves each whole or absent", () => {
  // A rename may be faster than a sync, or slower.
  for (const rename of [1, 5]) {
    const syncs = cutAtEveryStep(({ eventMs }) => Object.assign(eventMs, { rename }));
    expect(syncs).toEqual(["syncfs", "syncfs"]);
  }
});

test("where the system cannot sync at once after all, each chunk of a group syncs itself", () => {
  const syncs = cutAtEveryStep(({ files }) => {
    files.syncAtOnce = () => new Future<boolean>().resolve(false);
  });
  expect(syncs).toEqual(Array(2 * SYNC_BATCH_MIN).fill("fsync"));
});

test("a failed shared sync stops the node, and no chunk is sealed", () => {
  const bench = new Bench();
  const begun = bench.begin(SYNC_BATCH_MIN);
  bench.files.failsNextSync = true;
  const seals = begun.map(({ seal }) => seal());
  bench.run();
  expect(bench.halts).toEqual(["STORE_SYNC_FAILED"]);
  expect(seals.filter(({ isDone }) => isDone)).toEqual([]);
  expect(new Set(begun.map(({ state }) => state()))).toEqual(new Set(["absent"]));
});

test("a chunk whose rename finds the disk full fails alone", () => {
  const bench = new Bench();
  const begun = bench.begin(SYNC_BATCH_MIN);
  const rename = bench.files.rename.bind(bench.files);
  bench.files.rename = (from, to) =>
    from.endsWith(".1") ? new Future<boolean>().resolve(false) : rename(from, to);
  const [first] = begun.map(({ seal }) => seal());
  bench.run();
  expect(() => first!.result()).toThrow("the disk is full");
  expect(begun.map(({ state }) => state())).toEqual(["absent", "whole", "whole", "whole"]);
  expect(bench.files.list("tmp")).toEqual([]);
});

const ALONE = ["fsync", "fsync"];
const SHARED = ["syncfs", "syncfs"];

test.each([
  ["one chunk beside too few others does not wait", SYNC_BATCH_MIN - 1, 1, ALONE],
  ["one chunk waits a limited time for enough others", SYNC_BATCH_MIN, 1, ["group", ...ALONE]],
  ["a group waits a limited time for more", 9, SYNC_BATCH_MIN, ["group", ...SHARED]],
  ["a full group does not wait", 9, SYNC_BATCH_FULL, SHARED],
])("%s", (_, begunCount, sealedCount, events) => {
  const bench = new Bench();
  const begun = bench.begin(begunCount).slice(0, sealedCount);
  const seals = begun.map(({ seal }) => seal());
  expect(bench.run()).toEqual(events);
  expect(seals.every(({ isDone }) => isDone)).toBe(true);
  expect(bench.nowMs).toBeLessThan(1.5 * GROUP_WAIT_MS);
});

test.each([
  ["copies wait for a larger group", 0, ["group", ...SHARED]],
  ["a client's chunk among copies does not", 1, SHARED],
])("%s", (_, clientCount, events) => {
  const bench = new Bench();
  const begun = bench.begin(9).slice(0, SYNC_BATCH_FULL);
  for (const { draft } of begun.slice(clientCount)) draft.isCopy = true;
  for (const { seal } of begun) seal();
  expect(bench.run()).toEqual(events);
});

type Others = ReturnType<Bench["begin"]>;
const reasons: Record<string, (bench: Bench, others: Others) => void> = {
  "began long ago": (bench) => {
    bench.nowMs += DRAFT_AGE_MS_MAX;
  },
  "were abandoned": (_, others) => {
    for (const { draft } of others) draft.discard();
  },
  "could not share a sync": ({ files }) => {
    files.canSyncAtOnce = () => false;
  },
};

test.each(Object.entries(reasons))("nobody waits for drafts that %s", (_, prepare) => {
  const bench = new Bench();
  const [first, ...others] = bench.begin(SYNC_BATCH_FULL);
  prepare(bench, others);
  first!.seal();
  expect(bench.run()).toEqual(ALONE);
});
