/**
 * Reads keys at a revision (docs/design/revisions.md): the newest rows, with the later events
 * undone. A read pauses whenever its meter is spent, and continues on a newer state.
 */
import { compareBytes, concatBytes, toHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import type { Found, View } from "../paxos/services/view.ts";
import { endOf, replicatedKeys } from "../store/keys.ts";
import { type Entry, KvFault, type Range, type RangeResult } from "./commands.ts";
import {
  type Change,
  eventRow,
  type Meta,
  metaRow,
  NO_BYTES,
  rowKeys,
  type State,
} from "./schema.ts";
import { isAmong, isEndless, namesOf } from "./spans.ts";

/** Limits of one answer. */
const HELD_COUNT_MAX = 100_000;
const HELD_BYTES_MAX = 64 * 1_024 * 1_024;
/** Replaced values that a read copies at once, since a sweep may erase them before it ends. */
const RESCUED_BYTES_MAX = 16 * 1_024 * 1_024;
const ZERO = Uint8Array.of(0);
const KEYS_END = endOf(replicatedKeys.kv(NO_BYTES));

/** One state of the store. */
export type Source = { readonly view: View; readonly state: State };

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

/** Work that is done in parts. After each pause it is given the newest state, and a new meter. */
export type Reading<T> = Generator<void, T, readonly [Source, Meter]>;

/** A key that was last written in format 1 has no meta row. Its version is its revision. */
function metaOf(view: View, key: Uint8Array, row: Found): Meta {
  const found = view.get(rowKeys.meta(key));
  if (found !== null) return metaRow.decode(found.value);
  return { createRevision: row.version, modRevision: row.version, version: 1, lease: 0n };
}

export const entryOf = (key: Uint8Array, value: Uint8Array, meta: Meta): Entry => ({
  key,
  value,
  createRevision: meta.createRevision,
  modRevision: meta.modRevision,
  version: meta.version,
  lease: meta.lease,
});

export function newestEntry(view: View, key: Uint8Array): Entry | null {
  const row = view.get(replicatedKeys.kv(key));
  return row === null ? null : entryOf(key, row.value, metaOf(view, key, row));
}

/** A key as `meta` describes it, which must be in the retained history. */
export function entryAt(view: View, key: Uint8Array, meta: Meta): Entry {
  const row = view.get(rowKeys.old(meta.modRevision, key)) ?? view.get(replicatedKeys.kv(key));
  if (row === null)
    throw new EngineError("STORE_CORRUPT", `a value of revision ${meta.modRevision} is missing`);
  return entryOf(key, row.value, meta);
}

/** The first revision of a store, and that of a recovery, have no event. */
export function changesAt({ view, state }: Source, revision: number): readonly Change[] {
  const row = view.get(rowKeys.event(revision));
  if (row !== null) return eventRow.decode(row.value).changes;
  if (revision <= Math.max(1, state.compacted)) return [];
  throw new EngineError("STORE_CORRUPT", `the event of revision ${revision} is missing`);
}

/** A row of the history that a read needs. Throws if it was erased after the read began. */
function retained({ view, state }: Source, row: Uint8Array, at: number): Uint8Array {
  const found = view.get(row);
  if (found !== null) return found.value;
  if (at < state.compacted) throw new KvFault("compacted");
  throw new EngineError("STORE_CORRUPT", `the history after revision ${at} is incomplete`);
}

/**
 * Throws a KvFault. A compaction fails a read that has begun only by erasing what it needs. With
 * `knownCount`, the number of keys in the range, the scan ends once the limit is reached.
 */
export function* readRange(
  ask: Range,
  first: Source,
  firstMeter: Meter,
  knownCount?: number,
): Reading<RangeResult> {
  let [source, meter] = [first, firstMeter];
  const { revision } = source.state;
  const at = ask.revision === 0 ? revision : ask.revision;
  if (at > revision) throw new KvFault("future-revision");
  if (at < source.state.compacted) throw new KvFault("compacted");
  function* pause(): Reading<void> {
    if (meter.isSpent) [source, meter] = yield;
  }
  const replaced = (key: Uint8Array, { modRevision }: Meta): Uint8Array => {
    const value = ask.countOnly ? NO_BYTES : retained(source, rowKeys.old(modRevision, key), at);
    meter.spend(1, value.length);
    return value;
  };
  const found = new Matches(ask);
  const isSingle = ask.end.length === 0;
  if (isSingle) {
    const entry = newestEntry(source.view, ask.key);
    meter.spend(1, entry?.value.length ?? 0);
    if (at === revision || (entry !== null && entry.modRevision <= at)) {
      if (entry !== null) found.add(entry);
      return found.result(revision);
    }
  }

  /** The first change after `at` of each key that the scan had not yet passed. */
  const undone = new Map<string, Change & { value?: Uint8Array }>();
  let [unread, undoneUpTo, rescuedBytes] = [namesOf(ask), at, 0];
  let from: Uint8Array | null = replicatedKeys.kv(ask.key);
  const end = isSingle ? concatBytes(ask.key, ZERO) : ask.end;
  const to = isEndless(ask) ? KEYS_END : replicatedKeys.kv(end);
  while (from !== null && unread.from < unread.to && !(isSingle && undone.size > 0)) {
    yield* pause();
    if (undoneUpTo < source.state.revision) {
      const { changes } = eventRow.decode(retained(source, rowKeys.event(++undoneUpTo), at));
      meter.spend(changes.length, 0);
      for (const change of changes) {
        const name = toHex(change.key);
        if (!isAmong(name, unread) || undone.has(name)) continue;
        const { key, before } = change;
        const isRescued =
          before !== null && undoneUpTo > revision && rescuedBytes < RESCUED_BYTES_MAX;
        const value = isRescued ? replaced(key, before) : null;
        rescuedBytes += value?.length ?? 0;
        undone.set(name, value === null ? change : { ...change, value });
      }
      continue;
    }
    const { view } = source;
    const rows = view.range(from, to);
    from = null;
    for (const row of rows) {
      const key = userKeyOf(row.key);
      if (meter.isSpent) {
        [from, unread] = [row.key, { from: toHex(key), to: unread.to }];
        break;
      }
      meter.spend(1, row.key.length + row.value.length);
      if (undone.size > 0 && undone.has(toHex(key))) continue;
      if (!found.isFull) found.add(entryOf(key, row.value, metaOf(view, key, row)));
      else if (knownCount === undefined) found.count++;
      else break;
    }
  }
  for (const { key, before, value } of undone.values()) {
    if (before === null) continue;
    yield* pause();
    found.add(entryOf(key, value ?? replaced(key, before), before));
  }
  found.count = knownCount ?? found.count;
  return found.result(revision);
}

const byKey = (a: Entry, b: Entry): number => compareBytes(a.key, b.key);
const bytesOf = ({ key, value }: Entry): number => key.length + value.length;

/** The entries that a range has found so far, without those that its limit excludes. */
class Matches {
  count = 0;
  private readonly ask: Range;
  /** The limit picks the first keys. As in etcd, it also does if a sort has a target but no order. */
  private readonly isFirstKeys: boolean;
  private readonly needsValues: boolean;
  private entries: Entry[] = [];
  private bytes = 0;

  constructor(ask: Range) {
    this.ask = ask;
    const isKeyOrder = ask.order === "none" || (ask.order === "ascend" && ask.target === "key");
    this.isFirstKeys = isKeyOrder && ask.filter === null;
    this.needsValues = !ask.keysOnly || ask.target === "value";
  }

  /** No higher key can be part of the answer. */
  get isFull(): boolean {
    const { limit, countOnly } = this.ask;
    return countOnly || (this.isFirstKeys && limit > 0 && this.entries.length > limit);
  }

  add(entry: Entry): void {
    const { filter, limit, countOnly } = this.ask;
    const { modRevision: mod, createRevision: create } = entry;
    this.count++;
    if (countOnly) return;
    if (filter !== null && (mod < filter.modMin || mod > filter.modMax)) return;
    if (filter !== null && (create < filter.createMin || create > filter.createMax)) return;
    const held = this.needsValues ? entry : { ...entry, value: NO_BYTES, lease: 0n };
    this.entries.push(held);
    this.bytes += bytesOf(held);
    if (limit > 0 && this.entries.length > 2 * limit + 1) this.sort();
    if (this.entries.length > HELD_COUNT_MAX || this.bytes > HELD_BYTES_MAX)
      throw new KvFault("too-wide");
  }

  result(revision: number): RangeResult {
    const { limit, keysOnly } = this.ask;
    if (this.entries.length > 1) this.sort();
    const more = limit > 0 && this.entries.length > limit;
    let entries = more ? this.entries.slice(0, limit) : this.entries;
    if (keysOnly && this.needsValues) entries = entries.map((it) => ({ ...it, value: NO_BYTES }));
    return { kind: "range", revision, entries, more, count: this.count };
  }

  /** Keeps one entry more than the limit, which shows that there are more. */
  private sort(): void {
    const { limit, order, target } = this.ask;
    const kept = limit > 0 ? limit + 1 : this.entries.length;
    const sign = order === "descend" ? -1 : 1;
    const byTarget = (a: Entry, b: Entry): number =>
      target === "key" || target === "value"
        ? compareBytes(a[target], b[target])
        : a[target] - b[target];
    if (this.isFirstKeys) this.entries = this.entries.sort(byKey).slice(0, kept);
    if (!this.isFirstKeys || target !== "key")
      this.entries = this.entries
        .sort((a, b) => sign * byTarget(a, b) || byKey(a, b))
        .slice(0, kept);
    this.bytes = this.entries.reduce((sum, entry) => sum + bytesOf(entry), 0);
  }
}
