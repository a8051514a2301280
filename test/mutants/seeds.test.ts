/** The checkers catch each deliberate bug at its recorded seed. If traces have changed, `npm run mutants` finds new seeds. */
import { expect, test } from "bun:test";
import { mutants } from "./all.ts";
import { brokenBy, recordedSeeds, switchedAreas } from "./seeds.ts";

const areas = await switchedAreas();
const recorded = recordedSeeds();

for (const mutant of mutants) {
  const { seed, invariant } = recorded.get(mutant.name) ?? {};
  if (seed !== undefined)
    test(`${mutant.name} breaks ${invariant} in seed ${seed}`, () => {
      expect(brokenBy(areas, mutant, seed)).toBe(invariant ?? "");
    }, 60_000);
}
