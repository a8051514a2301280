/** A sample of the long trimming run in virtual time; the experiment `sync-trim` runs an hour of it, and ten minutes of real processes. */
import { expect, test } from "bun:test";
import { onlyComputes } from "../only-computes.ts";
import { runTrimLong } from "./trim-long.ts";

onlyComputes();

for (const nodes of [3, 5] as const)
  test(`${nodes} nodes go on, trim, and copy their store to any node that was down too long`, () => {
    const { versions, first, copies, turns } = runTrimLong(nodes, 400_000, 1);
    expect(first).toBeGreaterThan(versions - 1_300);
    expect(copies).toBeGreaterThan(0);
    expect(turns).toBeGreaterThan(0);
  });
