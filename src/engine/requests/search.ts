/**
 * Searches the records of all members, a page at a time and newest first. A page's `next` holds a
 * position for each kind of each member, so no line is skipped or repeated, whatever the clocks say.
 */
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import {
  byName,
  list,
  orNull,
  parseShaped,
  type ReceivedJson,
  type Shape,
  text,
  uint,
} from "../base/shape.ts";
import type { WireRequest } from "../wire/messages.ts";
import { type RecordClock, type RecordLinks, within } from "./deps.ts";
import { parseFilter, type RequestFilter, requestFilterSchema } from "./filter.ts";
import { LINE_KINDS, type RequestLine, requestLineSchema } from "./line.ts";
import { coverageSchema } from "./record.ts";
import { NEWEST_POSITION, type SegmentPage } from "./segments.ts";

const PAGE_LINES = 50;
export const PAGE_LINES_MAX = 1_000;
/** A member that takes longer than this counts as missing. */
const MEMBER_MS = 4_000;

const positions = list(orNull(uint));
export const searchQuestionSchema = { filter: requestFilterSchema, from: positions, limit: uint };
const searchAnswerSchema = {
  pages: list({
    found: list({ position: uint, line: requestLineSchema }),
    next: orNull(uint),
    reachedMs: uint,
  }),
  coverage: coverageSchema,
};
/** The positions by member. They are null for a member that has failed, which later pages leave out too. */
const cursorSchema = byName(orNull(positions));

export const requestPageSchema = {
  lines: list(requestLineSchema),
  /** The cursor of the next page, or null at the end. A page may be empty and have one. */
  next: orNull(text),
  /** Each member has either the coverage of its record, or the reason why it was not searched. */
  nodes: list({ id: text, coverage: orNull(coverageSchema), problem: orNull(text) }),
};
export type RequestPage = ReceivedJson<typeof requestPageSchema>;

export type SearchRequest = {
  readonly filter: RequestFilter;
  readonly limit: number;
  readonly cursor: string | null;
};

/** Reads a search from the parameters of a URL. Throws USAGE. */
export const searchRequestIn = (query: {
  get(name: "filter" | "limit" | "cursor"): string | null | undefined;
}): SearchRequest => ({
  filter: parseFilter(query.get("filter")),
  limit: Number(query.get("limit") ?? PAGE_LINES),
  cursor: query.get("cursor") || null,
});

/** Asks a member. Returns its answer, or the words for why there is none. */
export async function askMember<S extends Shape>(
  { links, clock }: { readonly links: RecordLinks; readonly clock: RecordClock },
  member: NodeId,
  request: WireRequest,
  schema: S,
): Promise<ReceivedJson<S> | string> {
  const answer = await within(clock, MEMBER_MS, links.call(member, request));
  if (answer === undefined) return `it does not answer within ${MEMBER_MS / 1_000} s`;
  if (answer.kind === "refused")
    return answer.code === "UNAVAILABLE" ? "it is down, or cannot be reached" : answer.text;
  const value = answer.kind === "requests.told" ? parseShaped(schema, answer.json) : null;
  return value ?? "its answer cannot be read";
}

/** Finds a page of lines. Throws USAGE for a bad limit or cursor. */
export async function searchMembers(
  deps: { readonly links: RecordLinks; readonly clock: RecordClock },
  { filter, limit, cursor }: SearchRequest,
): Promise<RequestPage> {
  if (!(Number.isInteger(limit) && limit >= 1 && limit <= PAGE_LINES_MAX))
    throw new EngineError("USAGE", `the limit must be from 1 to ${PAGE_LINES_MAX}`);
  const before = parseShaped(cursorSchema, cursor ?? "{}");
  if (before === null) throw new EngineError("USAGE", "the cursor must be the next of a page");
  const results = await Promise.all(
    deps.links.members().map(async (id) => {
      const from = Object.hasOwn(before, id) ? before[id] : LINE_KINDS.map(() => NEWEST_POSITION);
      if (from == null) return { id, result: "it did not answer for an earlier page" };
      const json = JSON.stringify({ filter, from, limit });
      const request = { kind: "requests.search", json } as const;
      return { id, result: await askMember(deps, id, request, searchAnswerSchema) };
    }),
  );
  const answered = results.map(({ id, result }) =>
    typeof result === "string"
      ? { id, pages: null, coverage: null, problem: result }
      : { id, pages: result.pages.map(reversed), coverage: result.coverage, problem: null },
  );
  const pages = answered.flatMap((each) => each.pages ?? []);
  const lines = takeNewest(pages, limit);
  const after = answered.map(({ id, pages }) => [id, pages?.map(nextPositionOf) ?? null]);
  const hasMore = pages.some((page) => nextPositionOf(page) !== null);
  return {
    lines,
    next: hasMore ? JSON.stringify(Object.fromEntries(after)) : null,
    nodes: answered.map(({ id, coverage, problem }) => ({ id, coverage, problem })),
  };
}

/** A page whose newest line is the last, where `takeNewest` removes it. */
const reversed = (page: ReceivedJson<typeof searchAnswerSchema>["pages"][number]): SegmentPage => ({
  ...page,
  found: page.found.toReversed(),
});

const nextPositionOf = ({ found, next }: SegmentPage): number | null =>
  found.at(-1)?.position ?? next;

/** Removes the newest lines from the pages, until one that was not yet found could be newer. */
function takeNewest(pages: readonly SegmentPage[], limit: number): RequestLine[] {
  const timeOf = ({ found, next, reachedMs }: SegmentPage): number =>
    // A line wins against another page's search that has only reached the same time.
    found.at(-1)?.line.timeMs ?? (next === null ? -1 : reachedMs - 0.5);
  const lines: RequestLine[] = [];
  while (lines.length < limit && pages.length > 0) {
    const newest = pages.reduce((best, each) => (timeOf(each) > timeOf(best) ? each : best));
    const found = newest.found.pop();
    if (found === undefined) break;
    lines.push(found.line);
  }
  return lines;
}
