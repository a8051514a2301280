/** A failing seed shrinks to the few actions that matter, the same ones each time, and those alone break the same invariant. */
import { expect, test } from "bun:test";
import { mergeArea } from "../../src/engine/debugger/log/area.ts";
import {
  parseActions,
  printActions,
  runActions,
  shrinkSeed,
} from "../../src/engine/debugger/seeds/shrink.ts";
import { syncArea } from "../../src/engine/debugger/sync/area.ts";
import { areaNamed } from "../../src/engine/debugger/verbs/area.ts";
import { ActionRecording } from "../../src/engine/sim/world/tape.ts";
import { recordedSeeds } from "../mutants/recorded.ts";
import { findCatch, switchedAreas } from "../mutants/seeds.ts";
import { switchOn } from "../mutants/switched.ts";
import { onlyComputes } from "../only-computes.ts";
import { codeOf } from "../thrown.ts";

onlyComputes();

const quietly = async (): Promise<void> => {};

for (const [name, mutant] of [
  ["merge", "merge.publish-before-swap"],
  ["sync", "sync.ack-before-commit"],
] as const)
  test(`${mutant}: the remaining actions break the same invariant, and nothing without the bug`, async () => {
    const area = areaNamed(name, await switchedAreas([mutant]));
    const { seed } = findCatch([area], { name: mutant, area: name }, recordedSeeds().get(mutant));
    using bug = switchOn(mutant);
    const shrunk = await shrinkSeed(area, { seed, eventsMax: undefined }, quietly);
    if (shrunk === null) throw new Error("the seed sees its mistake");
    expect(shrunk.actions.length).toBeLessThan(shrunk.actionCount / 4);
    expect(
      runActions(area, { seed, eventsMax: undefined }, shrunk.actions).violation?.invariant,
    ).toBe(shrunk.invariant);
    bug[Symbol.dispose]();
    expect(runActions(area, { seed, eventsMax: undefined }, shrunk.actions).violation).toBeNull();
  });

test("a tape that replays every action reproduces the recorded run", () => {
  for (const area of [mergeArea, syncArea]) {
    const tape = new ActionRecording();
    const recorded = area.runSeed?.(3, { eventsMax: 1_500, tape });
    const all = Array.from({ length: tape.actionCount }, (_, number) => number);
    expect(area.runSeed?.(3, { eventsMax: 1_500, tape: tape.rewind(all) })).toEqual(recorded);
    expect(area.runSeed?.(3, { eventsMax: 1_500 })).toEqual(recorded);
    expect(area.runSeed?.(3, { eventsMax: 1_500, tape: tape.rewind([]) })?.traceHash).not.toBe(
      recorded?.traceHash,
    );
  }
});

test("a seed that breaks nothing does not shrink", async () => {
  expect(await shrinkSeed(mergeArea, { seed: 1, eventsMax: 300 }, quietly)).toBeNull();
});

test("lists of actions round-trip through text", () => {
  expect(printActions([0, 1, 2, 7, 9, 10])).toBe("0..2,7,9..10");
  expect(parseActions("0..2,7,9..10")).toEqual([0, 1, 2, 7, 9, 10]);
  expect(parseActions(printActions([]))).toEqual([]);
  for (const text of ["", "1,", "3..1", "x", "1..9999999", "-1"])
    expect(codeOf(() => parseActions(text))).toBe("BAD_OPTION");
});
