/**
 * Runs a range of seeds of one area. Each seed is an independent run, and one hash over all of them
 * shows whether two campaigns were identical. A failure is reported with the command that
 * reproduces it. The caller supplies the time.
 */

import { EngineError } from "../../base/errors.ts";
import type { SeedBounds, SeedOptions, SeedReport } from "../../sim/seeds/seed-options.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { parseCalls } from "../grammar/grammar.ts";
import { VerbArgs } from "../grammar/words.ts";
import { DESIGNS } from "../steps/designs.ts";
import { StepWatcher } from "../steps/progress.ts";
import type { Area } from "../verbs/area.ts";
import { parseBreakpoint } from "../verbs/breaks.ts";
import { queueLines } from "../verbs/verbs.ts";

/** The seeds in `[from, to)`. */
export type SeedRange = { readonly from: number; readonly to: number };

export type SeedsReport = {
  readonly seeds: number;
  readonly events: number;
  readonly traceHash: string;
  readonly violations: readonly {
    readonly seed: number;
    readonly invariant: string;
    readonly at: number;
    readonly reproduce: string;
  }[];
  /** How often each mark was hit, by name. */
  readonly marks: Readonly<Record<string, number>>;
};

/** More seeds than this must be split into several campaigns. */
const SEEDS_COUNT_MAX = 1_000_000;

/** `20` means seeds 1 to 20; `100..200` means 100 to 200 inclusive. */
export function parseSeeds(text: string): SeedRange {
  const [, first, last] = /^(\d{1,9})(?:\.\.(\d{1,9}))?$/.exec(text) ?? [];
  const range =
    last === undefined
      ? { from: 1, to: Number(first) + 1 }
      : { from: Number(first), to: Number(last) + 1 };
  if (first === undefined || range.to <= range.from || range.to - range.from > SEEDS_COUNT_MAX)
    throw new EngineError(
      "BAD_OPTION",
      `--seeds ${text}: expected a count, or A..B with A not above B, at most ${SEEDS_COUNT_MAX} seeds`,
    );
  return range;
}

const HASH_DIGITS = 16;

/**
 * Combines the hashes of many seeds, independently of their order and of how many processes ran
 * them.
 */
export function joinHashes(hashes: readonly string[]): string {
  const all = hashes.reduce((joined, hash) => joined ^ BigInt(`0x${hash}`), 0n);
  return all.toString(16).padStart(HASH_DIGITS, "0");
}

/** Runs one seed after the other; `between` is awaited after each, so that a signal can end it. */
export async function runSeeds(
  area: Area,
  range: SeedRange,
  bounds: SeedBounds,
  between: () => Promise<void>,
): Promise<SeedsReport> {
  if (area.runSeed === undefined)
    throw new EngineError("NOT_FOUND", `area ${area.name} has no seed runs`);
  const hashes: string[] = [];
  const marks = new Map<string, number>();
  const broken: SeedReport[] = [];
  let events = 0;
  for (let seed = range.from; seed < range.to; seed++) {
    const report = area.runSeed(seed, bounds);
    events += report.events;
    hashes.push(Bun.SHA256.hash(`${seed} ${report.traceHash}`, "hex").slice(0, HASH_DIGITS));
    for (const [name, count] of report.marks) marks.set(name, (marks.get(name) ?? 0) + count);
    if (report.violation !== null) broken.push(report);
    await between();
  }
  return {
    seeds: range.to - range.from,
    events,
    traceHash: joinHashes(hashes),
    violations: broken.flatMap((report) => violationOf(area, report, bounds)),
    marks: Object.fromEntries([...marks].sort(([a], [b]) => (a < b ? -1 : 1))),
  };
}

/** Where a seed hit a breakpoint: the trace so far, and what is in flight. */
export type SeedStop = {
  readonly at: number;
  readonly nowMs: number;
  readonly trace: readonly string[];
  readonly queue: readonly string[];
};
const STOP_LINES_MAX = 60;

/**
 * Runs a seed until it first hits the breakpoint, given in the syntax of the verb `break`. Null if
 * it never does.
 */
export function runSeedToBreak(
  area: Area,
  seed: number,
  what: string,
  how: SeedOptions = {},
): SeedStop | null {
  if (area.runSeed === undefined)
    throw new EngineError("NOT_FOUND", `area ${area.name} has no seed runs`);
  const words = (parseCalls(`break ${what}`)[0] ?? []).slice(1);
  const known = { marks: area.marks ?? null, conditionNames: [], condition: noCondition };
  let stop: SeedStop | null = null;
  const onWorld = (world: AnyWorld): void => {
    const steps = new StepWatcher(world, DESIGNS);
    const isHit = parseBreakpoint(world, new VerbArgs("break", words), known, steps).watch();
    const { check } = world;
    world.trace.recording = true;
    world.check = () => {
      if (stop !== null || !isHit()) return check?.() ?? null;
      stop = stopOf(world);
      return `break ${what}`; // any reported violation ends the run
    };
  };
  area.runSeed(seed, { ...how, onWorld });
  return stop;
}

/** Runs a seed until it violates an invariant. Returns null if it violates none. */
export function runSeedToViolation(
  area: Area,
  seed: number,
  how: SeedOptions,
): (SeedStop & { readonly violation: string }) | null {
  if (area.runSeed === undefined)
    throw new EngineError("NOT_FOUND", `area ${area.name} has no seed runs`);
  const worlds: AnyWorld[] = [];
  const onWorld = (world: AnyWorld): void => {
    world.trace.recording = true;
    worlds.push(world);
  };
  const { violation } = area.runSeed(seed, { ...how, onWorld });
  const last = worlds.at(-1);
  return violation === null || last === undefined
    ? null
    : { violation: violation.invariant, ...stopOf(last) };
}

const stopOf = (world: AnyWorld): SeedStop => ({
  at: world.eventCount,
  nowMs: world.nowMs,
  trace: world.trace.since(world.trace.position - STOP_LINES_MAX),
  queue: queueLines(world),
});

function noCondition(text: string): never {
  throw new EngineError(
    "BAD_OPTION",
    `--break ${text}: a seed supports only message KIND, mark NAME or commit NODE; conditions need a scenario`,
  );
}

function violationOf(
  area: Area,
  { seed, violation }: SeedReport,
  bounds: SeedBounds,
): SeedsReport["violations"][number][] {
  return violation === null
    ? []
    : [
        {
          seed,
          invariant: violation.invariant,
          at: violation.at,
          reproduce: reproduceCommand(area, seed, bounds),
        },
      ];
}

/** The command that runs this seed again. */
export const reproduceCommand = (area: Area, seed: number, bounds: SeedBounds): string =>
  ["cairn debug sim run --area", area.name, "--seed", seed, ...seedBoundOptions(bounds)].join(" ");

export const seedBoundOptions = ({ nodeCount, eventsMax }: SeedBounds): string[] => [
  ...(nodeCount === undefined ? [] : ["--nodes", String(nodeCount)]),
  ...(eventsMax === undefined ? [] : ["--events", String(eventsMax)]),
];
