/**
 * The rows of the `kv` service for a backup (docs/design/backup.md): what the store would hold once any
 * bulk delete had finished and all its history was erased. No row has a value that was replaced or
 * deleted, or the name of a deleted key.
 */
import { equalBytes, readU64be, u64be, utf8 } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { rowsUnder } from "../paxos/services/large-read.ts";
import type { View } from "../paxos/services/view.ts";
import { decodeBatch } from "../store/batch.ts";
import { replicatedKeys } from "../store/keys.ts";
import { RowBlock } from "../store/row-block.ts";
import { scanStep } from "../store/steps.ts";
import type { StoreSnapshot } from "../store/types.ts";
import { type KvState, kvStateIfAny, NO_BYTES, putState, rowKeys } from "./schema.ts";
import { isRollingBack, startsWith } from "./staged.ts";
import { currentKeyState, type KvView, kvViewOf } from "./stored.ts";

export const KV_ROWS = rowsUnder(utf8("kv/"));
const KEYS = replicatedKeys.kv(NO_BYTES);
const LEASED = utf8("kv/leased/");
/** The first row of the `kv` service in key order. */
const OLDEST_HISTORY = replicatedKeys.serviceFirst("kv");
const HISTORY = [OLDEST_HISTORY, utf8("kv/hist/"), rowKeys.events, rowKeys.gones, rowKeys.olds];
/** The size of the revision or lease ID that some rows have between their prefix and the key. */
const NUMBER_BYTES = 8;

/** Yields the KV rows that belong in a backup, in batches and in key order. */
export function* kvBackupRows(stored: StoreSnapshot): Generator<Op[]> {
  const view: View = {
    get(key) {
      const row = stored.row(key);
      return row === undefined ? null : { value: row.value, version: row.wroteAt };
    },
    range: (from, to) => stored.found(from, to),
  };
  const newest = view.get(replicatedKeys.serviceLast("kv"));
  if (newest !== null) {
    const value = u64be((readU64be(newest.value) ?? 0) + 1);
    yield [{ op: "put", key: OLDEST_HISTORY, value, wroteAt: newest.version }];
  }
  const state = kvStateIfAny(view);
  // The move of a rollback goes on in the restored cluster, and needs the keys that it replaces.
  const source =
    state &&
    kvViewOf(view, isRollingBack(state) ? { ...state, removal: null, restore: null } : state);
  const block = new RowBlock();
  for (let from: Uint8Array | null = KV_ROWS.from; from !== null;) {
    from = scanStep(stored, block, { from, to: KV_ROWS.end }, () => {});
    yield decodeBatch(block.encode())
      .batch.filter(({ key }) =>
        // A restore that has switched goes on in the restored cluster, and any other is left out.
        startsWith(key, rowKeys.staged) ? state?.restore?.switched != null : isCurrent(source, key),
      )
      .map((row) =>
        state !== null && equalBytes(row.key, rowKeys.state) ? { ...row, ...settled(state) } : row,
      );
  }
}

/** Whether a row holds live data rather than history or a deleted key. `source` is null in format 1. */
function isCurrent(source: KvView | null, row: Uint8Array): boolean {
  const isUnder = (prefix: Uint8Array): boolean => prefix.every((byte, at) => row[at] === byte);
  if (HISTORY.some(isUnder)) return false;
  if (source === null) return true;
  const headAt = (keyAt: number) => currentKeyState(source, row.subarray(keyAt));
  if (isUnder(rowKeys.values)) {
    const { length } = rowKeys.values;
    return headAt(length + NUMBER_BYTES)?.modRevision === readU64be(row, length);
  }
  const { removal } = source.state;
  if (removal === null) return true;
  if (isUnder(KEYS)) return headAt(KEYS.length) !== null;
  if (isUnder(rowKeys.metas)) return headAt(rowKeys.metas.length) !== null;
  if (isUnder(LEASED)) return headAt(LEASED.length + NUMBER_BYTES) !== null;
  return !equalBytes(row, rowKeys.lease(removal.lease));
}

function settled(state: KvState): Op {
  const { revision, removal, leaseCount } = state;
  const rollback = isRollingBack(state) ? removal : null;
  return putState({
    ...state,
    compacted: revision,
    swept: rollback?.revision ?? revision,
    historyBytes: 0,
    leaseCount: leaseCount - Number(removal !== null && removal.lease !== 0n),
    removal: rollback,
    restore: state.restore?.switched == null ? null : state.restore,
  });
}
