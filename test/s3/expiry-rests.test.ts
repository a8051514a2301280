/** Lifecycle does not read a large bucket again in every round. */
import { expect, test } from "bun:test";
import { ExpiryThrottle } from "../../src/engine/s3/chunks/garbage/expiry-throttle.ts";
import { DAY_MS } from "../../src/engine/s3/metadata/lifecycle.ts";
import { rowKeys } from "../../src/engine/s3/metadata/schema.ts";
import { BUCKET, bucketOf } from "../../src/engine/sim/s3/cluster.ts";
import { A, Background } from "./background-bench.ts";

const HOUR_MS = 3_600_000;
const NOON_MS = 20_000.5 * DAY_MS;
const RULE = {
  ...{ id: "large", isEnabled: true, prefix: "", tags: [], sizeAbove: 100, sizeBelow: null },
  ...{ days: null, dateMs: 0, noncurrentDays: null, noncurrentKept: null, abortDays: null },
};

function restsAfter(count: number, afterMs: number): boolean {
  const [rests, bucket] = [new ExpiryThrottle(), { id: 1, rules: [RULE] }];
  rests.scanned(bucket, NOON_MS, count);
  rests.advanceTo(NOON_MS + afterMs);
  return rests.isResting(bucket);
}

test("a hundred million versions rest all day, and are read again at midnight", () => {
  expect(restsAfter(1e8, 12 * HOUR_MS - 1)).toBe(true);
  expect(restsAfter(1e8, 12 * HOUR_MS)).toBe(false);
});

test.each([
  ["60,000 versions are read again in the next round", 60_000, HOUR_MS / 6, false],
  ["a million rest for two hours", 1e6, 2 * HOUR_MS, true],
  ["a million are read again after three hours", 1e6, 3 * HOUR_MS, false],
  ["a clock that goes back ends a rest", 1e8, -1, false],
])("%s", (_, count, afterMs, isResting) => {
  expect(restsAfter(count, afterMs)).toBe(isResting);
});

test("the leader leaves a resting bucket alone, until its rules change or an operator asks", () => {
  const sim = new Background();
  const leader = sim.at(A).table.deps.leader()!;
  const { table } = sim.at(leader);
  table.expiryThrottle = new ExpiryThrottle(60_000);
  const run = (work) => sim.wait([sim.clients.operate(leader, "expire", work)]);
  const bucketId = table.deps.read(bucketOf).id;
  const setRule = (id: string): void =>
    run(function* () {
      const setting = { name: "lifecycle", json: JSON.stringify([{ ...RULE, id }]) };
      yield* table.commit({ kind: "configure", by: "", bucket: BUCKET, bucketId, ...setting });
      return "done";
    });
  const isThere = (key: string): boolean =>
    table.deps.read((rows) => rows.has(rowKeys.current(bucketId, key)));
  const outlastsRound = (key: string): boolean => {
    run(function* () {
      yield* table.expireAtLeader();
      return "done";
    });
    return isThere(key);
  };
  sim.fill("small", 5, 10);
  sim.fill("first", 1);
  setRule("one");
  expect(outlastsRound("first0")).toBe(false);
  sim.fill("second", 1);
  expect(outlastsRound("second0")).toBe(true);
  setRule("other");
  expect(outlastsRound("second0")).toBe(false);
  sim.fill("third", 1);
  sim.wait([sim.expire(leader)]);
  expect([isThere("third0"), isThere("small0")]).toEqual([false, true]);
});
