/** A mirror's journal and checkpoint, interrupted at every step by a power cut, a kill or a failed sync. */
import { expect, test } from "bun:test";
import { nextBelow, type Prng, prng } from "../../src/engine/base/prng.ts";
import { sleep } from "../../src/engine/host/host.ts";
import { spawn, type Task, TaskScope, until } from "../../src/engine/host/task.ts";
import { SimFiles } from "../../src/engine/sim/host/files.ts";
import { VOLUME_LIMITS, type VolumeHost } from "../../src/engine/volume/host.ts";
import { LaneContext } from "../../src/engine/volume/lanes.ts";
import { MirrorBudget } from "../../src/engine/volume/mirror/budget.ts";
import { Checkpointer } from "../../src/engine/volume/mirror/checkpoint.ts";
import { DeadExtents } from "../../src/engine/volume/mirror/dead-extents.ts";
import { openStore } from "../../src/engine/volume/mirror/open-store.ts";
import type { BlockStore } from "../../src/engine/volume/mirror/store.ts";
import { WriteQueue } from "../../src/engine/volume/mirror/write-queue.ts";
import { dataOffset, fillSums } from "../../src/engine/volume/runs.ts";
import { BLOCK_BYTES, bodyBytes, DATA, HOLE } from "../../src/engine/wire/volume-messages.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const LIMITS = {
  ...VOLUME_LIMITS,
  segmentBytes: 64 * 1_024,
  reserveBytes: 0,
  directBytesMin: 8_192,
  uncachedBytesMin: 16_384,
};
/** The blocks in use cross the border of two table pages. */
const [FIRST, COUNT] = [250, 12];
const VOLUME = { id: 1, name: "v", sizeBytes: 2 ** 21 };
const DATA_READ = new Uint8Array(COUNT * BLOCK_BYTES);

/** One disk, the process on it, and what its transactions must leave there. */
class Machine {
  readonly files = new SimFiles();
  /** For each transaction, the number of the one that each block holds afterwards. 0 is a hole. */
  readonly versions = [new Array<number>(COUNT).fill(0)];
  durable = 0;
  private readonly rng: Prng;
  private pending: (() => void)[] = [];

  constructor(seed: number) {
    this.rng = prng(seed);
  }

  /** Starts a new process, and lets so many of its waits end, in any order. Returns whether it finished. */
  run(work: (store: BlockStore) => Task, stepsMax = Number.POSITIVE_INFINITY): boolean {
    const later = (step: () => void) => {
      this.pending.push(step);
      return () => {};
    };
    const timer = (_ms: number, _name: string, step: () => void) => later(step);
    const parts = {
      files: this.files,
      limits: LIMITS,
      timer,
      monotonicMs: () => 0,
      random: () => 7,
    };
    const host = { ...parts, lane: new LaneContext(), mark() {} } as unknown as VolumeHost;
    const writes = new WriteQueue(this.files, (error) => expect(error).toBeNull());
    const context = { host, budget: new MirrorBudget(host), writes, folder: VOLUME.name };
    const machine = this;
    let isOver = false;
    this.pending = [];
    this.files.process = { later: (_name, _ms, step) => later(step), halt: () => this.halt() };
    function* process(): Task {
      const { store, isDamaged } = yield* openStore(context, VOLUME);
      expect(isDamaged).toBe(false);
      machine.recovered(store);
      yield* work(store);
      isOver = true;
    }
    new TaskScope().run(process());
    for (let step = 0; step < stepsMax && this.pending.length > 0; step++)
      this.pending.splice(nextBelow(this.rng, this.pending.length), 1)[0]!();
    return isOver;
  }

  put(store: BlockStore, kind: number, at: number, count: number): void {
    const seq = this.versions.length;
    const body = new Uint8Array(bodyBytes(kind, count)).fill(seq);
    const run = { kind, first: FIRST + at, count, epoch: 1, seq, body };
    if (kind === DATA) fillSums(VOLUME.id, run);
    expect(body.length === 0 || body[dataOffset(run, 0)] === seq).toBe(true);
    this.versions.push([...this.versions[seq - 1]!].fill(kind === DATA ? seq : 0, at, at + count));
    expect(store.put(run, "newer", seq)).toBe("applied");
    store.journal.commit().onDone(() => body.fill(0xdb));
    store.journal.writeZerosAhead();
    this.check(store);
  }

  *flush(store: BlockStore): Task {
    const { applied } = store.position;
    yield* until((done) => store.journal.sync(done));
    this.durable = Math.max(this.durable, applied);
    store.journal.writeZerosAhead();
  }

  cutPower(keep: "none" | "torn"): void {
    this.files.failsNextSync = false;
    this.files.cutPower(keep, this.rng);
  }

  private check(store: BlockStore): void {
    const wanted = this.versions[store.position.applied]!;
    expect(store.read(FIRST, COUNT, DATA_READ, 0)).toBeNull();
    expect(wanted.map((_, at) => DATA_READ[at * BLOCK_BYTES])).toEqual(wanted);
  }

  private halt(): void {
    this.pending = [];
  }

  /** The mirror holds exactly a prefix of the transactions, with all that were called durable. */
  private recovered(store: BlockStore): void {
    const { applied, top } = store.position;
    expect(applied).toBeGreaterThanOrEqual(this.durable);
    // A transaction that went to both slots may be there in part, which `top` tells the owner.
    if (top.seq > applied) {
      store.read(FIRST, COUNT, DATA_READ, 0);
      const isOld = (at: number) => DATA_READ[at * BLOCK_BYTES] !== top.seq;
      this.versions[top.seq] = this.versions[top.seq]!.map((each, at) =>
        isOld(at) ? this.versions[top.seq - 1]![at]! : each,
      );
      store.position.applied = top.seq;
    }
    this.check(store);
    this.versions.length = top.seq + 1;
    this.durable = applied; // an owner is told that all of it is durable
  }
}

/** Fills and recycles segments, and rewrites flushed blocks before and during checkpoints. */
function* workload(machine: Machine, store: BlockStore): Task {
  const checkpointer = new Checkpointer(store, new DeadExtents(store));
  for (let round = 0; round < 3; round++) {
    if (round === 1 && !store.table.hasSlots)
      store.table.hasSlots = yield* store.changeState({ spare: [] });
    machine.put(store, DATA, 0, 10);
    yield* machine.flush(store);
    machine.put(store, DATA, 2, 10);
    machine.put(store, HOLE, 4, 2);
    const checkpoint = spawn(checkpointer.run());
    for (const at of [0, 7, 10]) {
      machine.put(store, DATA, at, 1);
      yield* sleep(store.host, 0, "test");
    }
    expect(yield* checkpoint).toBe(true);
    yield* sleep(store.host, 0, "test");
    machine.put(store, DATA, 1, 3);
    yield* machine.flush(store);
    expect(yield* checkpointer.run()).toBe(true);
  }
  yield* overwrites(machine, store, checkpointer);
}

/** Goes back and forth between the slots, with and without flushes, sweeps and checkpoints. */
function* overwrites(machine: Machine, store: BlockStore, checkpointer: Checkpointer): Task {
  const sweep = () =>
    store.extents.sweep(
      store,
      () => store.journal.synced,
      () => true,
    );
  machine.put(store, DATA, 0, 12);
  yield* machine.flush(store);
  expect(yield* checkpointer.run()).toBe(true);
  machine.put(store, DATA, 0, 12);
  yield* sweep();
  machine.put(store, DATA, 2, 4);
  yield* machine.flush(store);
  yield* sweep();
  machine.put(store, DATA, 6, 6);
  machine.put(store, DATA, 7, 1);
  yield* machine.flush(store);
  const checkpoint = spawn(checkpointer.run());
  while (!checkpoint.isDone) {
    if (store.extents.busyPage === 0) machine.put(store, DATA, 2, 4);
    yield* store.extents.busyPage === 0 ? machine.flush(store) : sleep(store.host, 0, "test");
  }
  machine.put(store, DATA, 0, 12);
  yield* machine.flush(store);
  expect(yield* checkpointer.run()).toBe(true);
  machine.put(store, DATA, 0, 1);
  const last = spawn(checkpointer.run());
  machine.put(store, DATA, 2, 4);
  expect(yield* last).toBe(true);
}

function* nothing(): Task {}

/** Interrupts the workload after each number of steps, and then opens the mirror once more. */
function atEveryStep(seeds: number, fault: (machine: Machine, steps: number) => boolean): void {
  for (let seed = 0; seed < seeds; seed++) {
    let steps = 0;
    for (let isOver = false; !isOver; steps++) {
      const machine = new Machine(seed * 1_000 + steps);
      isOver = fault(machine, steps);
      expect(machine.run(nothing)).toBe(true);
    }
    expect(steps).toBeGreaterThan(20);
  }
}

const work = (machine: Machine, steps?: number): boolean =>
  machine.run((store) => workload(machine, store), steps);

test("a power cut at any step keeps every flushed write, and leaves no block torn", () => {
  for (const keep of ["none", "torn"] as const)
    atEveryStep(keep === "none" ? 2 : 8, (machine, steps) => {
      const isOver = work(machine, steps);
      machine.cutPower(keep);
      return isOver;
    });
});

test("what a mirror recovers after a kill at any step survives a power cut", () => {
  atEveryStep(3, (machine, steps) => {
    const isOver = work(machine, steps);
    work(machine, 6 + (steps % 24));
    machine.cutPower(steps % 2 === 0 ? "none" : "torn");
    return isOver;
  });
});

test("what a mirror recovers after any failed sync survives a power cut", () => {
  atEveryStep(2, (machine, steps) => {
    let isOver = false;
    machine.run(function* (store) {
      const working = spawn(workload(machine, store));
      for (let step = 0; step < steps && !working.isDone; step++)
        yield* sleep(store.host, 0, "test");
      isOver = working.isDone;
      machine.files.failsNextSync = !isOver;
      yield* working;
    });
    machine.files.failsNextSync = false;
    expect(machine.run(nothing)).toBe(true);
    machine.cutPower("none");
    return isOver;
  });
});

test("a mirror that loses power while it is created opens whole", () => {
  for (let seed = 0; seed < 300; seed++) {
    const machine = new Machine(seed);
    machine.run(nothing, seed % 4);
    machine.cutPower("torn");
    expect(machine.run(nothing)).toBe(true);
  }
});
