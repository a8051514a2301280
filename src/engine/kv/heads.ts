/**
 * Decodes the row of a key, under `kv/key/`, in any format (docs/design/revisions.md).
 */
import type { View, ViewValue } from "../paxos/services/view.ts";
import {
  headRow,
  INLINE_HEAD_FORMAT,
  inlineHeadRow,
  type KeyMeta,
  type KvState,
  metaRow,
  rowKeys,
} from "./schema.ts";

/** The newest state of a key. `value` is null if it has a row of its own, and was not read. */
export type KeyState = KeyMeta & {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
  readonly valueBytes: number;
};

/** Whether a key's row holds format 3 metadata. An old value may look the same, so the row's version decides. */
export const isHead = ({ headsAfter }: KvState, row: ViewValue): boolean =>
  headsAfter !== null && (headsAfter.version === 0 || row.version > headsAfter.version);

/** Reads the metadata of a key from before format 3. Format 1 has none, so the row's version is the revision. */
function metaOf(view: View, key: Uint8Array, row: ViewValue): KeyMeta {
  const found = view.get(rowKeys.meta(key));
  if (found !== null) return metaRow.decode(found.value);
  return { createRevision: row.version, modRevision: row.version, version: 1, lease: 0n };
}

/** Decodes a key's metadata from its row under `kv/key/`. */
export function decodeKeyState(
  { view, state }: { readonly view: View; readonly state: KvState },
  key: Uint8Array,
  row: ViewValue,
): KeyState {
  if (row.value[0] === INLINE_HEAD_FORMAT && isHead(state, row)) {
    const { value, createRevision, modRevision, version, lease } = inlineHeadRow.decode(row.value);
    return { key, value, valueBytes: value.length, createRevision, modRevision, version, lease };
  }
  const head = isHead(state, row) ? headRow.decode(row.value) : null;
  const { createRevision, modRevision, version, lease } = head ?? metaOf(view, key, row);
  const value = head === null ? row.value : null;
  const valueBytes = head?.valueBytes ?? row.value.length;
  return { key, value, valueBytes, createRevision, modRevision, version, lease };
}
