/** Recorded seeds and scenarios depend on every number that the generator gives. */
import { expect, test } from "bun:test";
import { nextBytes, nextU32, prng } from "../../src/engine/base/prng.ts";

test("random bytes are the low bytes of the same numbers, and the sequence goes on after them", () => {
  for (const length of [0, 1, 1_000]) {
    const [whole, single] = [prng(length), prng(length)];
    expect(nextBytes(whole, length)).toEqual(Uint8Array.from({ length }, () => nextU32(single)));
    expect(nextU32(whole)).toBe(nextU32(single));
  }
});
