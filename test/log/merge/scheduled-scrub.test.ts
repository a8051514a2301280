/** The scrubber of a log on a simulated disk: its schedule, and what a restart checks again. */
import { expect, test } from "bun:test";
import { nodeId } from "../../../src/engine/base/ids.ts";
import { ScrubSchedule } from "../../../src/engine/host/scrub-schedule.ts";
import { immediateTask, type Task } from "../../../src/engine/host/task.ts";
import { keyTagOf } from "../../../src/engine/log/merge/repair/scrub.ts";
import type { LogFiles } from "../../../src/engine/operations/log/rebuild.ts";
import {
  LogScrubber,
  type ScrubberDeps,
  type StartupCheck,
} from "../../../src/engine/operations/log/scrubber.ts";
import { runRepair } from "../../../src/engine/sim/log/repair.ts";
import { MergeCluster } from "../../../src/engine/sim/log/world.ts";
import { applyFlush, flipBit } from "../../../src/engine/sim/world/disk.ts";
import { logKeys } from "../../../src/engine/store/keys.ts";
import { treeIterate } from "../../../src/engine/store/tree.ts";
import { memoryNotes } from "../../host/memory-notes.ts";
import { bundle, names, P, range } from "./fixture.ts";

const S = nodeId("s");
const PERIOD_MS = 60_000;
const RESTART = new Error("the node restarts");

/** A secondary whose copy has four full bundles. Its scrubber is started anew for each `run`. */
function bench() {
  const roles = { storages: names("p"), secondaries: [S], frontends: names("p,s") };
  const knobs = { backupquorum: 1, storagequorum: 1, cosign: "prefer" } as const;
  const shape = { primary: P, ...roles, ...knobs };
  const cluster = new MergeCluster({ seed: 1, recording: false, shape });
  const { world } = cluster;
  cluster.startNodes();
  cluster.init();
  const call = world.request(P, {
    kind: "add",
    receipts: "batch",
    bundle: bundle(...range(0, 1_030)),
  });
  while (call.state === "waiting" && world.step());
  for (const steps of cluster.roundSteps.slice(0, 4)) cluster.runSteps(steps);
  const { log } = cluster.config(S);
  const notes = memoryNotes();
  const clock = { timeMs: 0, monotonicMs: 0 };

  type Run = {
    startupCheck?: StartupCheck;
    stepCount?: number;
    restartsOnDamage?: boolean;
    suspect?: boolean;
  };
  /** Runs at most one round. With `stepCount`, the node restarts at that many positions. */
  function run({
    startupCheck = "none",
    stepCount = Infinity,
    restartsOnDamage,
    suspect,
  }: Run = {}) {
    const seen = {
      audits: 0,
      steps: 0,
      damage: null as string | null,
      ageMs: null as number | null,
    };
    // Ten seconds pass with each look at the uptime, so that every position is saved.
    const monotonicMs = (): number => (clock.monotonicMs += 10_000);
    const schedule = new ScrubSchedule(
      { notes, monotonicMs, timeMs: () => clock.timeMs },
      "log",
      () => PERIOD_MS,
    );
    const reached = schedule.reached.bind(schedule);
    schedule.reached = function* (position): Task {
      yield* reached(position);
      if (++seen.steps === stepCount) throw RESTART;
    };
    const timers: (() => void)[] = [];
    const rounds: Parameters<ScrubberDeps["startRound"]>[0][] = [];
    const auditPages = (): Task<null> => {
      seen.audits++;
      return immediateTask(() => null);
    };
    const scrubber = new LogScrubber({
      monotonicMs,
      timer(_ms, _name, work) {
        timers.push(work);
        return () => {};
      },
      config: () => cluster.config(S),
      files: { auditPages, takeSuspect: () => null } as Partial<LogFiles> as LogFiles,
      damage: {
        report({ detail }) {
          seen.damage ??= detail;
          if (restartsOnDamage) throw RESTART;
        },
        clear() {},
        has: () => seen.damage !== null,
      },
      events: { info() {}, warn() {}, error() {} },
      exclusively: (work) => work,
      resume() {},
      startRound: (round) => void rounds.push(round),
    });
    scrubber.startupCheck = startupCheck;
    scrubber.start(schedule);
    if (suspect) scrubber.suspect();
    if (rounds.length === 0) timers.at(-1)?.();
    try {
      for (const round of rounds) runRepair(cluster, S, round);
    } catch (error) {
      if (error !== RESTART) throw error;
    }
    return { ...seen, ageMs: schedule.ageMs };
  }

  const flip = (n: number): void => {
    world.node(S).disk = flipBit(world.node(S).disk, "log", logKeys.bundle(log, n), 20);
  };
  /** Only the walk of the tree notices this. */
  const lose = (n: number): void => {
    const batch = [{ op: "del", key: logKeys.bundle(log, n) }] as const;
    world.changeDisk(S, (disk) => applyFlush(disk, { change: "commit", db: "log", batch }));
  };
  /** Only the reading of the rows notices this. */
  const flipIndex = (): void => {
    const [key] = treeIterate(world.node(S).disk.dbs.log).find(([each]) => keyTagOf(each) === "h")!;
    world.node(S).disk = flipBit(world.node(S).disk, "log", key, 20);
  };
  const { steps: stepCount } = run();
  clock.timeMs += PERIOD_MS;
  return { run, flip, lose, flipIndex, clock, stepCount };
}

test("a scrub goes on after a restart, and the next one repairs damage behind its position", () => {
  const { run, flip, clock, stepCount } = bench();
  expect(run({ stepCount: stepCount - 2 })).toMatchObject({ audits: 1, ageMs: PERIOD_MS });
  flip(0);
  expect(run()).toEqual({ audits: 0, steps: 3, damage: null, ageMs: 0 });
  clock.timeMs += PERIOD_MS - 1;
  expect(run()).toEqual({ audits: 0, steps: 0, damage: null, ageMs: PERIOD_MS - 1 });
  clock.timeMs += 1;
  expect(run()).toMatchObject({ damage: expect.stringContaining("entries 0 to 255"), ageMs: 0 });
  expect(run({ startupCheck: "all" })).toMatchObject({ steps: stepCount, damage: null });
});

test("a start after a crash checks the pages before it goes on", () => {
  const { run, stepCount } = bench();
  run({ stepCount: stepCount - 2 });
  expect(run({ startupCheck: "pages" })).toMatchObject({ audits: 1, steps: 3 });
  expect(run({ startupCheck: "pages" })).toMatchObject({ audits: 1, steps: stepCount });
});

test("a small log and a suspected one are read from the beginning", () => {
  const { run, flip, clock, stepCount } = bench();
  for (const reason of [{ startupCheck: "all" }, { suspect: true }] as const) {
    run({ stepCount: stepCount - 2 });
    flip(0);
    expect(run(reason).damage).toContain("entries 0 to 255");
    clock.timeMs += PERIOD_MS;
  }
});

test.each([
  ["flipIndex", "is unreadable"],
  ["lose", "(entries 256 to 511) is missing"],
] as const)("a restart meets unrepaired damage again: %s", (how, detail) => {
  const { run, [how]: damage } = bench();
  damage(1);
  const found = { damage: expect.stringContaining(detail), ageMs: PERIOD_MS };
  expect(run({ restartsOnDamage: true })).toMatchObject(found);
  expect(run({ restartsOnDamage: true })).toMatchObject(found);
  expect(run().ageMs).toBe(0);
});
