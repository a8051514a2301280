/** How long a reader keeps its snapshot of the store, on a clock and a disk that the test moves. */
import { expect, test } from "bun:test";
import {
  CLIENT_READ_LIMITS,
  COMPARISON_LIMITS,
  dumpLimits,
  holdSnapshot,
  type SnapshotLimits,
} from "../../src/engine/node/replica/held-snapshot.ts";
import type { StoreViews } from "../../src/engine/sync/state.ts";

const GIB = 1_024 ** 3;

class Reader {
  minutes = 0;
  fileBytes = 4 * GIB;
  readonly step: () => void;

  constructor(limitsOf: (roomBytes: () => number) => SnapshotLimits) {
    const views = {
      open: () => 1,
      read() {},
      fileBytes: () => this.fileBytes,
    } as unknown as StoreViews;
    const limits = limitsOf(() => 24 * GIB - this.fileBytes);
    this.step = holdSnapshot(views, limits, () => this.minutes * 60_000).stepped;
  }
}

test("a backup keeps its snapshot for a day while it makes progress, but not through a stall", () => {
  const reader = new Reader(dumpLimits);
  for (; reader.minutes < 24 * 60; reader.minutes++) reader.step();
  reader.minutes += 10;
  expect(reader.step).toThrow("is 87000 s old");
});

test("a backup keeps its snapshot until the store has taken half of the free space", () => {
  const reader = new Reader(dumpLimits);
  reader.fileBytes += 10 * GIB;
  reader.step();
  reader.fileBytes++;
  expect(reader.step).toThrow("grown by 10737418241 bytes");
});

test("other reads end after ten minutes, or when the store has grown by a quarter", () => {
  for (const limits of [COMPARISON_LIMITS, CLIENT_READ_LIMITS]) {
    const [slow, outgrown] = [new Reader(() => limits), new Reader(() => limits)];
    for (; slow.minutes <= 10; slow.minutes++) slow.step();
    expect(slow.step).toThrow("is 660 s old");
    outgrown.fileBytes += GIB;
    outgrown.step();
    outgrown.fileBytes++;
    expect(outgrown.step).toThrow("grown by");
  }
});
