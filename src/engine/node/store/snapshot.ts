/**
 * What one step of a core reads of a node's disk: its databases, its journal and its files.
 */
import type { Db, VersionedRow } from "../../base/effects.ts";
import { invariant } from "../../base/invariant.ts";
import type { KeyedSnapshot } from "../../log/merge/repair/run.ts";
import type { EnvironmentSnapshot } from "../../store/lmdb/store.ts";
import type { RangeOptions, StoreSnapshot } from "../../store/types.ts";
import { fileRead, fileSize } from "./file-changes.ts";
import type { MappedPages } from "./mapped-pages.ts";

export type EnvironmentName = "store" | "log" | "small";

export type LmdbName = Exclude<Db, "accepts">;
export const ENVIRONMENT_BY_DB: Readonly<Record<LmdbName, EnvironmentName>> = {
  replicated: "store",
  local: "store",
  log: "log",
  small: "small",
};
/** The assumed row count of a range without a limit. Most ranges are short. */
export const ASSUMED_RANGE_ROWS = 4;

/** A snapshot of a node's databases. It opens each LMDB read transaction on first use. */
export class DiskSnapshot implements KeyedSnapshot, Disposable {
  private readonly dir: string;
  private readonly open: (name: EnvironmentName) => EnvironmentSnapshot<LmdbName> | null;
  private readonly openAccepts: () => StoreSnapshot;
  private readonly pages: MappedPages;
  /** The open read transactions. The map is allocated lazily, since most steps read nothing. */
  private opened: Map<EnvironmentName, EnvironmentSnapshot<LmdbName> | null> | null = null;
  private accepts: StoreSnapshot | null = null;
  private closed = false;

  constructor(
    dir: string,
    open: (name: EnvironmentName) => EnvironmentSnapshot<LmdbName> | null,
    openAccepts: () => StoreSnapshot,
    pages: MappedPages,
  ) {
    this.dir = dir;
    this.pages = pages;
    this.open = open;
    this.openAccepts = openAccepts;
  }

  get(db: Db, key: Uint8Array): Uint8Array | undefined {
    this.pages.reading(1);
    return this.store(db)?.get(key);
  }

  peek(db: Db, key: Uint8Array): Uint8Array | undefined {
    this.pages.reading(1);
    return this.store(db)?.peek(key);
  }

  peekSlice(db: Db, key: Uint8Array, from: number, to: number): Uint8Array | undefined {
    return this.store(db)?.peekSlice?.(key, from, to);
  }

  row(db: Db, key: Uint8Array): VersionedRow | undefined {
    this.pages.asked();
    return this.store(db)?.row(key);
  }

  wroteAt(db: Db, key: Uint8Array): number | undefined {
    this.pages.reading(1);
    return this.store(db)?.wroteAt(key);
  }

  range(
    db: Db,
    from: Uint8Array,
    to: Uint8Array,
    options?: RangeOptions,
  ): Iterable<readonly [Uint8Array, Uint8Array]> {
    this.pages.reading(options?.limit ?? ASSUMED_RANGE_ROWS);
    return this.store(db)?.iterate(from, to, options) ?? [];
  }

  logKeys(from: Uint8Array): Iterable<Uint8Array> {
    return this.store("log")?.keys(from) ?? [];
  }

  fileSize(file: string): number | null {
    return fileSize(this.dir, file);
  }

  fileRead(file: string, from: number, to: number): Uint8Array | null {
    return fileRead(this.dir, file, from, to);
  }

  [Symbol.dispose](): void {
    if (this.closed) return;
    this.closed = true;
    if (this.opened !== null)
      for (const snapshot of this.opened.values()) snapshot?.[Symbol.dispose]();
    this.accepts?.[Symbol.dispose]();
  }

  private store(db: Db): StoreSnapshot | undefined {
    invariant(!this.closed, `a snapshot of ${this.dir} is read while it is open`);
    if (db === "accepts") {
      this.accepts ??= this.openAccepts();
      return this.accepts;
    }
    const name = ENVIRONMENT_BY_DB[db];
    this.opened ??= new Map();
    let found = this.opened.get(name);
    if (found === undefined) {
      found = this.open(name);
      this.opened.set(name, found);
    }
    return found?.stores[db];
  }
}
