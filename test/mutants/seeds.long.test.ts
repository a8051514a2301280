/** The checkers catch each deliberate bug at its recorded seed. If traces have changed, `npm run mutants` finds new seeds. */
import { expect, test } from "bun:test";
import { onlyComputes } from "../only-computes.ts";
import { mutants } from "./all.ts";
import { brokenBy, recordedSeeds, switchedAreas } from "./seeds.ts";

onlyComputes();

const areas = await switchedAreas();
const recorded = recordedSeeds();

for (const mutant of mutants) {
  const { seed, invariant } = recorded.get(mutant.name) ?? {};
  if (seed !== undefined)
    test(`${mutant.name} breaks ${invariant} in seed ${seed}`, () => {
      expect(brokenBy(areas, mutant, seed)).toBe(invariant ?? "");
    });
}
