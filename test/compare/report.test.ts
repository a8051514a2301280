/** What the experiment `compare` makes of its rounds. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { chartOf, diskTable, fullTable, shortTable, withFigures } from "./report.ts";

const PUTS = {
  work: "Puts & gets",
  unit: "/s",
  product: "etcd 3",
  ours: [1_000, 4_321, 6_000],
  theirs: [4_000, 8_642, 3_000],
} as const;

test("a row has the medians, and the ratios within each round", () => {
  expect(fullTable([PUTS]).split("\n").at(-1)).toBe(
    "| Puts & gets | 4,320/s | etcd 3 | 4,000/s | 0.50 (0.25 to 2.0) |",
  );
});

test("a shorter time has a ratio above 1", () => {
  const wait = { ...PUTS, unit: " ms", ours: [50], theirs: [100] } as const;
  expect(fullTable([wait])).toEndWith("| 50 ms | etcd 3 | 100 ms | 2.0 (2.0 to 2.0) |");
});

test("the README has only the headline loads", () => {
  const rows = [PUTS, { ...PUTS, work: "S3, GET of 4 KiB" }];
  expect(shortTable(rows).split("\n").slice(2)).toEqual([
    "| S3, GET of 4 KiB | 4,320/s | 0.50 × etcd 3 (0.25 to 2.0) |",
  ]);
});

test("the table of disk space has a column for each product", () => {
  const disks = { Cairn: { Empty: 0.25, Full: 1_234.5 }, Other: { Empty: 3, Full: 96.04 } };
  expect(diskTable(disks).split("\n")).toEqual([
    "| Disk space of three S3 nodes together | Cairn | Other |",
    "|---|---|---|",
    "| Empty | 0.25 MiB | 3 MiB |",
    "| Full | 1,230 MiB | 96 MiB |",
  ]);
});

test("a bar reaches from 1 to the ratio, and its line across the rounds", () => {
  const chart = chartOf([PUTS]);
  expect(chart).toContain("Puts &amp; gets (etcd)");
  expect(chart).toContain('d="M600 56H540"');
  expect(chart).toContain('d="M480 56H660"');
});

test.each(["README.md", "docs/performance.md"])("a run replaces the figures of %s", (path) => {
  const page = readFileSync(join(import.meta.dir, "../..", path), "utf8");
  const next = withFigures(page, "the next figures");
  expect(next).not.toContain("| S3, GET of 4 KiB");
  expect(withFigures(next, "others")).toBe(next.replace("the next figures", "others"));
});
