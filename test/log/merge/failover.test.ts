/** When a secondary stands for promotion by itself. */
import { expect, test } from "bun:test";
import { nodeId } from "../../../src/engine/base/ids.ts";
import {
  DEPOSED_MS,
  DOWN_MS,
  Failover,
  TURN_MS,
} from "../../../src/engine/log/merge/promotion/failover.ts";

type Case = {
  self?: string;
  down?: string;
  backupquorum?: number;
  hasQuorum?: boolean;
  signedAt?: (upMs: number) => number;
};

/** The first moment within two minutes, or null. */
function dueAt(how: Case, failover = new Failover()): number | null {
  const { self = "b", down = "a", backupquorum = 1, hasQuorum = true, signedAt = () => 7 } = how;
  const roles = {
    self: nodeId(self),
    primary: nodeId("a"),
    epoch: 1,
    secondaries: ["b", "c"].map(nodeId),
    backupquorum,
  };
  for (let upMs = 0; upMs < 120_000; upMs += 100)
    if (
      failover.isDue(roles, {
        upMs,
        hasQuorum,
        signedSize: signedAt(upMs),
        isDown: (id) => down.includes(id),
      })
    )
      return upMs;
  return null;
}

test("secondaries stand in turn, and one that is down has no turn", () => {
  expect(dueAt({})).toBe(DOWN_MS);
  expect(dueAt({ self: "c" })).toBe(DOWN_MS + TURN_MS);
  expect(dueAt({ self: "c", down: "ab", backupquorum: 0 })).toBe(DOWN_MS);
});

test("nobody stands who could not sign, or while the primary answers or signs", () => {
  expect(dueAt({ down: "" })).toBeNull();
  expect(dueAt({ signedAt: (upMs) => Math.floor(upMs / 1_000) })).toBeNull();
  expect(dueAt({ hasQuorum: false })).toBeNull();
  expect(dueAt({ down: "ac" })).toBeNull();
  expect(dueAt({ self: "f" })).toBeNull();
});

test("a deposed primary rests before it stands again", () => {
  const failover = new Failover();
  failover.deposed(0);
  expect(dueAt({}, failover)).toBe(DEPOSED_MS);
});
