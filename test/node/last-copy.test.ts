/** Which member may hold the only copy of a volume's flushed write, and so is not removed without consent. */
import { expect, test } from "bun:test";
import { mayHoldLastCopy } from "../../src/engine/operations/members/held-volumes.ts";

const volume = (epoch: number, writeQuorum: number, ...states: string[]) =>
  ({
    epoch,
    writeQuorum,
    mirrors: states.map((state, at) => ({ node: "abc"[at], state })),
  }) as never;

test("a clean mirror may hold the last copy if it is the only one, or if one mirror is a write quorum", () => {
  expect(mayHoldLastCopy(volume(1, 2, "clean", "stale"), "a")).toBe(true);
  expect(mayHoldLastCopy(volume(1, 1, "clean", "clean"), "a")).toBe(true);
  expect(mayHoldLastCopy(volume(1, 2, "clean", "clean"), "a")).toBe(false);
  expect(mayHoldLastCopy(volume(1, 2, "clean", "stale"), "b")).toBe(false);
  expect(mayHoldLastCopy(volume(0, 1, "clean"), "a")).toBe(false);
});
