/**
 * Reads keys at a revision (docs/design/revisions.md): the newest rows, with the later events undone.
 * The keys' metadata is found first, and separately stored values are read afterwards.
 */
import { compareBytes } from "../base/bytes.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import { replicatedKeys } from "../store/keys.ts";
import { KvFault, type KvRange, type RangeResult } from "./commands.ts";
import { decodeKeyState, type KeyState } from "./heads.ts";
import { changesForPage, changesToUndo, type KeptChanges, missingHistoryError } from "./past.ts";
import { type KeyMeta, type KvKeyChange, NO_BYTES, valueKey } from "./schema.ts";
import { type KeySpan, toHexSpan } from "./spans.ts";
import { isBulkDeleted, type KvView, kvViewAt, rowSpanOf, withValue } from "./stored.ts";

/** The limits for a range that must be sorted in memory. Values count only if it is sorted by value. */
const SORTED_COUNT_MAX = 1_000_000;
const SORTED_BYTES_MAX = 256 * 1_024 * 1_024;
const PART_COUNT = 1_000;
const PART_BYTES = 1_024 * 1_024;

/** A budget of rows and bytes that may be processed before yielding. */
export class WorkBudget {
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

/** Splits a response's items into parts that take a few milliseconds to encode. `times` scales the part size. */
export function* splitIntoParts<T>(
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

/** A read that pauses when its meter is spent. The caller refills the meter before resuming. */
export type PausableRead<T> = Generator<undefined, T, undefined>;

/** The result of a range, before the values are read. */
export type FoundRange = Omit<RangeResult, "entries"> & { readonly heads: readonly KeyState[] };

export const withValues = (source: KvView, found: FoundRange): RangeResult => ({
  kind: "range",
  revision: found.revision,
  entries: found.heads.map((head) => withValue(source, head)),
  more: found.more,
  count: found.count,
});

/** Charges the budget for separately stored values before they are read, and returns whether it suffices. */
export function tryChargeValues(heads: readonly KeyState[], meter: WorkBudget): boolean {
  let bytes = 0;
  for (const { value, valueBytes } of heads) bytes += value === null ? valueBytes : 0;
  if (bytes > 0 && bytes > meter.bytes) return false;
  meter.spend(0, bytes);
  return true;
}

export type FindOptions = {
  /** The number of keys in the range at a revision. A scan at that revision ends once the limit is reached. */
  readonly known?: { readonly revision: number; readonly count: number } | undefined;
  /** Key ranges that the transaction has already written, in which the read also sees the next revision. */
  readonly applied?: readonly KeySpan[] | undefined;
  /** Collects the matches. If the caller drains it at each pause, the result has only the remainder. */
  readonly found?: RangeMatches;
  /** What the pages of lists have found in the history, which this read uses and adds to. Not with `applied`. */
  readonly kept?: Set<KeptChanges> | undefined;
};

/** Finds the keys of a range, and pauses whenever `meter` is spent. Throws a KvFault. */
export function* findRange(
  request: KvRange,
  newest: KvView,
  meter: WorkBudget,
  { known, applied = [], found = new RangeMatches(request), kept }: FindOptions = {},
): PausableRead<FoundRange> {
  const { revision } = newest.state;
  const at = request.revision === 0 ? revision : request.revision;
  const source = kvViewAt(newest, at);
  const { view, state } = source;
  if (at > revision) throw new KvFault("future-revision");
  if (at < state.compacted) throw new KvFault("compacted");
  const knownCount = known?.revision === at ? known.count : undefined;
  const add = (head: KeyState): void => {
    const needsValue = request.target === "value" && head.value === null && !request.countOnly;
    if (needsValue) meter.spend(0, head.valueBytes);
    found.add(needsValue ? { ...head, value: withValue(source, head).value } : head);
  };
  // A read below a bulk delete's revision must still see the keys whose rows are not erased yet.
  const hidesRemoved = state.removal !== null && (at === revision || at >= state.removal.revision);
  const isSingle = request.end.length === 0;
  let current: KeyState | null = null;
  if (isSingle) {
    const row = view.get(replicatedKeys.kv(request.key));
    meter.spend(1, row?.value.length ?? 0);
    if (row !== null && !(hidesRemoved && isBulkDeleted(source, request.key, row)))
      current = decodeKeyState(source, request.key, row);
    if (at === revision || (current !== null && current.modRevision <= at)) {
      if (current !== null) add(current);
      return found.result(revision);
    }
  }
  const names = toHexSpan(request);
  if (names.from >= names.to) return found.result(revision);

  const search =
    kept === undefined || isSingle
      ? changesToUndo(request, source, at, applied)
      : changesForPage(request, source, at, kept);
  const undone = at === revision ? [] : yield* metered<readonly KvKeyChange[]>(search, meter);
  const needsValue = !request.keysOnly || request.target === "value";
  const isWhole = request.limit === 0 && !request.countOnly && undone.length > PART_COUNT;
  const sizes = needsValue && isWhole ? yield* oldValueSizes(source, at, undone, meter) : null;
  let undoneCount = 0;
  const addUndone = (): void => {
    const { key, before } = undone[undoneCount++] as KvKeyChange;
    if (before === null) return;
    meter.spend(1, 0);
    if (found.isFull) return void found.count++;
    if (sizes !== null) {
      add({ ...before, key, value: null, valueBytes: sizes[undoneCount - 1] ?? 0 });
      return;
    }
    const value = needsValue ? oldValue(source, at, key, before) : NO_BYTES;
    meter.spend(0, value.length);
    add({ ...before, key, value, valueBytes: value.length });
  };
  const isOver = (): boolean => knownCount !== undefined && found.isFull;
  const { from, end } = rowSpanOf(request);
  for (const row of isSingle ? [] : view.range(from, end)) {
    if (meter.isSpent) yield;
    const key = userKeyOf(row.key);
    meter.spend(1, row.key.length + row.value.length);
    let sign = -1;
    while (sign < 0 && undoneCount < undone.length) {
      sign = compareBytes((undone[undoneCount] as KvKeyChange).key, key);
      if (sign <= 0) addUndone();
      if (sign < 0 && meter.isSpent) yield;
    }
    if (isOver()) break;
    if (sign === 0 || (hidesRemoved && isBulkDeleted(source, key, row))) continue;
    if (found.isFull) found.count++;
    else add(decodeKeyState(source, key, row));
  }
  if (current !== null && undone.length === 0) add(current);
  while (undoneCount < undone.length && !isOver()) {
    if (meter.isSpent) yield;
    addUndone();
  }
  found.count = knownCount ?? found.count;
  return found.result(revision);
}

function oldValue({ view, state }: KvView, at: number, key: Uint8Array, meta: KeyMeta): Uint8Array {
  const row = view.get(valueKey(state, meta.modRevision, key));
  if (row === null) throw missingHistoryError(at);
  return row.value;
}

/**
 * Finds the size of the value that each change replaced. It reads them in revision order, which is how
 * they are stored, so that reads share disk pages.
 */
function* oldValueSizes(
  source: KvView,
  at: number,
  changes: readonly KvKeyChange[],
  meter: WorkBudget,
): PausableRead<Uint32Array> {
  const sizes = new Uint32Array(changes.length);
  const places = Map.groupBy(changes.keys(), (place) => changes[place]?.before?.modRevision ?? 0);
  for (const revision of Float64Array.from(places.keys()).sort())
    for (const place of places.get(revision) ?? []) {
      if (meter.isSpent) yield;
      const { key, before } = changes[place] as KvKeyChange;
      const bytes = before === null ? 0 : oldValue(source, at, key, before).length;
      sizes[place] = bytes;
      meter.spend(1, bytes);
    }
  return sizes;
}

/** Runs `work` under a budget. `work` yields the number of rows that it has read. */
function* metered<T>(work: Generator<number, T>, meter: WorkBudget): PausableRead<T> {
  for (let step = work.next(); ; step = work.next()) {
    if (step.done === true) return step.value;
    meter.spend(step.value, 0);
    if (meter.isSpent) yield;
  }
}

const byKey = (a: KeyState, b: KeyState): number => compareBytes(a.key, b.key);
export const keyStateBytes = ({ key, valueBytes }: KeyState): number => key.length + valueBytes;
export const memoryBytesOf = ({ key, value }: KeyState): number =>
  key.length + (value?.length ?? 0);
const withoutValue = (head: KeyState, lease = head.lease): KeyState => ({
  key: head.key,
  value: NO_BYTES,
  valueBytes: 0,
  createRevision: head.createRevision,
  modRevision: head.modRevision,
  version: head.version,
  lease,
});

/** Collects the keys that a range scan finds, and applies the request's filter, sort order and limit. */
export class RangeMatches {
  count = 0;
  private readonly ask: KvRange;
  /** Whether the response lists the keys in scan order, so that no sort is needed. */
  private readonly isInOrder: boolean;
  /** Whether the limit applies in key order. As in etcd, it also does if a sort has a target but no direction. */
  private readonly isFirstKeys: boolean;
  private heads: KeyState[] = [];
  private listedCount = 0;
  private bytes = 0;

  constructor(request: KvRange) {
    this.ask = request;
    this.isInOrder = request.target === "key" && request.order !== "descend";
    this.isFirstKeys = this.isInOrder || (request.order === "none" && request.filter === null);
  }

  /** Whether the result is complete, so that further keys are only counted. */
  get isFull(): boolean {
    return this.ask.countOnly || (this.isFirstKeys && this.hasMore);
  }

  private get hasMore(): boolean {
    return this.ask.limit > 0 && this.listedCount > this.ask.limit;
  }

  add(head: KeyState): void {
    const { filter, limit, countOnly, keysOnly, target } = this.ask;
    const { modRevision: mod, createRevision: create } = head;
    this.count++;
    if (countOnly) return;
    if (filter !== null && (mod < filter.modMin || mod > filter.modMax)) return;
    if (filter !== null && (create < filter.createMin || create > filter.createMax)) return;
    this.listedCount++;
    if (this.isInOrder && this.hasMore) return;
    const held = keysOnly && target !== "value" ? withoutValue(head, 0n) : head;
    this.heads.push(held);
    if (this.isInOrder) return;
    this.bytes += memoryBytesOf(held);
    if (limit > 0 && this.heads.length > 2 * limit + 1) this.sort();
    if (this.heads.length > SORTED_COUNT_MAX || this.bytes > SORTED_BYTES_MAX)
      throw new KvFault("too-large");
  }

  /** Drains the matches so far, or returns none if they must still be sorted. */
  take(): KeyState[] {
    return this.isInOrder ? this.heads.splice(0) : [];
  }

  result(revision: number): FoundRange {
    const { keysOnly, target } = this.ask;
    if (!this.isInOrder) this.sort();
    const heads =
      keysOnly && target === "value" ? this.heads.map((it) => withoutValue(it)) : this.heads;
    return { kind: "range", revision, heads, more: this.hasMore, count: this.count };
  }

  private sort(): void {
    const { limit, order, target } = this.ask;
    const sign = order === "descend" ? -1 : 1;
    const byTarget = (a: KeyState, b: KeyState): number =>
      target === "key" || target === "value"
        ? compareBytes(a[target] ?? NO_BYTES, b[target] ?? NO_BYTES)
        : a[target] - b[target];
    this.heads.sort((a, b) => sign * byTarget(a, b) || byKey(a, b));
    if (limit > 0) this.heads.splice(limit);
    this.bytes = this.heads.reduce((sum, head) => sum + memoryBytesOf(head), 0);
  }
}
