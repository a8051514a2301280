import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { BLOCKS, containerBlocks, manualBlock } from "./manual-lines.ts";

test("the lab runs every block of the manual that calls docker, helm or kubectl", () => {
  const labTests = ["engines", "csi"]
    .map((name) => readFileSync(join(import.meta.dir, `${name}.campaign.test.ts`), "utf8"))
    .join();
  const names = Object.keys(BLOCKS) as (keyof typeof BLOCKS)[];
  const run = names.filter((name) => labTests.includes(`manualBlock("${name}")`));
  expect(run.map(manualBlock).sort()).toEqual(containerBlocks().sort());
});
