/** Writes the result of the experiment `compare`: a table in docs/performance.md, a chart, and the README's rows. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json";
import { median } from "../../src/cmd/bench/statistics.ts";
import type { DiskUse } from "./disk-use.ts";

/** The rates or times of each round. */
export type Comparison = {
  readonly work: string;
  readonly unit: "/s" | " MiB/s" | " ms";
  readonly product: string;
  readonly ours: readonly number[];
  readonly theirs: readonly number[];
};

export type Report = {
  readonly rows: readonly Comparison[];
  /** The disk use of each S3 product. */
  readonly disks: Readonly<Record<string, DiskUse>>;
};

const BEGIN = "<!-- figures -->";
const END = "<!-- end of figures -->";
/** The README's loads: one of each service, and of S3 a small one and large ones. */
const HEADLINES = [
  "Log entries, from submitted to published",
  "etcd API, puts from 64 clients",
  "Volume, 4 KiB writes, each flushed",
  "S3, GET of 4 KiB",
  "S3, PUT of 16 MiB",
  "S3 with 2+1, PUT of 16 MiB",
];

/** A ratio above 1 means that Cairn is faster, also for times. */
const ratiosOf = ({ unit, ours, theirs }: Comparison): number[] =>
  ours.map((own, round) => (unit === " ms" ? theirs[round]! / own : own / theirs[round]!));
const ratioOf = (row: Comparison): number => median(ratiosOf(row));
const ratioText = (ratio: number): string =>
  ratio < 100 ? ratio.toPrecision(2) : ratio.toFixed(0);
const rangeText = (row: Comparison): string =>
  [Math.min, Math.max].map((pick) => ratioText(pick(...ratiosOf(row)))).join(" to ");
const rateText = (rates: readonly number[], unit: string): string =>
  Number(median(rates).toPrecision(3)).toLocaleString("en-US") + unit;
const tableOf = ([head = [], ...rows]: string[][]): string =>
  [head, ...rows]
    .map((cells) => `| ${cells.join(" | ")} |`)
    .toSpliced(1, 0, `|${"---|".repeat(head.length)}`)
    .join("\n");

export const fullTable = (rows: readonly Comparison[]): string =>
  tableOf([
    ["Work", "Cairn", "Other product", "Its result", "Ratio (range)"],
    ...rows.map((row) => {
      const ratio = `${ratioText(ratioOf(row))} (${rangeText(row)})`;
      const { work, unit, product, ours, theirs } = row;
      return [work, rateText(ours, unit), product, rateText(theirs, unit), ratio];
    }),
  ]);

export const shortTable = (rows: readonly Comparison[]): string =>
  tableOf([
    ["Work", "Cairn", "Compared with another product (range)"],
    ...rows
      .filter(({ work }) => HEADLINES.includes(work))
      .map((row) => [
        row.work,
        rateText(row.ours, row.unit),
        `${ratioText(ratioOf(row))} × ${row.product} (${rangeText(row)})`,
      ]),
  ]);

export const diskTable = (disks: Report["disks"]): string => {
  const uses = Object.values(disks);
  return tableOf([
    ["Disk space of three S3 nodes together", ...Object.keys(disks)],
    ...Object.keys(uses[0] ?? {}).map((step) => [
      step,
      ...uses.map((use) => rateText([use[step]!], " MiB")),
    ]),
  ]);
};

const TICKS = [1 / 8, 1 / 4, 1 / 2, 1, 2, 4, 8, 16];
const ROW_PX = 24;
const TOP_PX = 44;
const DOUBLING_PX = 60;
const EQUAL_PX = 600;

/** A bar for each ratio on a logarithmic scale, and a line for the range of its rounds. */
export function chartOf(rows: readonly Comparison[]): string {
  const xOf = (ratio: number): number =>
    Math.round(EQUAL_PX + DOUBLING_PX * Math.log2(Math.min(16, Math.max(1 / 8, ratio))));
  const text = (x: number, y: number, anchor: string, words: string): string =>
    `<text x="${x}" y="${y}" text-anchor="${anchor}">${Bun.escapeHTML(words)}</text>`;
  const bottom = TOP_PX + ROW_PX * rows.length;
  const grid = TICKS.flatMap((tick) => [
    `<path d="M${xOf(tick)} ${TOP_PX}V${bottom}" stroke="${tick === 1 ? "#444" : "#ddd"}"/>`,
    text(xOf(tick), TOP_PX - 6, "middle", tick < 1 ? `1/${1 / tick}` : `${tick}`),
  ]);
  const bars = rows.flatMap((row, at) => {
    const y = TOP_PX + ROW_PX * (at + 0.5);
    const ratio = ratioOf(row);
    const [least, most] = [Math.min, Math.max].map((pick) => xOf(pick(...ratiosOf(row))));
    const colour = ratio < 1 ? "#e69f00" : "#0072b2";
    return [
      text(10, y + 4, "start", `${row.work} (${row.product.split(" ")[0]})`),
      text(xOf(1 / 8) - 10, y + 4, "end", ratioText(ratio)),
      `<path d="M${EQUAL_PX} ${y}H${xOf(ratio)}" stroke="${colour}" stroke-width="14"/>`,
      `<path d="M${least} ${y}H${most}" stroke="#000"/>`,
    ];
  });
  const size = `width="${xOf(16) + 20}" height="${bottom + 10}"`;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" ${size} font-family="sans-serif" font-size="13">`,
    `<rect ${size} fill="#fff"/>`,
    text(EQUAL_PX, 16, "middle", "Cairn's speed divided by the other product's"),
    ...grid,
    ...bars,
    "</svg>\n",
  ].join("\n");
}

/** Throws if the page lacks the two comments between which its figures stand. */
export function withFigures(page: string, figures: string): string {
  const from = page.indexOf(BEGIN);
  const to = page.indexOf(END);
  if (from < 0 || to < from) throw new Error(`the page lacks ${BEGIN} or ${END}`);
  return `${page.slice(0, from)}${BEGIN}\n\n${figures}\n\n${page.slice(to)}`;
}

/** Returns the files that it wrote. */
export function writeReport(root: string, { rows, disks }: Report, machine: string): string[] {
  const rounds = rows[0]?.ours.length;
  const release = `Cairn ${version} on Bun ${Bun.version}`;
  const pages = {
    "README.md": `${shortTable(rows)}\n\nThe release is ${release}.`,
    "docs/performance.md": `${fullTable(rows)}\n\nThese are medians of ${rounds} rounds in one run, on ${machine}. The release in both tables is ${release}.\n\n${diskTable(disks)}`,
  };
  for (const [path, figures] of Object.entries(pages))
    writeFileSync(join(root, path), withFigures(readFileSync(join(root, path), "utf8"), figures));
  writeFileSync(join(root, "docs/performance.svg"), chartOf(rows));
  return [...Object.keys(pages), "docs/performance.svg"];
}
