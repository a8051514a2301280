/**
 * The answer of `whatif` as a table in which equal rows fold.
 */
import { escapeLine, pluralized } from "../../base/text.ts";
import type { VerbFailure } from "../../sim/world/trace.ts";
import { noteLine } from "../grammar/grammar.ts";
import { alignColumns } from "../rehearse/report.ts";
import { changeTexts, factTexts } from "../subjects/fact-text.ts";
import { isLoss } from "../subjects/facts.ts";
import { type Outage, secondsText } from "../subjects/verdict.ts";
import { pausesText } from "../verbs/trial.ts";
import type { Baseline, WhatIfReport, WhatIfRow } from "./report.ts";

/** A row shows at most this many lines of a final read, and counts the others. */
const READ_LINES_MAX = 3;
/** Pauses that differ by less than this are equal, since the random part of a timeout is as long. */
const ALIKE_MS = 1_000;

/** The messages of errors, with a count for those that repeat. */
const errorTexts = (errors: readonly VerbFailure[]): string[] =>
  [...Map.groupBy(errors, ({ message }) => message)].map(([message, { length }]) =>
    escapeLine(length === 1 ? message : `${message} (${length} times)`),
  );

/** A read of one line is always shown, and of a longer one what is new. */
function readText({ verb, lines, newLines }: WhatIfRow["reads"][number]): string {
  if (lines.length === 1) return lines.join();
  if (lines.length === 0) return `\`${verb}\` shows only what probes wrote`;
  if (newLines.length === 0)
    return `\`${verb}\` prints ${pluralized(lines.length, "line")}, none new`;
  const shown = newLines.slice(0, READ_LINES_MAX).map((line) => line.trim());
  const rest = lines.length - shown.length;
  return `${shown.join("; ")}${rest === 0 ? "" : ` (and ${pluralized(rest, "more line")} of \`${verb}\`)`}`;
}

function endedText(row: WhatIfRow): string {
  const { errors, changes, nextRound, reads } = row;
  const isLogChanged = changes.some(({ service }) => service === "log");
  const next = isLogChanged ? changeTexts(nextRound.filter(({ kind }) => kind === "size")) : [];
  const parts = [
    ...errorTexts(errors),
    ...(changes.length === 0 ? [sameText(row)] : changeTexts(changes)),
    ...next.map((text) => `after another round, ${text}`),
    ...reads.map((read) => escapeLine(readText(read))),
  ];
  return [...new Set(parts)].join("; ");
}

function sameText({ isMissed, hasNoEffect, broken }: WhatIfRow): string {
  if (broken.length > 0) return "an invariant breaks";
  if (isMissed) return "the place of the fault is never reached";
  return hasNoEffect ? "the fault changes nothing" : "the same end";
}

function baselineText({ facts, errors, pauses }: Baseline): string {
  const paused = pauses.length === 0 ? [] : [`longest pause: ${pausesText(pauses)}`];
  const parts = [...errorTexts(errors), ...factTexts(facts), ...paused];
  return `without the fault: ${parts.join("; ") || "every verb succeeds"}`;
}

const isLate = ({ laterMs }: WhatIfRow): boolean => (laterMs ?? 0) >= ALIKE_MS;

function areEqual(left: WhatIfRow, right: WhatIfRow): boolean {
  const isMatched = (pauses: readonly Outage[], others: readonly Outage[]): boolean =>
    pauses.every(({ service, staysDown, longestMs }) => {
      const other = others.find((each) => each.service === service);
      if (other === undefined || other.staysDown !== staysDown) return false;
      return staysDown || Math.abs(other.longestMs - longestMs) < ALIKE_MS;
    });
  return (
    endedText(left) === endedText(right) &&
    isLate(left) === isLate(right) &&
    Math.abs((left.laterMs ?? 0) - (right.laterMs ?? 0)) < ALIKE_MS &&
    left.broken.join() === right.broken.join() &&
    left.pauses.length === right.pauses.length &&
    isMatched(left.pauses, right.pauses)
  );
}

/** Groups the rows, each with the first that it equals. Equality of pauses is not transitive. */
function foldRows(rows: readonly WhatIfRow[]): [first: WhatIfRow, equal: WhatIfRow[]][] {
  const groups = new Map<WhatIfRow, WhatIfRow[]>();
  for (const row of rows) {
    const first = groups.keys().find((each) => areEqual(each, row)) ?? row;
    groups.set(first, [...(groups.get(first) ?? []), row]);
  }
  return [...groups];
}

/** Formats ascending numbers, as in `1-3,7`. */
function rangesText(numbers: readonly number[]): string {
  const firsts = numbers.filter((number) => !numbers.includes(number - 1));
  const lasts = numbers.filter((number) => !numbers.includes(number + 1));
  return firsts.map((first, at) => (first === lasts[at] ? first : `${first}-${lasts[at]}`)).join();
}

const nounOf = (design: string | null): string => (design === null ? "message" : "step");

const placesOf = (design: string | null, rows: readonly WhatIfRow[]): string =>
  `${nounOf(design)} ${rangesText(rows.map(({ number }) => number))}`;

function cellsOf(first: WhatIfRow, equal: readonly WhatIfRow[]): string[] {
  const numbers = rangesText(equal.map(({ number }) => number));
  const longest = first.pauses.map((pause) => {
    const same = equal.flatMap(({ pauses }) => pauses.filter((p) => p.service === pause.service));
    return { ...pause, longestMs: Math.max(...same.map(({ longestMs }) => longestMs)) };
  });
  const names = [...new Set([first.name, equal.at(-1)?.name])].join(" … ");
  const laterMs = Math.max(...equal.map((row) => row.laterMs ?? 0));
  const late = isLate(first) ? `; the sync takes ${secondsText(laterMs)} longer` : "";
  return [`${numbers} ${names}`, pausesText(longest), `${endedText(first)}${late}`];
}

export function tableLines({ design, roles, placeCount, baseline, rows }: WhatIfReport): string[] {
  const groups = foldRows(rows);
  const noun = nounOf(design);
  const header = [
    design === null ? "BEFORE MESSAGE" : "AFTER STEP",
    "LONGEST PAUSE",
    "WHAT DIFFERS AT THE END",
  ];
  const [head = "", ...body] = alignColumns([header, ...groups.map((group) => cellsOf(...group))]);
  const cast = Object.entries(roles).map(([role, ids]) => `; the ${role} is ${ids.join(" or ")}`);
  const broken = rows.filter((row) => row.broken.length > 0);
  const lossy = rows.filter(({ changes }) => changes.some(isLoss));
  const worst = broken[0] ?? lossy[0] ?? rows.toSorted((a, b) => pausedMs(b) - pausedMs(a))[0];
  const count = pluralized(placeCount, design === null ? noun : `${design} ${noun}`);
  const verdict = [
    broken.length === 0
      ? "no invariant is broken"
      : `an invariant is broken at ${placesOf(design, broken)}`,
    ...(lossy.length === 0 ? [] : [`an answered write is lost at ${placesOf(design, lossy)}`]),
  ].join("; ");
  return [
    `${rows.length < placeCount ? `only ${rows.length} of ` : ""}${count} tried${cast.join("")}`,
    baselineText(baseline),
    head,
    ...body.flatMap((line, at) => [
      line,
      ...(groups[at]?.[0].broken ?? []).map((text) => `  BROKEN: ${escapeLine(text)}`),
    ]),
    "background probes measure the pauses; only final reads can see their writes",
    ...(worst === undefined
      ? []
      : [`${verdict}; \`whatif open ${worst.number}\` opens the run of that ${noun}`]),
  ];
}

/** Names the rows whose verbs were delayed without a pause or an error to show it. `delays` has each row's, by its number. */
export function delayNotes(
  { design, rows }: WhatIfReport,
  delays: ReadonlyMap<number, number>,
): string[] {
  const delayOf = ({ number }: WhatIfRow): number => delays.get(number) ?? 0;
  const delayed = rows.filter(
    (row) =>
      delayOf(row) >= ALIKE_MS && row.pauses.length + row.errors.length === 0 && !isLate(row),
  );
  if (delayed.length === 0) return [];
  const longest = secondsText(Math.max(...delayed.map(delayOf)));
  return [noteLine(`the verbs take up to ${longest} longer at ${placesOf(design, delayed)}`)];
}

const pausedMs = ({ pauses }: WhatIfRow): number =>
  Math.max(0, ...pauses.map(({ longestMs }) => longestMs));
