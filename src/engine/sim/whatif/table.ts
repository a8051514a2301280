/**
 * The answer of `whatif`, as data for `--json` and as a table in which equal rows fold.
 */
import type { NodeId } from "../../base/ids.ts";
import { escapeLine, pluralized } from "../../base/text.ts";
import { alignColumns } from "../rehearse/report.ts";
import { type Outage, secondsText } from "../rehearse/verdict.ts";
import type { VerbFailure } from "../world/trace.ts";
import { pausesText } from "./trial.ts";

export type WhatIfRow = {
  /** The number and name of the step after which the fault came, or of the message before which it did. */
  readonly number: number;
  readonly name: string;
  /** How the design's work ended. It is empty if the verbs run no design. */
  readonly ending: string;
  /** How much later a store sync ended than without the fault, or null if one of the two never ended. */
  readonly laterMs: number | null;
  /** The errors of the fault and the verbs. */
  readonly errors: readonly VerbFailure[];
  /** The last line of each verb that reads the result. */
  readonly answers: readonly string[];
  readonly pauses: readonly Outage[];
  /** The first broken invariant, and the acknowledged writes that were lost. */
  readonly broken: readonly string[];
  /** The verbs that give this row when they are typed. */
  readonly commands: string;
};

export type WhatIfReport = {
  /** The design after whose steps the fault came, or null if it came before each message. */
  readonly design: string | null;
  /** The nodes that stood for each role that the fault names. */
  readonly roles: Readonly<Record<string, readonly NodeId[]>>;
  /** The number of steps or messages. There are fewer rows after an interruption, or beyond the limit. */
  readonly placeCount: number;
  readonly rows: readonly WhatIfRow[];
};

/** Pauses that differ by less than this are equal, since the random part of a timeout is as long. */
const ALIKE_MS = 1_000;

function endedText({ ending, errors, answers }: WhatIfRow): string {
  const parts = [errors[0]?.message, ending, ...answers].filter(Boolean);
  return escapeLine(parts.join("; ") || "every verb succeeds");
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

export function tableLines({ design, roles, placeCount, rows }: WhatIfReport): string[] {
  const groups = foldRows(rows);
  const noun = design === null ? "message" : "step";
  const header = [
    design === null ? "BEFORE MESSAGE" : "AFTER STEP",
    "LONGEST PAUSE",
    "HOW IT ENDS",
  ];
  const [head = "", ...body] = alignColumns([header, ...groups.map((group) => cellsOf(...group))]);
  const cast = Object.entries(roles).map(([role, ids]) => `; the ${role} is ${ids.join(" or ")}`);
  const broken = rows.filter((row) => row.broken.length > 0);
  const worst = broken[0] ?? rows.toSorted((a, b) => pausedMs(b) - pausedMs(a))[0];
  const count = pluralized(placeCount, design === null ? noun : `${design} ${noun}`);
  const verdict =
    broken.length === 0
      ? "no invariant is broken"
      : `an invariant is broken at ${noun} ${rangesText(broken.map(({ number }) => number))}`;
  return [
    `${rows.length < placeCount ? `only ${rows.length} of ` : ""}${count} tried${cast.join("")}`,
    head,
    ...body.flatMap((line, at) => [
      line,
      ...(groups[at]?.[0].broken ?? []).map((text) => `  BROKEN: ${escapeLine(text)}`),
    ]),
    ...(worst === undefined
      ? []
      : [`${verdict}; \`whatif open ${worst.number}\` opens the run of that ${noun}`]),
  ];
}

const pausedMs = ({ pauses }: WhatIfRow): number =>
  Math.max(0, ...pauses.map(({ longestMs }) => longestMs));
