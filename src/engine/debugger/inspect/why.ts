/**
 * The verbs `why` and `events`, which read the numbered events of a world (`world/causes.ts`). A
 * message is caused by the event in which it was sent, a timer by the one that armed it, and a write
 * by the one that asked for it.
 */

import { EngineError } from "../../base/errors.ts";
import { pluralized } from "../../base/text.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import { type CausalLog, NO_CAUSE, type TracedEvent } from "../../sim/world/causes.ts";
import { withBlame } from "../blame/blame.ts";
import { eventContrast } from "../blame/contrasts.ts";
import type { VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { tokensOf } from "../verbs/cause-of.ts";
import type { SessionAccess, SessionSim } from "../verbs/session-access.ts";
import { waitingLines } from "../waiting/explain.ts";
import { isCommand, type Link, recordedChain, trailChain } from "./chain.ts";

const LINKS_SHOWN_MAX = 32;
const STEPS_SHOWN_MAX = 8;
/** Matches the trace line of a message, and captures its kind. */
export const MESSAGE_LINE = /^\S+ → \S+ +(\S+)/;
/** Matches a gateway's background requests for the others' clocks, releases, settings and room, and their answers. */
const ASIDE = / chunk\.(clock|report|declared|room)/;
const EVENTS_SHOWN = 20;
const PRINTED_SEARCHED = 100;
/** Matches a remark, which may be appended to an event after its line was printed. */
const REMARK = / {2}\([^()]+\)$/;

export const whyVerbs: readonly Verb<SessionSim>[] = [
  {
    name: "why",
    usages: ["[EVENT]"],
    example: "why",
    summary:
      "name the faults that changed the last command's outcome, and show the chain of causes of its last event; or do so for an event that `events` or `diagram` numbers",
    isReading: true,
    run(sim, words) {
      const { world, session } = sim;
      const { causes } = world.trace;
      const isBare = words.peekAll().length === 0;
      const event = eventNamed(causes, words);
      words.done();
      lookAt(session, event?.number);
      return event === null
        ? ["nothing has happened yet"]
        : withBlame(sim, eventContrast(event, isBare), () => [
            ...waitingLines(world, isBare ? null : event.number),
            ...chainLines(chainOf(causes, event.number, world.nodeIds())),
          ]);
    },
  },
  {
    name: "events",
    usages: ["[COUNT] [with=TEXT]"],
    example: "events 5",
    summary:
      "list the last 20 events, or those that contain TEXT, with their numbers for `show`, `why` and `goto event`",
    isReading: true,
    run({ world, session }, words) {
      const count = Number(words.next(/^[1-9]\d{0,8}$/) ?? EVENTS_SHOWN);
      const wanted = words.key("with") ?? "";
      words.done();
      const events = world.trace.causes
        .newestFirst()
        .filter(({ text }) => text.includes(wanted))
        .take(count)
        .toArray();
      lookAt(session, events[0]?.number);
      return events.length === 0 ? ["no events"] : eventLines(events.reverse());
    },
  },
];

/** Makes an event the one that a bare `show` decodes. */
export function lookAt({ history }: SessionAccess, number: number | undefined): void {
  if (history !== null && number !== undefined) history.lookedAt.number = number;
}

/** The event whose number is the next argument, or else `usual`, or else the one in focus. Null if nothing has happened. */
export function eventNamed(
  causes: CausalLog,
  words: VerbArgs,
  usual = NO_CAUSE,
): TracedEvent | null {
  const number = words.next(/^\d{1,15}$/);
  return number === null
    ? (causes.at(usual) ?? lastEvent(causes))
    : numbered(causes, Number(number));
}

function chainOf(causes: CausalLog, last: number, nodes: readonly string[]): Link[] {
  const request = causes.answers.get(last) ?? NO_CAUSE;
  return request === NO_CAUSE
    ? recordedChain(causes, last, nodes)
    : trailChain(causes, last, nodes, { request, hops: [] });
}

/**
 * Chooses the event that `why` explains after a command: the last that it printed, or else the last of all.
 * After a request, that is never the late work of an earlier one.
 */
export function setWhyTarget(world: AnyWorld, command: number, answer: readonly string[]): void {
  const { causes, requests } = world.trace;
  if (causes.last === command) return;
  const printed = new Set(answer.slice(-PRINTED_SEARCHED));
  const isPrinted = ({ text }: TracedEvent): boolean =>
    printed.has(text) || printed.has(text.replace(REMARK, ""));
  const events = causes
    .newestFirst()
    .take(causes.last - command)
    .toArray()
    .reverse();
  const own = new Set([command]);
  for (const { number, cause } of events) if (own.has(cause)) own.add(number);
  const shown = events.findLast(isPrinted)?.number;
  causes.inFocus = shown ?? causes.last;
  if (!events.some(({ kind, cause }) => kind === "request" && cause === command)) return;

  const isEarlierWork = (number: number): boolean =>
    recordedChain(causes, number, world.nodeIds()).some(
      ({ event }) => event.kind === "request" && event.number < command,
    );
  if (shown === undefined || isEarlierWork(shown)) {
    // A command that waits for its answer ends with the step that gives it.
    const { lastHandled } = causes;
    const isOpen = lastHandled < command || requests.list().some(({ event }) => event > command);
    const isMeant = ({ number, cause }: TracedEvent): boolean =>
      isOpen ? own.has(number) : number === lastHandled || cause === lastHandled;
    causes.inFocus = events.findLast(isMeant)?.number ?? causes.last;
  }
  causes.answers.getOrInsert(causes.inFocus, command);
}

const lastEvent = (causes: CausalLog): TracedEvent | null =>
  causes.at(causes.inFocus) ?? causes.newestFirst().find((event) => !isCommand(event)) ?? null;

/**
 * The messages that led to an event, back to the event `first`. Of several of one kind, such as the
 * blocks of a chunk, the last stands for all.
 */
export function causalMessages(causes: CausalLog, number: number, first: number): TracedEvent[] {
  const byKind = new Map<string, TracedEvent>();
  let event = causes.at(number);
  for (; event !== null && event.number >= first; event = causes.at(event.cause)) {
    const kind = MESSAGE_LINE.exec(event.text)?.[1];
    const isAside = ASIDE.test(event.text);
    if (kind !== undefined && !isAside && !byKind.has(kind)) byKind.set(kind, event);
    if (byKind.size === STEPS_SHOWN_MAX) break;
  }
  return [...byKind.values()];
}

function numbered(causes: CausalLog, number: number): TracedEvent {
  const event = causes.at(number);
  if (event !== null) return event;
  const kept = causes.last === 0 ? "none yet" : `${causes.first} to ${causes.last}`;
  throw new EngineError("NOT_FOUND", `no event ${number}: there are ${kept}`);
}

/** Prints a chain, oldest first. A re-arming timer takes one line, and a long chain loses its middle or its start. */
export function chainLines(chain: readonly Link[], linksMax = LINKS_SHOWN_MAX): string[] {
  const runs: { link: Link; count: number }[] = [];
  for (const link of chain) {
    const later = runs.at(-1);
    if (later?.link.event.text === link.event.text) later.count++;
    else runs.push({ link, count: 1 });
  }
  const { event: root, cause = NO_CAUSE } = chain.at(-1) ?? {};
  const keepsRoot = root !== undefined && isCommand(root);
  const hidden = runs.splice(linksMax, runs.length - linksMax - (keepsRoot ? 1 : 0));
  const lines = eventLines(
    runs.reverse().map(({ link: { event, isDirect }, count }, at) => ({
      ...event,
      text: `${at === 0 ? "" : isDirect ? "so " : "later "}${event.text}${count === 1 ? "" : `  (${count} times)`}`,
    })),
  );
  const further = hidden[0]?.link.event.number;
  if (further === undefined)
    return cause === NO_CAUSE ? lines : ["… earlier causes are forgotten", ...lines];
  return keepsRoot
    ? lines.toSpliced(1, 0, `… ${pluralized(hidden.length, "more event")}, up to event ${further}`)
    : [`… \`why ${further}\` goes further back`, ...lines];
}

/** The last events that name a transaction or a chunk. */
export function eventsAbout(causes: CausalLog, id: string): string[] {
  const events = causes.newestFirst().filter((event) => tokensOf(event).includes(id));
  return eventLines(events.take(EVENTS_SHOWN).toArray().reverse());
}

export function eventLines(events: readonly TracedEvent[]): string[] {
  const stamp = eventPrefixFormatter(events);
  return events.map((event) => `${stamp(event)}  ${plainText(event.text)}`);
}

/** Formats the number and time of these events in columns. The last one has the largest of both. */
export function eventPrefixFormatter(
  events: readonly TracedEvent[],
): (event: TracedEvent) => string {
  const { number: numberMax = 0, atMs: msMax = 0 } = events.at(-1) ?? {};
  return ({ number, atMs }) =>
    `${String(number).padEnd(String(numberMax).length)}  ${String(atMs).padStart(String(msMax).length)}ms`;
}

/** Removes the padding of marks, and replaces characters that a terminal or XML would not show. */
export const plainText = (text: string): string =>
  text.replace(/ +(\[[\w.-]+\])$/, "  $1").replace(/[\p{Cc}\p{Cs}\ufffe\uffff]/gu, "\ufffd");
