/**
 * `cairn debug sim run`: runs scenarios and compares their output with the expected text, or runs seeds
 * of a subsystem and checks every invariant.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { type Area, areaNamed } from "../../engine/debugger/verbs/area.ts";
import { readText, SCENARIO_LIMIT } from "../../engine/os/read-whole.ts";
import { writeNamedFile } from "../../engine/os/write-file.ts";
import type { SeedBounds } from "../../engine/sim/seeds/seed-options.ts";
import { type CommandSpec, command } from "../cli/spec.ts";
import { nullIfAborted } from "../cli/until-aborted.ts";

export const simRun = createSimRunCommand(async () => (await import("../../repl/areas.ts")).areas);

export function createSimRunCommand(load: () => Promise<readonly Area[]>): CommandSpec {
  return command({
    name: "debug sim run",
    finishesUnread: true,
    summary: "Run simulator scenarios, or random seeds that check invariants",
    args: [
      {
        name: "file",
        optional: true,
        many: true,
        description: "scenario files (fixtures/scenarios/AREA/NAME.txt)",
      },
    ],
    options: [
      { name: "rewrite", type: "flag", description: "update the expected output in the files" },
      {
        name: "exact",
        type: "flag",
        description: "fail a scenario also if only the wording of its output differs",
      },
      {
        name: "break",
        type: "string",
        value: "WHAT",
        description:
          "stop a scenario or one seed at `message KIND b→c`, `mark NAME` or `commit NODE key=KEY`; a scenario can also stop at a condition",
      },
      { name: "seed", type: "count", value: "N", description: "run this one seed" },
      {
        name: "seeds",
        type: "string",
        value: "N|A..B",
        description: "run the seeds 1 to N, or A to B",
      },
      {
        name: "area",
        type: "string",
        value: "AREA",
        default: "merge",
        description: "the subsystem whose seeds to run",
      },
      {
        name: "shrink",
        type: "flag",
        description:
          "reduce a failing seed to the fewest actions that still break the same invariant",
      },
      {
        name: "deeds",
        type: "string",
        value: "LIST",
        description: "replay only these actions of --seed (the list printed by --shrink)",
      },
      {
        name: "mutants",
        type: "flag",
        description: "refused: deliberate bugs are in the source tree only (`npm run mutants`)",
      },
      {
        name: "nodes",
        type: "count",
        value: "N",
        description: "number of nodes in each seed (default: 3 or 5, chosen by the seed)",
      },
      {
        name: "events",
        type: "count",
        value: "N",
        description: "events per seed before the faults stop",
      },
    ],
    errors: ["DIFFERENCES", "VIOLATION", "PARSE", "NOT_FOUND", "BAD_OPTION"],
    examples: [
      "cairn debug sim run fixtures/scenarios/merge/three-in-sequence.txt",
      "cairn debug sim run --area merge --seeds 200 --json",
      "cairn debug sim run --seed 7 --events 3000",
      "cairn debug sim run fixtures/scenarios/sync/last-chunk.txt --break 'message sync.chunk b→c'",
    ],
    async run(ctx) {
      const {
        seed,
        seeds,
        area,
        nodes,
        events,
        rewrite,
        exact,
        mutants,
        break: stop,
        shrink: isShrunk,
        deeds,
      } = ctx.options;
      const files = ctx.args.file;
      const areas = await load();
      if (mutants) {
        const { name } = areaNamed(files[0] ?? area, areas);
        throw new EngineError(
          "USAGE",
          `debug sim run --mutants: the binary has no deliberate bugs; \`npm run mutants\` in a source tree runs those of ${name} and the other areas`,
        );
      }
      if ([files.length > 0, seed !== undefined, seeds !== undefined].filter(Boolean).length !== 1)
        throw new EngineError(
          "USAGE",
          "sim run: pass exactly one of scenario files, --seed and --seeds",
        );
      const bounds = { nodeCount: nodes, eventsMax: events };
      if (nodes !== undefined) mustTakeNodes(areaNamed(area, areas), nodes);
      if (isShrunk || deeds !== undefined) {
        if (
          seed === undefined ||
          stop !== undefined ||
          rewrite ||
          (isShrunk && deeds !== undefined)
        )
          throw new EngineError(
            "USAGE",
            "sim run: --shrink and --deeds need one --seed, and cannot be combined with other modes",
          );
        if (deeds === undefined)
          await nullIfAborted(
            shrink(ctx, { area: areaNamed(area, areas), seed, ...bounds }),
            ctx.signal,
          );
        else await playActions(ctx, { area: areaNamed(area, areas), seed, ...bounds, deeds });
      } else if (stop !== undefined) {
        const [file] = files;
        if (rewrite || seeds !== undefined || files.length > 1)
          throw new EngineError(
            "USAGE",
            "sim run --break: needs one scenario or one --seed, and cannot be combined with --rewrite",
          );
        if (file !== undefined) await playToBreak(ctx, { areas, file, what: stop });
        else
          await seedToStop(ctx, {
            area: areaNamed(area, areas),
            seed: seed ?? 0,
            bounds,
            what: stop,
          });
      } else if (files.length > 0) {
        for (const file of files)
          if (!(await runScenario(ctx, { areas, file, rewrite, exact }))) ctx.exitWith(8);
      } else if (
        !(await runRange(ctx, {
          area: areaNamed(area, areas),
          bounds,
          seeds: seed === undefined ? (seeds ?? "") : `${seed}..${seed}`,
        }))
      )
        ctx.exitWith(8);
    },
  });
}

function mustTakeNodes({ name, nodeCounts }: Area, count: number): void {
  if (nodeCounts === undefined)
    throw new EngineError(
      "BAD_OPTION",
      `--nodes ${count}: seeds of area ${name} choose their own nodes and roles`,
    );
  const { min, max } = nodeCounts;
  if (count < min || count > max)
    throw new EngineError(
      "BAD_OPTION",
      `--nodes ${count}: expected ${min} to ${max} in area ${name}`,
    );
}

type Answering = {
  answer(value: object, text: string): Promise<void>;
  logLine(text: string): void;
  exitWith(status: number): void;
  readonly signal: AbortSignal;
};

/** Yields to the event loop, so that signals are handled between seeds. */
const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

const readScenario = (file: string): Promise<string> =>
  readText(file, SCENARIO_LIMIT).catch((cause: unknown) => {
    if (cause instanceof EngineError) throw cause;
    throw new EngineError("NOT_FOUND", `cannot read scenario ${file}`, { cause });
  });

async function playToBreak(
  ctx: Answering,
  { areas, file, what }: { areas: readonly Area[]; file: string; what: string },
): Promise<void> {
  const { runToBreak } = await import("../../engine/debugger/scenario/script.ts");
  const transcript = runToBreak(await readScenario(file), areas, what);
  if (transcript === null)
    throw new EngineError(
      "NOT_FOUND",
      `${file}: the scenario never reaches the breakpoint ${what}`,
    );
  await ctx.answer(
    { event: "break", file, break: what, transcript: transcript.trimEnd().split("\n") },
    transcript,
  );
}

type SeedToStop = {
  readonly area: Area;
  readonly seed: number;
  readonly bounds: SeedBounds;
  readonly what: string;
};

async function seedToStop(ctx: Answering, { area, seed, bounds, what }: SeedToStop): Promise<void> {
  const { runSeedToBreak } = await import("../../engine/debugger/seeds/seeds.ts");
  const stop = runSeedToBreak(area, seed, what, bounds);
  if (stop === null)
    throw new EngineError(
      "NOT_FOUND",
      `${area.name} seed ${seed} never reaches the breakpoint ${what}`,
    );
  const { at, nowMs, trace, queue } = stop;
  const head = `${area.name} seed ${seed}: break ${what} at event ${at}, ${nowMs} ms`;
  await ctx.answer(
    { event: "break", area: area.name, seed, break: what, ...stop },
    [...trace, head, ...queue].join("\n"),
  );
}

type SeedRun = SeedBounds & { readonly area: Area; readonly seed: number };

async function shrink(ctx: Answering, { area, ...wanted }: SeedRun): Promise<void> {
  const { printActions, shrinkSeed } = await import("../../engine/debugger/seeds/shrink.ts");
  const { reproduceCommand } = await import("../../engine/debugger/seeds/seeds.ts");
  const between = async (left: number, tries: number): Promise<void> => {
    ctx.logLine(`${left} actions, ${tries} tries`);
    await turn();
    ctx.signal.throwIfAborted();
  };
  const shrunk = await shrinkSeed(area, wanted, between);
  if (shrunk === null)
    throw new EngineError("NOT_FOUND", `${area.name} seed ${wanted.seed} breaks no invariant`);
  const { actionCount: deedCount, actions: deeds, ...rest } = shrunk; // the released JSON keys
  const { invariant, at, tries } = rest;
  const reproduce = `${reproduceCommand(area, wanted.seed, wanted)} --deeds ${printActions(deeds)}`;
  const text = `seed ${wanted.seed}: ${invariant}\n  ${deeds.length} of ${deedCount} actions are left after ${tries} tries; it breaks at event ${at.shrunk}, before at ${at.whole}\n  ${reproduce}`;
  await ctx.answer(
    { event: "shrunk", area: area.name, ...rest, deedCount, deeds, reproduce },
    rest.lines ? [text, "These lines repeat it in `cairn repl`:", ...rest.lines].join("\n") : text,
  );
  ctx.exitWith(8);
}

async function playActions(
  ctx: Answering,
  { area, deeds, ...wanted }: SeedRun & { readonly deeds: string },
): Promise<void> {
  const { replayToViolation, parseActions } = await import("../../engine/debugger/seeds/shrink.ts");
  const { seed } = wanted;
  const stop = replayToViolation(area, wanted, parseActions(deeds));
  if (stop === null) {
    await ctx.answer(
      { event: "deeds", area: area.name, seed, violation: null },
      `${area.name} seed ${seed} with the actions ${deeds}: no violation`,
    );
    return;
  }
  const { violation, at, nowMs, trace, queue } = stop;
  const head = `${area.name} seed ${seed}: ${violation} at event ${at}, ${nowMs} ms`;
  await ctx.answer(
    { event: "deeds", area: area.name, seed, ...stop },
    [...trace, head, ...queue].join("\n"),
  );
  ctx.exitWith(8);
}

/** Matches the start of a scenario: comments and empty lines, then the `world` verb. */
const SCENARIO = /^(?:[ \t]*(?:#.*)?\r?\n)*[ \t]*world\b/;

const REWORDED =
  "These steps differ only in wording. --rewrite records it, and --exact fails for it.";

type ScenarioRun = {
  readonly areas: readonly Area[];
  readonly file: string;
  readonly rewrite: boolean;
  readonly exact: boolean;
};

/** Runs a scenario. Returns true if the output matched its file, or the file was rewritten. */
async function runScenario(
  ctx: Answering,
  { areas, file, rewrite, exact }: ScenarioRun,
): Promise<boolean> {
  const { checkScript } = await import("../../engine/debugger/scenario/script.ts");
  const text = await readScenario(file);
  if (rewrite && !SCENARIO.test(text))
    throw new EngineError(
      "USAGE",
      `${file} is not a scenario and was left unchanged: a scenario starts with \`world\``,
    );
  const comparison = exact || rewrite ? "text" : "answers";
  const { transcript, differences, rewordings } = checkScript(file, text, areas, comparison);
  if (rewrite && transcript !== text) await writeNamedFile(file, transcript);
  const isSame = differences.length === 0;
  const isReworded = rewordings.length > 0;
  const outcome = isSame ? "same" : rewrite ? "rewritten" : "different";
  await ctx.answer(
    { event: "story", file, outcome, differences, ...(isReworded ? { rewordings } : {}) },
    [`${file}: ${outcome}`, ...differences, ...(isReworded ? [REWORDED, ...rewordings] : [])].join(
      "\n",
    ),
  );
  return isSame || rewrite;
}

/** Seeds between two progress lines. */
const PROGRESS_SEEDS = 25;

async function runRange(
  ctx: Answering,
  { area, seeds, bounds }: { area: Area; seeds: string; bounds: SeedBounds },
): Promise<boolean> {
  const { parseSeeds, runSeeds } = await import("../../engine/debugger/seeds/seeds.ts");
  const { runSeedJobs, runsSeedsInProcess, reportSeedDone } = await import("./jobs.ts");
  const startedMs = performance.now();
  const range = parseSeeds(seeds);
  const count = range.to - range.from;
  const progress = (done: number): void => {
    if (done % PROGRESS_SEEDS === 0 || done === count) ctx.logLine(`${done} of ${count} seeds`);
  };
  const between = (): Promise<void> => {
    reportSeedDone();
    return turn();
  };
  const report = runsSeedsInProcess(range)
    ? await runSeeds(area, range, bounds, between)
    : await nullIfAborted(
        runSeedJobs(range, { area: area.name, bounds, signal: ctx.signal }, progress),
        ctx.signal,
      );
  if (report === null) return true;
  const eventsPerSecond = Math.round(
    (report.events / Math.max(1, performance.now() - startedMs)) * 1_000,
  );
  const { violations, traceHash } = report;
  const broken = violations.map(
    ({ seed, invariant, at, reproduce }) =>
      `seed ${seed}: ${invariant} (event ${at})\n  ${reproduce}`,
  );
  const summary = `${area.name}: ${report.seeds} seeds, ${report.events} events, ${eventsPerSecond}/s, ${violations.length} violations, trace ${traceHash}`;
  const line = {
    event: "sim",
    area: area.name,
    seeds: report.seeds,
    events: report.events,
    eventsPerSecond,
    traceHash,
    violations,
    marks: report.marks,
  };
  await ctx.answer(line, [summary, ...broken].join("\n"));
  return violations.length === 0;
}
