/**
 * `npm run experiment -- gateway-detection [FIRST]`: how many of the deliberate bugs in the S3 gateway a
 * fresh range of `access` seeds catches. Each has a test of its own, so no seed was recorded for it.
 */
import type { runAccessSeed } from "../../src/engine/sim/access/seed.ts";
import { mutants } from "../mutants/all.ts";
import { changesOf } from "../mutants/mutant.ts";
import { importSwitched, switchOn } from "../mutants/switched.ts";

const SEED_COUNT = 100;

export async function runGatewayDetection(first: number): Promise<string[]> {
  const all = mutants
    .filter((bug) => changesOf(bug).some(({ path }) => path.includes("/src/engine/s3/api/")))
    .map(({ name }) => name);
  const switched = await importSwitched<{ runAccessSeed: typeof runAccessSeed }>(
    "src/engine/sim/access/seed.ts",
    all,
  );
  const fails = (seed: number, bugs: readonly string[]): boolean => {
    using _ = switchOn(...bugs);
    return switched.runAccessSeed(seed).violation !== null;
  };
  /** Halves the bugs while the seed fails, so that a seed that shows none costs one run. */
  const caughtAmong = (seed: number, bugs: readonly string[]): readonly string[] => {
    if (bugs.length === 0 || !fails(seed, bugs)) return [];
    if (bugs.length === 1) return bugs;
    const half = bugs.length >> 1;
    return [bugs.slice(0, half), bugs.slice(half)].flatMap((each) => caughtAmong(seed, each));
  };
  let missed = all;
  for (let seed = first; seed < first + SEED_COUNT; seed++) {
    if (fails(seed, [])) throw new Error(`seed ${seed} of access FAILS WITHOUT ANY BUG`);
    const caught = caughtAmong(seed, missed);
    missed = missed.filter((name) => !caught.includes(name));
    if (caught.length > 0) process.stderr.write(`seed ${seed}: ${caught.join(", ")}\n`);
  }
  return [
    `missed: ${missed.join(", ")}`,
    `${SEED_COUNT} seeds from ${first} on catch ${all.length - missed.length} of ${all.length} bugs`,
  ];
}
