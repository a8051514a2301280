/** Every row of the guarantees in ARCHITECTURE.md cites a test that each landing runs. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { filesOfTier } from "../scripts/tests/tiers.ts";
import { scenarioPaths } from "./scenario-paths.ts";

const root = join(import.meta.dir, "..");
const landing = [...filesOfTier("ci", root), ...scenarioPaths()];

/** The cells of each row, without the table's head. */
function guaranteesIn(page: string): string[][] {
  const section = page.split(/^## /m).find((text) => text.startsWith("Guarantees\n")) ?? "";
  const rows = section.split("\n").filter((line) => line.startsWith("|"));
  return rows.slice(2).map((row) => row.split("|").slice(1, -1));
}

/** The guarantees whose last cell names no file that a landing runs, and no folder with one. */
function untestedIn(page: string): string[] {
  const isRun = (cited: string): boolean =>
    landing.some((path) => path === cited || path.startsWith(`${cited}/`));
  return guaranteesIn(page)
    .filter((cells) => !(cells.at(-1)?.match(/(?<=`)[\w./-]+(?=`)/g) ?? []).some(isRun))
    .map(([guarantee = ""]) => guarantee.trim());
}

test("`.ci/run` runs a test of every guarantee", () => {
  const page = readFileSync(join(root, "ARCHITECTURE.md"), "utf8");
  expect(guaranteesIn(page).length).toBeGreaterThan(20);
  expect(untestedIn(page)).toEqual([]);
});

test.each([
  ["`test/faults/kill.drill.test.ts`", true],
  ["`test/limits`, `test/wire`", true],
  ["`fixtures/scenarios/paxos`", true],
  ["`test/build.campaign.test.ts`", false],
  ["`test/limits`", false],
  ["`test/cluster/cluster.ts`", false],
  ["`test/wir`", false],
  ["", false],
])("whether a landing tests a row that cites %p is %p", (cited, isTested) => {
  const page = `## Guarantees\n\n| a | b | c |\n|---|---|---|\n| It holds | \`test/wire\` | ${cited} |\n`;
  expect(untestedIn(page)).toEqual(isTested ? [] : ["It holds"]);
});
