/** More seeds of watched copies than CI runs. */
import { test } from "bun:test";
import { runDisasters } from "./disasters.ts";
import { LAYOUT_NAMES, runSeed } from "./model.ts";

test.each(LAYOUT_NAMES)(
  "a copy %s loses no write in 100 seeds",
  async (layout) => {
    for (let seed = 100; seed < 200; seed++) await runSeed(seed, layout);
  },
  900_000,
);

test("no acknowledged object vanishes in 1,000 seeds of disasters", async () => {
  for (let seed = 1; seed <= 1_000; seed++) await runDisasters(seed);
}, 1_800_000);
