/** A sample of an area's seeds: no invariant breaks, and a seed is the same run every time. */
import { expect, test } from "bun:test";
import { areas } from "../../src/engine/debugger/areas.ts";
import { SAMPLES, type SeedGroup, SHORT_BUG_NAMES, sampleOf } from "./samples.ts";

const isShortSample = SHORT_BUG_NAMES !== undefined;
/** These run again after the sample, when the runtime has compiled the code. */
const REPEATED = isShortSample ? [1] : [1, 2, 3];

/** The areas whose sample must have a seed that begins with the history of an old cluster. */
const AGED_AREAS = ["sync", "table", "volume", "snapshot", "attach", "node", "erasure"];

export function testSeedsOf(group: SeedGroup): void {
  for (const [name, count] of Object.entries<number>(SAMPLES[group])) {
    const seeds = sampleOf(name, count, SHORT_BUG_NAMES);
    const area = areas.find((each) => each.name === name);
    const traces = new Map<number, string>();
    let hasAged = false;
    const run = (seed: number): string => {
      const { violation, events, traceHash, marks } = area!.runSeed!(seed);
      expect(
        violation?.invariant,
        `cairn debug sim run --area ${name} --seed ${seed}`,
      ).toBeUndefined();
      hasAged ||= marks.has("aged");
      traces.set(seed, `${events} events, trace ${traceHash}`);
      return traces.get(seed)!;
    };
    test(`no invariant breaks in ${seeds.length} seeds of ${name}`, () => {
      for (const seed of seeds) run(seed);
      if (!isShortSample) expect(hasAged).toBe(AGED_AREAS.includes(name));
    });
    test(`seeds of ${name} are the same runs every time`, () => {
      const first = REPEATED.map((seed) => traces.get(seed) ?? run(seed));
      expect(REPEATED.map(run)).toEqual(first);
    });
  }
}
