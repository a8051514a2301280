/**
 * What readers see during a restore (docs/design/revisions.md). Its keys and leases are staged in rows
 * under `kv/new/`. From the switch on, those rows stand in for all that have not been moved yet.
 */
import { compareBytes, compareSlices, concatBytes } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import { type RowSpan, rowsUnder } from "../paxos/services/large-read.ts";
import type { View, ViewValue } from "../paxos/services/view.ts";
import { prefixEnd, replicatedKeys } from "../store/keys.ts";
import { type KvState, NO_BYTES, rowKeys } from "./schema.ts";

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
  if (restore?.switched == null) return null;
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

/** Returns the rows as they will be once a restore that has switched is moved. Without one, that is `view`. */
export function restoredView(view: View, state: KvState | null): View {
  if (state?.restore?.switched == null) return view;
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
