/**
 * Finds the spans that have a key, without visiting the others. Each span is filed under what all its
 * keys begin with, which for a prefix is nearly the whole prefix.
 */
import { isAmong, type Names } from "./spans.ts";

function stemOf({ from, to }: Names): string {
  let length = 0;
  while (length < from.length && from[length] === to[length]) length++;
  return from.slice(0, length);
}

export class SpanIndex<Item extends { readonly names: Names }> {
  private readonly byStem = new Map<string, Set<Item>>();
  /** How many stems have each length. */
  private readonly lengths = new Map<number, number>();

  get isEmpty(): boolean {
    return this.byStem.size === 0;
  }

  add(item: Item): void {
    const stem = stemOf(item.names);
    const items = this.byStem.get(stem);
    if (items !== undefined) return void items.add(item);
    this.byStem.set(stem, new Set([item]));
    this.count(stem.length, 1);
  }

  delete(item: Item): void {
    const stem = stemOf(item.names);
    const items = this.byStem.get(stem);
    if (items?.delete(item) !== true || items.size > 0) return;
    this.byStem.delete(stem);
    this.count(stem.length, -1);
  }

  /** The items whose span has this key, which is in hex. They may be deleted meanwhile. */
  *having(name: string): Generator<Item> {
    for (const length of this.lengths.keys())
      for (const item of (length <= name.length && this.byStem.get(name.slice(0, length))) || [])
        if (isAmong(name, item.names)) yield item;
  }

  *[Symbol.iterator](): Generator<Item, undefined> {
    for (const items of this.byStem.values()) yield* items;
  }

  private count(length: number, change: number): void {
    const count = (this.lengths.get(length) ?? 0) + change;
    if (count === 0) this.lengths.delete(length);
    else this.lengths.set(length, count);
  }
}
