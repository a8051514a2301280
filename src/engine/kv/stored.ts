/**
 * Finds keys, values and events in the rows of any format (docs/design/revisions.md).
 */
import { EngineError } from "../base/errors.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import type { RowSpan } from "../paxos/services/large-read.ts";
import type { Found, View } from "../paxos/services/view.ts";
import { endOf, replicatedKeys } from "../store/keys.ts";
import type { Entry } from "./commands.ts";
import {
  type Event,
  GROUP_CHANGES_MAX,
  groupIn,
  headRow,
  isApart,
  type Meta,
  metaRow,
  NO_BYTES,
  revisionIn,
  rowKeys,
  type State,
  stateIfAny,
  valueKey,
} from "./schema.ts";
import { covers, endOfSpan, isEndless, type Span } from "./spans.ts";

/** A consistent view of the KV store, from which keys and events are read. */
export type Source = {
  readonly view: View;
  readonly state: State;
  /** The newest events of a proposal, which have no row yet. */
  readonly unwritten?: readonly Event[];
};

/** The newest state of a key. `value` is null if it has a row of its own, and was not read. */
export type KeyState = Meta & {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
  readonly valueBytes: number;
};

const KEYS_END = endOf(replicatedKeys.kv(NO_BYTES));

/** The rows of the newest state that a range scans. */
export function rowsOf(request: Span): RowSpan {
  return {
    from: replicatedKeys.kv(request.key),
    end: isEndless(request) ? KEYS_END : replicatedKeys.kv(endOfSpan(request)),
  };
}

/** A value of an older format may look like a head, so only the row's version tells them apart. */
const isHead = ({ headsAfter }: State, row: Found): boolean =>
  headsAfter !== null && (headsAfter.version === 0 || row.version > headsAfter.version);

/** A key that was last written in format 1 has no meta row. Its version is its revision. */
function metaOf(view: View, key: Uint8Array, row: Found): Meta {
  const found = view.get(rowKeys.meta(key));
  if (found !== null) return metaRow.decode(found.value);
  return { createRevision: row.version, modRevision: row.version, version: 1, lease: 0n };
}

/** Decodes a key's metadata from its row under `kv/key/`. */
export function headOf({ view, state }: Source, key: Uint8Array, row: Found): KeyState {
  const head = isHead(state, row) ? headRow.decode(row.value) : null;
  const { createRevision, modRevision, version, lease } = head ?? metaOf(view, key, row);
  const value = head === null ? row.value : null;
  const valueBytes = head?.valueBytes ?? row.value.length;
  return { key, value, valueBytes, createRevision, modRevision, version, lease };
}

/** Whether this row of `kv/key/` is of a deleted key, and a removal has yet to erase it. */
export function isRemoved(source: Source, key: Uint8Array, row: Found): boolean {
  const { removal } = source.state;
  if (removal === null) return false;
  if (removal.lease !== 0n) return headOf(source, key, row).lease === removal.lease;
  return removal.spans.some((span) => covers(span, key));
}

export function newestHead(source: Source, key: Uint8Array): KeyState | null {
  const row = source.view.get(replicatedKeys.kv(key));
  return row === null || isRemoved(source, key, row) ? null : headOf(source, key, row);
}

export const entryOf = (key: Uint8Array, value: Uint8Array, meta: Meta): Entry => ({
  key,
  value,
  createRevision: meta.createRevision,
  modRevision: meta.modRevision,
  version: meta.version,
  lease: meta.lease,
});

export const withValue = (source: Source, head: KeyState): Entry =>
  head.value === null ? entryAt(source, head.key, head) : entryOf(head.key, head.value, head);

/** A key as `meta` describes it, which must be the newest state or in the retained history. */
export const entryAt = (source: Source, key: Uint8Array, meta: Meta): Entry =>
  entryOf(key, valueAt(source, key, meta.modRevision), meta);

export function valueAt({ view, state }: Source, key: Uint8Array, modRevision: number): Uint8Array {
  const row =
    view.get(valueKey(state, modRevision, key)) ??
    (isApart(state, modRevision) ? null : view.get(replicatedKeys.kv(key)));
  if (row === null)
    throw new EngineError("STORE_CORRUPT", `a value of revision ${modRevision} is missing`);
  return row.value;
}

/** Whether `valueAt` can still find a value that may have been compacted. */
export const hasValue = (source: Source, key: Uint8Array, { modRevision }: Meta): boolean =>
  source.view.get(valueKey(source.state, modRevision, key)) !== null ||
  newestHead(source, key)?.modRevision === modRevision;

/** The rows under `kv/key/` as format 1 has them: each with its value. */
export function plainView(view: View): View {
  const state = stateIfAny(view);
  if (state === null || state.headsAfter === null) return view;
  const source = { view, state };
  const plain = (rowKey: Uint8Array, row: Found): Found | null => {
    const key = userKeyOf(rowKey);
    if (isRemoved(source, key, row)) return null;
    if (!isHead(state, row)) return row;
    const value = valueAt(source, key, headRow.decode(row.value).modRevision);
    return { value, version: row.version };
  };
  return {
    get(key) {
      const row = view.get(key);
      return row === null ? null : plain(key, row);
    },
    *range(from, to) {
      for (const row of view.range(from, to)) {
        const found = plain(row.key, row);
        if (found !== null) yield { key: row.key, value: found.value, version: found.version };
      }
    },
  };
}

/** The events of consecutive revisions. With `isCut` there is only one, and it goes on in the next part. */
export type Slice = {
  readonly first: number;
  readonly events: readonly Event[];
  readonly isCut: boolean;
};

/** The row that has a revision's event, or null if that is erased. */
export function rowAt(source: Source, revision: number, part = 0): Slice | null {
  const { view, state, unwritten = [] } = source;
  const firstUnwritten = state.revision + 1 - unwritten.length;
  if (revision >= firstUnwritten) return { first: firstUnwritten, events: unwritten, isCut: false };
  const key = rowKeys.part(revision, part);
  // A lookup costs much less than a scan.
  const own = view.get(key);
  if (own !== null) {
    const { events, isLast } = groupIn(own.value);
    return { first: revision + 1 - events.length, events, isCut: isLast === false };
  }
  const [later] = view.range(key, rowKeys.event(revision + GROUP_CHANGES_MAX));
  if (later === undefined) return null;
  const { events, isLast } = groupIn(later.value);
  const first = revisionIn(later.key) + 1 - events.length;
  return first > revision || isLast !== undefined ? null : { first, events, isCut: false };
}

/**
 * Returns the events of one history row, from `revision` on. The first revision of a store, and that of
 * a recovery, changed nothing.
 */
export function sliceAt(source: Source, revision: number, part = 0): Slice {
  const row = rowAt(source, revision, part);
  if (row !== null)
    return { ...row, first: revision, events: row.events.slice(revision - row.first) };
  if (part === 0 && revision <= Math.max(1, source.state.compacted))
    return { first: revision, events: [[]], isCut: false };
  throw new EngineError("STORE_CORRUPT", `the event of revision ${revision} is missing`);
}

/** Whether the next part of a split event exists yet. It does not for the last part of a running bulk delete. */
export const goesOn = (
  { state: { removal } }: Source,
  { isCut }: Pick<Slice, "isCut">,
  revision: number,
  part: number,
): boolean => isCut && (removal?.revision !== revision || part + 1 < removal.partCount);

export function changesAt(source: Source, revision: number): Event {
  const parts: Event[] = [];
  for (let isCut = true; isCut; ) {
    const slice = sliceAt(source, revision, parts.length);
    parts.push(slice.events[0] ?? []);
    isCut = goesOn(source, slice, revision, parts.length - 1);
  }
  return parts.flat();
}
