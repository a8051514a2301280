/**
 * Runs a session again in a new world, without some of its faults, and notes how each request ends.
 */
import { isNoteLine, printCalls, type VerbCall } from "../grammar/grammar.ts";
import type { History, OtherWorld } from "../verbs/session-access.ts";
import { type Fault, isRequest } from "./faults.ts";

export type RequestOutcome = {
  readonly command: string;
  /** What its client was told so far. */
  readonly lines: string[];
  /** How many of its parts have no answer yet. */
  openCount: number;
  /** How long it took, and at which event it ended. */
  tookMs: number;
  endedAt: number;
};

export type Rerun = {
  readonly stage: OtherWorld;
  /** The session's commands, with every fault. */
  readonly commands: readonly VerbCall[];
  /** The number of the last event of each command, and how many steps of the simulator it took. */
  readonly ends: readonly number[];
  readonly stepCounts: readonly number[];
  /** The requests, by the index of their command. */
  readonly requests: ReadonlyMap<number, RequestOutcome>;
};

/**
 * Without a fault, a command may wait for something that never comes. It is stopped once it has taken
 * this many steps more than twice its own.
 */
const EXTRA_STEPS_MAX = 10_000;
/** Matches a line that reports an event or another request, even if it was folded or shortened. */
const EVENT_LINE = /^client\b| \[[\w-]+\.[\w-]+\]/;

/** The lines with which a command ends after all the events that it prints. */
function ownLines(answer: readonly string[], traced: readonly string[]): string[] {
  const events = new Set(traced);
  const last = answer.findLastIndex((line) => events.has(line) || EVENT_LINE.test(line));
  return answer.slice(last + 1).filter((line) => !isNoteLine(line));
}

/** `actual` is the run with every fault, once that is known. Returns null if interrupted. */
export function rerun(
  history: History,
  omitted: readonly Fault[],
  actual: Rerun | null,
): Rerun | null {
  const commands = history.commands();
  const [worldLine, ...calls] = commands.map((call, at): VerbCall | null => {
    const fault = omitted.find((each) => each.at === at);
    return fault === undefined ? call : fault.instead;
  });
  const stage = history.open(worldLine ?? []);
  const { world } = stage.sim;
  const { trace } = world;
  const [ends, stepCounts] = [[trace.causes.last], [0]];
  const requests = new Map<number, RequestOutcome>();
  const started = new Map<object, { outcome: RequestOutcome; startMs: number }>();
  const without = omitted.map(({ name }) => ` without ${name}`).join(",");
  const shouldStop = (): boolean => history.shouldStop(() => `replaying the session${without}`);

  for (const [before, call] of calls.entries()) {
    const [firstStep, startMs, { position }] = [world.eventCount, world.nowMs, trace];
    if (call !== null) {
      const command = printCalls([call]);
      const outcome: RequestOutcome = { command, lines: [], openCount: 0, tookMs: 0, endedAt: 0 };
      const startedBefore = started.size;
      trace.onStarted = (request, answer) => {
        if (!started.has(request)) outcome.openCount++;
        const own = started.getOrInsert(request, { outcome, startMs });
        if (answer === null) return;
        own.outcome.lines.push(answer);
        own.outcome.openCount--;
        own.outcome.tookMs = world.nowMs - own.startMs;
        own.outcome.endedAt = trace.causes.last;
      };
      const stepsMax =
        2 * (actual?.stepCounts[before + 1] ?? Number.POSITIVE_INFINITY) + EXTRA_STEPS_MAX;
      const isFarEnough = (): boolean => world.eventCount - firstStep > stepsMax;
      const { answer, isInterrupted } = stage.perform(call, shouldStop, { isFarEnough });
      if ((isInterrupted && !isFarEnough()) || shouldStop()) return null;
      for (const request of trace.started) trace.onStarted(request, null);
      if (started.size === startedBefore) {
        outcome.lines.push(...ownLines(answer ?? [], trace.since(position)));
        outcome.tookMs = world.nowMs - startMs;
        outcome.endedAt = trace.causes.last;
      }
      if (isRequest(call)) requests.set(before + 1, outcome);
    }
    ends.push(trace.causes.last);
    stepCounts.push(world.eventCount - firstStep);
  }
  return { stage, commands, ends, stepCounts, requests };
}
