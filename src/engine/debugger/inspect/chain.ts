/**
 * The chain of causes of an event. Where the recorded causes lead to another request than the one that
 * is asked about, the chain leaves them, and follows that request's data.
 */
import type { NodeId } from "../../base/ids.ts";
import { type CausalLog, NO_CAUSE, type TracedEvent } from "../../sim/world/causes.ts";
import { causeOf, isPeriodic } from "../verbs/cause-of.ts";

/** The prefix of an event that is a command of the user. */
export const COMMAND_PREFIX = "> ";

export const isCommand = ({ text }: TracedEvent): boolean => text.startsWith(COMMAND_PREFIX);

/** The arrival of a message that carries a request's data. */
export type Hop = { readonly event: number; readonly from: NodeId; readonly to: NodeId };
/** The event at which a request was made, and the hops of its data, oldest first. */
export type Trail = { readonly request: number; readonly hops: readonly Hop[] };
/** An event, and the one that explains it. `isDirect` is false if that has not set it off. */
export type Link = {
  readonly event: TracedEvent;
  readonly cause: number;
  readonly isDirect: boolean;
};

/** The recorded causes of an event, newest first. They end at a command or a periodic timer. */
export function recordedChain(causes: CausalLog, last: number, nodes: readonly string[]): Link[] {
  const links: Link[] = [];
  for (let event = causes.at(last); event !== null;) {
    const { number, isDirect } = causeOf(causes, event, nodes);
    const cause = isPeriodic(event) ? NO_CAUSE : number;
    links.push({ event, cause, isDirect });
    event = causes.at(cause);
  }
  return links;
}

/** The chain from an event on `node` back to a request, newest first. */
export function trailChain(
  causes: CausalLog,
  last: number,
  nodes: readonly string[],
  { request, hops }: Trail,
  node: NodeId | null = null,
): Link[] {
  const root = recordedChain(causes, request, nodes).at(-1)?.event.number;
  const links: Link[] = [];
  for (let [number, at] = [last, node]; ;) {
    const recorded = recordedChain(causes, number, nodes);
    if (number <= request || recorded.at(-1)?.event.number === root) return [...links, ...recorded];
    at = hops.find(({ event }) => event === number)?.from ?? at;
    const before = hops.findLast(({ event, to }) => event < number && to === at)?.event ?? request;
    const isLeft = (cause: number): boolean =>
      cause <= before || causes.at(cause)?.kind === "request";
    for (const link of recorded) {
      const isLast = isLeft(link.cause);
      links.push(isLast ? { ...link, cause: before, isDirect: link.cause === before } : link);
      if (isLast) break;
    }
    number = before;
  }
}
