/** The table of deliberate bugs fits the source. Whoever changes a line that an edit finds updates the edit. */

import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import type { Area } from "../../src/engine/debugger/verbs/area.ts";
import { mutants } from "./all.ts";
import { testPathOf } from "./files.ts";
import { applyChanges, type Mutant } from "./mutant.ts";
import { recordedSeeds } from "./recorded.ts";
import { findCatch } from "./seeds.ts";
import { switchesOf } from "./switched.ts";

const transpiler = new Bun.Transpiler({ loader: "ts" });

function problemsOf(mutant: Mutant): string[] {
  try {
    if (mutant.test !== undefined) testPathOf(mutant.test);
    for (const [path, changes] of Map.groupBy(switchesOf([mutant]), (change) => change.path))
      transpiler.transformSync(applyChanges(readFileSync(path, "utf8"), changes));
    return [];
  } catch (error) {
    return [`${mutant.name}: ${error}`];
  }
}

test("every edit applies exactly once, and can be put behind a switch", () => {
  expect(mutants.flatMap(problemsOf)).toEqual([]);
});

test("an edit that applies never or twice is reported", () => {
  const problem = (find: string): string[] =>
    problemsOf({ name: "x", edits: [["base/bytes", find, ""]] });
  expect(problem("no such text")).toEqual([expect.stringContaining("has 0 matches")]);
  expect(problem("Uint8Array")).toEqual([expect.stringMatching(/has \d\d+ matches/)]);
});

test("an edit without a file must match once in the whole engine", () => {
  const problem = (find: string): string[] => problemsOf({ name: "x", edits: [[find, ""]] });
  expect(problem("no such text")).toEqual([expect.stringContaining("has 0 matches")]);
  expect(problem("Uint8Array")).toEqual([expect.stringContaining("in base/bytes.ts")]);
});

test("a test file is found in any tier of CI", () => {
  expect(testPathOf(["mutants/edits", ""])).toBe(import.meta.path);
  expect(testPathOf(["mutants/seeds", ""])).toEndWith("seeds.long.test.ts");
  expect(() => testPathOf(["build", ""])).toThrow("no test file named build");
});

test("when the recorded seed misses, the search goes on to one that fails only with the bug", () => {
  const search = (fails: (seed: number, hasBug: boolean) => boolean): unknown => {
    const runSeed = (seed: number): unknown => ({
      violation: fails(seed, Reflect.get(globalThis, "mutantsOn")?.has("x") === true)
        ? { invariant: "I2" }
        : null,
    });
    const area = { name: "toy", runSeed } as Area;
    return findCatch([area], { name: "x", area: "toy" }, { seed: 9, invariant: "I1" });
  };
  expect(search((_, hasBug) => hasBug)).toEqual({ seed: 9, invariant: "I2" });
  expect(search((seed, hasBug) => hasBug && seed === 4)).toEqual({ seed: 4, invariant: "I2" });
  expect(() => search((seed) => seed === 4)).toThrow("seed 4 of toy FAILS WITHOUT ANY BUG");
  expect(() => search(() => false)).toThrow("NOT CAUGHT");
});

test("every bug has its own name, and a recorded seed or a test that catches it", () => {
  expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length);
  expect(mutants.filter((each) => each.area === undefined && each.test === undefined)).toEqual([]);
  const seeded = mutants.filter(({ area }) => area !== undefined).map(({ name }) => name);
  expect([...recordedSeeds().keys()].sort()).toEqual(seeded.sort());
});
