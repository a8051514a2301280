/**
 * Writes a run as one HTML file: the script and styles of `page/run`, and the rows of the diagram with
 * what `show` says about each. The file loads nothing, and all of the run's text is JSON in it.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Detail, PageEvent, RunPage } from "../../base/run-page.ts";
import { pluralized } from "../../base/text.ts";
import type { CausalLog } from "../../sim/world/causes.ts";
import { isCommand } from "../inspect/chain.ts";
import { cutText } from "../inspect/fold.ts";
import { type EventReport, reportEvents } from "../inspect/reports.ts";
import { timerText } from "../inspect/timer-names.ts";
import { plainText } from "../inspect/why.ts";
import { causeOf, isTimer, timerOf } from "../verbs/cause-of.ts";
import { historyOf, type SessionAccess } from "../verbs/session-access.ts";
import type { DiagramRow } from "./svg.ts";

/** The most bytes that the events take. Beyond that, the oldest are left out. */
const DATA_BYTES_MAX = 8 * 1_024 * 1_024;
/** The most characters of one event's details, of one value, and the most items of one list. */
const EVENT_LENGTH_MAX = 64 * 1_024;
const VALUE_LENGTH_MAX = 2_048;
const ITEMS_MAX = 200;

/** The page of these rows, or null if the replay was interrupted. */
export function pageOf(
  causes: CausalLog,
  session: SessionAccess,
  lanes: readonly string[],
  rows: readonly DiagramRow[],
  leftOut: string,
): { html: string; summary: string } | null {
  const history = historyOf(session, "diagram");
  if (session.page === null)
    throw new EngineError("NOT_ALLOWED", "diagram: this session cannot write a page");
  const rowsByNumber = new Map(rows.map((row) => [row.event.number, row]));
  const kept = new Map<PageEvent, number>();
  const stepped = new Set<EventReport["steps"]>();
  let keptBytes = 0;
  const isComplete = reportEvents(
    history,
    rows.map(({ event }) => event),
    ({ number }, report) => {
      // Of the events of one step, the first carries the design's steps.
      const steps = stepped.has(report.steps) ? [] : report.steps;
      stepped.add(report.steps);
      const event = pageEventOf(causes, rowsByNumber.get(number) as DiagramRow, lanes, {
        ...report,
        steps,
      });
      const bytes = utf8(jsonOf(event)).length + 1;
      kept.set(event, bytes);
      keptBytes += bytes;
      for (const [oldest, oldestBytes] of kept) {
        if (keptBytes <= DATA_BYTES_MAX) break;
        kept.delete(oldest);
        keptBytes -= oldestBytes;
      }
    },
  );
  if (!isComplete) return null;
  const events = [...kept.keys()].sort((a, b) => a.number - b.number);
  const range =
    events.length === 0 ? "" : `, from ${events[0]?.number} to ${events.at(-1)?.number}`;
  const summary = `${events.length} of ${pluralized(causes.last - history.first + 1, "event")}${range}`;
  return {
    html: htmlOf({ title: history.worldLine, summary, leftOut, lanes, events }, session.page),
    summary,
  };
}

function pageEventOf(
  causes: CausalLog,
  { event, kind, from, to, label }: DiagramRow,
  lanes: readonly string[],
  { steps, design, details, changesData }: EventReport,
): PageEvent {
  const { number, atMs } = event;
  const isMinor = isTimer(event) && steps.length === 0 && !changesData;
  return {
    number,
    atMs,
    steps,
    design,
    label: isTimer(event) ? `timer: ${timerText(timerOf(event))}` : label,
    cause: causeOf(causes, event, lanes).number,
    kind: isCommand(event) ? "command" : isMinor ? "minor" : kind,
    from: lanes.indexOf(from),
    to: lanes.indexOf(to),
    details: trimmed(details, `\`show ${number} all\``, { length: EVENT_LENGTH_MAX }),
  };
}

/** Cuts details down to the page's limits. Each list that is cut names the `verb` that prints all of it. */
function trimmed(
  details: readonly Detail[],
  verb: string,
  left: { length: number },
  isList = false,
): Detail[] {
  const cut = (text: string): string => {
    const short = plainText(cutText(text, VALUE_LENGTH_MAX));
    left.length -= short.length;
    return short;
  };
  const result: Detail[] = [];
  for (const { text, fields = [], items = [], ...rest } of details) {
    if (isList && (left.length < 0 || result.length === ITEMS_MAX))
      return [
        ...result,
        { text: `… ${details.length - result.length} more, which ${verb} prints` },
      ];
    result.push({
      ...rest,
      text: cut(text),
      ...(fields.length > 0 && { fields: fields.map(cut) }),
      ...(items.length > 0 && { items: trimmed(items, verb, left, rest.isList) }),
    });
  }
  return result;
}

/** JSON without `<`, so that no text in it can end its element or open a comment. */
const jsonOf = (value: unknown): string => JSON.stringify(value).replaceAll("<", "\\u003c");

function htmlOf(run: RunPage, { script, styles }: NonNullable<SessionAccess["page"]>): string {
  const hashOf = (text: string): string => `'sha256-${Bun.SHA256.hash(text, "base64")}'`;
  const policy = `default-src 'none'; script-src ${hashOf(script)}; style-src ${hashOf(styles)}`;
  return [
    `<!doctype html><html lang="en"><meta charset="utf-8">`,
    `<meta http-equiv="Content-Security-Policy" content="${policy}">`,
    `<meta name="viewport" content="width=device-width, initial-scale=1">`,
    `<title>A simulated run of Cairn</title><style>${styles}</style>`,
    `<body><noscript>This page needs JavaScript.</noscript>`,
    `<script type="application/json" id="run">${jsonOf(run)}</script>`,
    `<script type="module">${script}</script></body></html>\n`,
  ].join("\n");
}
