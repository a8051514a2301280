/**
 * The verb `search` of a session: its arguments, and what it says of the result.
 */
import { pluralized } from "../../base/text.ts";
import { formatDuration } from "../../base/units.ts";
import type { VerbCall } from "../grammar/grammar.ts";
import type { VerbInfo } from "../grammar/verb-info.ts";
import { VerbArgs } from "../grammar/words.ts";
import type { ShouldStop, VerbOutcome } from "../stage/stage.ts";
import type { Timeline } from "../stage/timeline.ts";
import { movesIn } from "./moves.ts";
import { Player } from "./player.ts";
import { Rewinder } from "./rewinder.ts";
import { Search } from "./search.ts";

export const searchVerb: VerbInfo = {
  name: "search",
  usages: ["COND [faults=2] [depth=8] [wait=3s] [states=300000]"],
  example: "search broken depth=1",
  summary:
    "print the fewest lines that lead to a condition of `run until=`, or with `broken` to a broken invariant; it tries requests, steps, waits, orders of messages and faults, up to `depth` lines and `faults` faults, and lets `wait` pass after each try; it ends after that many `states`, and the world stays as it is",
  isReading: true,
};

const DEPTH_MAX = 30;
const WAIT_MS_MIN = 100;
const WAIT_MS_MAX = 600_000;

export function answerSearch(
  timeline: Timeline,
  call: VerbCall,
  shouldStop: ShouldStop,
): Pick<VerbOutcome, "answer" | "failure"> {
  const words = new VerbArgs("search", call);
  const condition = words.key("until") ?? words.text("condition");
  const limits = {
    faultCount: words.count("faults", 2),
    depth: words.count("depth", 8, DEPTH_MAX),
    stateCount: words.count("states", 300_000),
  };
  const waitMs = words.ms("wait", 3_000);
  words.done();
  if (waitMs < WAIT_MS_MIN || waitMs > WAIT_MS_MAX)
    throw words.refuse(
      `wait: expected ${formatDuration(WAIT_MS_MIN)} to ${formatDuration(WAIT_MS_MAX)}`,
    );
  const { stage, done } = timeline;
  if (stage.open.condition(condition)())
    return { answer: [`${condition} holds already`], failure: null };

  const search = new Search(
    new Player(new Rewinder(stage.area, done), condition, waitMs),
    limits,
    shouldStop,
  );
  search.run();
  const { found, player, isInterrupted, isComplete } = search;
  const effort = `${pluralized(player.stateCount, "state")} in ${pluralized(player.planCount, "run")}`;
  const covered = coverageText(search, waitMs);
  if (found !== null) {
    const claim = isInterrupted
      ? "interrupted before a shorter way was ruled out"
      : isComplete
        ? "no shorter way was found among all that `search` can type"
        : `no line can be left out; ${covered}`;
    const lines = found.lines.map((line) => `  ${line}`);
    return {
      answer: [`these lines reach ${condition}:`, ...lines, `${claim}; tried ${effort}`],
      failure: null,
    };
  }
  const end = isInterrupted
    ? "interrupted"
    : isComplete
      ? "ended"
      : `ended at the limit states=${limits.stateCount}`;
  const message = `${condition} was not reached; the search ${isInterrupted ? "was " : ""}${end}, after ${effort}`;
  const work = movesIn(stage.sim, 1).filter(({ kind }) => kind === "work");
  return {
    answer: [
      message,
      isComplete || search.coveredDepth < 0
        ? covered
        : `${covered}, and some ways of up to ${pluralized(limits.depth, "line")}`,
      `its requests and steps: ${work.map(({ line }) => line).join("; ") || "none"}`,
      "its other lines: run, deliver, delay, start, resume, heal, release; as faults: crash, reboot, partition, hold, drop",
    ],
    failure: isInterrupted ? null : { code: isComplete ? "NOT_FOUND" : "TIMEOUT", message },
  };
}

function coverageText({ coveredDepth, limits }: Search, waitMs: number): string {
  if (coveredDepth < 0) return "it has not finished any way";
  if (coveredDepth === 0) return `it tried waiting for ${formatDuration(waitMs)}`;
  const lines = pluralized(coveredDepth, "line");
  return `it tried every way of up to ${lines} with at most ${pluralized(limits.faultCount, "fault")}, each followed by ${formatDuration(waitMs)}`;
}
