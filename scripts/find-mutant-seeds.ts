/**
 * `npm run mutants [-- PART…]`: finds a seed that catches each deliberate bug, or each whose name
 * contains a PART, and rewrites `fixtures/mutants.txt`. A recorded seed stays if it still catches
 * its bug. Exits with 1 if no seed catches one.
 */
import { writeFileSync } from "node:fs";
import { mutants } from "../test/mutants/all.ts";
import type { Mutant } from "../test/mutants/mutant.ts";
import {
  brokenBy,
  type Catch,
  recordedSeeds,
  SEEDS_FILE,
  switchedAreas,
} from "../test/mutants/seeds.ts";

const SEEDS_MAX = 1_000;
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
  const found = search(mutant);
  if (found === null) {
    process.stdout.write(`${mutant.name}: NOT CAUGHT by ${SEEDS_MAX} seeds\n`);
    process.exitCode = 1;
    continue;
  }
  process.stdout.write(lineOf(mutant.name, found));
  recorded.set(mutant.name, found);
  const lines = seeded.map(({ name }) => lineOf(name, recorded.get(name)));
  writeFileSync(SEEDS_FILE, HEADER + lines.join(""));
}

function lineOf(name: string, found: Catch | undefined): string {
  return found === undefined ? "" : `${name} ${found.seed} ${found.invariant}\n`;
}

function search(mutant: Mutant): Catch | null {
  const all = Array.from({ length: SEEDS_MAX }, (_, at) => at + 1);
  for (const seed of new Set([recorded.get(mutant.name)?.seed ?? 1, ...all])) {
    const invariant = brokenBy(areas, mutant, seed);
    if (invariant === null) continue;
    if (brokenBy(areas, { ...mutant, name: "none" }, seed) === null) return { seed, invariant };
    process.stdout.write(`seed ${seed} of ${mutant.area} FAILS WITHOUT ANY BUG\n`);
    process.exitCode = 1;
  }
  return null;
}
