/** No object vanishes from both sites of a watched copy. The campaign beside it runs 1,000 seeds. */
import { test } from "bun:test";
import { runDisasters } from "./disasters.ts";

test("no acknowledged object vanishes through rebuilds, restores and failovers", async () => {
  // This seed fails if a refill brings back what its target has sent and deleted since.
  await runDisasters(406);
  // This seed fails if the clocks decide about an object that the source has had and has deleted.
  await runDisasters(412);
  for (let seed = 1; seed <= 120; seed++) await runDisasters(seed);
}, 600_000);
