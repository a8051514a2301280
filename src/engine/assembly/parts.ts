/**
 * Combines several cores in one process and routes each event to its part. Tickets, request IDs and
 * timers carry the part's number, so that replies reach the part that asked. Used by the daemon and
 * by the member.
 */
import type { Effect, Event } from "../base/effects.ts";

/** The part number of an event that goes to every part. */
export const EVERY_PART = -1;

/** The number of the core (part) that an event is for. `ofRequest` decides for requests. */
export function partForEvent<Request, Answer>(
  event: Event<Request, Answer>,
  count: number,
  ofRequest: (body: Request) => number,
): number {
  switch (event.kind) {
    case "request":
      return ofRequest(event.body);
    case "stored":
    case "full":
      return event.ticket % count;
    case "message":
      return event.requestId % count;
    case "timer":
      return Number(event.timer.slice(0, 1));
    case "start":
    case "lost":
      return EVERY_PART;
  }
}

/** Removes the part number from an event's ticket, request ID or timer name. */
export function stripPartNumber<Request, Answer>(
  event: Event<Request, Answer>,
  count: number,
): Event<Request, Answer> {
  const { timeMs, monotonicMs } = event;
  switch (event.kind) {
    case "stored":
    case "full":
      return { kind: event.kind, timeMs, monotonicMs, ticket: Math.floor(event.ticket / count) };
    case "message":
      return {
        kind: "message",
        timeMs,
        monotonicMs,
        from: event.from,
        requestId: Math.floor(event.requestId / count),
        body: event.body,
      };
    case "timer":
      return { kind: "timer", timeMs, monotonicMs, timer: event.timer.slice(2) };
    default:
      return event;
  }
}

/** Adds the part number to an effect's ticket, request ID or timer name, so that the reply can be routed. */
export function tagWithPart<Send, Reply>(
  effect: Effect<Send, Reply>,
  part: number,
  count: number,
): Effect<Send, Reply> {
  switch (effect.kind) {
    case "write":
      if (effect.db === "accepts")
        return {
          kind: "write",
          ticket: effect.ticket * count + part,
          db: "accepts",
          batch: effect.batch,
        }; // a journal write has no other fields
      return { ...effect, ticket: effect.ticket * count + part };
    case "send":
      return {
        kind: "send",
        to: effect.to,
        requestId: effect.requestId * count + part,
        body: effect.body,
      };
    case "arm":
    case "disarm":
      return { ...effect, timer: `${part}.${effect.timer}` };
    default:
      return effect;
  }
}
