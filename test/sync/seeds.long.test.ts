/** Seeds of members that must be copied to: nothing breaks, a seed is a run, and copies do happen in them. */
import { describe, expect, test } from "bun:test";
import { runSyncSeed } from "../../src/engine/sim/sync/seed.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const SEEDS = 12;

describe("seeds of synchronisation", () => {
  test(`${SEEDS} seeds break nothing, and stores are copied in them`, () => {
    let copies = 0;
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { violation, marks } = runSyncSeed(seed);
      expect(violation === null ? "" : `seed ${seed}: ${violation.invariant}`).toBe("");
      copies += marks.get("sync.flag-off") ?? 0;
    }
    expect(copies).toBeGreaterThan(SEEDS);
  });

  test("one seed twice is one run", () => {
    const [one, other] = [runSyncSeed(5), runSyncSeed(5)];
    expect([other.traceHash, other.events]).toEqual([one.traceHash, one.events]);
  });
});
