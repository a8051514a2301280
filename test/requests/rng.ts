/** The seeded choices of one generated request, among them how its bytes arrive. */
import { createCipheriv } from "node:crypto";
import { nextBelow, nextBytes, type Prng, pickRandom, prng } from "../../src/engine/base/prng.ts";

export const KIB = 1_024;
const ARRIVALS = ["at once", "at once", "head first", "end last", "scattered"] as const;
export type Arrival = (typeof ARRIVALS)[number];

export class Rng {
  /** What `choose` has drawn, which describes the request in a failure. */
  readonly choices: Record<string, unknown> = {};
  private readonly state: Prng;

  constructor(seed: number) {
    this.state = prng(seed);
  }

  below(limit: number): number {
    return nextBelow(this.state, limit);
  }

  pick<const T>(list: readonly T[]): T {
    return pickRandom(this.state, list);
  }

  choose<const T>(name: string, list: readonly T[]): T {
    const chosen = pickRandom(this.state, list);
    this.choices[name] = chosen;
    return chosen;
  }

  /** A size at one of the thresholds, one byte beside it, or below it by about what framing adds. */
  sizeAround(thresholds: readonly number[]): number {
    const threshold = pickRandom(this.state, thresholds);
    const steps = [-1, 0, 1, -this.below(700), -this.below(threshold)];
    return this.choose(
      "size",
      steps.map((step) => Math.abs(threshold + step)),
    );
  }

  arrival(): Arrival {
    return this.choose("arrival", ARRIVALS);
  }

  bytes(length: number): Buffer {
    const cipher = createCipheriv("aes-128-ctr", nextBytes(this.state, 16), Buffer.alloc(16));
    return cipher.update(Buffer.alloc(length));
  }

  /** Up to six pieces, of which none is empty. Cuts near either end are the most likely. */
  split(bytes: Buffer): Buffer[] {
    const { length } = bytes;
    const cuts = Array.from({ length: this.below(6) }, () =>
      pickRandom(this.state, [this.below(length), this.below(40), length - this.below(12)]),
    );
    return cutAt(bytes, cuts);
  }

  /** The writes in which a message leaves. Their number does not change later choices. */
  writesOf(message: Buffer, headBytes: number, arrival: Arrival): Buffer[] {
    if (arrival === "scattered") return this.split(message);
    if (arrival === "end last") return cutAt(message, [message.length - 1 - this.below(7)]);
    return cutAt(message, arrival === "head first" ? [headBytes] : []);
  }
}

function cutAt(bytes: Buffer, cuts: readonly number[]): Buffer[] {
  const ends = [...cuts.filter((cut) => cut > 0), bytes.length].sort((a, b) => a - b);
  return ends
    .map((end, at) => bytes.subarray(ends[at - 1] ?? 0, end))
    .filter(({ length }) => length > 0);
}

/** The pauses make it likely that the server sees each write alone. No result depends on that. */
export async function writeApart(to: { write(bytes: Buffer): unknown }, writes: readonly Buffer[]) {
  for (const [at, bytes] of writes.entries()) {
    if (at > 0) await Bun.sleep(2);
    to.write(bytes);
  }
}
