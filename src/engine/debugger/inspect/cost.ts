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
import { isPeriodic, isTimer, timerOf } from "../verbs/cause-of.ts";
import { historyOf, type SessionSim } from "../verbs/session-access.ts";
import { COMMAND_PREFIX, isCommand } from "./chain.ts";
import { type Expense, ExpenseWatcher } from "./expenses.ts";
import { cutText } from "./fold.ts";
import { eventLines, eventNamed } from "./why.ts";

/** After the answer, a timer that has waited longer is a timeout, and no part of the request's work. */
const FOLLOW_UP_MS_MAX = 200;
/** Matches the long timers that a resync goes on after: a returning mirror's wait for old leases, and the rate limit. */
const RESYNC_TIMER = /^volume\.(lease|resync)\./;
const PATH_LINES_MAX = 24;
/** A shorter wait for the work of others is an ordinary turn in a queue. */
const GAP_MS_MAX = 100;

const SHARERS_SHOWN_MAX = 3;

type Expenses = ReadonlyMap<number, Expense>;
/** The events of a session, with what they cost, and whose work those are that are not their cause's. */
type Ledger = {
  readonly causes: CausalLog;
  readonly expenses: Expenses;
  readonly owners: ReadonlyMap<number, readonly number[]>;
};

export const costVerb: Verb<SessionSim> = {
  name: "cost",
  usages: ["[EVENT]", "WORD…"],
  example: "cost",
  summary:
    "count the messages, bytes and disk syncs of the last request, of the one that led to an event, or of the last command that begins with these words, and show its longest path",
  isReading: true,
  run({ world, session }, words) {
    const { causes } = world.trace;
    const history = historyOf(session, "cost");
    const watchers: ExpenseWatcher[] = [];
    const isComplete = history.replay(history.first, (sim) => {
      const watcher = new ExpenseWatcher(sim);
      watchers.push(watcher);
      return watcher;
    });
    const [watcher] = watchers;
    if (!isComplete || watcher === undefined) {
      words.rest();
      return ["interrupted"];
    }
    const { expenses } = watcher;
    const ledger = { causes, expenses, owners: watcher.origins.owners };
    const command = commandMeant(ledger, words);
    const answeredAt = watcher.answeredAt.get(command.number) ?? null;
    const caused = new Set(eventsOf(ledger, [command], causes.last));
    const end = answerOf(causes, caused, answeredAt);
    const path = end === null ? [] : pathTo(ledger, end, command, caused);
    const own = eventsOf(ledger, [command, ...path], answeredAt ?? causes.last);
    const shared = sharedLines(ledger, own, command);
    const [before, after] = [
      own.filter((number) => number <= (answeredAt ?? causes.last)),
      own.filter((number) => number > (answeredAt ?? causes.last)),
    ];
    const name = typedText(command);
    if (end === null)
      return [
        `${name}: no answer after ${world.nowMs - command.atMs}ms`,
        ...sumLines("so far", before, expenses),
        ...shared,
      ];
    const later = after.some((number) => expenses.has(number))
      ? sumLines("since then, without periodic work", after, expenses)
      : [];
    if (!before.some((number) => expenses.has(number)))
      return [
        `${name}: took ${end.atMs - command.atMs}ms, without a message or a disk sync`,
        ...later,
        ...shared,
      ];
    return [
      `${name}: took ${end.atMs - command.atMs}ms`,
      ...sumLines("until its answer", before, expenses),
      ...later,
      ...shared,
      `longest path: ${sumText(path.flatMap(({ number }) => expenses.get(number) ?? []))}`,
      ...pathLines(causes, path, command, expenses).map((line) =>
        cutText(`  ${line}`, session.columns),
      ),
      ...gapLines(causes, path, command),
    ];
  },
};

/** Names the longest time in which a path has waited for work that its command did not cause. */
function gapLines(causes: CausalLog, path: readonly TracedEvent[], command: TracedEvent): string[] {
  const gaps = path.flatMap((event, at) => {
    const before = path[at - 1] ?? command;
    const ms = (causes.at(event.cause)?.atMs ?? before.atMs) - before.atMs;
    return ms > GAP_MS_MAX ? { ms, number: event.number } : [];
  });
  const [longest] = gaps.sort((a, b) => b.ms - a.ms);
  if (longest === undefined) return [];
  const { ms, number } = longest;
  return [`it waited ${ms}ms for other work, such as an election, which \`why ${number}\` shows`];
}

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

const typedText = ({ text }: TracedEvent): string => text.slice(COMMAND_PREFIX.length);

/** How long a timer has waited, or 0 for any other event. */
const waitedMs = (causes: CausalLog, event: TracedEvent): number =>
  isTimer(event) ? event.atMs - (causes.at(event.cause)?.atMs ?? event.atMs) : 0;

/** The command whose work an event is, or null if it is periodic work. Of several, it is the first. */
function commandOf({ causes, owners }: Ledger, number: number): TracedEvent | null {
  let event = causes.at(number);
  while (event !== null && !isCommand(event) && !isPeriodic(event))
    event = causes.at(owners.get(event.number)?.[0] ?? event.cause);
  return event !== null && isCommand(event) ? event : null;
}

/** Names the other commands that have a share in these messages and syncs. */
function sharedLines(ledger: Ledger, own: readonly number[], command: TracedEvent): string[] {
  const { expenses, owners } = ledger;
  const requests = own.flatMap((number) => (expenses.has(number) && owners.get(number)) || []);
  const others = new Map<number, string>();
  for (const request of new Set(requests)) {
    const other = commandOf(ledger, request);
    if (other !== null && other.number !== command.number)
      others.set(other.number, `\`${typedText(other)}\``);
  }
  const named = [...others.values()].slice(0, SHARERS_SHOWN_MAX).join(", ");
  const more =
    others.size > SHARERS_SHOWN_MAX ? ` and ${others.size - SHARERS_SHOWN_MAX} more` : "";
  return others.size === 0 ? [] : [`some of this also served ${named}${more}`];
}

function commandMeant(ledger: Ledger, words: VerbArgs): TracedEvent {
  const { causes, owners } = ledger;
  if (/^\d+$/.test(words.peekAll().join(" "))) {
    const number = eventNamed(causes, words)?.number ?? NO_CAUSE;
    const command = commandOf(ledger, number);
    if (command !== null) return command;
    throw new EngineError("NOT_FOUND", `no command has caused event ${number}`);
  }
  // A command's event has its words in quotes where they need them.
  const typed = printCalls([words.rest().map((value) => ({ key: null, value }))]);
  const starters = new Set(
    causes
      .newestFirst()
      .flatMap(({ number, cause, kind }) =>
        kind === "end" ? [] : (owners.get(number) ?? [cause]),
      ),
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
  caused: ReadonlySet<number>,
  answeredAt: number | null,
): TracedEvent | null {
  const last = causes.at(answeredAt ?? NO_CAUSE);
  const own =
    last && causes.at([...caused].findLast((number) => number <= last.number) ?? NO_CAUSE);
  return own?.atMs === last?.atMs ? own : last;
}

/**
 * The chain of causes of the answer, oldest first. It ends at a periodic timer, or at another request. What
 * a command begins later, such as the next step of a round, has waited for the event before it.
 */
function pathTo(
  { causes, owners }: Ledger,
  end: TracedEvent,
  command: TracedEvent,
  caused: ReadonlySet<number>,
): TracedEvent[] {
  const path: TracedEvent[] = [];
  for (let event: TracedEvent | null = end; event !== null && event.number > command.number;) {
    const { number, cause, kind }: TracedEvent = event;
    if (isCommand(event) || (kind === "request" && !caused.has(number))) break;
    path.push(event);
    if (isPeriodic(event)) break;
    // Where another's event has sent this request's data, the path goes on with the request's last step.
    const isCarried = caused.has(number) && owners.has(number) && !caused.has(cause);
    const before: number = (isCarried && [...caused].findLast((each) => each < number)) || cause;
    event = causes.at(before === command.number ? number - 1 : before);
  }
  return path.reverse();
}

/**
 * The numbers of these events, and of all their work without routine traffic. A timer among them counts
 * with all that it has sent, as when a flush sends the writes before it.
 */
function eventsOf(
  { causes, expenses, owners }: Ledger,
  roots: readonly TracedEvent[],
  answeredAt: number,
): number[] {
  const own = new Set(roots.map(({ number }) => number));
  const timers = new Set(roots.flatMap((root) => (isTimer(root) ? root.number : [])));
  for (let event = roots[0] ?? null; event !== null; event = causes.at(event.number + 1)) {
    const { number, cause } = event;
    const expense = expenses.get(number);
    const isRoutine =
      isPeriodic(event) || (expense?.kind === "message" && isRoutineMessage(expense.name));
    const isLate =
      number > answeredAt &&
      waitedMs(causes, event) > FOLLOW_UP_MS_MAX &&
      !RESYNC_TIMER.test(timerOf(event));
    const isOwn =
      timers.has(cause) || (owners.get(number) ?? [cause]).some((each) => own.has(each));
    if (isOwn && !isRoutine && !isLate) own.add(number);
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
