/**
 * The verb `why not` of a session: which guard keeps a condition false, and what would make it true
 * (docs/reference/repl.md).
 */
import { nodesAre } from "../../base/backlog.ts";
import { EngineError } from "../../base/errors.ts";
import { roundedDuration } from "../../base/text.ts";
import { formatDuration } from "../../base/units.ts";
import { wordTable } from "../../base/usual-words.ts";
import { printCalls, type VerbCall } from "../grammar/grammar.ts";
import type { VerbInfo } from "../grammar/verb-info.ts";
import { didYouMean, VerbArgs } from "../grammar/words.ts";
import { Player } from "../search/player.ts";
import { Rewinder } from "../search/rewinder.ts";
import { Search } from "../search/search.ts";
import type { ShouldStop, VerbOutcome } from "../stage/stage.ts";
import type { Timeline } from "../stage/timeline.ts";
import type { RunningSim } from "../verbs/area.ts";
import { backlogLines } from "../waiting/backlog.ts";
import { explainOwnWork, explanationLine, waitingLines } from "../waiting/explain.ts";
import { Forecast, type Outcome, repairLines, TRY_MS } from "./forecast.ts";

export const whyNotVerb: VerbInfo = {
  name: "why not",
  usages: ["JOB [NAME]", "COND"],
  example: "why not broken",
  summary:
    "say which guard keeps a job from being done, or a condition of `run until=` false, and when time alone makes it true, or else which lines do; the jobs are repaired, converted, balanced, collected, resynced, synced, trimmed and signed, and the world stays as it is",
  isReading: true,
};

/** The conditions that jobs stand for, besides those that have the job's name. */
const JOBS = wordTable({
  "repair, rebuilt": ["REPAIRED"],
  "conversion, coded": ["CONVERTED"],
  "rebalancing, rebalanced, moved": ["BALANCED"],
  "trim, trimming": ["TRIMMED"],
  "collection, gc, garbage, deleted, freed": ["COLLECTED"],
  "resync, resynced, clean": ["WHOLE"],
  "sync, joined": ["SYNCED"],
  signing: ["SIGNED"],
  "cleanup, flattened": ["MERGED"],
  takeover: ["SERVING"],
});

const GUARD_LINES_MAX = 12;
/** After this long a wait, lines that are quicker are worth naming too. */
const LONG_MS = 2 * TRY_MS;
const SEARCH_LIMITS = { faultCount: 2, depth: 8, stateCount: 30_000 };
const SEARCH_WAIT_MS = 5_000;

export function answerWhyNot(
  { stage, done }: Timeline,
  call: VerbCall,
  shouldStop: ShouldStop,
): Pick<VerbOutcome, "answer" | "failure"> {
  const { world, open } = stage.sim;
  const condition = conditionIn(new VerbArgs("why not", call), open);
  if (open.condition(condition)()) return { answer: [`${condition} holds already`], failure: null };
  const { facts, owed, remedies, isJob } = open.explain(condition);
  const full = world.nodeIds().filter((id) => world.diskFaults(id).full);
  const guards = [
    ...facts,
    ...(full.length === 0 ? [] : [nodesAre(full, "out of disk space")]),
    ...backlogLines(world, owed),
    ...explainOwnWork(world).map(explanationLine),
    ...(isJob ? [] : waitingLines(world, null)),
  ];
  const hidden = guards.splice(GUARD_LINES_MAX);
  const head = [
    `${condition} does not hold:`,
    ...guards.map((line) => `  ${line}`),
    ...(hidden.length === 0 ? [] : [`  … ${hidden.length} more; \`waiting\` has them`]),
  ];

  const rewinder = new Rewinder(stage.area, done);
  const forecast = new Forecast(rewinder, condition, shouldStop);
  const waited = forecast.byItself();
  const isSoon = waited.isReached && waited.afterMs <= LONG_MS;
  const helped = isSoon ? null : forecast.withLines(repairLines(stage.sim), remedies);
  const searches = !isJob && !waited.isReached && helped === null && !forecast.isInterrupted;
  const lines = helped
    ? linesOf(helped, condition)
    : searches
      ? searchFor(rewinder, condition, shouldStop)
      : null;
  if (forecast.isInterrupted) return { answer: [...head, "interrupted"], failure: null };
  return { answer: [...head, ...verdictLines(condition, waited, lines)], failure: null };
}

function verdictLines(
  condition: string,
  waited: Outcome,
  lines: readonly string[] | null,
): string[] {
  const typed = (all: readonly string[]): string[] => all.map((line) => `  ${line}`);
  const span = waited.afterMs < 1_000 ? `${waited.afterMs} ms` : roundedDuration(waited.afterMs);
  if (waited.isReached)
    return [
      `if nothing else happens, it holds in ${span}:`,
      ...typed(linesOf(waited, condition)),
      ...(lines === null ? [] : ["this is quicker:", ...typed(lines)]),
    ];
  const useless = `time alone does not help: it is still false after ${span}`;
  return lines === null
    ? [useless, `no lines were found that help; \`search ${condition}\` tries more`]
    : [`${useless}; this does:`, ...typed(lines)];
}

/** The lines of an outcome, and the `run` that follows them. Its limit leaves a margin of a second. */
function linesOf({ lines, afterMs, isAtOnce }: Outcome, condition: string): string[] {
  if (isAtOnce === true) return [...lines];
  const unitMs = afterMs > LONG_MS ? 60_000 : 1_000;
  const limit = formatDuration(Math.ceil((afterMs + 1_000) / unitMs) * unitMs);
  return [...lines, `run ${limit} ${printCalls([[{ key: "until", value: condition }]])}`];
}

function searchFor(
  rewinder: Rewinder,
  condition: string,
  shouldStop: ShouldStop,
): readonly string[] | null {
  const player = new Player(rewinder, condition, SEARCH_WAIT_MS);
  const search = new Search(player, SEARCH_LIMITS, shouldStop);
  search.run();
  return search.found?.lines ?? null;
}

/** Reads `repaired x`, `REPAIRED(x)` or `until=REPAIRED(x)`, and returns the condition as `run` takes it. */
function conditionIn(words: VerbArgs, open: RunningSim): string {
  const typed = words.key("until") ?? words.text("job or condition");
  const [, word = typed, given] = /^([^(]+)\((.*)\)$/s.exec(typed) ?? [];
  const argument = given ?? words.rest().join(",");
  words.done();
  const names = open.conditionNames;
  const known = [...(JOBS.get(word) ?? []), word.toUpperCase(), word, word.toLowerCase()].filter(
    (each) => names.includes(each),
  );
  // `signed 5` is about a size, and a bare `signed` about every entry.
  const name = argument === "" ? known[0] : known.at(-1);
  const condition = `${name ?? word}${argument === "" ? "" : `(${argument})`}`;
  try {
    open.condition(condition);
  } catch (error) {
    if (name !== undefined || word === "step" || !(error instanceof EngineError)) throw error;
    const jobs = [...JOBS].flatMap(([job, [each = ""]]) => (names.includes(each) ? job : []));
    const near = didYouMean(word, [...names.map((each) => each.toLowerCase()), ...jobs]);
    throw words.refuse(`${word} is no job or condition here${near || `: ${names.join(", ")}`}`);
  }
  return condition;
}
