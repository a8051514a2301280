/**
 * `npm run experiment -- detection [FIRST]`: how many deliberate bugs a fresh range of seeds catches, if
 * it is as long as a landing's and nobody tells it where to look. That is its chance with a new bug.
 */
import { mutants } from "../mutants/all.ts";
import { brokenBy, switchedAreas } from "../mutants/seeds.ts";
import { SAMPLES } from "./samples.ts";

/** Returns a line for each area with the bugs that were missed, and the share of all that was caught. */
export async function runDetection(first: number): Promise<string[]> {
  const areas = await switchedAreas();
  const lines: string[] = [];
  let [caughtCount, bugCount] = [0, 0];
  for (const [area, count] of Object.values(SAMPLES).flatMap(Object.entries<number>)) {
    const seeds = Array.from({ length: count }, (_, at) => first + at);
    const bugs = mutants.filter((bug) => bug.area === area);
    const missed = bugs.filter((bug) => {
      const seed = seeds.find((each) => brokenBy(areas, bug, each) !== null);
      if (seed !== undefined && brokenBy(areas, { area, name: "none" }, seed) !== null)
        throw new Error(`seed ${seed} of ${area} FAILS WITHOUT ANY BUG`);
      return seed === undefined;
    });
    const caught = bugs.length - missed.length;
    const names = missed.map(({ name }) => `, not ${name}`).join("");
    lines.push(`${area}: ${count} seeds catch ${caught} of ${bugs.length}${names}`);
    process.stderr.write(`${lines.at(-1)}\n`); // A run takes many minutes.
    caughtCount += caught;
    bugCount += bugs.length;
  }
  const percent = Math.round((100 * caughtCount) / bugCount);
  return [...lines, `from seed ${first} on: ${caughtCount} of ${bugCount} bugs, ${percent} %`];
}
