/** When a secondary stands for promotion by itself. */
import { expect, test } from "bun:test";
import { nodeId } from "../../../src/engine/base/ids.ts";
import {
  DEPOSED_COOLDOWN_MS,
  LogFailover,
  PRIMARY_DOWN_MS,
  PROMOTE_STAGGER_MS,
  progressPoint,
  SIGNING_STALL_MS,
} from "../../../src/engine/log/merge/promotion/failover.ts";

type Case = {
  self?: string;
  down?: string;
  backupquorum?: number;
  hasQuorum?: boolean;
  signedAt?: (monotonicMs: number) => number;
};

/** The first moment within two minutes, or null. */
function dueAt(how: Case, failover = new LogFailover()): number | null {
  const { self = "b", down = "a", backupquorum = 1, hasQuorum = true, signedAt = () => 7 } = how;
  const roles = {
    self: nodeId(self),
    primary: nodeId("a"),
    epoch: 1,
    secondaries: ["b", "c"].map(nodeId),
    backupquorum,
  };
  for (let monotonicMs = 0; monotonicMs < 120_000; monotonicMs += 100)
    if (
      failover.isDue(roles, {
        monotonicMs,
        hasQuorum,
        signedSize: signedAt(monotonicMs),
        isDown: (id) => down.includes(id),
      })
    )
      return monotonicMs;
  return null;
}

test("secondaries stand in turn, and one that is down has no turn", () => {
  expect(dueAt({})).toBe(PRIMARY_DOWN_MS);
  expect(dueAt({ self: "c" })).toBe(PRIMARY_DOWN_MS + PROMOTE_STAGGER_MS);
  expect(dueAt({ self: "c", down: "ab", backupquorum: 0 })).toBe(PRIMARY_DOWN_MS);
});

test("nobody stands who could not sign, or while the primary answers or signs", () => {
  expect(dueAt({ down: "" })).toBeNull();
  expect(dueAt({ signedAt: (monotonicMs) => Math.floor(monotonicMs / 1_000) })).toBeNull();
  expect(dueAt({ hasQuorum: false })).toBeNull();
  expect(dueAt({ down: "ac" })).toBeNull();
  expect(dueAt({ self: "f" })).toBeNull();
});

test("a deposed primary rests before it stands again", () => {
  const failover = new LogFailover();
  failover.deposed(0);
  expect(dueAt({}, failover)).toBe(DEPOSED_COOLDOWN_MS);
});

/** The first moment within five minutes at which b takes the primary for stuck, or null. */
function stuckAt(changeAt: (monotonicMs: number) => object): number | null {
  const failover = new LogFailover();
  const roles = { self: "b", primary: "a", epoch: 1, secondaries: ["b", "c"], backupquorum: 1 };
  const usual = {
    hasQuorum: true,
    hasWaiting: true,
    signedSize: 7,
    flushMs: 0,
    isDown: () => false,
  };
  for (let monotonicMs = 0; monotonicMs < 300_000; monotonicMs += 100) {
    const change = changeAt(monotonicMs);
    if (failover.isStuck({ ...roles, ...change }, { ...usual, monotonicMs, ...change }))
      return monotonicMs;
  }
  return null;
}

test("a primary is stuck only while entries wait, a majority works, and nothing is signed", () => {
  expect(stuckAt(() => ({}))).toBe(SIGNING_STALL_MS);
  expect(stuckAt(() => ({ hasWaiting: false }))).toBeNull();
  expect(stuckAt((monotonicMs) => ({ signedSize: Math.floor(monotonicMs / 15_000) }))).toBeNull();
  expect(stuckAt((monotonicMs) => ({ hasQuorum: monotonicMs >= 60_000 }))).toBe(
    60_000 + SIGNING_STALL_MS,
  );
});

test("a primary gets more time on slow disks, and after another that signed nothing", () => {
  expect(stuckAt(() => ({ flushMs: 1_000 }))).toBe(SIGNING_STALL_MS + 30_000);
  expect(stuckAt((monotonicMs) => ({ epoch: monotonicMs < 5_000 ? 1 : 2 }))).toBe(
    5_000 + 2 * SIGNING_STALL_MS,
  );
});

/** The first moment within five minutes at which b takes over from a primary with this status, or null. */
function deposedAt(reportAt: (monotonicMs: number) => object): number | null {
  const failover = new LogFailover();
  const roles = { self: "b", primary: "a", epoch: 1, secondaries: ["b", "c"], backupquorum: 1 };
  const sample = {
    hasQuorum: true,
    hasWaiting: true,
    signedSize: 7,
    flushMs: 0,
    isDown: () => false,
  };
  for (let monotonicMs = 0; monotonicMs < 300_000; monotonicMs += 100) {
    const isOverdue = failover.isStuck(roles, { ...sample, monotonicMs });
    if (!isOverdue && !failover.needsBaseline(monotonicMs)) continue;
    const report = {
      currentSize: 7,
      size: 7,
      readCount: 0,
      storedSize: 7,
      ...reportAt(monotonicMs),
    };
    if (!failover.hasMovedTo(progressPoint(report, 7, report.storedSize)) && isOverdue)
      return monotonicMs;
  }
  return null;
}

test("a primary keeps its role while the step that its next signature needs advances", () => {
  expect(deposedAt(() => ({}))).toBe(SIGNING_STALL_MS);
  expect(deposedAt((ms) => ({ readCount: ms }))).toBeNull();
  expect(deposedAt((ms) => ({ currentSize: 1e9, storedSize: ms }))).toBeNull();
  expect(deposedAt((ms) => ({ readCount: Math.min(ms, 30_000) }))).toBe(3 * SIGNING_STALL_MS);
});

test("new entries do not hide a backup or a signer that hangs", () => {
  const growing = (ms) => ({ readCount: ms, currentSize: 8 + ms });
  expect(deposedAt(growing)).toBe(SIGNING_STALL_MS);
  expect(deposedAt((ms) => ({ ...growing(ms), size: 8 + ms, storedSize: ms }))).toBe(
    SIGNING_STALL_MS,
  );
});
