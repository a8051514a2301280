/** The seeds that every landing runs. */
import { mutants } from "../mutants/all.ts";
import { recordedSeeds } from "../mutants/recorded.ts";

/** How many seeds of each area run from 1 on. Each group has a file, such as `log-seeds.ci.test.ts`. */
export const SAMPLES = {
  log: { merge: 80, promotion: 30, witness: 20, intake: 20 },
  kv: { sync: 60, founding: 50 },
  s3: { table: 50, erasure: 30, healing: 12, expiry: 25, feed: 12, audit: 12, access: 12 },
  volume: { volume: 160, snapshot: 30, attach: 35, assign: 15 },
  node: { node: 24 },
  life: { life: 8 },
  // This many seeds give each fault two runs.
  slow: { slow: 28 },
} as const satisfies Record<string, Record<string, number>>;

export type SeedGroup = keyof typeof SAMPLES;

/** The seeds that are recorded to catch a deliberate bug, since they reach rare states, and then the first `count`. */
export function sampleOf(area: string, count: number): number[] {
  const recorded = recordedSeeds();
  const catching = mutants
    .filter((bug) => bug.area === area)
    .flatMap(({ name }) => recorded.get(name)?.seed ?? []);
  return [...new Set([...catching, ...Array.from({ length: count }, (_, at) => at + 1)])];
}
