/**
 * A seeded random number generator (xoshiro128**, seeded through splitmix32): the simulator's only
 * source of randomness. Its state is plain data, so a world can be copied and forked.
 */
export type Prng = { a: number; b: number; c: number; d: number };

export function prng(seed: number): Prng {
  let s = seed >>> 0;
  const next = (): number => {
    s = (s + 0x9e3779b9) >>> 0;
    let z = s;
    z = Math.imul(z ^ (z >>> 16), 0x85ebca6b);
    z = Math.imul(z ^ (z >>> 13), 0xc2b2ae35);
    return (z ^ (z >>> 16)) >>> 0;
  };
  return { a: next(), b: next(), c: next(), d: next() };
}

/** A uniform 32-bit integer. */
export function nextU32(state: Prng): number {
  const rotl = (x: number, k: number): number => ((x << k) | (x >>> (32 - k))) >>> 0;
  const result = Math.imul(rotl(Math.imul(state.b, 5), 7), 9) >>> 0;
  const t = state.b << 9;
  state.c ^= state.a;
  state.d ^= state.b;
  state.b ^= state.c;
  state.a ^= state.d;
  state.c ^= t;
  state.d = rotl(state.d, 11);
  return result;
}

/** A uniform integer in `[0, limit)`, limit at most 2^32. */
export const nextBelow = (state: Prng, limit: number): number =>
  Math.floor((nextU32(state) / 0x1_0000_0000) * limit);

/** Returns true with the given probability. */
export const nextChance = (state: Prng, probability: number): boolean =>
  nextU32(state) < probability * 0x1_0000_0000;

/** One element of a non-empty list. */
export function pickRandom<T>(state: Prng, list: readonly T[]): T {
  return list[nextBelow(state, list.length)] as T;
}

/**
 * `length` random bytes: the low byte of each `nextU32`. The step is repeated here on local variables,
 * because the simulator draws whole objects, and calls took a third of a slow seed's time.
 */
export function nextBytes(state: Prng, length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  let [a, b, c, d] = [state.a | 0, state.b | 0, state.c | 0, state.d | 0];
  for (let i = 0; i < length; i++) {
    const scaled = Math.imul(b, 5);
    bytes[i] = Math.imul((scaled << 7) | (scaled >>> 25), 9);
    const t = b << 9;
    c ^= a;
    d ^= b;
    b ^= c;
    a ^= d;
    c ^= t;
    d = (d << 11) | (d >>> 21);
  }
  [state.a, state.b, state.c, state.d] = [a, b, c, d >>> 0];
  return bytes;
}
