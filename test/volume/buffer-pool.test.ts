import { expect, test } from "bun:test";
import { BufferPool } from "../../src/engine/volume/buffer-pool.ts";

test("a trim evicts the free buffers that nobody has asked for, and says how large they are", () => {
  const pool = new BufferPool(false);
  const taken = [4_096, 4_096, 8_192].map((length) => pool.take(length));
  for (const body of taken) pool.release(body);
  expect(pool.trim()).toBe(0);
  pool.release(pool.take(8_192));
  expect(pool.trim()).toBe(2 * 4_096);
  expect(pool.take(8_192)).toBe(taken[2]!);
  expect(pool.trim()).toBe(0);
});
