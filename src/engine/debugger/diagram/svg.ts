/**
 * Draws a sequence diagram as a standalone SVG picture. It has its own background, so that it reads
 * on light and dark pages, and no script or external reference. All text is escaped.
 */
import type { TracedEvent } from "../../sim/world/causes.ts";

export type DiagramRow = {
  readonly event: TracedEvent;
  /** `missed` is a message that was lost, held or had no receiver, and a `partial` one has arrived without a transaction. A `note` is drawn in the column of `from`. */
  readonly kind: "arrived" | "partial" | "missed" | "note";
  readonly from: string;
  readonly to: string;
  /** The row's text, which has no control characters. */
  readonly label: string;
};

/** Dimensions in pixels. A character of the 12 px monospace font is at most CHARACTER wide. */
const [CHARACTER, ROW, MARGIN, HEADER, LANE_MIN] = [7.3, 24, 16, 28, 110];
const COLOURS = {
  arrived: "#0b5cad",
  partial: "#c62828",
  missed: "#c62828",
  note: "#8a5a00",
} as const;

const escaped = (text: string): string =>
  text.replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`);

const widthOf = (texts: readonly string[]): number =>
  Math.ceil(CHARACTER * Math.max(0, ...texts.map((text) => text.length)));

export function svgOf(lanes: readonly string[], rows: readonly DiagramRow[]): string {
  const laneWidth = Math.max(LANE_MIN, widthOf(lanes) + 2 * MARGIN);
  const timesEnd =
    MARGIN + widthOf(rows.map(({ event }) => `${event.number}  ${event.atMs}ms`)) + MARGIN;
  const boxWidth = Math.max(48, widthOf(lanes) + MARGIN);
  const xOf = (lane: string): number => timesEnd + boxWidth + lanes.indexOf(lane) * laneWidth;
  const labelX = xOf(lanes.at(-1) ?? "") + 2 * MARGIN;
  const width = labelX + Math.max(boxWidth, widthOf(rows.map(({ label }) => label))) + MARGIN;
  const top = MARGIN + HEADER;
  const height = top + (rows.length + 1) * ROW + MARGIN;

  const stripes = rows.flatMap((_, at) =>
    at % 2 === 0
      ? [`<rect y="${top + (at + 0.5) * ROW}" width="${width}" height="${ROW}" fill="#f6f8fa"/>`]
      : [],
  );
  const heads = lanes.flatMap((lane) => [
    `<path d="M${xOf(lane)} ${top}V${height - MARGIN}" stroke="#afb8c1"/>`,
    `<rect x="${xOf(lane) - boxWidth / 2}" y="${MARGIN}" width="${boxWidth}" height="${HEADER}" rx="5" fill="#24292f"/>`,
    `<text x="${xOf(lane)}" y="${top - 10}" text-anchor="middle" font-weight="bold" fill="#fff">${escaped(lane)}</text>`,
  ]);
  const drawn = rows.flatMap((row, at) => {
    const y = top + (at + 1) * ROW;
    const colour = row.kind === "arrived" ? "#24292f" : COLOURS[row.kind];
    return [
      `<text x="${MARGIN}" y="${y + 4}" fill="#6e7781">${row.event.number}</text>`,
      `<text x="${timesEnd}" y="${y + 4}" text-anchor="end" fill="#6e7781">${row.event.atMs}ms</text>`,
      shapeOf(row.kind, xOf(row.from), xOf(row.to), y),
      `<text x="${labelX}" y="${y + 4}" fill="${colour}">${escaped(row.label)}</text>`,
    ];
  });
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" role="img" font-family="ui-monospace, Menlo, Consolas, monospace" font-size="12">`,
    `<title>Messages between ${escaped(lanes.join(", "))}</title>`,
    `<rect width="${width}" height="${height}" rx="6" fill="#fff"/>`,
    ...stripes,
    ...heads,
    ...drawn,
    "</svg>\n",
  ].join("\n");
}

/** A dot for a note, an arrow for a message, and a dashed line to a cross for a missed one. */
function shapeOf(kind: DiagramRow["kind"], from: number, to: number, y: number): string {
  const colour = COLOURS[kind];
  if (kind === "note") return `<circle cx="${from}" cy="${y}" r="5" fill="${colour}"/>`;
  const stroke = `fill="none" stroke="${colour}" stroke-width="1.5"`;
  const way = to > from ? 1 : -1;
  const [end, endY] = [kind === "missed" ? to - 14 * way : to, from === to ? y + 5 : y];
  const line = from === to ? `M${from} ${y - 5}h22v10H${end}` : `M${from} ${y}H${end}`;
  return kind === "missed"
    ? `<path d="${line}" ${stroke} stroke-dasharray="5 4"/><path d="M${end - 5} ${endY - 5}l10 10m0 -10l-10 10" ${stroke}/>`
    : `<path d="${line}" ${stroke}/><path d="M${end} ${endY}l${-9 * way} -4v8z" fill="${colour}"/>`;
}
