/** Random requests at any offset and length, several at a time, checked against an array of bytes. */
import { type Ask, BLOCK, CMD, FLAG, type RawNbd } from "./raw-nbd.ts";

const LANES = 4;
const LENGTHS_MAX = [2, 600, BLOCK + 2, 5 * BLOCK, 300_000];

/**
 * Changes the `bytes` bytes from `base` on, and returns what they must hold. Each lane has a range
 * of its own, and neighbours share a block. Throws at the first reply that the model contradicts.
 */
export async function runByteModel(
  client: RawNbd,
  { base = 0, bytes = 2 ** 21, steps = 100, seed = 1 } = {},
): Promise<Buffer> {
  const model = Buffer.from(await client.read(base, bytes));
  const laneBytes = Math.floor(bytes / LANES) - 1;
  async function lane(number: number): Promise<void> {
    let state = seed * LANES + number;
    const random = (below: number): number => {
      state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
      return Math.floor((state / 2 ** 32) * below);
    };
    for (let step = 0; step < steps; step++) {
      const length = 1 + random(Math.min(laneBytes, LENGTHS_MAX[random(LENGTHS_MAX.length)]!));
      const room = laneBytes - length;
      const from = number * laneBytes + [0, room, random(room), random(room)][random(4)]!;
      const wanted = model.subarray(from, from + length);
      const ask: Ask = [
        { type: CMD.read },
        { type: CMD.read },
        { type: CMD.write, payload: Buffer.alloc(length, `${number}:${step};`) },
        { type: CMD.write, payload: Buffer.alloc(length, `${step}!`), flags: FLAG.fua },
        { type: CMD.zeroes, flags: [0, FLAG.noHole, FLAG.fastZero][random(3)]! },
        { type: CMD.trim },
      ][random(6)]!;
      const { error, data } = await client.ask({ ...ask, offset: base + from, length });
      if (error !== 0 || (ask.type === CMD.read && !data.equals(wanted)))
        throw new Error(`command ${ask.type}, ${length} bytes at ${base + from}: error ${error}`);
      if (ask.type !== CMD.read) wanted.fill(ask.payload ?? 0);
    }
  }
  await Promise.all(Array.from({ length: LANES }, (_, number) => lane(number)));
  return model;
}
