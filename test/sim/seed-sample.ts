/** A sample of an area's seeds: no invariant breaks, and a seed is the same run every time. The campaigns run thousands. */
import { expect, test } from "bun:test";
import { areas } from "../../src/engine/sim/areas.ts";

/** These run again after the sample, when the runtime has compiled the code. */
const REPEATED = [1, 2, 3, 4, 5, 6];

export function testSeeds(counts: Readonly<Record<string, number>>): void {
  for (const [name, count] of Object.entries(counts)) {
    const area = areas.find((each) => each.name === name);
    const traces = new Map<number, string>();
    const run = (seed: number): string => {
      const { violation, events, traceHash } = area!.runSeed!(seed);
      expect(violation?.invariant, `cairn sim run --area ${name} --seed ${seed}`).toBeUndefined();
      traces.set(seed, `${events} events, trace ${traceHash}`);
      return traces.get(seed)!;
    };
    test(`no invariant breaks in ${count} seeds of ${name}`, () => {
      for (let seed = 1; seed <= count; seed++) run(seed);
    });
    test(`seeds of ${name} are the same runs every time`, () => {
      const first = REPEATED.map((seed) => traces.get(seed) ?? run(seed));
      expect(REPEATED.map(run)).toEqual(first);
    });
  }
}
