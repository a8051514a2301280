/** Many seeds of a dishonest operator and of an unreliable honest cluster. `SEEDS` sets how many. */
import { afterAll, expect, test } from "bun:test";
import { onlyComputes } from "../../only-computes.ts";
import { dishonestSeed, honestSeed, rollbackSeed } from "./acts.ts";

onlyComputes();

const seeds = Array.from({ length: Number(process.env["SEEDS"] ?? 300) }, (_, at) => at + 1);
const tally = { named: 0, accepted: 0, refused: 0, unseen: 0 };
const verdicts: string[] = [];

test.each(seeds)("a deep audit names what the operator has done at random (seed %d)", (seed) =>
  dishonestSeed(seed, tally),
);

test.each(seeds)("an honest cluster is not accused (seed %d)", async (seed) => {
  verdicts.push(...(await honestSeed(seed)));
});

test.each(seeds)(
  "no rollback passes a witness that shows its checkpoint (seed %d)",
  async (seed) => {
    await rollbackSeed(seed);
  },
);

test("the seeds name, accept and pass often enough to mean something", () => {
  expect(tally.named).toBeGreaterThan(seeds.length / 2);
  expect(tally.accepted).toBeGreaterThan(seeds.length / 4);
  expect(tally.refused + tally.unseen).toBeLessThan(tally.named / 2);
  expect(verdicts.filter((each) => each === "passed").length).toBeGreaterThan(seeds.length);
});

afterAll(() =>
  console.log(
    tally,
    Object.entries(Object.groupBy(verdicts, String)).map(([name, all]) => `${all!.length} ${name}`),
  ),
);
