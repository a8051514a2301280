/**
 * `cairn requests`: searches the records of all nodes, and says what it has not seen.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { parseDuration } from "../../engine/base/units.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import type { RequestLine } from "../../engine/requests/line.ts";
import { PAGE_LINES_MAX, type RequestPage } from "../../engine/requests/search.ts";
import { joinedNodes, missingTexts, reachText } from "../../engine/requests/words.ts";
import { command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import {
  filterOf,
  filterOptions,
  jsonOf,
  pathArgs,
  ROW_HEADER,
  rowOf,
  timeText,
} from "./filter-options.ts";

const LIMIT_MAX = 100_000;

/** Reads an age such as `2h`, or a date or time of ISO 8601, which is in UTC unless it has an offset. */
export function timeIn(
  option: string,
  text: string | undefined,
  nowMs: number,
): number | undefined {
  if (text === undefined) return undefined;
  // A bare number could be an age, a year or a Unix time.
  const ageMs = /^[\d.]+$/.test(text) ? null : parseDuration(text.replace(/ ago$/, ""));
  if (ageMs !== null) return Math.max(0, nowMs - ageMs);
  const [, date, time = "00:00", zone = "Z"] =
    /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|[+-]\d\d:?\d\d)?)?$/.exec(text) ??
    [];
  const timeMs = Date.parse(`${date}T${time}${zone}`);
  if (timeMs >= 0) return timeMs;
  throw new EngineError(
    "BAD_OPTION",
    `--${option} ${JSON.stringify(text)}: expected an age such as 2h, or a time in UTC such as 2027-01-31T14:00`,
  );
}

export const requestsCommand = command({
  name: "requests",
  spellings: ["s3 requests"],
  summary: "Find out who changed or deleted something, and why a request was refused",
  details:
    "It searches the record that each node keeps of its own requests, and prints the newest lines first, with times in UTC. It then says how far back the record goes and what is missing. It exits with 8 if a node could not be searched.",
  args: pathArgs,
  options: [
    {
      name: "since",
      type: "string",
      value: "TIME",
      description: "only from this age or time on, such as 2h or 2027-01-31T14:00",
    },
    { name: "until", type: "string", value: "TIME", description: "only before this age or time" },
    ...filterOptions,
    {
      name: "limit",
      short: "n",
      type: "count",
      value: "N",
      default: "50",
      description: `the most lines to print, up to ${LIMIT_MAX}`,
    },
  ],
  errors: ["NOT_FOUND", "NOT_ALLOWED", "NOT_READY", "UNAVAILABLE", "BAD_OPTION"],
  examples: [
    "cairn requests docs/report.pdf",
    "cairn requests --id a-myq3k2xf-812",
    "cairn requests --credential ada --outcome refused --since 2h",
    "cairn requests --kind admin",
  ],
  onlyReads: () => true,
  async run(ctx) {
    const { since, until, limit } = ctx.options;
    if (limit < 1 || limit > LIMIT_MAX)
      throw new EngineError("BAD_OPTION", `--limit ${limit}: expected 1 to ${LIMIT_MAX}`);
    const [sinceMs, untilMs] = [
      timeIn("since", since, Date.now()),
      timeIn("until", until, Date.now()),
    ];
    if ((sinceMs ?? 0) >= (untilMs ?? Number.POSITIVE_INFINITY))
      throw new EngineError("BAD_OPTION", "--since must be earlier than --until");
    const filter = JSON.stringify({ ...filterOf(ctx), sinceMs, untilMs });
    const cluster = await resolveCluster(ctx.cluster);
    const lines: RequestLine[] = [];
    let nodes: RequestPage["nodes"] = [];
    let cursor: string | null = "";
    while (cursor !== null && lines.length < limit) {
      const query = { filter, cursor, limit: Math.min(PAGE_LINES_MAX, limit - lines.length) };
      const page: RequestPage = await requestCluster(cluster, "GET /requests", ctx.timeoutMs, {
        query,
      });
      lines.push(...page.lines);
      nodes = joinedNodes(nodes, page.nodes);
      cursor = page.next;
    }
    const table =
      lines.length === 0 ? "no line matches" : formatTable([ROW_HEADER, ...lines.map(rowOf)]);
    await ctx.answer(lines.map(jsonOf), table);
    const more =
      cursor === null ? [] : [`Older lines may match too: raise --limit above ${limit}.`];
    for (const note of [...more, reachText(nodes, timeText), ...missingTexts(nodes, timeText)])
      ctx.logLine(escapeLine(note));
    if (nodes.some(({ problem }) => problem !== null)) ctx.exitWith(8);
  },
});
