/** The scheduled scrub of volumes, on a simulated cluster. */
import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { sleep } from "../../src/engine/host/host.ts";
import { ScrubSchedule } from "../../src/engine/host/scrub-schedule.ts";
import { attempt } from "../../src/engine/operations/tasks.ts";
import { VolumeScrub } from "../../src/engine/operations/volume-scrub.ts";
import { injectBitRot } from "../../src/engine/sim/volume/rot.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import type { CompareResult } from "../../src/engine/volume/commands.ts";
import { createVolume } from "../../src/engine/volume/operator/operator.ts";
import { commandOwner } from "../../src/engine/volume/operator/owner-calls.ts";
import { memoryNotes } from "../host/memory-notes.ts";
import { a, BLOCK, b, c, direct, served } from "../sim/served-volume.ts";

const HOUR_MS = 3_600_000;
const WEEK_MS = 168 * HOUR_MS;
/** The first region of a volume is cut off here, since a real one has 16 MiB. */
const MIDDLE = 512;

function bench() {
  const volume = served();
  const { cluster, world, disk } = volume;
  for (const block of [0, MIDDLE]) expect(disk.write(block, 1, 7)).toBeNull();
  // The end of the journal cannot rot.
  for (const byte of [8, 9]) expect(disk.write(1, 1, byte)).toBeNull();
  const notes = { [a]: memoryNotes(), [b]: memoryNotes(), [c]: memoryNotes() };
  const state = { timeMs: 0, monotonicMs: 0, regionCount: Infinity, failing: "" };

  /** A run of the node's scrub. It returns a function that looks once. */
  function start(self: NodeId) {
    // Ten seconds pass with each look at the uptime, so that every position is saved.
    const clock = { timeMs: () => state.timeMs, monotonicMs: () => (state.monotonicMs += 10_000) };
    const schedule = new ScrubSchedule({ ...clock, notes: notes[self]! }, "volumes", () => WEEK_MS);
    const node = () => cluster.nodeOf(self)!;
    const blank = () => ({
      lists: 0,
      regions: [] as string[],
      warnings: [] as object[],
      workMs: 0,
      restMs: 0,
    });
    let seen = blank();
    const scrub = new VolumeScrub(schedule, {
      self,
      monotonicMs: () => world.nowMs,
      events: { info() {}, error() {}, warn: (_, fields) => void seen.warnings.push(fields ?? {}) },
      maps() {
        seen.lists++;
        return node().maps();
      },
      *verify(name, first) {
        if (name === state.failing || seen.regions.length === state.regionCount)
          throw new EngineError("UNAVAILABLE", "planted");
        seen.regions.push(`${name}@${first}`);
        const beganMs = world.nowMs;
        const how = { kind: "compare", mirrors: null, first, isDeep: true, repairs: true } as const;
        const found = (yield* commandOwner(node(), name, how, 5_000)) as CompareResult;
        seen.workMs += world.nowMs - beganMs;
        return first === 0 ? { ...found, next: MIDDLE } : found;
      },
      rest(ms) {
        seen.restMs += ms;
        return sleep(node().host, ms, "scrub");
      },
    });
    return () => {
      seen = blank();
      cluster.finish(self, 60_000, () => attempt(scrub.look()));
      return { ...seen, ageMs: schedule.ageMs };
    };
  }

  const damage = (id: NodeId, block: number): void =>
    expect(injectBitRot(cluster.nodeOf(id)!, world.filesOf(id), "v", block * BLOCK)).not.toBeNull();
  const [first, second, third] = volume.map().mirrors.map(({ node }) => node as NodeId);
  return { ...volume, state, start, damage, first: first!, second: second!, third: third! };
}

const REPAIRED = [{ volume: "v", repaired: 1, lost: 0 }];

test("a scrub goes on after a restart, and the next one repairs damage behind its position", () => {
  const { state, start, damage, first, third } = bench();
  const look = start(first);
  look();
  state.timeMs += HOUR_MS - 1;
  expect(look()).toMatchObject({ lists: 0, regions: [] });
  Object.assign(state, { timeMs: HOUR_MS, regionCount: 1 });
  expect(look()).toMatchObject({ regions: ["v@0"], ageMs: null });

  damage(third, 0);
  damage(third, MIDDLE);
  state.regionCount = Infinity;
  const resumed = start(first)();
  expect(resumed).toMatchObject({ regions: ["v@512"], warnings: REPAIRED, ageMs: 0 });
  expect(resumed.restMs).toBeGreaterThan(8 * resumed.workMs);

  state.timeMs += WEEK_MS - 1;
  expect(start(first)()).toMatchObject({ lists: 0, regions: [], ageMs: WEEK_MS - 1 });
  state.timeMs += 1;
  expect(start(first)()).toMatchObject({ warnings: REPAIRED, ageMs: 0 });
  state.timeMs += WEEK_MS;
  expect(start(first)()).toMatchObject({ warnings: [], ageMs: 0 });
});

test("only the first mirror scrubs, unless it is stale, and an unused volume is not woken", () => {
  const { cluster, world, disk, state, start, first, second, third } = bench();
  cluster.finish(first, 10_000, (node) =>
    createVolume(node, { name: "unused", sizeBytes: BLOCK, on: [first] }, 5_000),
  );
  const regionsOf = (...ids: NodeId[]): string[][] =>
    ids.map((id) => {
      start(id)();
      state.timeMs += HOUR_MS;
      return start(id)().regions;
    });
  expect(regionsOf(first, second, third)).toEqual([["v@0", "v@512"], [], []]);
  cluster.kill(first);
  runFor(world, 10_000);
  expect(disk.write(0, 1, 1)).toBeNull();
  runFor(world, 1_000);
  expect(regionsOf(second, third)).toEqual([["v@0", "v@512"], []]);
});

test("a volume that keeps failing is left out, and the scrub does not count as complete", () => {
  const { cluster, world, map, state, start, first } = bench();
  const other = cluster.create({ name: "w", sizeBytes: 2 * MIDDLE * BLOCK, on: [first] });
  runFor(world, 10_000, () => cluster.isWhole(other.id));
  expect(direct(cluster, other.id).write(0, 1, 1)).toBeNull();
  const [failing, working] = map().id < other.id ? ["v", "w"] : ["w", "v"];
  const look = start(first);
  look();
  Object.assign(state, { timeMs: HOUR_MS, failing });
  for (let count = 1; count < 60; count++) expect(look().regions).toEqual([]);
  expect(look()).toMatchObject({
    regions: [`${working}@0`, `${working}@512`],
    warnings: [{ volume: failing, detail: "planted" }],
    ageMs: null,
  });
  expect(look().lists).toBe(0);
});
