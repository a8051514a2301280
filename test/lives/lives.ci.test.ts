/** A sample of lives on the compiled binary. `npm run experiment -- lives` runs more, and shrinks those that fail. */
import { expect, test } from "bun:test";
import { BINARY } from "../cli/run-cairn.ts";
import { planOf } from "./plan.ts";
import { canLive, runLife, TOOLS } from "./run.ts";

/** Together they take less than 100 s of CPU time. */
const SEEDS = [2005, 2006, 2013];

for (const seed of SEEDS)
  test.skipIf(!canLive())(
    `the life of seed ${seed} keeps the four promises (needs namespaces, ${TOOLS.join(", ")})`,
    async () => {
      const plan = planOf(seed);
      const { failures, steps, script } = await runLife(plan, { binary: BINARY });
      expect(failures, script.join("\n")).toEqual([]);
      expect(steps.length).toBeGreaterThan(plan.stepCount / 2);
    },
    1_800_000,
  );
