/** An owner behind thin links hands its volume over, also if a mirror was stale when it first could have. */
import { expect, test } from "bun:test";
import { runSlowSeed } from "../../src/engine/sim/slow/seed.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

/** In this seed a mirror of such an owner becomes stale, and is clean again amid a burst. */
const SEED = 20_027;

test("an owner measures its thin links as soon as a stale mirror is back", () => {
  const { violation, marks } = runSlowSeed(SEED);
  expect(violation).toBeNull();
  expect(marks.get("volume.resync-done")).toBeGreaterThan(0);
});
