/** The checkers catch each deliberate bug at its recorded seed, or at another if the traces have changed. */
import { test } from "bun:test";
import { onlyComputes } from "../only-computes.ts";
import { mutants } from "./all.ts";
import { findCatch, recordedSeeds, switchedAreas } from "./seeds.ts";

onlyComputes();

const areas = await switchedAreas();
const recorded = recordedSeeds();

for (const mutant of mutants.filter(({ area }) => area !== undefined))
  test(`${mutant.name} breaks an invariant in a seed of ${mutant.area}`, () => {
    const known = recorded.get(mutant.name);
    const found = findCatch(areas, mutant, known); // It throws unless a seed catches the bug.
    if (!Bun.deepEquals(found, known))
      process.stderr.write(
        `Seed ${found.seed} now breaks ${found.invariant}. To record it: npm run mutants -- ${mutant.name}\n`,
      );
  });
