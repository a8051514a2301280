/** A few seeds of a dishonest operator and of an unreliable honest cluster. The campaign runs more. */
import { expect, test } from "bun:test";
import { dishonestSeed, honestSeed, rollbackSeed } from "./acts.ts";

const seeds = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);

test("whatever the operator does at random, a deep audit names the objects that differ", async () => {
  const tally = { named: 0, accepted: 0, refused: 0, unseen: 0 };
  for (const seed of seeds(30)) await dishonestSeed(seed, tally);
  expect(Math.min(tally.named, tally.accepted)).toBeGreaterThan(10);
});

test("lag, refusals and writes during an audit are never called tampering", async () => {
  const verdicts: string[] = [];
  for (const seed of seeds(10)) verdicts.push(...(await honestSeed(seed)));
  expect(new Set(verdicts)).toEqual(new Set(["passed", "unfinished"]));
});

test("a rollback passes only if each witness that knows better is named as unchecked", async () => {
  const outcomes = new Set<string>();
  for (const seed of seeds(30)) outcomes.add(await rollbackSeed(seed));
  expect(outcomes).toEqual(new Set(["caught by a root", "doubted", "passed with a warning"]));
});
