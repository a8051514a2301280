/**
 * Draws the merge's state as text of a given width: a bar for the primary's currentsize and for
 * each secondary's position, a line through them at the signed size, and the quorum formula below.
 * The caller supplies the colours.
 */

import { withoutSubject } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import type { MergeView, NodeView, PrimaryView } from "../../engine/operations/log/view.ts";
import {
  evaluateQuorum,
  nextSignableSize,
  quorumShortfall,
  quorumShortfallText,
} from "./quorum.ts";

export type TextTone = "strong" | "good" | "late" | "bad" | "faint";
export type Paint = (tone: TextTone, text: string) => string;
export const paintPlain: Paint = (_tone, text) => text;

const SGR: Readonly<Record<TextTone, string>> = {
  strong: "1",
  good: "32",
  late: "33",
  bad: "31",
  faint: "2",
};
export const paintColours: Paint = (tone, text) =>
  text === "" ? "" : `\u001b[${SGR[tone]}m${escapeLine(text)}\u001b[0m`;

const FULL = "█";
const EMPTY = "·";
const LINE = "│";
const BAR_COLUMNS_MIN = 8;
const BAR_COLUMNS_MAX = 60;

/**
 * A bar of `columns` cells for `[0, max]`, filled up to `value`. The last cell is filled only if
 * nothing is missing, so one entry short never looks complete. A vertical line is drawn at the value
 * `mark`.
 */
export function drawBar({
  value,
  max,
  columns,
  mark,
}: {
  value: number;
  max: number;
  columns: number;
  mark: number | null;
}): string {
  const cells = Array.from({ length: columns }, (_, at): string =>
    at < cellsOf(value, max, columns) ? FULL : EMPTY,
  );
  if (mark !== null && mark > 0) cells[Math.max(0, cellsOf(mark, max, columns) - 1)] = LINE;
  return cells.join("");
}

/** The number of a bar's cells that `value` fills. Rounds down, but a non-zero value gets at least one. */
function cellsOf(value: number, max: number, columns: number): number {
  if (value <= 0 || max <= 0) return 0;
  if (value >= max) return columns;
  return Math.min(columns - 1, Math.max(1, Math.floor((value * columns) / max)));
}

type Row = {
  readonly label: string;
  readonly size: number;
  readonly tone: TextTone;
  readonly tail: string;
};

/** Draws the merge's state as lines without LF. They fit in `columns` unless names and numbers are too long. */
export function drawMerge(
  view: MergeView,
  { columns, paint = paintPlain }: { columns: number; paint?: Paint },
): string[] {
  const { merge } = view;
  if (merge === null)
    return [
      `${view.primary ?? "the primary"} ${isPrimaryDamaged(view) ? "cannot read its log" : "does not answer"}: positions are not known`,
      ...view.nodes.map(publishedText),
      ...damageLines(view, paint),
    ];
  const rows = [
    primaryRow(view, merge),
    ...merge.standings.map((standing) => secondaryRow(view, merge, standing.secondary)),
  ];
  const labelColumns = Math.max(...rows.map(({ label }) => label.length));
  const sizeColumns = Math.max(...rows.map(({ size }) => String(size).length));
  const tailColumns = Math.max(...rows.map(({ tail }) => tail.length));
  const barColumns = Math.min(
    BAR_COLUMNS_MAX,
    Math.max(BAR_COLUMNS_MIN, columns - 1 - (labelColumns + 1 + 1 + sizeColumns + 2 + tailColumns)),
  );
  const lines = rows.map(({ label, size, tone, tail }) => {
    const cells = drawBar({
      value: size,
      max: merge.currentSize,
      columns: barColumns,
      mark: merge.signedSize,
    });
    return `${paint("strong", label.padEnd(labelColumns))} ${paint(tone, cells)} ${String(size).padStart(sizeColumns)}  ${paint("faint", tail)}`.trimEnd();
  });
  return [...lines, ...footer(merge, paint), ...damageLines(view, paint)];
}

const isPrimaryDamaged = ({ nodes, primary }: MergeView): boolean =>
  nodes.some(({ id, damage }) => id === primary && damage !== undefined);

const damageLines = ({ nodes }: MergeView, paint: Paint): string[] =>
  nodes.flatMap(({ id, damage }) => {
    if (damage === undefined) return [];
    const next = damage.isRepairing ? "it is being repaired" : `run \`${damage.repair}\``;
    return [paint("bad", `damaged ${id}: ${damage.detail}; ${next}`)];
  });

function primaryRow(view: MergeView, merge: PrimaryView): Row {
  const id = view.primary ?? "primary";
  return {
    label: `${id} current`,
    size: merge.currentSize,
    tone: "good",
    tail: publishedTail(view, id),
  };
}

function secondaryRow(view: MergeView, merge: PrimaryView, id: string): Row {
  const standing = merge.standings.find(({ secondary }) => secondary === id);
  const size = standing?.size ?? 0;
  const toGo = merge.currentSize - size;
  const isDown = view.nodes.some((node) => node.id === id && node.error !== null);
  const parts = [
    isDown ? null : publishedTail(view, id),
    isDown ? "does not answer" : null,
    toGo > 0 ? `${toGo} to go` : null,
  ];
  return {
    label: `${id} position`,
    size,
    tone: isDown ? "bad" : toGo > 0 ? "late" : "good",
    tail: parts.filter(Boolean).join(", "),
  };
}

function publishedTail(view: MergeView, id: string): string {
  const published = view.nodes.find((node) => node.id === id)?.publishedSize ?? null;
  return published === null ? "" : `serves ${published}`;
}

const publishedText = ({ id, error, publishedSize }: NodeView): string =>
  `${id}: ${error === null ? `serves ${publishedSize ?? "no head"}` : error.code}`;

function footer(merge: PrimaryView, paint: Paint): string[] {
  const sizes = { currentSize: merge.currentSize, positions: merge.standings };
  const reading = evaluateQuorum(sizes, merge.k);
  const signable = reading.size ?? 0;
  const verified =
    reading.counted.length === 0 ? "" : `   verified by ${reading.counted.join(", ")}`;
  const quorum =
    reading.size === null
      ? paint("bad", `backupquorum ${merge.k} of ${merge.standings.length}: impossible`)
      : `quorum  ${reading.formula} = ${reading.size}${verified}`;
  const next = nextSignableSize(sizes, signable);
  const wait = next === null ? null : quorumShortfall(sizes, merge.k, next);
  const ready = signable > (merge.signedSize ?? 0) ? `   ${signable} can be signed` : "";
  return [
    quorum,
    `signed  ${merge.signedSize ?? "nothing yet"}${ready}${wait === null ? "" : `   ${paint("late", quorumShortfallText(wait))}`}`,
    ...(merge.latch === null
      ? []
      : [paint("bad", `latched ${merge.latch.code}: ${merge.latch.detail}`)]),
    ...(merge.witnesses ?? []).map(({ name, size, error }) =>
      error === null
        ? `witness ${name}: ${size === null ? "not yet" : `size ${size}`}`
        : paint("bad", `witness ${name}: ${size === null ? "" : `size ${size}, `}${error}`),
    ),
    ...(merge.withheld === undefined ? [] : [paint("bad", `not published: ${merge.withheld}`)]),
    ...(merge.publish ?? []).map(({ target, size, error }) =>
      error === null
        ? `publish ${target}: ${size === null ? "not yet" : `size ${size}`}`
        : paint(
            "bad",
            `publish ${target}: ${size === null ? "" : `size ${size}, `}${error.code}: ${withoutSubject(target, error.message)}`,
          ),
    ),
    ...merge.notes.map((note) => paint("late", `note    ${note}`)),
  ];
}
