/**
 * A map that may have a million entries. A `Map` copies all its entries when it grows or shrinks, and
 * the collector visits them without a pause, so they are spread over several. It is plain data.
 */

const PART_COUNT_MAX = 16_384;

/** A sharded map. Each key is in one shard. Empty shards are kept, so an iteration survives any change. */
export type LargeMap<Key, Value> = Map<Key, Value>[];

export function largeGet<Key, Value>(parts: LargeMap<Key, Value>, key: Key): Value | undefined {
  for (const part of parts) {
    const value = part.get(key);
    if (value !== undefined) return value;
  }
  return undefined;
}

export function largeSet<Key, Value>(parts: LargeMap<Key, Value>, key: Key, value: Value): void {
  const part = parts.find((each) => each.has(key)) ?? parts.find(hasRoom);
  if (part === undefined) parts.push(new Map([[key, value]]));
  else part.set(key, value);
}

const hasRoom = ({ size }: { readonly size: number }): boolean => size < PART_COUNT_MAX;

export const largeDelete = <Key, Value>(parts: LargeMap<Key, Value>, key: Key): boolean =>
  parts.some((part) => part.delete(key));

export const largeSize = <Key, Value>(parts: LargeMap<Key, Value>): number =>
  parts.reduce((sum, { size }) => sum + size, 0);

export function* largeValues<Key, Value>(parts: LargeMap<Key, Value>): Generator<Value, undefined> {
  for (const part of parts) yield* part.values();
}
