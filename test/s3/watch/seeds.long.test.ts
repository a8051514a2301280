/** Watched copies end equal, keep every write and come to rest. The campaign beside it runs more seeds. */
import { test } from "bun:test";
import { LAYOUT_NAMES, runSeed } from "./model.ts";

test("watched copies lose no write and do not loop", async () => {
  for (let seed = 1; seed <= 4; seed++)
    for (const layout of LAYOUT_NAMES) await runSeed(seed, layout);
}, 300_000);
