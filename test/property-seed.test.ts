/** The seed that the runner gives to property tests. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";

test("a property without a seed of its own gets the run's, and prints it when it fails", async () => {
  const seed = Number(process.env["PROPERTY_SEED"] || 1);
  expect(await fc.sample(fc.integer())).toEqual(await fc.sample(fc.integer(), { seed }));
  await expect(fc.assert(fc.property(fc.integer(), () => false))).rejects.toThrow(`seed: ${seed},`);
});
