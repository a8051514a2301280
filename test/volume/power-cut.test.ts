/** A mirror's journal and checkpoint, interrupted at every step by a power cut, a kill or a failed sync. */
import { expect, test } from "bun:test";
import { nextBelow, type Prng, prng } from "../../src/engine/base/prng.ts";
import { sleep } from "../../src/engine/host/host.ts";
import { Scope, spawn, type Task, until } from "../../src/engine/host/task.ts";
import { SimFiles } from "../../src/engine/sim/host/files.ts";
import { VOLUME_LIMITS, type VolumeHost } from "../../src/engine/volume/host.ts";
import { MirrorBudget } from "../../src/engine/volume/mirror/budget.ts";
import { Checkpointer } from "../../src/engine/volume/mirror/checkpoint.ts";
import { type BlockStore, openStore } from "../../src/engine/volume/mirror/store.ts";
import { dataOffset, fillSums } from "../../src/engine/volume/runs.ts";
import { BLOCK_BYTES, bodyBytes, DATA, HOLE } from "../../src/engine/wire/volume-messages.ts";

const LIMITS = { ...VOLUME_LIMITS, segmentBytes: 64 * 1_024, reserveBytes: 0 };
/** The blocks in use cross the border of two table pages. */
const [FIRST, COUNT] = [250, 12];
const VOLUME = { id: 1, name: "v", sizeBytes: 2 ** 21 };

/** One disk, the process on it, and what its transactions must leave there. */
class Machine {
  readonly files = new SimFiles();
  /** For each transaction, the number of the one that each block holds afterwards. 0 is a hole. */
  readonly versions = [new Array<number>(COUNT).fill(0)];
  durable = 0;
  private readonly dice: Prng;
  private pending: (() => void)[] = [];

  constructor(seed: number) {
    this.dice = prng(seed);
  }

  /** Starts a new process, and lets so many of its waits end, in any order. Returns whether it finished. */
  run(work: (store: BlockStore) => Task, stepsMax = Number.POSITIVE_INFINITY): boolean {
    const later = (step: () => void) => {
      this.pending.push(step);
      return () => {};
    };
    const timer = (_ms: number, _name: string, step: () => void) => later(step);
    const parts = { files: this.files, limits: LIMITS, timer, upMs: () => 0, random: () => 7 };
    const host = { ...parts, mark() {} } as unknown as VolumeHost;
    const machine = this;
    let isOver = false;
    this.pending = [];
    this.files.process = { later: (_name, _ms, step) => later(step), halt: () => this.halt() };
    function* process(): Task {
      const { store, isDamaged } = yield* openStore(host, new MirrorBudget(host), VOLUME);
      expect(isDamaged).toBe(false);
      machine.recovered(store);
      yield* work(store);
      isOver = true;
    }
    new Scope().run(process());
    for (let step = 0; step < stepsMax && this.pending.length > 0; step++)
      this.pending.splice(nextBelow(this.dice, this.pending.length), 1)[0]!();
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
    store.journal.commit();
  }

  *flush(store: BlockStore): Task {
    const { applied } = store.position;
    yield* until((done) => store.journal.sync(done));
    this.durable = Math.max(this.durable, applied);
  }

  cutPower(keep: "none" | "torn"): void {
    this.files.failsNextSync = false;
    this.files.cutPower(keep, this.dice);
  }

  private halt(): void {
    this.pending = [];
  }

  /** The mirror holds exactly a prefix of the transactions, with all that were called durable. */
  private recovered(store: BlockStore): void {
    const { applied } = store.position;
    const data = new Uint8Array(COUNT * BLOCK_BYTES);
    expect(applied).toBeGreaterThanOrEqual(this.durable);
    expect(store.read(FIRST, COUNT, data, 0)).toBeNull();
    expect(this.versions[applied]!.map((_, at) => data[at * BLOCK_BYTES])).toEqual(
      this.versions[applied]!,
    );
    this.versions.length = applied + 1;
    this.durable = applied; // an owner is told that all of it is durable
  }
}

/** Fills and recycles segments, and rewrites flushed blocks before and during checkpoints. */
function* workload(machine: Machine, store: BlockStore): Task {
  const checkpointer = new Checkpointer(store);
  for (let round = 0; round < 2; round++) {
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
