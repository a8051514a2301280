import { expect, test } from "bun:test";
import { filesOfTier } from "../../scripts/tests/tiers.ts";
import { areas } from "../../src/engine/debugger/areas.ts";
import { mutants } from "../mutants/all.ts";
import { recordedSeeds } from "../mutants/recorded.ts";
import { SAMPLES, sampleOf } from "./samples.ts";

const counts = new Map(Object.values(SAMPLES).flatMap((group) => Object.entries<number>(group)));

test("every area with seeds of its own has a sample, in a file that a landing runs", () => {
  // The seeds of `log` are those of `merge`.
  const seeded = areas.filter(({ name, runSeed }) => runSeed !== undefined && name !== "log");
  expect([...counts.keys()].sort()).toEqual(seeded.map(({ name }) => name).sort());
  const files = Object.keys(SAMPLES).map((group) => `test/sim/${group}-seeds.ci.test.ts`);
  expect(filesOfTier("ci")).toEqual(expect.arrayContaining(files));
});

test("the sample has every seed that is recorded to catch a deliberate bug", () => {
  const recorded = recordedSeeds();
  expect(recorded.size).toBeGreaterThan(0);
  const missed = [...recorded].filter(([name, { seed }]) => {
    const area = mutants.find((bug) => bug.name === name)?.area ?? "";
    return !sampleOf(area, counts.get(area) ?? 0).includes(seed);
  });
  expect(missed).toEqual([]);
});

test("the short check runs a fifth of the seeds, and those that catch the bugs of its change", () => {
  const [name, { seed }] = [...recordedSeeds()].find(([, each]) => each.seed > 2)!;
  const area = mutants.find((bug) => bug.name === name)?.area ?? "";
  expect(sampleOf(area, 10, [name])).toEqual([seed, 1, 2]);
});
