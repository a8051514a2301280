/** More seeds of watched copies than CI runs. */
import { test } from "bun:test";
import { LAYOUT_NAMES, runSeed } from "./model.ts";

test.each(LAYOUT_NAMES)(
  "a copy %s loses no write in 100 seeds",
  async (layout) => {
    for (let seed = 100; seed < 200; seed++) await runSeed(seed, layout);
  },
  900_000,
);
