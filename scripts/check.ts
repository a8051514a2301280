/**
 * `npm run check`: the short check (CONTRIBUTING.md). It runs `npm test` and the slow files that a change
 * is likeliest to break, except what has passed with the same inputs. It then says what it left out.
 *
 * `--plan` only prints what would run, and `--bail` stops at the first failure. `--all` leaves out
 * nothing of the ci tier. `--since COMMIT` names where the change began, and paths replace git's list
 * of changed files.
 */
import { relative } from "node:path";
import { parseArgs } from "node:util";
import { mutants } from "../test/mutants/all.ts";
import { chosenScenarios, scenarioPaths } from "../test/scenario-paths.ts";
import { SHORT_SHARE } from "../test/sim/samples.ts";
import { baseOf, commitOf, pathsChangedSince } from "./check/change.ts";
import { guardsOf } from "./check/guards.ts";
import { type Inputs, SourceTree, WHOLE_TREE } from "./check/inputs.ts";
import { CheckMemory } from "./check/memory.ts";
import { planFor, scenarioFoldersFor } from "./check/plan.ts";
import { CHECKS } from "./tests/checks.ts";
import { countsText, failuresText, totalOf } from "./tests/report.ts";
import { runAll } from "./tests/run-all.ts";
import type { Outcome } from "./tests/run-file.ts";
import { filesOfTier, kindOf } from "./tests/tiers.ts";
import { recordedTimes, slowestFirst } from "./tests/times.ts";

const ROOT = ".";
const USAGE = "usage: npm run check -- [--plan] [--bail] [--all] [--since COMMIT] [PATH…]";
/** The CPU seconds that are assumed where none are recorded. */
const UNRECORDED_SECONDS = { quick: 2, slow: 30 };
/** A change of these tests runs all their seeds and scenarios. */
const DRAWS_SAMPLES = /^test\/(sim\/(samples|seed-sample)|scenarios\.long\.test)\.ts$/;
/** The left-out files that a run names. `--plan` names all. */
const SHOWN_COUNT = 10;

const { values, positionals } = parseOptions();
const memory = new CheckMemory(ROOT);
const tree = new SourceTree(ROOT);
const head = await commitOf(ROOT, "HEAD");
const base =
  values.since === undefined
    ? await baseOf(ROOT, memory.checkedCommit)
    : ((await commitOf(ROOT, values.since)) ?? refuse(`git knows no commit ${values.since}`));
const paths = await changedPaths();
// The deliberate bugs are chosen by this change too, and not by the commits of the last hours.
if (base !== null) process.env["MUTANTS_SINCE"] = base;

const recorded = recordedTimes();
const checkNames = CHECKS.map(([name]) => name);
const files = filesOfTier("ci");
const change = { paths, guards: guardsOf(mutants, paths) };
const plan = values.all
  ? { chosen: files, leftOut: [] }
  : planFor(tree, files, change, cpuSecondsOf);
// The tests name these variables, so a pass of a part is not remembered as one of the whole.
if (!values.all && !paths.some((path) => DRAWS_SAMPLES.test(path))) {
  const bugNames = new Set(change.guards.map(({ bugName }) => bugName));
  process.env["SHORT_SAMPLE"] = [...bugNames].sort().join();
  process.env["SCENARIO_FOLDERS"] = scenarioFoldersFor(paths)?.join() ?? "";
}

const inputsOf = (job: string): Inputs =>
  checkNames.includes(job) ? WHOLE_TREE : tree.inputsOf(job);
const keyOf = (job: string): string => tree.keyOf(inputsOf(job), process.env);
const isDue = (job: string): boolean => !memory.hasPassed(job, keyOf(job));
const dueFiles = plan.chosen.filter(isDue);
const dueChecks = CHECKS.filter(([name]) => isDue(name));
const due = [...dueFiles, ...dueChecks.map(([name]) => name)];
const leftOut = plan.leftOut.filter(isDue);
const rememberedCount = plan.chosen.length + CHECKS.length - due.length;
let isBuilt = false;

say(`Changed files: ${paths.length}${originText()}.`);
if (values.plan) for (const job of due) say(`run   ${lineOf(job)}`);
say(
  `To run: ${due.length} files and checks, ${estimateText(due.length > 0 ? ["build", ...due] : [])}.`,
);
say(`Remembered: ${rememberedCount}, which have passed with the same inputs.`);
if (values.plan) sayLeftOut(leftOut.length);
else await runDue();

async function runDue(): Promise<void> {
  const outcomes =
    due.length === 0
      ? new Map()
      : await runAll({
          tier: "ci",
          files: values.bail ? dueFiles : slowestFirst(dueFiles, recorded),
          checks: dueChecks,
          isVerbose: false,
          bails: values.bail,
          onOutcome,
        });
  const total = totalOf(outcomes);
  process.stderr.write(failuresText(outcomes));
  sayLeftOut(SHOWN_COUNT);
  const isWholeChange = values.since === undefined && positionals.length === 0;
  if (total.failed > 0) process.exitCode = 1;
  else if (isWholeChange && head !== null) memory.recordCommit(head);
  process.stdout.write(countsText(total));
}

function onOutcome(job: string, outcome: Outcome): void {
  // After a failed build, the tests run an older binary.
  if (job === "build") isBuilt = outcome.failed === 0;
  else if (outcome.failed > 0 || (isBuilt && !tree.wasTouched(inputsOf(job))))
    memory.record(job, keyOf(job), outcome);
}

function sayLeftOut(shownCount: number): void {
  if (leftOut.length > 0) {
    say(
      `Left out: ${leftOut.length} slow files that the change may affect, ${estimateText(leftOut)}.`,
    );
    for (const file of leftOut.slice(0, shownCount)) say(`left  ${lineOf(file)}`);
    if (leftOut.length > shownCount) say("`npm run check -- --plan` names all of them.");
    say("`npm run check -- --all` runs them, and `npm test -- --tier ci PART` runs some.");
  }
  if ("SHORT_SAMPLE" in process.env)
    say("Of the seeds and scenarios, only a part runs. `npm run check -- --all` runs the rest.");
  say("The campaign tier is no part of this check. `.ci/run campaign` runs it.");
}

async function changedPaths(): Promise<string[]> {
  if (positionals.length === 0) return base === null ? tree.paths : pathsChangedSince(ROOT, base);
  return positionals.flatMap((given) => {
    const path = relative(ROOT, given);
    const found = tree.paths.filter((each) => each === path || each.startsWith(`${path}/`));
    return found.length > 0 ? found : refuse(`the tree has no file ${given}`);
  });
}

function originText(): string {
  if (positionals.length > 0) return ", as given";
  return base === null ? ", since git knows no main branch" : `, since ${base.slice(0, 12)}`;
}

function cpuSecondsOf(job: string): number {
  const isQuick = job.endsWith(".test.ts") && kindOf(job) === "";
  return recorded.get(job)?.cpuSeconds ?? UNRECORDED_SECONDS[isQuick ? "quick" : "slow"];
}

/** The share of a file's seeds or scenarios that this check runs. */
function shareOf(job: string): number {
  if (/^test\/sim\/\w+-seeds\./.test(job)) return "SHORT_SAMPLE" in process.env ? SHORT_SHARE : 1;
  return job === "test/scenarios.long.test.ts"
    ? chosenScenarios().length / scenarioPaths().length
    : 1;
}

function cpuSecondsOfAll(jobs: readonly string[]): number {
  return jobs.reduce((sum, job) => sum + shareOf(job) * cpuSecondsOf(job), 0);
}

function estimateText(jobs: readonly string[]): string {
  return `about ${(cpuSecondsOfAll(jobs) / 2 / 60).toFixed(1)} minutes on two cores`;
}

function lineOf(job: string): string {
  return `${cpuSecondsOfAll([job]).toFixed(1).padStart(6)} s CPU  ${job}`;
}

function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

function parseOptions() {
  const flag = { type: "boolean", default: false } as const;
  try {
    const options = { plan: flag, bail: flag, all: flag, since: { type: "string" } } as const;
    return parseArgs({ options, allowPositionals: true });
  } catch (error) {
    return refuse(error instanceof Error ? error.message : String(error));
  }
}

function refuse(why: string): never {
  process.stderr.write(`${why}\n${USAGE}\n`);
  process.exit(2);
}
