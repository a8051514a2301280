/**
 * Chooses the event that explains another, for `why`. That is usually its recorded cause. A periodic
 * timer explains nothing, since it fires whatever happens: the chain then goes on with the last event
 * that concerns the same data and nodes.
 */
import { type CausalLog, NO_CAUSE, type TracedEvent } from "../../sim/world/causes.ts";

/** Timers that a healthy node arms again and again, whatever its clients do. */
export const PERIODIC_TIMER =
  /^((0\.)?(renew|sweep)|table\.periodic-.*|volume\.(tick|catalog)\.\d+|.*\.keep)$/;
/** Matches the timers with which a simulated host passes a call between parts of one node. */
const HANDOVER_TIMER = /^\w+\.(ask|answer|local)\.\d+$/;
/** The ID of a volume's transaction, such as 1.2, or of a chunk, such as 3.0/1. */
const DATA_ID = /^\d+\.\d+(\/\d+)?$/;
/** Matches the trace line of an undelivered message, which ends with the network's remark. */
const UNDELIVERED = /^\S+ → \S+ +(\w+)\..* {2}\([^()]+\)$/;
const SEARCHED_MAX = 5_000;

/** The name of the timer that fires in this event, or an empty text. */
export const timerOf = ({ text }: Pick<TracedEvent, "text">): string =>
  /^\S+: timer (\S+)$/.exec(text)?.[1] ?? "";
/** Splits an event's text into tokens. A ballot looks like a transaction ID, so it stays joined to its label. */
export const tokensOf = ({ text }: TracedEvent): string[] =>
  text.split(/(?<!ballot)[\s,:[\]()"]+|\bid=/);

export const isTimer = (event: Pick<TracedEvent, "text">): boolean => timerOf(event) !== "";

export const isPeriodic = (event: Pick<TracedEvent, "text">): boolean =>
  PERIODIC_TIMER.test(timerOf(event));

/** The event that explains another. `isDirect` is false if a periodic timer lies between the two. */
export type Cause = { readonly number: number; readonly isDirect: boolean };

export function causeOf(causes: CausalLog, event: TracedEvent, nodes: readonly string[]): Cause {
  let cause = causes.at(event.cause);
  let number = event.cause;
  for (; cause !== null && HANDOVER_TIMER.test(timerOf(cause)); cause = causes.at(number))
    number = cause.cause;
  const related =
    cause !== null && isPeriodic(cause) ? lastRelated(causes, event, cause, nodes) : null;
  return { number: related?.number ?? number, isDirect: related === null };
}

/**
 * Finds the last event between the same nodes that names the same transaction or chunk, or is a lost
 * message of the timer's service. A held message has no event, so the fallback is the first event about
 * that data.
 */
function lastRelated(
  causes: CausalLog,
  event: TracedEvent,
  timer: TracedEvent,
  nodes: readonly string[],
): TracedEvent | null {
  const own = tokensOf(event);
  const id = own.find((token) => DATA_ID.test(token));
  const parties = nodes.filter((node) => own.includes(node));
  const [service] = timerOf(timer).split(".");
  let first: TracedEvent | null = null;
  let lost: TracedEvent | null = null;
  for (let back = 1; back <= SEARCHED_MAX; back++) {
    const earlier = causes.at(event.number - back);
    if (earlier === null) break;
    const tokens = tokensOf(earlier);
    const isBetween = parties.every((node) => tokens.includes(node));
    const isLost = UNDELIVERED.exec(earlier.text)?.[1] === service;
    if (isBetween && isLost && parties.length > 1) lost ??= earlier;
    if (id === undefined || !tokens.includes(id) || earlier.cause === NO_CAUSE) continue;
    if (isBetween) return isLost ? earlier : (lost ?? earlier);
    first = earlier;
  }
  return first;
}
