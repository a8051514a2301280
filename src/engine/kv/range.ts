/**
 * Reads keys at a revision (docs/design/revisions.md): the newest rows, with the later events
 * undone. It first finds their heads, and values that have rows of their own are read afterwards.
 */
import { compareBytes, concatBytes, toHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import type { RowSpan } from "../paxos/services/large-read.ts";
import { endOf, replicatedKeys } from "../store/keys.ts";
import { KvFault, type Range, type RangeResult } from "./commands.ts";
import { type Change, type Event, NO_BYTES, valueKey } from "./schema.ts";
import { isAmong, isEndless, namesOf, type Span } from "./spans.ts";
import { type Head, headOf, newestHead, type Source, storedEvents, withValue } from "./stored.ts";

/** Limits of one answer. */
const HELD_COUNT_MAX = 100_000;
const HELD_BYTES_MAX = 64 * 1_024 * 1_024;
const PART_COUNT = 1_000;
const PART_BYTES = 1_024 * 1_024;
const ZERO = Uint8Array.of(0);
const KEYS_END = endOf(replicatedKeys.kv(NO_BYTES));

/** The work that may still be done without a pause. */
export class Meter {
  rows: number;
  bytes: number;
  constructor(rows: number, bytes: number) {
    this.rows = rows;
    this.bytes = bytes;
  }
  spend(rows: number, bytes: number): void {
    this.rows -= rows;
    this.bytes -= bytes;
  }
  get isSpent(): boolean {
    return this.rows < 0 || this.bytes < 0;
  }
}

/** The items of a long answer, in parts that each take a few milliseconds to encode, or `times` as long. */
export function* inParts<T>(
  items: readonly T[],
  sizeOf: (item: T) => number,
  times = 1,
): Generator<T[]> {
  let from = 0;
  let bytes = 0;
  for (let at = 1; at <= items.length; at++) {
    bytes += sizeOf(items[at - 1] as T);
    if (at < items.length && at - from < times * PART_COUNT && bytes < times * PART_BYTES) continue;
    yield items.slice(from, at);
    from = at;
    bytes = 0;
  }
}

/** It pauses whenever its meter is spent. A caller that goes on refills the meter first. */
export type Reading<T> = Generator<undefined, T, undefined>;

/** The result of a range, before the values are read. */
export type FoundRange = Omit<RangeResult, "entries"> & { readonly heads: readonly Head[] };

const missing = (at: number): Error =>
  new EngineError("STORE_CORRUPT", `the history after revision ${at} is incomplete`);

/** The rows of the newest state that a range scans. */
export function rowsOf(ask: Span): RowSpan {
  const end = ask.end.length === 0 ? concatBytes(ask.key, ZERO) : ask.end;
  return {
    from: replicatedKeys.kv(ask.key),
    end: isEndless(ask) ? KEYS_END : replicatedKeys.kv(end),
  };
}

export const withValues = (source: Source, found: FoundRange): RangeResult => ({
  kind: "range",
  revision: found.revision,
  entries: found.heads.map((head) => withValue(source, head)),
  more: found.more,
  count: found.count,
});

/**
 * Throws a KvFault. With `knownCount`, the number of keys in the range, the scan ends once the limit
 * is reached.
 */
export function* findRange(
  ask: Range,
  source: Source,
  meter: Meter,
  knownCount?: number,
): Reading<FoundRange> {
  const { view, state } = source;
  const { revision } = state;
  const at = ask.revision === 0 ? revision : ask.revision;
  if (at > revision) throw new KvFault("future-revision");
  if (at < state.compacted) throw new KvFault("compacted");
  const found = new Matches(ask, source);
  const isSingle = ask.end.length === 0;
  if (isSingle) {
    const head = newestHead(source, ask.key);
    meter.spend(1, head?.valueBytes ?? 0);
    if (at === revision || (head !== null && head.modRevision <= at)) {
      if (head !== null) found.add(head);
      return found.result(revision);
    }
  }
  const names = namesOf(ask);
  if (names.from >= names.to) return found.result(revision);

  /** The first change of each key after `at`. */
  const undone = new Map<string, Change>();
  /** The next events, which were in the same row as the last one. */
  let events: readonly Event[] = [];
  for (let next = at + 1; next <= revision && !(isSingle && undone.size > 0); next++) {
    if (meter.isSpent) yield;
    const [changes, ...later] = events.length > 0 ? events : storedEvents(source, next);
    if (changes === undefined) throw missing(at);
    events = later;
    meter.spend(changes.length, 0);
    for (const change of changes) {
      const name = toHex(change.key);
      if (isAmong(name, names) && !undone.has(name)) undone.set(name, change);
    }
  }
  const { from, end } = rowsOf(ask);
  for (const row of isSingle && undone.size > 0 ? [] : view.range(from, end)) {
    if (meter.isSpent) yield;
    const key = userKeyOf(row.key);
    meter.spend(1, row.key.length + row.value.length);
    if (undone.size > 0 && undone.has(toHex(key))) continue;
    if (!found.isFull) {
      const head = headOf(source, key, row);
      // A head counts as its value does, so the limits are the same in every format.
      if (found.needsValues) meter.spend(0, head.valueBytes - row.value.length);
      found.add(head);
    } else if (knownCount === undefined) found.count++;
    else break;
  }
  for (const { key, before } of undone.values()) {
    if (before === null) continue;
    if (meter.isSpent) yield;
    const rowKey = valueKey(state, before.modRevision, key);
    const value = ask.countOnly ? NO_BYTES : view.get(rowKey)?.value;
    if (value === undefined) throw missing(at);
    meter.spend(1, value.length);
    found.add({ ...before, key, value, valueBytes: value.length });
  }
  found.count = knownCount ?? found.count;
  return found.result(revision);
}

const byKey = (a: Head, b: Head): number => compareBytes(a.key, b.key);
export const bytesOf = ({ key, valueBytes }: Head): number => key.length + valueBytes;
const withoutValue = (head: Head, lease = head.lease): Head => ({
  key: head.key,
  value: NO_BYTES,
  valueBytes: 0,
  createRevision: head.createRevision,
  modRevision: head.modRevision,
  version: head.version,
  lease,
});

/** The keys that a range has found so far, without those that its limit excludes. */
class Matches {
  count = 0;
  private readonly ask: Range;
  private readonly source: Source;
  /** The limit picks the first keys. As in etcd, it also does if a sort has a target but no order. */
  private readonly isFirstKeys: boolean;
  readonly needsValues: boolean;
  private heads: Head[] = [];
  private bytes = 0;

  constructor(ask: Range, source: Source) {
    this.source = source;
    this.ask = ask;
    const isKeyOrder = ask.order === "none" || (ask.order === "ascend" && ask.target === "key");
    this.isFirstKeys = isKeyOrder && ask.filter === null;
    this.needsValues = !ask.keysOnly || ask.target === "value";
  }

  /** No higher key can be part of the answer. */
  get isFull(): boolean {
    const { limit, countOnly } = this.ask;
    return countOnly || (this.isFirstKeys && limit > 0 && this.heads.length > limit);
  }

  add(head: Head): void {
    const { filter, limit, countOnly } = this.ask;
    const { modRevision: mod, createRevision: create } = head;
    this.count++;
    if (countOnly) return;
    if (filter !== null && (mod < filter.modMin || mod > filter.modMax)) return;
    if (filter !== null && (create < filter.createMin || create > filter.createMax)) return;
    let held = this.needsValues ? head : withoutValue(head, 0n);
    if (this.ask.target === "value") held = { ...head, value: withValue(this.source, head).value };
    this.heads.push(held);
    this.bytes += bytesOf(held);
    if (limit > 0 && this.heads.length > 2 * limit + 1) this.sort();
    if (this.heads.length > HELD_COUNT_MAX || this.bytes > HELD_BYTES_MAX)
      throw new KvFault("too-wide");
  }

  result(revision: number): FoundRange {
    const { limit, keysOnly } = this.ask;
    if (this.heads.length > 1) this.sort();
    const more = limit > 0 && this.heads.length > limit;
    let heads = more ? this.heads.slice(0, limit) : this.heads;
    if (keysOnly && this.needsValues) heads = heads.map((it) => withoutValue(it));
    return { kind: "range", revision, heads, more, count: this.count };
  }

  /** Keeps one head more than the limit, which shows that there are more. */
  private sort(): void {
    const { limit, order, target } = this.ask;
    const kept = limit > 0 ? limit + 1 : this.heads.length;
    const sign = order === "descend" ? -1 : 1;
    const byTarget = (a: Head, b: Head): number =>
      target === "key" || target === "value"
        ? compareBytes(a[target] ?? NO_BYTES, b[target] ?? NO_BYTES)
        : a[target] - b[target];
    if (this.isFirstKeys) this.heads = this.heads.sort(byKey).slice(0, kept);
    if (!this.isFirstKeys || target !== "key")
      this.heads = this.heads.sort((a, b) => sign * byTarget(a, b) || byKey(a, b)).slice(0, kept);
    this.bytes = this.heads.reduce((sum, head) => sum + bytesOf(head), 0);
  }
}
