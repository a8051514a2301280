/**
 * The store contract: an ordered map of byte strings with atomic, durable batches and stable
 * snapshots (docs/design/storage.md). `store/lmdb/store.ts` and `store/memory.ts` implement it, and
 * `test/contract/store.ts` tests both.
 */
import type { CopiedRows, VersionedRow, WriteBatch } from "../base/effects.ts";
import type { EngineError } from "../base/errors.ts";
import type { BlockLimits, OnRow, RowBlock } from "./row-block.ts";

export type StoreStat = {
  readonly keyCount: number;
  /** Bytes of the file on disk (0 for the in-memory store). */
  readonly fileBytes: number;
  /** Bytes of pages in use, or of keys and values for the in-memory store. */
  readonly liveBytes: number;
  readonly openSnapshotCount: number;
};

export type RangeOptions = {
  readonly reverse?: boolean;
  readonly limit?: number;
  /** Makes `iterate` skip the values, which may then be empty. It cannot be combined with other options. */
  readonly isKeysOnly?: boolean;
  /** For `iterate`: a value may be a view that the next read overwrites. */
  readonly isBorrowed?: boolean;
  /**
   * For `iterate`: called for each row with a wrong checksum, after which the scan continues.
   * Without it, the scan throws there.
   */
  readonly onDamaged?: (error: EngineError) => void;
  /**
   * Skips verifying stored values, for a caller that has verified this snapshot before and needs only
   * their headers.
   */
  readonly isUnchecked?: boolean;
};

export type FoundRow = {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly version: number;
};

/** What another thread needs to read a snapshot: its data file, and its database's record. */
export type SnapshotLocation = {
  readonly name: string;
  readonly path: string;
  readonly record: Uint8Array;
};

/** The state after one commit, whatever follows. Close exactly once (`using`). Reads check the value's checksum. */
export interface StoreSnapshot extends Disposable {
  /** The store's name, for messages. */
  readonly name: string;
  /** A copy of the value, or undefined. Throws STORE_CORRUPT, naming key and store, on a checksum mismatch. */
  get(key: Uint8Array): Uint8Array | undefined;
  /** Like `get`, but borrowed: read-only, and invalid after the next read of any store. */
  peek(key: Uint8Array): Uint8Array | undefined;
  /** Bytes `[from, to)` of a value, borrowed and unchecked. Only file-backed stores have this method. */
  peekSlice?(key: Uint8Array, from: number, to: number): Uint8Array | undefined;
  /** A key's value and the version that wrote it, in one lookup. */
  row(key: Uint8Array): VersionedRow | undefined;
  /** The version passed to the commit that wrote this key, or undefined where there is no key. */
  wroteAt(key: Uint8Array): number | undefined;
  /** Rows of `[from, to)`; without bounds the whole space. Keys and values are copies. */
  iterate(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Iterable<readonly [Uint8Array, Uint8Array]>;
  /** Like `iterate`, but also gives the version that wrote each row. */
  found(from: Uint8Array, to: Uint8Array): Iterable<FoundRow>;
  /** Like `iterate`, but gives the checked values in stored form (`store/value.ts`), for comparing and digesting. */
  stored(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Iterable<readonly [Uint8Array, Uint8Array]>;
  /**
   * Like `stored`, but each value is borrowed: read-only, and invalid after the next row or any
   * other read.
   */
  peekStored(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Iterable<readonly [Uint8Array, Uint8Array]>;
  /** The keys of `[from, to)`, as copies. The cost does not depend on their values. */
  keys(from?: Uint8Array, to?: Uint8Array): Iterable<Uint8Array>;
  /** The store's own row count. A scan that finds fewer has hit a damaged page. */
  rowCount(): number;
  /**
   * Fills a block with rows from a key on: the fastest way to scan. Returns the first key after the
   * block, or null at the end.
   */
  fill(block: RowBlock, from: Uint8Array, limits: BlockLimits, onRow: OnRow): Uint8Array | null;
  /**
   * Every key, checked both by position and by lookup, without reading its value. Throws
   * STORE_CORRUPT if the two disagree, which means that a page is damaged.
   */
  checkedKeys(): Iterable<Uint8Array>;
  /** Returns what another thread needs to read this snapshot. Only a snapshot of a single file has this method. */
  location?(): SnapshotLocation;
}

/** One ordered key space. Commits are totally ordered; a rejected commit left nothing. */
export interface Store {
  /** Name for messages: the folder or `memory`. */
  readonly name: string;
  /**
   * Commits a batch atomically, copied rows first; resolves only when durable. Throws STORE_FULL
   * (nothing left behind, reads go on) or STORE_SYNC_FAILED (final).
   */
  commit(batch: WriteBatch, wroteAt?: number, copied?: CopiedRows): Promise<void>;
  snapshot(): StoreSnapshot;
  stat(): StoreStat;
  close(): Promise<void>;
}
