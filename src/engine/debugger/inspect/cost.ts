/**
 * The verb `cost`, which sums up the messages and disk syncs that one command has caused, and follows its
 * answer back along the longest path (docs/reference/repl.md).
 */
import { EngineError } from "../../base/errors.ts";
import { pluralized, sizeText } from "../../base/text.ts";
import { type CausalLog, NO_CAUSE, type TracedEvent } from "../../sim/world/causes.ts";
import { isRoutineMessage } from "../../sim/world/fold.ts";
import { printCalls } from "../grammar/grammar.ts";
import { didYouMean, type VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { isPeriodic, isTimer } from "../verbs/cause-of.ts";
import { historyOf, type SessionSim } from "../verbs/session-access.ts";
import { type Expense, ExpenseWatcher } from "./expenses.ts";
import { cutText } from "./fold.ts";
import { COMMAND_PREFIX, eventLines, eventNamed } from "./why.ts";

/** After the answer, a timer that has waited longer is a timeout, and no part of the request's work. */
const FOLLOW_UP_MS_MAX = 200;
const PATH_LINES_MAX = 24;

type Expenses = ReadonlyMap<number, Expense>;

export const costVerb: Verb<SessionSim> = {
  name: "cost",
  usages: ["[EVENT]", "WORD…"],
  example: "cost",
  summary:
    "count the messages, bytes and disk syncs of the last request, of the one that led to an event, or of the last command that begins with these words, and show its longest path",
  isReading: true,
  run({ world, session }, words) {
    const { causes } = world.trace;
    const command = commandMeant(causes, words);
    const watchers: ExpenseWatcher[] = [];
    const isComplete = historyOf(session, "cost").replay(command.number, (sim) => {
      const watcher = new ExpenseWatcher(sim, command.number);
      watchers.push(watcher);
      return watcher;
    });
    const [watcher] = watchers;
    if (!isComplete || watcher === undefined) return ["interrupted"];
    const { expenses, answeredAt } = watcher;
    const end = answerOf(causes, command, answeredAt);
    const path = end === null ? [] : pathTo(causes, end, command);
    const own = eventsOf(causes, [command, ...path], expenses, answeredAt ?? causes.last);
    const [before, after] = [
      own.filter((number) => number <= (answeredAt ?? causes.last)),
      own.filter((number) => number > (answeredAt ?? causes.last)),
    ];
    const name = typedText(command);
    if (end === null)
      return [
        `${name}: no answer after ${world.nowMs - command.atMs}ms`,
        ...sumLines("so far", before, expenses),
      ];
    const later = after.some((number) => expenses.has(number))
      ? sumLines("since then, without periodic work", after, expenses)
      : [];
    if (!before.some((number) => expenses.has(number)))
      return [
        `${name}: took ${end.atMs - command.atMs}ms, without a message or a disk sync`,
        ...later,
      ];
    return [
      `${name}: took ${end.atMs - command.atMs}ms`,
      ...sumLines("until its answer", before, expenses),
      ...later,
      `longest path: ${sumText(path.flatMap(({ number }) => expenses.get(number) ?? []))}`,
      ...pathLines(causes, path, command, expenses).map((line) =>
        cutText(`  ${line}`, session.columns),
      ),
    ];
  },
};

/** The events of a path that take time or cost something, with the time since the command. */
function pathLines(
  causes: CausalLog,
  path: readonly TracedEvent[],
  command: TracedEvent,
  expenses: Expenses,
): string[] {
  const shown = path.filter((event) => expenses.has(event.number) || waitedMs(causes, event) > 1);
  const hidden = shown.splice(0, shown.length - PATH_LINES_MAX);
  return [
    ...(hidden.length === 0 ? [] : [`… ${pluralized(hidden.length, "earlier event")}`]),
    ...eventLines(shown.map((event) => ({ ...event, atMs: event.atMs - command.atMs }))),
  ];
}

const isCommand = ({ text }: TracedEvent): boolean => text.startsWith(COMMAND_PREFIX);
const typedText = ({ text }: TracedEvent): string => text.slice(COMMAND_PREFIX.length);

/** How long a timer has waited, or 0 for any other event. */
const waitedMs = (causes: CausalLog, event: TracedEvent): number =>
  isTimer(event) ? event.atMs - (causes.at(event.cause)?.atMs ?? event.atMs) : 0;

function commandMeant(causes: CausalLog, words: VerbArgs): TracedEvent {
  if (/^\d+$/.test(words.peekAll().join(" "))) {
    const named = eventNamed(causes, words);
    for (let event = named; event !== null && !isPeriodic(event); event = causes.at(event.cause))
      if (isCommand(event)) return event;
    throw new EngineError("NOT_FOUND", `no command has caused event ${named?.number}`);
  }
  // A command's event has its words in quotes where they need them.
  const typed = printCalls([words.rest().map((value) => ({ key: null, value }))]);
  const starters = new Set(
    causes.newestFirst().flatMap(({ cause, kind }) => (kind === "end" ? [] : [cause])),
  );
  const requests = causes
    .newestFirst()
    .filter((event) => isCommand(event) && starters.has(event.number))
    .toArray();
  const found = requests.find((event) =>
    `${typedText(event)} `.startsWith(typed === "" ? "" : `${typed} `),
  );
  if (found !== undefined) return found;
  const texts = requests.map(typedText);
  if (texts.length === 0) throw new EngineError("NOT_FOUND", "no request has been made so far");
  const near = didYouMean(
    typed,
    texts.map((text) => text.split(" ", typed.split(" ").length).join(" ")),
  );
  throw new EngineError(
    "NOT_FOUND",
    `no request begins with ${typed}${near || `; the last is \`${texts[0]}\``}`,
  );
}

/** The event that answers a command. Of those that come at its last moment, one that it has caused is preferred. */
function answerOf(
  causes: CausalLog,
  command: TracedEvent,
  answeredAt: number | null,
): TracedEvent | null {
  const last = causes.at(answeredAt ?? NO_CAUSE);
  const own =
    last &&
    eventsOf(causes, [command], new Map(), last.number).findLast((number) => number <= last.number);
  const caused = causes.at(own ?? NO_CAUSE);
  return caused?.atMs === last?.atMs ? caused : last;
}

/**
 * The chain of causes of the answer, oldest first. It ends at a periodic timer, or at the work of an earlier
 * request. What a command begins later, such as the next step of a round, has waited for the event before it.
 */
function pathTo(causes: CausalLog, end: TracedEvent, command: TracedEvent): TracedEvent[] {
  const path: TracedEvent[] = [];
  for (let event: TracedEvent | null = end; event !== null && event.number > command.number;) {
    path.push(event);
    if (isPeriodic(event)) break;
    event = causes.at(event.cause === command.number ? event.number - 1 : event.cause);
  }
  return path.reverse();
}

/** The numbers of these events, and of all that follow from them without routine traffic. */
function eventsOf(
  causes: CausalLog,
  roots: readonly TracedEvent[],
  expenses: Expenses,
  answeredAt: number,
): number[] {
  const own = new Set(roots.map(({ number }) => number));
  for (let event = roots[0] ?? null; event !== null; event = causes.at(event.number + 1)) {
    const expense = expenses.get(event.number);
    const isRoutine =
      isPeriodic(event) || (expense?.kind === "message" && isRoutineMessage(expense.name));
    const isLate = event.number > answeredAt && waitedMs(causes, event) > FOLLOW_UP_MS_MAX;
    if (own.has(event.cause) && !isRoutine && !isLate) own.add(event.number);
  }
  return [...own].sort((a, b) => a - b);
}

function sumText(spent: readonly Expense[]): string {
  const messages = spent.filter(({ kind }) => kind === "message");
  const bytes = messages.reduce((sum, each) => sum + each.bytes, 0);
  return `${pluralized(messages.length, "message")} of ${sizeText(bytes)}, ${pluralized(spent.length - messages.length, "disk sync")}`;
}

function sumLines(label: string, numbers: readonly number[], expenses: Expenses): string[] {
  const spent = numbers.flatMap((number) => expenses.get(number) ?? []);
  const countsOf = (wanted: Expense["kind"], heading: string): string[] => {
    const groups = Map.groupBy(
      spent.filter(({ kind }) => kind === wanted),
      ({ name }) => name,
    );
    const counts = [...groups].map(([name, { length }]) =>
      wanted === "sync" ? `${length} on ${name}` : `${length} ${name}`,
    );
    return counts.length === 0 ? [] : [`  ${heading}: ${counts.join(", ")}`];
  };
  return [
    `${label}: ${sumText(spent)}`,
    ...countsOf("message", "messages"),
    ...countsOf("sync", "syncs"),
  ];
}
