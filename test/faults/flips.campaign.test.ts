/** Ten of the experiment's bit flips (`npm run experiment -- flips`), on the compiled binary. */
import { expect, test } from "bun:test";
import { COMPILED } from "../node/up-bench.ts";
import { type FlipResult, planFlips, runFlips } from "./flip-run.ts";

test("ten flipped bits give no wrong answer, do not spread, and are repaired", async () => {
  const results: FlipResult[] = [];
  await runFlips(COMPILED, planFlips(10, 1), (result) => results.push(result));
  expect(results.filter(({ outcome }) => outcome === "FAILED")).toEqual([]);
  expect(results).toHaveLength(10);
  expect(results.map(({ outcome }) => outcome)).toContain("repaired itself");
}, 600_000);
