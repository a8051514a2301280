/**
 * A few seeds of the backups' model test. `npm run experiment -- backup-model` runs 200. Seeds 2 and 10
 * fail if a chunk is reused without evidence, and seed 5 if a volume's descent is not proved. After a
 * change to what the seeds draw, choose such seeds again.
 */
import { expect, test } from "bun:test";
import { runModel } from "./model-run.ts";

test.each([2, 5, 10])(
  "every backup that remains restores what the cluster held, with seed %d",
  async (seed) => {
    expect(await runModel(seed)).toContainEqual(expect.stringMatching(/^restore /));
  },
  300_000,
);
