/**
 * Finds keys, values and events in the rows of any format (docs/design/revisions.md).
 */
import type { Op } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import type { RowSpan } from "../paxos/services/large-read.ts";
import type { View, ViewValue } from "../paxos/services/view.ts";
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import type { KvEntry } from "./commands.ts";
import { decodeKeyState, isHead, type KeyState } from "./heads.ts";
import {
  decodeEventGroup,
  eventKeyRevision,
  GROUP_CHANGES_MAX,
  type KeyMeta,
  type KvState,
  kvStateIfAny,
  NO_BYTES,
  type RevisionEvent,
  rowKeys,
  valueKey,
} from "./schema.ts";
import { endOfSpan, isUnbounded, type KeySpan, spanContains } from "./spans.ts";
import { isRollingBack, restoredView, stagedKey } from "./staged.ts";

/** A consistent view of the KV store, from which keys and events are read. */
export type KvView = {
  readonly view: View;
  readonly state: KvState;
  /** The rows as they are stored, without the keys of a restore that have not been moved yet. */
  readonly rows?: View;
  /** The newest events of a proposal, which have no row yet. */
  readonly unwritten?: readonly RevisionEvent[];
};

/** Returns the keys as clients see them in these rows. */
export const kvViewOf = (view: View, state: KvState): KvView => ({
  view: restoredView(view, state),
  state,
  rows: view,
});

/** Returns the rows from which a read at `revision` starts. Those before a rollback lack its staged keys. */
export function kvViewAt(source: KvView, revision: number): KvView {
  const { state, rows, unwritten = [] } = source;
  if (!isRollingBack(state) || revision >= state.removal.revision) return source;
  invariant(rows !== undefined, "kv: the past is read from the stored rows");
  return { view: rows, state, rows, unwritten };
}

const KEYS_END = prefixEnd(replicatedKeys.kv(NO_BYTES));

/** Maps a range of user keys to the range of store rows that hold their current state. */
export function rowSpanOf(request: KeySpan): RowSpan {
  return {
    from: replicatedKeys.kv(request.key),
    end: isUnbounded(request) ? KEYS_END : replicatedKeys.kv(endOfSpan(request)),
  };
}

/**
 * If a restore has replaced the key in this stored head, returns the deletes of the key's other rows,
 * and adds its lease to `vacated`. A head that was written after the switch is not replaced.
 */
export function replacedRowOps(
  source: KvView,
  key: Uint8Array,
  row: ViewValue | null,
  vacated: Set<bigint>,
): Op[] {
  const { state } = source;
  if (row === null || row.version > (state.restore?.switched?.version ?? 0)) return [];
  const { value, modRevision, lease } = decodeKeyState(source, key, row);
  const keys = [value === null ? valueKey(state, modRevision, key) : rowKeys.meta(key)];
  if (lease !== 0n) {
    keys.push(rowKeys.leased(lease, key));
    vacated.add(lease);
  }
  return keys.map((each) => ({ op: "del", key: each }));
}

/** Whether a bulk delete or a rollback in progress has deleted this key, but not yet erased its row. */
export function isBulkDeleted(source: KvView, key: Uint8Array, row: ViewValue): boolean {
  const { removal } = source.state;
  if (removal === null) return false;
  if (isRollingBack(source.state))
    return (
      source.view.get(stagedKey(replicatedKeys.kv(key)))?.value.length === 0 &&
      decodeKeyState(source, key, row).lease === 0n
    );
  if (removal.lease !== 0n) return decodeKeyState(source, key, row).lease === removal.lease;
  return removal.spans.some((span) => spanContains(span, key));
}

export function currentKeyState(source: KvView, key: Uint8Array): KeyState | null {
  const row = source.view.get(replicatedKeys.kv(key));
  return row === null || isBulkDeleted(source, key, row) ? null : decodeKeyState(source, key, row);
}

export const toKvEntry = (key: Uint8Array, value: Uint8Array, meta: KeyMeta): KvEntry => ({
  key,
  value,
  createRevision: meta.createRevision,
  modRevision: meta.modRevision,
  version: meta.version,
  lease: meta.lease,
});

export const withValue = (source: KvView, head: KeyState): KvEntry =>
  head.value === null ? entryAt(source, head.key, head) : toKvEntry(head.key, head.value, head);

/** Reads a key's value at `meta.modRevision`, which must be current or in the retained history. */
export const entryAt = (source: KvView, key: Uint8Array, meta: KeyMeta): KvEntry =>
  toKvEntry(key, valueAt(source, key, meta.modRevision), meta);

export function valueAt(source: KvView, key: Uint8Array, modRevision: number): Uint8Array {
  const { view, state } = source;
  const own = view.get(valueKey(state, modRevision, key));
  if (own !== null) return own.value;
  for (const each of [view, source.rows]) {
    const row = each?.get(replicatedKeys.kv(key));
    const head = row && decodeKeyState(source, key, row);
    if (head?.value != null && head.modRevision === modRevision) return head.value;
  }
  throw new EngineError("STORE_CORRUPT", `a value of revision ${modRevision} is missing`);
}

/** Whether `valueAt` can still find a value that may have been compacted. */
export const isValueRetained = (
  source: KvView,
  key: Uint8Array,
  { modRevision }: KeyMeta,
): boolean =>
  source.view.get(valueKey(source.state, modRevision, key)) !== null ||
  currentKeyState(source, key)?.modRevision === modRevision;

/** Wraps a view so that rows under `kv/key/` hold their values, as in format 1. With `isKeysOnly`, no value is looked up. */
export function inlineValueView(rows: View, isKeysOnly = false): View {
  const state = kvStateIfAny(rows);
  if (state === null || state.headsAfter === null) return rows;
  const source = kvViewOf(rows, state);
  const { view } = source;
  const plain = (rowKey: Uint8Array, row: ViewValue): ViewValue | null => {
    const key = userKeyOf(rowKey);
    if (isBulkDeleted(source, key, row)) return null;
    if (!isHead(state, row) || isKeysOnly) return row;
    const head = decodeKeyState(source, key, row);
    const value = head.value ?? valueAt(source, key, head.modRevision);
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

/** The events of consecutive revisions. `isCut` means a single event that continues in the next history row. */
export type EventSlice = {
  readonly first: number;
  readonly events: readonly RevisionEvent[];
  readonly isCut: boolean;
};

/** Reads the history row that holds a revision's event. Returns null if the row has been erased. */
export function historyRowAt(source: KvView, revision: number, part = 0): EventSlice | null {
  const { view, state, unwritten = [] } = source;
  const firstUnwritten = state.revision + 1 - unwritten.length;
  if (revision >= firstUnwritten) return { first: firstUnwritten, events: unwritten, isCut: false };
  const key = rowKeys.part(revision, part);
  // A lookup costs much less than a scan.
  const own = view.get(key);
  if (own !== null) {
    const { events, isLast } = decodeEventGroup(own.value);
    return { first: revision + 1 - events.length, events, isCut: isLast === false };
  }
  const [later] = view.range(key, rowKeys.event(revision + GROUP_CHANGES_MAX));
  if (later === undefined) return null;
  const { events, isLast } = decodeEventGroup(later.value);
  const first = eventKeyRevision(later.key) + 1 - events.length;
  return first > revision || isLast !== undefined ? null : { first, events, isCut: false };
}

/** The version that committed `revision`. Null if that changed nothing, or its history is erased. */
export function versionOfRevision(view: View, revision: number): number | null {
  const [row] = view.range(rowKeys.event(revision), rowKeys.event(revision + GROUP_CHANGES_MAX));
  if (row === undefined) return null;
  const first = eventKeyRevision(row.key) + 1 - decodeEventGroup(row.value).events.length;
  return first <= revision ? row.version : null;
}

/**
 * Returns the events of one history row, from `revision` on. The first revision of a store, and that of
 * a recovery, changed nothing.
 */
export function eventSliceAt(source: KvView, revision: number, part = 0): EventSlice {
  const row = historyRowAt(source, revision, part);
  if (row !== null)
    return { ...row, first: revision, events: row.events.slice(revision - row.first) };
  if (part === 0 && revision <= Math.max(1, source.state.compacted))
    return { first: revision, events: [[]], isCut: false };
  throw new EngineError("STORE_CORRUPT", `the event of revision ${revision} is missing`);
}

/** Whether the next part of a split event exists yet. It does not for the last part of a running bulk delete. */
export const hasNextPart = (
  { state: { removal } }: KvView,
  { isCut }: Pick<EventSlice, "isCut">,
  revision: number,
  part: number,
): boolean => isCut && (removal?.revision !== revision || part + 1 < removal.partCount);

export function changesAt(source: KvView, revision: number): RevisionEvent {
  const parts: RevisionEvent[] = [];
  for (let isCut = true; isCut;) {
    const slice = eventSliceAt(source, revision, parts.length);
    parts.push(slice.events[0] ?? []);
    isCut = hasNextPart(source, slice, revision, parts.length - 1);
  }
  return parts.flat();
}
