/**
 * Which lines a search or a trace asks for.
 */
import { EngineError } from "../base/errors.ts";
import {
  flag,
  oneOf,
  optional,
  parseShaped,
  type ReceivedJson,
  text,
  uint,
} from "../base/shape.ts";
import { LINE_KINDS, type RequestLine, SERVICES } from "./line.ts";

export const OUTCOMES = ["ok", "refused", "failed"] as const;

const someText = optional(text);

export const requestFilterSchema = {
  /** The times are the range `[sinceMs, untilMs)`. */
  sinceMs: optional(uint),
  untilMs: optional(uint),
  id: someText,
  kind: optional(oneOf(...LINE_KINDS)),
  service: optional(oneOf(...SERVICES)),
  client: someText,
  /** A credential, or its owner. */
  credential: someText,
  operation: someText,
  bucket: someText,
  object: someText,
  /** Whether `object` is only the beginning of the names. */
  isPrefix: optional(flag),
  outcome: optional(oneOf(...OUTCOMES)),
  status: optional(uint),
  slowMs: optional(uint),
};
export type RequestFilter = ReceivedJson<typeof requestFilterSchema>;

export const outcomeOf = (status: number): (typeof OUTCOMES)[number] =>
  status < 400 ? "ok" : status < 500 ? "refused" : "failed";

/** Reads a filter from its JSON. Throws USAGE, also for an unknown field, which would widen the search. */
export function parseFilter(json: string | null | undefined): RequestFilter {
  const filter = parseShaped(requestFilterSchema, json || "{}");
  if (
    filter !== null &&
    Object.keys(filter).every((name) => Object.hasOwn(requestFilterSchema, name))
  )
    return filter;
  const names = Object.keys(requestFilterSchema).join(", ");
  throw new EngineError("USAGE", `the filter must be a JSON object with some of ${names}`);
}

const isAbsentOr = <T>(wanted: T | undefined, found: T | undefined): boolean =>
  wanted === undefined || wanted === found;

/** Whether the times from `firstMs` to `lastMs` reach into those of the filter. */
export const overlapsTimes = (filter: RequestFilter, firstMs: number, lastMs: number): boolean =>
  lastMs >= (filter.sinceMs ?? 0) && firstMs < (filter.untilMs ?? Number.POSITIVE_INFINITY);

export const matchesFilter = (filter: RequestFilter, line: RequestLine): boolean =>
  overlapsTimes(filter, line.timeMs, line.timeMs) &&
  isAbsentOr(filter.id, line.id) &&
  isAbsentOr(filter.kind, line.kind) &&
  isAbsentOr(filter.service, line.service) &&
  isAbsentOr(filter.client, line.client) &&
  (isAbsentOr(filter.credential, line.credential) || filter.credential === line.owner) &&
  isAbsentOr(filter.operation, line.operation) &&
  isAbsentOr(filter.bucket, line.bucket) &&
  (filter.isPrefix === true
    ? line.object?.startsWith(filter.object ?? "") === true
    : isAbsentOr(filter.object, line.object)) &&
  isAbsentOr(filter.outcome, outcomeOf(line.status)) &&
  isAbsentOr(filter.status, line.status) &&
  (line.durationMs ?? 0) >= (filter.slowMs ?? 0);

/** Texts that the JSON of every matching line contains, the rarest first. A search parses no other line. */
export function textsInMatches(filter: RequestFilter): string[] {
  const field = (name: "id" | "object" | "client" | "operation" | "bucket" | "status") =>
    filter[name] === undefined ? [] : `"${name}":${JSON.stringify(filter[name])}`;
  // The closing quote is left out for a prefix.
  const objects = [field("object")].flat().map((each) => each.slice(0, -1));
  const firstDigit = filter.outcome && { ok: null, refused: 4, failed: 5 }[filter.outcome];
  return [
    field("id"),
    objects,
    field("status"),
    firstDigit ? `"status":${firstDigit}` : [],
    field("client"),
    filter.credential === undefined ? [] : JSON.stringify(filter.credential),
    field("operation"),
    field("bucket"),
    filter.service === undefined ? [] : `"service":"${filter.service}"`,
  ].flat();
}
