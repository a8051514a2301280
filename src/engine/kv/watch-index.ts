/**
 * Finds the key ranges that contain a key, without scanning the others. Each range is indexed by its
 * stem: the common prefix of all its keys.
 */
import { type LargeMap, largeDelete, largeGet, largeSet, largeValues } from "../base/large-map.ts";
import { LinkedList, type ListNode } from "./linked-list.ts";
import { type HexSpan, isInHexSpan } from "./spans.ts";

function stemOf({ from, to }: HexSpan): string {
  let length = 0;
  while (length < from.length && from[length] === to[length]) length++;
  return from.slice(0, length);
}

export class SpanIndex<Item extends HexSpan & ListNode<Item>> {
  private readonly byStem: LargeMap<string, LinkedList<Item>> = [];
  /** The number of indexed prefixes of each length. */
  private readonly lengths = new Map<number, number>();

  get isEmpty(): boolean {
    return this.lengths.size === 0;
  }

  add(item: Item): void {
    const stem = stemOf(item);
    const items = largeGet(this.byStem, stem) ?? new LinkedList<Item>();
    if (items.isEmpty) {
      largeSet(this.byStem, stem, items);
      this.count(stem.length, 1);
    }
    items.push(item);
  }

  delete(item: Item): void {
    const stem = stemOf(item);
    const items = largeGet(this.byStem, stem);
    if (items?.delete(item) !== true || !items.isEmpty) return;
    largeDelete(this.byStem, stem);
    this.count(stem.length, -1);
  }

  /** Yields the items whose range contains the hex key `name`. The caller may delete each yielded item. */
  *having(name: string): Generator<Item> {
    for (const length of this.lengths.keys())
      for (const item of (length <= name.length && largeGet(this.byStem, name.slice(0, length))) ||
        [])
        if (isInHexSpan(name, item)) yield item;
  }

  *[Symbol.iterator](): Generator<Item, undefined> {
    for (const items of largeValues(this.byStem)) yield* items;
  }

  private count(length: number, change: number): void {
    const count = (this.lengths.get(length) ?? 0) + change;
    if (count === 0) this.lengths.delete(length);
    else this.lengths.set(length, count);
  }
}
