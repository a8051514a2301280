/** The table of deliberate bugs fits the source. Whoever changes a line that an edit finds updates the edit. */

import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { mutants } from "./all.ts";
import { applyChanges, type Mutant } from "./mutant.ts";
import { recordedSeeds } from "./seeds.ts";
import { switchesOf } from "./switched.ts";

const transpiler = new Bun.Transpiler({ loader: "ts" });

function problemsOf(mutant: Mutant): string[] {
  try {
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

test("every bug has its own name, and a recorded seed or a test that catches it", () => {
  expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length);
  expect(mutants.filter((each) => each.area === undefined && each.test === undefined)).toEqual([]);
  const seeded = mutants.filter(({ area }) => area !== undefined).map(({ name }) => name);
  expect([...recordedSeeds().keys()].sort()).toEqual(seeded.sort());
});
