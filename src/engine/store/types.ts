/**
 * The store contract: an ordered map of byte strings with atomic, durable batches and stable
 * snapshots (docs/design/storage.md). `store/lmdb.ts` and `store/memory.ts` implement it, and
 * `test/contract/store.ts` tests both.
 */
import type { Batch, CopiedRows, Row } from "../base/effects.ts";
import type { EngineError } from "../base/errors.ts";
import type { BlockLimits, OnRow, RowBlock } from "./row-block.ts";

/** Keys are 1 to 1,024 bytes in unsigned byte order. LMDB itself would take 1,978. */
export const KEY_BYTES_MAX = 1_024;
/** Values are up to 4 MiB, so that one fits a frame with its envelope. */
export const VALUE_BYTES_MAX = 4 * 1_024 * 1_024;

export type StoreStat = {
  readonly keyCount: number;
  /** Bytes of the file on disk (0 for the memory twin). */
  readonly fileBytes: number;
  /** Bytes of pages in use, or of keys and values for the twin. */
  readonly liveBytes: number;
  readonly openSnapshotCount: number;
};

export type RangeOptions = {
  readonly reverse?: boolean;
  readonly limit?: number;
  /** Of `iterate`: hears of each row whose checksum is wrong, and the walk goes on behind it; without, it ends there. */
  readonly onDamaged?: (error: EngineError) => void;
  /** Of rows in stored form, for who has read this snapshot before and wants stamps alone: no value is looked into. */
  readonly isUnchecked?: boolean;
};

/** The state after one commit, whatever follows. Close exactly once (`using`). Reads check the value's checksum. */
export interface StoreSnapshot extends Disposable {
  /** For messages: the store's. */
  readonly name: string;
  /** A copy of the value, or undefined. Throws STORE_CORRUPT, naming key and store, on a checksum mismatch. */
  get(key: Uint8Array): Uint8Array | undefined;
  /** The same, but lent: not to be changed, and gone with the next read of any store. */
  peek(key: Uint8Array): Uint8Array | undefined;
  /** `get` and `wroteAt` in one look. */
  row(key: Uint8Array): Row | undefined;
  /** The version passed to the commit that wrote this key, or undefined where there is no key. */
  wroteAt(key: Uint8Array): number | undefined;
  /** Rows of `[from, to)`; without bounds the whole space. Keys and values are copies. */
  iterate(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Iterable<readonly [Uint8Array, Uint8Array]>;
  /** The same rows with their values in stored form (`store/value.ts`): what comparing and digesting read. Checked too. */
  stored(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Iterable<readonly [Uint8Array, Uint8Array]>;
  /** The same, but each value is lent: not to be changed, and gone with the next row or any other read. */
  peekStored(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Iterable<readonly [Uint8Array, Uint8Array]>;
  /** The keys of `[from, to)`, as copies: what it costs does not depend on their values. */
  keys(from?: Uint8Array, to?: Uint8Array): Iterable<Uint8Array>;
  /** How many rows there are, as the store itself keeps count of them: a walk that finds fewer met a damaged page. */
  rowCount(): number;
  /** Rows from a key on, as many as the block takes: the quickest way through a store. The first key that is not in it; null: none is left. */
  fill(block: RowBlock, from: Uint8Array, limits: BlockLimits, onRow: OnRow): Uint8Array | null;
  /** Every key, found where it stands and by a lookup; its value is not looked at. Throws STORE_CORRUPT where the two disagree: a page is damaged. */
  checkedKeys(): Iterable<Uint8Array>;
}

/** One ordered key space. Commits are totally ordered; a rejected commit left nothing. */
export interface Store {
  /** Name for messages: the folder or `memory`. */
  readonly name: string;
  /** All or nothing, copied rows first; resolves only when durable. Throws STORE_FULL (nothing left behind, reads go on) or STORE_SYNC_FAILED (final). */
  commit(batch: Batch, wroteAt?: number, copied?: CopiedRows): Promise<void>;
  snapshot(): StoreSnapshot;
  stat(): StoreStat;
  close(): Promise<void>;
}
