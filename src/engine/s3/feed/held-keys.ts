/**
 * The keys of which a webhook has not taken a change, each with the numbers of its waiting changes.
 * They are only in the leader's memory: the stored cursor stays at the oldest of them.
 */

/** With this many keys or changes, a delivery reads no further. The rest waits in the feed. */
const KEY_COUNT_MAX = 1_000;
const CHANGE_COUNT_MAX = 100_000;
/** A gap has this key, which no object can have. */
export const GAP_KEY = "";

export type HeldKey = {
  readonly key: string;
  /** The waiting changes. Invariant: they ascend, and there is at least one. */
  readonly seqs: number[];
  /** Why the first of them failed, or empty if that has not been tried. */
  failure: string;
};

export class HeldKeys {
  /** The key that failed last comes last. */
  private readonly keys = new Map<string, HeldKey>();

  get isEmpty(): boolean {
    return this.keys.size === 0;
  }

  get isFull(): boolean {
    const count = this.keys.values().reduce((sum, { seqs }) => sum + seqs.length, 0);
    return this.keys.size >= KEY_COUNT_MAX || count >= CHANGE_COUNT_MAX;
  }

  /** The failure of a key, or undefined if it is not held. */
  failureOf(key: string): string | undefined {
    return this.keys.get(key)?.failure;
  }

  oldest(): HeldKey | null {
    let oldest: HeldKey | null = null;
    for (const each of this.keys.values())
      if (oldest === null || (each.seqs[0] ?? 0) < (oldest.seqs[0] ?? 0)) oldest = each;
    return oldest;
  }

  /** The keys in the order for a retry: the oldest, and then those that have waited longest for one. */
  inTurn(): HeldKey[] {
    const oldest = this.oldest();
    return oldest === null ? [] : [...new Set([oldest, ...this.keys.values()])];
  }

  add(key: string, seq: number, failure: string): void {
    this.keys.getOrInsertComputed(key, () => ({ key, seqs: [], failure })).seqs.push(seq);
  }

  fail(key: string, failure: string): void {
    const held = this.keys.get(key);
    this.keys.delete(key);
    if (held !== undefined) this.keys.set(key, Object.assign(held, { failure }));
  }

  /** Drops the changes of a key up to `lastSeq`, and returns their numbers. */
  release(key: string, lastSeq: number): number[] {
    const held = this.keys.get(key);
    if (held === undefined) return [];
    const keptAt = held.seqs.findIndex((seq) => seq > lastSeq);
    if (keptAt === -1) this.keys.delete(key);
    if (keptAt !== 0) held.failure = "";
    return held.seqs.splice(0, keptAt === -1 ? held.seqs.length : keptAt);
  }

  /** Drops the changes before `cursor`, and puts a gap in the place of those before the feed's `first`. */
  forget(cursor: number, first: number): void {
    for (const key of [...this.keys.keys()]) this.release(key, cursor - 1);
    const failure = this.oldest()?.failure ?? "";
    const dropped = [...this.keys.keys()].flatMap((key) => this.release(key, first - 1));
    if (dropped.length === 0) return;
    dropped.sort((a, b) => a - b);
    const ends = new Set([...dropped.slice(0, 1), ...dropped.slice(-1)]);
    const seqs = [...ends, ...(this.keys.get(GAP_KEY)?.seqs ?? [])];
    this.keys.set(GAP_KEY, { key: GAP_KEY, seqs, failure });
  }
}
