/**
 * The part that all snapshots share: it returns a stored value only if its checksum matches its
 * key, and closes once. The underlying store supplies the row lookup. Hot path.
 */
import { compareBytes } from "../base/bytes.ts";
import type { VersionedRow } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";
import type { BlockLimits, OnRow, RowBlock } from "./row-block.ts";
import type { FoundRow, RangeOptions, StoreSnapshot } from "./types.ts";
import { checkStored, decodeStored, keyText, viewStored, wroteAtOf } from "./value.ts";

/** Checks a stored value, and returns what a read wants of it. */
type Open<T> = (store: string, key: Uint8Array, stored: Uint8Array) => T;

const NO_VALUE = new Uint8Array(0);

const openRow: Open<VersionedRow> = (store, key, stored) => ({
  value: decodeStored(store, key, stored),
  wroteAt: wroteAtOf(stored),
});

const openWroteAt: Open<number> = (store, key, stored) => {
  checkStored(store, key, stored);
  return wroteAtOf(stored);
};

export abstract class StoredSnapshot implements StoreSnapshot {
  readonly name: string;
  private readonly onClose: (() => void) | undefined;
  private closed = false;

  /** `onClose` is called once. */
  constructor(name: string, onClose: (() => void) | undefined) {
    this.name = name;
    this.onClose = onClose;
  }

  /** Looks up a stored value. The result may be a view that the next read overwrites. */
  protected abstract find(key: Uint8Array): Uint8Array | undefined;
  /** Keys are copies; a value may be a view that the next read overwrites. */
  protected abstract rows(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Iterable<readonly [Uint8Array, Uint8Array]>;

  /** A hook for every error of a read. It returns the error to throw. */
  protected failed(error: unknown): unknown {
    return error;
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.read(key, decodeStored);
  }

  peek(key: Uint8Array): Uint8Array | undefined {
    return this.read(key, viewStored);
  }

  row(key: Uint8Array): VersionedRow | undefined {
    return this.read(key, openRow);
  }

  wroteAt(key: Uint8Array): number | undefined {
    return this.read(key, openWroteAt);
  }

  private read<T>(key: Uint8Array, open: Open<T>): T | undefined {
    this.checkOpen();
    try {
      const stored = this.find(key);
      return stored === undefined ? undefined : open(this.name, key, stored);
    } catch (error) {
      throw this.failed(error);
    }
  }

  *iterate(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Generator<readonly [Uint8Array, Uint8Array]> {
    this.checkOpen();
    try {
      if (options?.isKeysOnly === true) {
        for (const key of this.keys(from, to)) yield [key, NO_VALUE];
        return;
      }
      for (const [key, stored] of this.rows(from, to, options)) {
        const value = this.opened(key, stored, options);
        if (value !== null) yield [key, value];
        this.checkOpen();
      }
    } catch (error) {
      throw this.failed(error);
    }
  }

  *found(from: Uint8Array, to: Uint8Array): Generator<FoundRow> {
    this.checkOpen();
    try {
      for (const row of this.rows(from, to)) {
        const key = row[0];
        yield { key, value: decodeStored(this.name, key, row[1]), version: wroteAtOf(row[1]) };
        this.checkOpen();
      }
    } catch (error) {
      throw this.failed(error);
    }
  }

  *stored(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Generator<readonly [Uint8Array, Uint8Array]> {
    for (const [key, stored] of this.peekStored(from, to, options)) yield [key, stored.slice()];
  }

  *peekStored(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Generator<readonly [Uint8Array, Uint8Array]> {
    this.checkOpen();
    try {
      for (const row of this.rows(from, to, options)) {
        if (options?.isUnchecked !== true) checkStored(this.name, row[0], row[1]);
        yield row;
        this.checkOpen();
      }
    } catch (error) {
      throw this.failed(error);
    }
  }

  fill(block: RowBlock, from: Uint8Array, limits: BlockLimits, onRow: OnRow): Uint8Array | null {
    this.checkOpen();
    block.clear(limits);
    try {
      this.addRows(block, from);
      block.check(this.name, onRow);
    } catch (error) {
      throw this.failed(error);
    }
    const next = block.refused;
    if (next !== null && compareBytes(next, from) <= 0)
      throw new EngineError(
        "STORE_CORRUPT",
        `${this.name}: key ${keyText(next)} is out of order, after a larger one`,
      );
    return next;
  }

  abstract rowCount(): number;

  *keys(from?: Uint8Array, to?: Uint8Array): Generator<Uint8Array> {
    this.checkOpen();
    for (const [key] of this.rows(from, to)) yield key;
  }

  checkedKeys(): Iterable<Uint8Array> {
    return this.keys();
  }

  protected addRows(block: RowBlock, from: Uint8Array): void {
    block.addRows(this.rows(from));
  }

  [Symbol.dispose](): void {
    invariant(!this.closed, `a snapshot of ${this.name} is closed once`);
    this.closed = true;
    this.onClose?.();
  }

  private opened(
    key: Uint8Array,
    stored: Uint8Array,
    options: RangeOptions | undefined,
  ): Uint8Array | null {
    const open = options?.isBorrowed === true ? viewStored : decodeStored;
    const onDamaged = options?.onDamaged;
    if (onDamaged === undefined) return open(this.name, key, stored);
    try {
      return open(this.name, key, stored);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      onDamaged(error);
      return null;
    }
  }

  private checkOpen(): void {
    if (this.closed) invariant(false, `a snapshot of ${this.name} is read while it is open`);
  }
}
