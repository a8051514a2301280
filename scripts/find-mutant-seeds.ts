/**
 * `npm run mutants [-- PART…]`: finds a seed that catches each deliberate bug, or each whose name
 * contains a PART, and rewrites `fixtures/mutants.txt`. A recorded seed stays if it still catches
 * its bug. Exits with 1 if no seed catches one.
 */
import { writeFileSync } from "node:fs";
import { mutants } from "../test/mutants/all.ts";
import { type Catch, recordedSeeds } from "../test/mutants/recorded.ts";
import { findCatch, SEEDS_FILE, switchedAreas } from "../test/mutants/seeds.ts";

const HEADER =
  "# Each deliberate bug of test/mutants/table, a seed that catches it, and the invariant that breaks.\n" +
  "# `npm run mutants` writes this file.\n";

const parts = process.argv.slice(2);
const seeded = mutants.filter(({ area }) => area !== undefined);
const chosen = seeded.filter(
  ({ name }) => parts.length === 0 || parts.some((part) => name.includes(part)),
);
if (chosen.length === 0) {
  process.stderr.write(`no bug that seeds catch has ${parts.join(" or ")} in its name\n`);
  process.exit(2);
}
const areas = await switchedAreas(chosen.map(({ name }) => name));
const recorded = recordedSeeds();

for (const mutant of chosen) {
  try {
    // Without its invariant, the recorded seed too is checked without the bug.
    const found = findCatch(areas, mutant, { seed: recorded.get(mutant.name)?.seed ?? 1 });
    process.stdout.write(lineOf(mutant.name, found));
    recorded.set(mutant.name, found);
  } catch (error) {
    process.stdout.write(`${error}\n`);
    process.exitCode = 1;
  }
  const lines = seeded.map(({ name }) => lineOf(name, recorded.get(name)));
  writeFileSync(SEEDS_FILE, HEADER + lines.join(""));
}

function lineOf(name: string, found: Catch | undefined): string {
  return found === undefined ? "" : `${name} ${found.seed} ${found.invariant}\n`;
}
