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

/** The share of each sample that the short check runs. */
export const SHORT_SHARE = 1 / 5;
/** The short check sets this variable to the names of the deliberate bugs in the changed files. */
export const SHORT_BUG_NAMES: readonly string[] | undefined =
  process.env["SHORT_SAMPLE"]?.split(",");

/**
 * The seeds that are recorded to catch a deliberate bug, since they reach rare states, and then the first
 * `count`. With `shortBugNames`, only the seeds of those bugs count, and a share of the others.
 */
export function sampleOf(area: string, count: number, shortBugNames?: readonly string[]): number[] {
  const recorded = recordedSeeds();
  const catching = mutants
    .filter((bug) => bug.area === area && (shortBugNames?.includes(bug.name) ?? true))
    .flatMap(({ name }) => recorded.get(name)?.seed ?? []);
  const length = shortBugNames === undefined ? count : Math.ceil(SHORT_SHARE * count);
  return [...new Set([...catching, ...Array.from({ length }, (_, at) => at + 1)])];
}
