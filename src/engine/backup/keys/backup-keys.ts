/**
 * Reads the keys of one prefix from a backup. Their rows are copied to scratch space, where the store's
 * own readers find the keys in any format.
 */
import { concatBytes, readU64be, u64be } from "../../base/bytes.ts";
import type { PutOp } from "../../client/store-rows.ts";
import { decodeKeyState } from "../../kv/heads.ts";
import {
  FORMAT_KEY,
  type KvState,
  kvStateIfAny,
  leaseIdIn,
  leaseRow,
  rowKeys,
} from "../../kv/schema.ts";
import { stagedKey, startsWith } from "../../kv/staged.ts";
import { isBulkDeleted, kvViewOf, withValue } from "../../kv/stored.ts";
import { userKeyOf } from "../../paxos/services/kv.ts";
import type { View, ViewValue } from "../../paxos/services/view.ts";
import { prefixEnd, replicatedKeys } from "../../store/keys.ts";
import type { ReportBytes } from "../progress.ts";
import type { OpenBackup } from "../repository/repository.ts";
import { ScratchSpace } from "../repository/scratch.ts";
import { ScratchRows } from "../restore/scratch-rows.ts";
import { RowSearch, sortPrefixes } from "../row-search.ts";
import type { SavedKeys } from "./saved-keys.ts";

const NUMBER_BYTES = 8;

/** A store from before revisions, in which each key has the version that wrote it as its revision. */
const stateWithoutRevisions = (revision: number): KvState => ({
  revision,
  compacted: revision,
  swept: revision,
  historyBytes: 0,
  leaseCount: 0,
  headsAfter: null,
  removal: null,
  leaseClockMs: null,
  restore: null,
});

/** Passes the rows of a backup that have these prefixes to `take`, in key order. */
export type RowFinder = (prefixes: Uint8Array[], take: (row: PutOp) => void) => Promise<void>;

export async function readBackupKeys(
  { blobs, manifest }: OpenBackup,
  prefix: Uint8Array,
  advance: ReportBytes,
): Promise<SavedKeys> {
  const search = await RowSearch.open(blobs, manifest);
  const find: RowFinder = (prefixes, take) =>
    search.each(sortPrefixes(...prefixes), (row) => {
      advance(row.key.length + row.value.length);
      take(row);
    });
  return await keysInRows(find, manifest.store.version, prefix);
}

/** Finds the keys of a prefix among the rows that were saved at `version`. */
export async function keysInRows(
  find: RowFinder,
  version: number,
  prefix: Uint8Array,
): Promise<SavedKeys> {
  const heads = replicatedKeys.kv(prefix);
  const scratch = new ScratchRows(new ScratchSpace());
  const mayBeStaged = [heads, rowKeys.leases].flatMap((rows) => [rows, stagedKey(rows)]);
  const others = [FORMAT_KEY, rowKeys.state, rowKeys.meta(prefix), rowKeys.values];
  await find([...mayBeStaged, ...others], ({ key, value, wroteAt = 0 }) => {
    const isValue = startsWith(key, rowKeys.values);
    if (!isValue || startsWith(key.subarray(rowKeys.values.length + NUMBER_BYTES), prefix))
      scratch.add({ key, value: concatBytes(u64be(wroteAt), value) });
  });
  const unpacked = ({ value }: ViewValue): ViewValue => ({
    value: value.subarray(NUMBER_BYTES),
    version: readU64be(value) ?? 0,
  });
  const rows: View = {
    get(key) {
      const row = scratch.get(key);
      return row && unpacked(row);
    },
    range: (from, to) =>
      Iterator.from(scratch.range(from, to)).map((row) => ({ key: row.key, ...unpacked(row) })),
  };
  const source = kvViewOf(rows, kvStateIfAny(rows) ?? stateWithoutRevisions(version));
  const { view, state } = source;
  return {
    revision: state.revision,
    prefix,
    *entries() {
      for (const row of view.range(heads, prefixEnd(heads))) {
        const key = userKeyOf(row.key);
        if (!isBulkDeleted(source, key, row))
          yield withValue(source, decodeKeyState(source, key, row));
      }
    },
    leaseOf(id) {
      const row = view.get(rowKeys.lease(id));
      const lease = row && leaseRow.decode(row.value);
      const ttlSeconds = lease?.isEnding === false ? lease.ttlSeconds : 0;
      return { id, ttlSeconds, owner: lease?.owner ?? "", isOfKey: lease?.isOfKey === true };
    },
    *leaseIds() {
      for (const { key } of view.range(rowKeys.leases, prefixEnd(rowKeys.leases)))
        yield leaseIdIn(key);
    },
  };
}
