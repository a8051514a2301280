/**
 * The read transactions of one environment, and the figures that LMDB gives through them.
 *
 * Beginning or ending a transaction writes to the mapped `lock.mdb`, and that blocks the thread while
 * the file system is frozen. A running node therefore keeps a transaction of the newest commit open,
 * and its reads share that one. It holds back no page, since LMDB spares the newest commit anyway.
 */
import {
  type LmdbHandle,
  type LmdbRootHandle,
  ReadTransaction,
  SharedTransaction,
} from "./read.ts";

/** Who may commit while a read transaction is cached: only this process's environment, or other processes too. */
export type WriterScope = "this" | "any";

type NativePages = {
  readonly treeBranchPageCount: number;
  readonly treeLeafPageCount: number;
  readonly overflowPages: number;
};
type NativeStat = NativePages & {
  readonly pageSize: number;
  readonly mapSize: number;
  readonly entryCount: number;
  readonly lastPageNumber: number;
  readonly lastTxnId: number;
  readonly root: NativePages;
  readonly free: NativePages;
};

export const totalPages = (pages: NativePages): number =>
  pages.treeBranchPageCount + pages.treeLeafPageCount + pages.overflowPages;

export class LmdbReaders {
  private readonly root: LmdbRootHandle;
  private readonly databases: readonly LmdbHandle[];
  private readonly keepsFor: WriterScope | undefined;
  private readonly open = new Set<ReadTransaction>();
  private kept: SharedTransaction | null = null;

  constructor(
    root: LmdbRootHandle,
    databases: readonly LmdbHandle[],
    keepsFor: WriterScope | undefined,
  ) {
    this.root = root;
    this.databases = databases;
    this.keepsFor = keepsFor;
    this.follow();
  }

  /** The number of open read transactions, not counting the cached one. */
  get openCount(): number {
    return this.open.size;
  }

  /** Begins a read transaction that sees every commit that has resolved, in any process. */
  begin(): ReadTransaction {
    if (this.keepsFor !== "this" || this.kept === null) this.catchUp();
    const shared = this.kept ?? new SharedTransaction(this.root);
    const transaction = new ReadTransaction(this.root, shared, this.forget);
    this.open.add(transaction);
    return transaction;
  }

  private readonly forget = (ended: ReadTransaction): void => void this.open.delete(ended);

  /** Lets the next read see the newest commit. The `lmdb` package reuses a transaction that is still current. */
  catchUp(): void {
    const old = this.kept;
    this.kept = null;
    try {
      this.root.resetReadTxn();
      if (this.keepsFor !== undefined) this.kept = new SharedTransaction(this.root).join();
    } finally {
      old?.leave();
    }
  }

  /** Moves the cached read transaction to the newest commit, and ignores errors. Called after a commit. */
  follow(): void {
    try {
      this.catchUp();
    } catch {
      // The next read tries again, and reports the error.
    }
  }

  numbers(db: LmdbHandle = this.root): NativeStat {
    this.catchUp();
    return db.getStats() as NativeStat;
  }

  pages(): { liveBytes: number; freeBytes: number; endBytes: number } {
    let livePages = 2; // the meta pages
    let usedPages = 0;
    let pageBytes = 0;
    for (const [index, db] of this.databases.entries()) {
      const found = this.numbers(db);
      livePages +=
        totalPages(found) + (index === 0 ? totalPages(found.root) + totalPages(found.free) : 0);
      usedPages = found.lastPageNumber + 1;
      pageBytes = found.pageSize;
    }
    return {
      liveBytes: livePages * pageBytes,
      freeBytes: (usedPages - livePages) * pageBytes,
      endBytes: usedPages * pageBytes,
    };
  }

  close(): void {
    for (const transaction of this.open) transaction.end();
    this.kept?.leave();
    this.kept = null;
  }
}
