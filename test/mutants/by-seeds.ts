/** The checkers catch each deliberate bug at its recorded seed, or at another if the traces have changed. */
import { expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import type { Mutant } from "./mutant.ts";
import { recordedSeeds } from "./recorded.ts";
import { findCatch, switchedAreas } from "./seeds.ts";

/** Adds a test for each of these bugs that names an area. */
export async function testSeededBugs(chosen: readonly Mutant[]): Promise<void> {
  const bugs = chosen.filter(({ area }) => area !== undefined);
  const switched = await switchedAreas(bugs.map(({ name }) => name));
  const recorded = recordedSeeds();

  for (const mutant of bugs)
    test(`${mutant.name} breaks an invariant in a seed of ${mutant.area}`, () => {
      const known = recorded.get(mutant.name);
      const found = findCatch(switched, mutant, known); // It throws unless a seed catches the bug.
      if (!Bun.deepEquals(found, known))
        process.stderr.write(
          `note: seed ${found.seed} now breaks ${found.invariant}. To record it: npm run mutants -- ${mutant.name}\n`,
        );
    });

  test("with every switch off, the code that seeds run behaves as the source does", () => {
    const traces = (all: typeof areas): unknown[] =>
      all.map((area) => area.runSeed?.(1, { eventsMax: 2_000 }).traceHash);
    expect(traces(switched)).toEqual(traces(areas));
  });
}
