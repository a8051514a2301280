/**
 * The verbs `run`, `continue` and `trace`: when a run stops, which lines it prints, and the outcome
 * that it ends with.
 */
import { formatDuration } from "../../base/units.ts";
import { reportError } from "../../sim/world/error-line.ts";
import { foldRepeats, routineCounts, routineNounOf, shapeOf } from "../../sim/world/fold.ts";
import { type RunEnd, runFor, runUntil } from "../../sim/world/steer.ts";
import { isNeverHidden, type LineFilter } from "../../sim/world/trace.ts";
import { breakLine, noteLine } from "../grammar/grammar.ts";
import type { VerbArgs } from "../grammar/words.ts";
import { causalMessages, MESSAGE_LINE } from "../inspect/why.ts";
import { MESSAGES } from "../topics/messages.ts";
import type { Verb } from "../verbs/area.ts";
import { isTimer, PERIODIC_TIMER } from "../verbs/cause-of.ts";
import type { ScenarioSim } from "../verbs/verbs.ts";

/** A bare `run` waits this long for an answer, which is longer than any timeout of a request. */
const ANSWER_MS_MAX = 60_000;
/** A bare `run` ends after this long without a new kind of event. It outlasts the 30 s of a trim hold. */
const QUIET_MS = 35_000;
/** A timer that is due at the same time as this long after the last new event is not routine. */
const SETTLED_MS = 1_000;
const TIMERS_NAMED_MAX = 3;
/** Without `show=`, messages are printed only if the answer then has at most this many lines. */
const SCREEN_LINES = 20;

const MARK = / \[([\w-]+)\.([\w-]+)\]$/;
/** Matches the marks of late messages and of undecided elections, which only `show=` prints. */
const ROUTINE_MARK =
  /\.late-[\w-]+\]$|\[paxos\.(unheard|stranger|rank|quiet|epoch|synchronizing)\]$/;
const ORDINARY = /^(late-|unheard$)/;

export const runVerbs: readonly Verb<ScenarioSim>[] = [
  {
    name: "run",
    usages: ["[50ms] [until=COND] [show=all|marks|none|WHAT,…]"],
    example: "run 50ms until=signed(100)",
    summary:
      "advance time: for a duration, until a condition, a step or a mark, or else until a breakpoint, until the started requests are answered, or until only routine traffic is left; it folds what repeats; show=all prints everything, and show=sync,sync.chunk,commits selects marks, messages and commits",
    run,
  },
  {
    name: "continue",
    usages: ["[50ms] [until=COND] [show=all|marks|none|WHAT,…]"],
    example: "continue 50ms",
    summary: "go on after a breakpoint; the same as `run`",
    run,
  },
  {
    name: "trace",
    usages: ["on", "off"],
    example: "trace on",
    summary: "print every message, timer and flush, or only actions and marks",
    run({ world }, words) {
      const isOn = words.either("on", "off");
      words.done();
      world.trace.isVerbose = isOn;
      return [isOn ? "every message is shown" : "actions and marks are shown"];
    },
  },
];

function run(sim: ScenarioSim, words: VerbArgs): readonly string[] {
  const { world, open, breaks } = sim;
  const forMs = words.duration();
  const isSpaced = words.peekAll().length === 2 && words.flag("until");
  const until = isSpaced ? words.text("condition") : words.key("until");
  const chosen = words.key("show") ?? (world.trace.isVerbose ? "all" : null);
  words.done();
  const isOpenEnded = forMs === null && until === null;
  const isBare = isOpenEnded && breaks.byNumber.size === 0;
  const awaitsAnswer = isBare && open.isWaiting();
  const awaitsQuiet = isBare && !awaitsAnswer && open.isRestless;
  const isMet = until === null ? () => awaitsAnswer && !open.isWaiting() : open.condition(until);

  const beforeMs = world.nowMs;
  using output = followOutput(sim, chosen, awaitsAnswer);
  using news = followNews(sim, awaitsQuiet);
  const watched = breaks.watch();
  let met: readonly string[] = [];
  const stops = (): boolean => {
    met = watched();
    return met.length > 0 || isMet() || news.isOver();
  };
  const limitMs = awaitsAnswer && open.isRestless ? ANSWER_MS_MAX : forMs;
  const end: RunEnd = limitMs === null ? runUntil(world, stops) : runFor(world, limitMs, stops);

  const lines = output.lines();
  const took = spanText(world.nowMs - beforeMs);
  const timedOut = (text: string): string[] => [...lines, reportError(world, "TIMEOUT", text)];
  const endsWith = (...outcome: string[]): string[] =>
    chosen === null ? [...lines, ...outcome] : lines;
  if (met.length > 0) return [...lines, ...met.map(breakLine)];
  if (awaitsAnswer && end === "time") return timedOut(`no answer in ${ANSWER_MS_MAX} ms`);
  // The answer to a request is the outcome.
  if (until === "ANSWERED" && isMet()) return lines;
  if (awaitsAnswer && isMet()) {
    if (chosen === null) lines.splice(-1, 0, ...open.answerNotes(beforeMs).map(noteLine));
    return endsWith(
      `stopped at the answer, after ${took}; another \`run\` lets the cluster settle`,
    );
  }
  if (until !== null && isMet())
    return chosen === "none" ? lines : [...lines, `${until} holds after ${took}`];
  const timers = end === "met" ? news.pendingTimers() : [];
  const why = {
    bound: `still busy after ${world.nowMs - beforeMs} ms of virtual time`,
    time: until === null ? `ran for ${took}` : `${forMs} ms have passed`,
    quiet: "nothing is left to happen",
    met: `${timers.length > 0 ? "" : "only routine traffic is left: "}nothing new has happened for ${formatDuration(QUIET_MS)}`,
  }[end];
  if (until !== null) return timedOut(`${until} does not hold: ${why}`);
  const missesBreak = isOpenEnded && !isBare;
  if (end === "bound" && !(missesBreak && open.isRestless)) return timedOut(why);
  if (!isOpenEnded) return endsWith(why);
  const stopped = `stopped after ${took}, since ${end === "bound" ? "no breakpoint was reached" : why}`;
  const notes = timers.slice(0, TIMERS_NAMED_MAX).map(({ owner, timer, atMs }) => {
    const seconds = Math.ceil((atMs - world.nowMs) / 1_000);
    return noteLine(`${owner}'s timer ${timer} is still to come; \`run ${seconds}s\` reaches it`);
  });
  return [...lines, stopped, ...notes, ...(chosen === null ? statusOf(sim) : [])];
}

/** A span of virtual time, to a tenth of a second if it is long. */
const spanText = (ms: number): string =>
  ms < 1_000 || ms % 1_000 === 0 ? formatDuration(ms) : `${(ms / 1_000).toFixed(1)}s`;

/** The main lines of `status`, without the failure that it reports in an unhealthy cluster. */
function statusOf({ world, open }: ScenarioSim): readonly string[] {
  const { failure } = world.trace;
  const lines = open.status().filter((line) => !line.startsWith(" "));
  world.trace.failure = failure;
  return lines;
}

type Timers = ReturnType<ScenarioSim["world"]["timers"]>;

type News = Disposable & {
  isOver(): boolean;
  /** The timers that have neither fired nor been set again since the last new event, earliest first. */
  pendingTimers(): Timers;
};

/** Watches for kinds of event that this run has not seen yet. */
function followNews({ world }: ScenarioSim, isOn: boolean): News {
  const seen = new Set<string>();
  let newsAtMs = world.nowMs;
  let settled: Timers | null = null;
  const follower = world.trace.follow((line) => {
    if (isOn && seen.size < seen.add(shapeOf(line)).size) [newsAtMs, settled] = [world.nowMs, null];
    return false;
  });
  return {
    ...follower,
    isOver() {
      if (isOn && world.nowMs - newsAtMs >= SETTLED_MS) settled ??= world.timers();
      return isOn && world.nowMs - newsAtMs >= QUIET_MS;
    },
    pendingTimers: () =>
      world
        .timers()
        .filter(({ timer, atMs }) => atMs > world.nowMs && !PERIODIC_TIMER.test(timer))
        .filter((each) => settled?.some((old) => Bun.deepEquals(old, each)))
        .sort((a, b) => a.atMs - b.atMs),
  };
}

/** Collects what a run prints. `chosen` is the value of `show=`, or null for the area's own choice. */
function followOutput(
  { world: { trace }, open }: ScenarioSim,
  chosen: string | null,
  awaitsAnswer: boolean,
): Disposable & { lines(): string[] } {
  const { causes, position } = trace;
  const firstEvent = causes.last + 1;
  const show = chosen ?? (open.show === "all" ? "marks" : open.show);
  const isWanted = isShown(show);
  /** The lines to print, by event number. */
  const shown = new Map<number, string>();
  const follower = trace.follow((line, kind) => {
    if (!isWanted(line, kind) || (chosen === null && ROUTINE_MARK.test(line))) return false;
    shown.set(causes.last, line);
    if (chosen === null && kind === "answer")
      for (const { number, text } of causalMessages(causes, causes.last, firstEvent))
        shown.set(number, explained(text));
    return false;
  });
  const lines = (): string[] => {
    if (chosen === "all") return trace.since(position);
    const wanted = [...shown].sort(([left], [right]) => left - right).map(([, line]) => line);
    const hasMessages = chosen === null && open.show === "all" && !awaitsAnswer;
    return hasMessages ? withMessages(trace.since(position), wanted) : foldRepeats(wanted, true);
  };
  return { ...follower, lines };
}

/** Says what a message is for, in place of its fields. Only the content of a proposal stays. */
function explained(line: string): string {
  const [, route = "", kind = ""] = /^(\S+ → \S+ +)(\S+)/.exec(line) ?? [];
  const sentence = MESSAGES[kind];
  if (sentence === undefined) return line;
  const [batch = ""] = / batch=(".*"|\S+)/.exec(line) ?? [];
  return `${route}${sentence.replace(/^./, (first) => first.toLowerCase()).slice(0, -1)} [${kind}${batch}]`;
}

/** Every event but timers and routine messages if that fits a screen, and otherwise the marks. A last line counts the rest. */
function withMessages(all: readonly string[], marks: readonly string[]): string[] {
  const events = all.filter((text) => routineNounOf(text) === null && !isTimer({ text }));
  const folded = foldRepeats(events);
  const fits = folded.length <= SCREEN_LINES;
  const others = fits ? [] : [`${events.length - marks.length} other events`];
  const hidden = [...routineCounts(all), ...others];
  return [
    ...(fits ? folded : foldRepeats(marks)),
    ...(hidden.length === 0 ? [] : [`not shown without show=all: ${hidden.join(", ")}`]),
  ];
}

/**
 * The filter for `show=` other than `all`: `none`, `marks`, or a list. A list may hold areas of
 * marks (without the routine ones for late messages), names of marks, kinds of messages, and
 * `commits`. Crashes and halts are always shown, except with `none`.
 */
function isShown(show: string): LineFilter {
  if (show === "all" || show === "none") return () => false;
  if (show === "marks") return (line, kind) => MARK.test(line) || isNeverHidden(kind);
  const wanted = new Set(show.split(","));
  return (line, kind) => {
    if (isNeverHidden(kind)) return true;
    const [, area = "", name = ""] = MARK.exec(line) ?? [];
    if ((wanted.has(area) && !ORDINARY.test(name)) || wanted.has(`${area}.${name}`)) return true;
    return (
      wanted.has(MESSAGE_LINE.exec(line)?.[1] ?? "") || (wanted.has("commits") && kind === "commit")
    );
  };
}
