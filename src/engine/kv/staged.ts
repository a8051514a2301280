/**
 * What readers see during a restore (docs/design/revisions.md). Its keys and leases are staged in rows
 * under `kv/new/`. From the switch on, those of an import stand in for all rows that have not been moved
 * yet, and those of a rollback for the keys that they name.
 */
import { compareBytes, compareSlices, concatBytes } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import { userKeyOf } from "../paxos/services/kv.ts";
import { type RowSpan, rowsUnder } from "../paxos/services/large-read.ts";
import type { View, ViewValue } from "../paxos/services/view.ts";
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import { decodeKeyState } from "./heads.ts";
import {
  type BulkDelete,
  inlineHeadRow,
  type KvRestore,
  type KvState,
  NO_BYTES,
  rowKeys,
} from "./schema.ts";

export type KeyedRow = ViewValue & { readonly key: Uint8Array };

export const STAGED_ROWS: RowSpan = rowsUnder(rowKeys.staged);
const KEYS = replicatedKeys.kv(NO_BYTES);
const SERVICE = rowKeys.staged.slice(0, "kv/".length);
const LEASED_KEY_AT = rowKeys.leased(0n, NO_BYTES).length;

export const startsWith = (row: Uint8Array, prefix: Uint8Array): boolean =>
  row.length >= prefix.length && compareSlices(row, 0, prefix.length, prefix) === 0;

/** The key under which a row is staged. */
export const stagedKey = (row: Uint8Array): Uint8Array =>
  concatBytes(rowKeys.staged, row.subarray(SERVICE.length));

/** Yields the staged rows of `[from, to)`, under the keys that they will have. None is older than `version`. */
export function* stagedRows(
  view: View,
  from: Uint8Array,
  to: Uint8Array,
  version = 0,
): Generator<KeyedRow> {
  for (const row of view.range(stagedKey(from), stagedKey(to)))
    yield {
      key: concatBytes(SERVICE, row.key.subarray(rowKeys.staged.length)),
      value: row.value,
      get version(): number {
        return Math.max(row.version, version);
      },
    };
}

/** Joins two sorted runs of rows by their keys. */
export function* pairedRows(
  left: Iterable<KeyedRow>,
  right: Iterable<KeyedRow>,
): Generator<{ key: Uint8Array; left: KeyedRow | null; right: KeyedRow | null }> {
  const rights = Iterator.from(right);
  try {
    let next = rights.next().value;
    for (const row of left) {
      for (; next !== undefined && compareBytes(next.key, row.key) < 0; next = rights.next().value)
        yield { key: next.key, left: null, right: next };
      const same = next !== undefined && compareBytes(next.key, row.key) === 0 ? next : null;
      yield { key: row.key, left: row, right: same };
      if (same !== null) next = rights.next().value;
    }
    for (; next !== undefined; next = rights.next().value)
      yield { key: next.key, left: null, right: next };
  } finally {
    rights.return?.();
  }
}

/** The unmoved rows among all heads, or among the keys of one lease, whichever `row` belongs to. */
function unmovedAround({ restore }: KvState, row: Uint8Array): RowSpan | null {
  if (restore?.switched == null || restore.rollback !== null) return null;
  const isLeased = row.length >= LEASED_KEY_AT && startsWith(row, rowKeys.allLeased);
  if (!isLeased && !startsWith(row, KEYS)) return null;
  const family = isLeased ? row.subarray(0, LEASED_KEY_AT) : KEYS;
  return {
    from: concatBytes(family, restore.switched.from),
    end: prefixEnd(concatBytes(family, restore.prefix)),
  };
}

/** Whether a head, or a row that attaches a key to a lease, is read from its staged row. */
export function isUnmoved(state: KvState, row: Uint8Array): boolean {
  const span = unmovedAround(state, row);
  return span !== null && compareBytes(span.from, row) <= 0 && compareBytes(row, span.end) < 0;
}

type RollingBack = KvState & {
  readonly removal: BulkDelete;
  readonly restore: KvRestore & { readonly switched: NonNullable<KvRestore["switched"]> };
};

/** Whether a rollback has switched, and is being moved. */
export const isRollingBack = (state: KvState): state is RollingBack =>
  state.restore?.switched != null && state.restore.rollback !== null;

/** The staged row of a rollback: one byte and the value that the key gets, or nothing if it is deleted. */
export const wantedRow = (value: Uint8Array | null): Uint8Array =>
  value === null ? NO_BYTES : concatBytes(Uint8Array.of(1), value);

export const wantedValueIn = (row: Uint8Array): Uint8Array | null =>
  row.length === 0 ? null : row.subarray(1);

/** Shows the values that a rollback puts. Readers pass over the keys that it deletes, as in a bulk delete. */
function rolledBackView(view: View, state: RollingBack): View {
  const { version, revision } = state.restore.switched;
  const heads = replicatedKeys.kv(state.restore.prefix);
  const shown = (key: Uint8Array, stored: ViewValue | null, staged: ViewValue | null) => {
    const value = staged && wantedValueIn(staged.value);
    if (value === null) return stored;
    const head = stored && decodeKeyState({ view, state }, userKeyOf(key), stored);
    if (head !== null && head.lease !== 0n) return stored;
    const meta = { createRevision: head?.createRevision ?? revision, modRevision: revision };
    const put = { ...meta, version: (head?.version ?? 0) + 1, lease: 0n, value };
    return { value: inlineHeadRow.encode(put), version };
  };
  return {
    get: (key) =>
      startsWith(key, heads) ? shown(key, view.get(key), view.get(stagedKey(key))) : view.get(key),
    *range(from, to, options) {
      if (!startsWith(from, KEYS)) return yield* view.range(from, to, options);
      for (const pair of pairedRows(view.range(from, to), stagedRows(view, from, to))) {
        const row = shown(pair.key, pair.left, pair.right);
        if (row !== null) yield { key: pair.key, value: row.value, version: row.version };
      }
    },
  };
}

/** Returns the rows as they will be once a restore that has switched is moved. Without one, that is `view`. */
export function restoredView(view: View, state: KvState | null): View {
  if (state?.restore?.switched == null) return view;
  if (isRollingBack(state)) return rolledBackView(view, state);
  const { version } = state.restore.switched;
  return {
    get(key) {
      if (startsWith(key, rowKeys.leases)) return view.get(key) ?? view.get(stagedKey(key));
      if (!isUnmoved(state, key)) return view.get(key);
      const row = view.get(stagedKey(key));
      return row && { value: row.value, version: Math.max(row.version, version) };
    },
    *range(from, to, options) {
      if (startsWith(from, rowKeys.leases)) {
        for (const { left, right } of pairedRows(
          view.range(from, to),
          stagedRows(view, from, to),
        )) {
          const row = left ?? right;
          invariant(row !== null, "a pair has a row");
          yield row;
        }
        return;
      }
      const span = unmovedAround(state, from) ?? { from: to, end: to };
      const within = (key: Uint8Array): Uint8Array =>
        compareBytes(key, from) < 0 ? from : compareBytes(key, to) > 0 ? to : key;
      const [first, end] = [within(span.from), within(span.end)];
      if (compareBytes(from, to) >= 0) return;
      if (compareBytes(from, first) < 0) yield* view.range(from, first, options);
      if (compareBytes(first, end) < 0) yield* stagedRows(view, first, end, version);
      if (compareBytes(end, to) < 0) yield* view.range(end, to, options);
    },
  };
}

/** Whether a lease belongs to a restore that has switched, and has not been moved yet. */
export const isLeaseUnmoved = (view: View, { restore }: KvState, id: bigint): boolean =>
  restore?.switched != null && view.get(stagedKey(rowKeys.lease(id))) !== null;
