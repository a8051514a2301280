/**
 * Finds what a read at an old revision has to undo (docs/design/revisions.md): the first change of each
 * of its keys since then. A forward and a backward search alternate, and the first to finish wins.
 */
import { compareBytes, equalBytes, readU64be, toHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { binarySearch } from "../base/search.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import { prefixEnd } from "../store/keys.ts";
import { decodeKeyState } from "./heads.ts";
import { hasValueRow, type KvKeyChange, rowKeys } from "./schema.ts";
import { type KeySpan, spanContains } from "./spans.ts";
import { type EventSlice, hasNextPart, historyRowAt, type KvView, rowSpanOf } from "./stored.ts";

/** The forward search's head start in rows, since it is the faster one for a recent revision. */
const HEAD_START_ROWS = 256;
/** The limits on what a worker thread keeps for paged lists. The newest list stays whatever its size, since it was just held whole. */
const KEPT_LISTS_MAX = 16;
const KEPT_CHANGES_MAX = 500_000;

export const missingHistoryError = (at: number): Error =>
  new EngineError("STORE_CORRUPT", `the history after revision ${at} is incomplete`);

/** A search in steps, each of which yields the number of rows that it has read. */
type Search<T> = Generator<number, T, undefined>;

class FirstChanges {
  readonly span: KeySpan;
  readonly at: number;
  private readonly applied: readonly KeySpan[];
  private readonly found = new Map<string, { revision: number; change: KvKeyChange }>();

  constructor(span: KeySpan, at: number, applied: readonly KeySpan[]) {
    this.span = span;
    this.at = at;
    this.applied = applied;
  }

  get isEmpty(): boolean {
    return this.found.size === 0;
  }

  /** Records the changes of a history row. `onChange` gets each change in the key range that must be undone. */
  add({ first, events }: EventSlice, onChange?: (change: KvKeyChange) => void): number {
    const { span, at, applied, found } = this;
    let count = 1;
    for (const [place, changes] of events.entries()) {
      const revision = first + place;
      count += changes.length;
      for (const change of revision > at ? changes : []) {
        if (!spanContains(span, change.key)) continue;
        if (revision === at + 1 && applied.some((each) => spanContains(each, change.key))) continue;
        const name = toHex(change.key);
        if (revision < (found.get(name)?.revision ?? Infinity))
          found.set(name, { revision, change });
        onChange?.(change);
      }
    }
    return count;
  }

  inOrder(): KvKeyChange[] {
    const { found } = this;
    return [...found.keys()].sort().map((name) => found.get(name)?.change as KvKeyChange);
  }
}

/** Yields the history rows of a revision: one row, or several for a bulk delete. */
function* rowsAt(source: KvView, revision: number, at: number): Generator<EventSlice> {
  for (let part = 0, isCut = true; isCut; part++) {
    const row = historyRowAt(source, revision, part);
    if (row === null) throw missingHistoryError(at);
    isCut = hasNextPart(source, row, revision, part);
    yield row;
  }
}

/** Searches forward through every event after `changes.at`. For a single key, it stops at the first change. */
function* forward(source: KvView, changes: FirstChanges): Search<FirstChanges> {
  const { span, at } = changes;
  for (let next = at + 1; next <= source.state.revision;)
    for (const row of rowsAt(source, next, at)) {
      yield changes.add(row);
      if (span.end.length === 0 && !changes.isEmpty) return changes;
      next = row.first + row.events.length;
    }
  return changes;
}

/** Searches backward from the range's current keys and from all deletes, following each key's earlier revisions. */
function* backward(source: KvView, changes: FirstChanges): Search<FirstChanges> {
  const { view, state, unwritten = [] } = source;
  const { span, at } = changes;
  const unread = unwritten.length > 0 ? [state.revision] : [];
  const follow = (revision = 0): void => void (revision > at && unread.push(revision));
  const { from, end } = rowSpanOf(span);
  for (const row of view.range(from, end)) {
    follow(decodeKeyState(source, userKeyOf(row.key), row).modRevision);
    yield 1;
  }
  for (const { key } of view.range(rowKeys.gone(at + 1), prefixEnd(rowKeys.gones))) {
    follow(readU64be(key, rowKeys.gones.length) ?? 0);
    yield 1;
  }
  const read = new Set<number>();
  for (let next = unread.pop(); next !== undefined; next = unread.pop())
    for (const row of read.has(next) ? [] : rowsAt(source, next, at)) {
      for (const place of row.events.keys()) read.add(row.first + place);
      yield changes.add(row, ({ before }) => follow(before?.modRevision));
    }
  return changes;
}

/**
 * Finds each key's first change after revision `at`, in key order. Changes that revision `at + 1` made
 * within the ranges `applied` are ignored.
 */
export function* changesToUndo(
  span: KeySpan,
  source: KvView,
  at: number,
  applied: readonly KeySpan[],
): Search<KvKeyChange[]> {
  const ahead = forward(source, new FirstChanges(span, at, applied));
  const back = backward(source, new FirstChanges(span, at, applied));
  // Format 2 has no index of its deletes, so only the forward search works there.
  let lead = hasValueRow(source.state, at + 1) ? -HEAD_START_ROWS : Number.NEGATIVE_INFINITY;
  try {
    for (;;) {
      const step = (lead < 0 ? ahead : back).next();
      if (step.done === true) return step.value.inOrder();
      lead += lead < 0 ? step.value : -step.value;
      yield step.value;
    }
  } finally {
    back.return(undefined as never);
  }
}

/** The changes to undo in a key range for a read at `at`, as they were found at revision `upTo`. */
export type KeptChanges = KeySpan & {
  readonly at: number;
  readonly upTo: number;
  readonly changes: readonly KvKeyChange[];
};

/** Returns what the pages of lists have found, in the memory of a worker thread. */
export const keptChangesIn = (memory: Map<string, unknown>): Set<KeptChanges> =>
  memory.getOrInsertComputed("kv.kept-changes", () => new Set()) as Set<KeptChanges>;

/**
 * Like `changesToUndo`, for a page of a list. It starts from what an earlier page has left in `kept`, and
 * searches only the revisions since. A key's first change after a revision stays the same for ever.
 */
export function* changesForPage(
  span: KeySpan,
  source: KvView,
  at: number,
  kept: Set<KeptChanges>,
): Search<readonly KvKeyChange[]> {
  const { revision, removal } = source.state;
  const known = [...kept].findLast(
    (each) =>
      each.at === at &&
      each.upTo <= revision &&
      equalBytes(each.end, span.end) &&
      compareBytes(each.key, span.key) <= 0,
  );
  const since = known?.upTo ?? at;
  const later = since === revision ? [] : yield* changesToUndo(span, source, since, []);
  const changes = known === undefined ? later : withLater(known.changes, span.key, later);
  // The event of a running bulk delete is not complete yet.
  if (removal !== null) return changes;
  if (known !== undefined) kept.delete(known);
  kept.add({ key: span.key, end: span.end, at, upTo: revision, changes });
  let count = 0;
  for (const [place, each] of [...kept].reverse().entries()) {
    count += each.changes.length;
    if (place >= KEPT_LISTS_MAX || (place > 0 && count > KEPT_CHANGES_MAX)) kept.delete(each);
  }
  return changes;
}

/** Returns the changes of `known` from key `from` on, and those of `later` to other keys, in key order. */
function withLater(
  known: readonly KvKeyChange[],
  from: Uint8Array,
  later: readonly KvKeyChange[],
): KvKeyChange[] {
  const keyAt = (at: number): Uint8Array => (known[at] as KvKeyChange).key;
  const placeOf = (key: Uint8Array, first: number): number =>
    binarySearch(first, known.length, (at) => compareBytes(keyAt(at), key) >= 0);
  const merged: KvKeyChange[] = [];
  let next = placeOf(from, 0);
  for (const change of later) {
    const place = placeOf(change.key, next);
    while (next < place) merged.push(known[next++] as KvKeyChange);
    if (place === known.length || !equalBytes(keyAt(place), change.key)) merged.push(change);
  }
  return merged.concat(known.slice(next));
}
