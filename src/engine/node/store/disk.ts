/**
 * A node's disk as the driver uses it (base/effects.ts, duties 3, 4, 5 and 9): three LMDB
 * environments, a journal and plain files (docs/design/storage.md). `store/` holds `replicated` and
 * `local`; `log/` and `small/` hold one database each. `small/` and the journal `accepts` are
 * opened on first use, and only one process may use the journal.
 *
 * A write is one LMDB commit followed by its file changes in order, and resolves when the last is
 * durable. A caller that needs writes ordered awaits each in turn. Lack of space is STORE_FULL. Any
 * other failure is STORE_SYNC_FAILED, after which every write is rejected.
 */

import { chmodSync, existsSync, mkdirSync, statSync } from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import type { CopiedRows, Db, FileChange, Snapshot, WriteBatch } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { BrokenInvariant, invariant } from "../../base/invariant.ts";
import type { KeyedSnapshot } from "../../log/merge/repair/run.ts";
import { endRest } from "../../os/beat.ts";
import { atTickEnd } from "../../os/tick.ts";
import { copiedOps } from "../../store/batch.ts";
import { fileBytesOf } from "../../store/lmdb/file.ts";
import { reservedBytesOf } from "../../store/lmdb/space.ts";
import {
  type Environment,
  type EnvironmentSnapshot,
  type EnvironmentStat,
  openEnvironmentSync,
} from "../../store/lmdb/store.ts";
import { mirrorEnvironment } from "../../store/mirrored.ts";
import { canCreateFiles, diskFreeBytes, type Space, spaceOf } from "../../store/os/file-system.ts";
import type { StoreSnapshot } from "../../store/types.ts";
import type { StoreViews } from "../../sync/state.ts";
import { ChangedSpans } from "./changed-spans.ts";
import {
  type CompactionResult,
  removeCopy,
  replaceByCopy,
  retryUntilNoReaders,
  writeCompactedCopy,
} from "./compact.ts";
import { changeFile, confinedPath, type FileCalls, fileCalls } from "./file-changes.ts";
import type { Flusher } from "./flusher.ts";
import { storeFreeBytesOf } from "./free-space.ts";
import { JOURNAL_FILE, type JournalStore, makeJournal, openJournal } from "./journal.ts";
import { journalExists } from "./journal-files.ts";
import { MappedPages } from "./mapped-pages.ts";
import {
  ASSUMED_RANGE_ROWS,
  DiskSnapshot,
  ENVIRONMENT_BY_DB,
  type EnvironmentName,
  type LmdbName,
} from "./snapshot.ts";

export type DiskWrite = {
  readonly db: Db;
  /** The operations to commit. Except for `small`, their bytes must not change until the write has ended. */
  readonly batch: WriteBatch;
  /** Rows copied from another store, which are put before the batch. */
  readonly copied?: CopiedRows;
  /** Changes to the `local` database, which share the commit of a batch for `replicated`. */
  readonly local?: WriteBatch;
  readonly files?: readonly FileChange[];
  /** The version stored with each value. */
  readonly wroteAt?: number;
};

export type Disk = {
  /**
   * The current state. Databases are opened on first read; those of one environment share a
   * snapshot.
   */
  snapshot(): Snapshot & Disposable;
  /** Like `snapshot`, but can also list the log's keys without reading their values. */
  keyedSnapshot(): KeyedSnapshot & Disposable;
  /** Resolves when batch and file changes are durable. Throws STORE_FULL or STORE_SYNC_FAILED. */
  write(write: DiskWrite): Promise<void>;
  /** Long-lived snapshots of `replicated`. Each pins the pages that later commits free. */
  views(): StoreViews;
  /** Returns the journal for scrubbing and rewriting. Votes go through `write`. */
  journal(): Pick<JournalStore, "faultOnDisk" | "rewrite" | "erase">;
  /** Up to `count` keys of `small` in `[from, to)`, without reading their values. */
  smallKeys(from: Uint8Array, to: Uint8Array, count: number): Uint8Array[];
  /** Returns the statistics of each LMDB environment that has been used. */
  environmentStat(): Readonly<Partial<Record<EnvironmentName, EnvironmentStat>>>;
  /** The disk space that the store's file holds without using it: its free pages and its reservation. */
  storeSlackBytes(): number;
  /** Bytes that this user may still write to the file system. */
  freeBytes(): number;
  /** Whether too little space is left to accept anything new: below 5 % or below 1 GiB. */
  isNearlyFull(): boolean;
  /** Whether the disk is over 90% full, in which case old versions are no longer kept for other nodes. */
  isLowOnSpace(): boolean;
  /** Bytes that `replicated` may still grow by, while leaving room for deletes. Cached. */
  storeRoomBytes(): number;
  /**
   * Rewrites `store/` and `small/` without their free pages. Reads and writes go on, except
   * for a moment at the end. The caller holds the node's lock. Throws STORE_FULL, STORE_CORRUPT, LOG_BUSY.
   */
  compact(names?: readonly EnvironmentName[]): Promise<readonly CompactionResult[]>;
  /** Pending while a compaction waits for open snapshots before it switches files. Otherwise null. */
  readonly switching: Promise<void> | null;
  /** Removes what an interrupted compaction left. The caller holds the node's lock. */
  dropCopies(): void;
  /** Releases the LMDB read snapshots that dead processes left open. Called each minute. */
  clearDeadReaders(): void;
  /** Moves the log's cached read transaction to the newest commit, so that old pages can be reused. */
  followLog(): void;
  /** Opens `log/` after `withoutLog` or `closeLog`. */
  openLog(options: { readonly create: boolean }): void;
  /** Closes the log's database, which must have no write in flight. Using it is STORE_CORRUPT until `openLog`. */
  closeLog(): Promise<void>;
  close(): Promise<void>;
};

export type DiskOptions = {
  /** If false, a directory without a store is NOT_FOUND. Otherwise a store is created. */
  readonly create?: boolean;
  /** Leaves `log/` closed until `openLog`. */
  readonly withoutLog?: boolean;
  /** Leaves the store closed in a process that only uses the log, so that it does not pin a compacted file. */
  readonly isLogOnly?: boolean;
  readonly calls?: FileCalls;
  /** The thread that flushes the journal in a running node. Without it, the journal is written on this thread. */
  readonly flusher?: Flusher;
  /**
   * Mirror `replicated` in memory while it has at most this many bytes, and check every read
   * against the mirror.
   */
  readonly paranoidBytesMax?: number | undefined;
  /** Called whenever a read or write finds damage in `store/`, before STORE_CORRUPT is thrown. */
  readonly onStoreDamage?: (error: EngineError) => void;
};

type Compacting = {
  readonly name: EnvironmentName;
  readonly changed: ChangedSpans<LmdbName>;
  /** The functions that begin the writes that wait, in order. */
  readonly held: (() => void)[];
  /** Whether new writes wait for the switch to the new file. */
  isHolding: boolean;
};

const DATABASES: Readonly<Record<EnvironmentName, readonly LmdbName[]>> = {
  store: ["replicated", "local"],
  log: ["log"],
  small: ["small"],
};

/** The share of the disk reserved for accepted work, since merging and trimming write before they free space. */
const NEARLY_FULL_SHARE = 0.05;
const NEARLY_FULL_BYTES = 1_024 ** 3;
const LOW_SPACE_SHARE = 0.1;
/** How long the store's free space is cached if no commit changes it. */
const SPACE_CACHE_MS = 250;
/** The longer cache time for when so much space is free that no writer can use it up meanwhile. */
const AMPLE_SPACE_CACHE_MS = 5_000;
const AMPLE_ROOM_BYTES = 16 * 1_024 ** 3;
/** The environments that are compacted. `log` is not: other processes write it, and little is deleted from it. */
const COMPACTED: readonly EnvironmentName[] = ["store", "small"];
/** A compaction remembers this many changed keys. Further writes wait for its end. */
const CHANGED_COUNT_MAX = 262_144;
/** The number of reads that one chunk of a compaction counts as, when tracking resident mapped memory. */
const COPIED_READS = 256;
/** How often a commit checks whether another process has finished opening its environment. */
const OPENED_MS = 1;
/**
 * Extra free space required for a write with both a batch and files, so that the files do not fail
 * after the batch is stored.
 */
const SPARE_BYTES = 4 * 1_024 * 1_024;
const SPARE_INODES = 16;

export const isNearlyFull = ({ freeBytes, totalBytes }: Space): boolean =>
  freeBytes < NEARLY_FULL_BYTES || freeBytes < totalBytes * NEARLY_FULL_SHARE;

export async function openDisk(dir: string, options: DiskOptions = {}): Promise<Disk> {
  const disk = new RealDisk(dir, options);
  const journal = join(dir, JOURNAL_FILE);
  if ((options.create ?? true) && !journalExists(journal)) {
    mkdirSync(dir, { recursive: true, mode: 0o700 });
    await makeJournal(journal);
  }
  // A missing store is an error even if it is not needed.
  if (options.isLogOnly !== true || !existsSync(join(dir, "store", "data.mdb")))
    disk.environment("store");
  if (options.withoutLog !== true) disk.openLog({ create: options.create ?? true });
  return disk;
}

class RealDisk implements Disk {
  private readonly dir: string;
  private readonly create: boolean;
  private readonly calls: FileCalls;
  private readonly flusher: Flusher | undefined;
  private readonly paranoidBytesMax: number | undefined;
  private readonly onStoreDamage: DiskOptions["onStoreDamage"];
  private readonly environments = new Map<EnvironmentName, Environment<LmdbName>>();
  private accepts: JournalStore | null = null;
  private readonly writing = new Set<Promise<void>>();
  private readonly pages = new MappedPages();
  /** The environment that is being compacted, and its writes since that began. */
  private compacting: Compacting | null = null;
  /** The end of the last compaction that was asked for. They run in turn. */
  private compacted: Promise<unknown> = Promise.resolve();
  private freeSpace: { readonly atMs: number; readonly bytes: number } | null = null;
  private dead: EngineError | null = null;
  switching: Promise<void> | null = null;
  private closed = false;
  private logClosed: Promise<void> = Promise.resolve();

  constructor(dir: string, options: DiskOptions) {
    this.dir = dir;
    this.create = options.create ?? true;
    this.calls = options.calls ?? fileCalls;
    this.flusher = options.flusher;
    this.paranoidBytesMax = options.paranoidBytesMax;
    this.onStoreDamage = options.onStoreDamage;
  }

  openLog({ create }: { readonly create: boolean }): void {
    this.environment("log", create);
  }

  async closeLog(): Promise<void> {
    const log = this.environments.get("log");
    this.environments.delete("log");
    this.pages.closing(this.dataPath("log"));
    if (log !== undefined) this.logClosed = log.close();
    await this.logClosed;
  }

  /** Returns an LMDB environment, opening it on first use. `log` is opened only if `create` is passed. */
  environment(name: EnvironmentName, create?: boolean): Environment<LmdbName> {
    let found = this.environments.get(name);
    if (found === undefined) {
      if (name === "log" && create === undefined)
        throw new EngineError("STORE_CORRUPT", `${join(this.dir, name)} is closed for repair`);
      found = this.pages.opening(this.dataPath(name), () =>
        openEnvironmentSync<LmdbName>(join(this.dir, name), DATABASES[name], {
          create: create ?? (this.create || name === "small"),
          onErased: () => this.pages.erased(),
          pause: () => Bun.sleep(OPENED_MS),
          turn: name === "small" ? undefined : () => new Promise(atTickEnd),
          reserveAside: this.flusher?.reserve,
          keepsFor: this.flusher && (name === "log" ? "any" : "this"),
          trustsMisses: name === "small",
          onDamage: (error) => name === "store" && this.onStoreDamage?.(error),
        }),
      );
      if (this.paranoidBytesMax !== undefined && name === "store")
        found = mirrorEnvironment<LmdbName>(found, ["replicated"], this.paranoidBytesMax);
      this.environments.set(name, found);
    }
    return found;
  }

  keyedSnapshot(): KeyedSnapshot & Disposable {
    return this.snapshot();
  }

  snapshot(): KeyedSnapshot & Disposable {
    // A request that yields between slices may still be running after the node has closed its
    // connection.
    if (this.closed) throw new EngineError("NOT_READY", "the node is stopping");
    return new DiskSnapshot(this.dir, this.openEnvironment, this.openAccepts, this.pages);
  }

  private readonly openEnvironment = (
    name: EnvironmentName,
  ): EnvironmentSnapshot<LmdbName> | null =>
    name === "small" && !this.environments.has(name) && !existsSync(join(this.dir, name))
      ? null
      : this.environment(name).snapshot();

  private readonly openAccepts = (): StoreSnapshot => this.journal().snapshot();

  journal(): JournalStore {
    this.accepts ??= openJournal(join(this.dir, JOURNAL_FILE), this.flusher);
    return this.accepts;
  }

  private dataPath(name: EnvironmentName): string {
    return join(this.dir, name, "data.mdb");
  }

  smallKeys(from: Uint8Array, to: Uint8Array, count: number): Uint8Array[] {
    this.checkOpen();
    using snap = this.openEnvironment("small");
    const keys: Uint8Array[] = [];
    for (const key of snap?.stores.small.keys(from, to) ?? []) if (keys.push(key) === count) break;
    return keys;
  }

  views(): StoreViews {
    const open = new Map<number, StoreSnapshot>();
    let lastView = 0;
    const read = (view: number): StoreSnapshot => {
      const found = open.get(view);
      invariant(found !== undefined, `view ${view} of ${this.dir} is read while it is open`);
      this.pages.reading(ASSUMED_RANGE_ROWS);
      return found;
    };
    return {
      open: () => {
        this.checkOpen();
        open.set(++lastView, this.environment("store").stores.replicated.snapshot());
        return lastView;
      },
      read,
      close: (view) => {
        read(view)[Symbol.dispose]();
        open.delete(view);
      },
      stat: () => {
        this.checkOpen();
        return this.environment("store").stores.replicated.stat();
      },
      fileBytes: () => this.environment("store").stores.replicated.stat().fileBytes,
    };
  }

  write(write: DiskWrite): Promise<void> {
    this.checkOpen();
    endRest();
    if (write.db === "accepts") return this.vote(write);
    const { db } = write;
    const compacting = this.compactingOf(db);
    if (compacting?.isHolding !== true) return this.begin(db, write);
    return new Promise((resolve) => compacting.held.push(() => resolve(this.begin(db, write))));
  }

  private begin(db: LmdbName, write: DiskWrite): Promise<void> {
    const done = this.perform(db, write);
    const settle = (): void => {
      if (db === "replicated") this.freeSpace = null;
      this.noteChanges(db, write);
    };
    const settled = done.then(settle, settle);
    this.writing.add(settled);
    void settled.then(() => this.writing.delete(settled));
    return done;
  }

  private compactingOf(db: LmdbName): Compacting | null {
    return this.compacting?.name === ENVIRONMENT_BY_DB[db] ? this.compacting : null;
  }

  private noteChanges(db: LmdbName, { batch, copied = [], local = [] }: DiskWrite): void {
    const compacting = this.compactingOf(db);
    if (compacting === null) return;
    compacting.changed.add(db, [...copiedOps(copied), ...batch]);
    compacting.changed.add("local", local);
    compacting.isHolding ||= compacting.changed.count >= CHANGED_COUNT_MAX;
  }

  /** Writes a vote to the journal, which itself awaits pending writes when it closes. Hot path. */
  private vote({ batch, copied, local, files }: DiskWrite): Promise<void> {
    invariant(!local?.length && !files?.length, "nothing lies beside a batch of accepts");
    return this.orDie(() => this.journal().commit(batch, 0, copied), true);
  }

  private async perform(
    db: LmdbName,
    { batch, copied = [], local = [], files = [], wroteAt }: DiskWrite,
  ): Promise<void> {
    for (const change of files)
      for (const file of change.change === "rename" ? [change.file, change.to] : [change.file])
        confinedPath(this.dir, file);
    const hasBatch = batch.length + copied.length + local.length > 0;
    if (hasBatch && files.length > 0) this.requireRoom(batch, files);
    invariant(local.length === 0 || db === "replicated", "local rows go beside replicated ones");
    // Store sync, the only writer with `local` rows, skips the damage check: it replaces rows and
    // verifies them.
    if (db === "replicated" && local.length === 0) this.environment("store").checkPlaces(db, batch);
    const batches = local.length === 0 ? { [db]: batch } : { [db]: batch, local };
    const commit = (): Promise<void> =>
      this.environment(ENVIRONMENT_BY_DB[db]).commit(
        batches,
        wroteAt,
        copied.length === 0 ? undefined : { [db]: copied },
      );
    // Log commits are exempt from stall detection, since they may be waiting for a merge process.
    const watched = (): Promise<void> =>
      (db === "log" ? null : this.flusher)?.watch(commit()) ?? commit();
    if (hasBatch)
      await this.orDie(() => this.pages.whileWriting(watched, db === "replicated"), true);
    // Once the batch is stored, a full disk is fatal too, since STORE_FULL would mean that nothing
    // of this write was stored.
    for (const change of files)
      await this.orDie(() => changeFile(this.dir, change, this.calls), !hasBatch);
  }

  private async orDie(act: () => Promise<void>, survivesFull: boolean): Promise<void> {
    if (this.dead !== null) throw this.dead;
    try {
      await act();
    } catch (error) {
      if (
        error instanceof BrokenInvariant ||
        (survivesFull && error instanceof EngineError && error.code === "STORE_FULL")
      )
        throw error;
      this.dead ??= syncFailure(this.dir, error);
      throw this.dead;
    }
  }

  private requireRoom(batch: WriteBatch, files: readonly FileChange[]): void {
    let wantBytes = SPARE_BYTES;
    for (const op of batch) wantBytes += op.key.length + (op.op === "put" ? op.value.length : 0);
    for (const change of files) wantBytes += change.change === "rename" ? 0 : change.bytes.length;
    const freeBytes = this.freeBytes();
    if (freeBytes < wantBytes)
      throw new EngineError(
        "STORE_FULL",
        `${this.dir}: ${freeBytes} bytes are free, a write asks for ${wantBytes}`,
      );
    if (!canCreateFiles(this.dir, files.length + SPARE_INODES))
      throw new EngineError("STORE_FULL", `${this.dir}: too few inodes are free`);
  }

  environmentStat(): Readonly<Partial<Record<EnvironmentName, EnvironmentStat>>> {
    return Object.fromEntries(
      [...this.environments].map(([name, environment]) => [name, environment.stat()]),
    );
  }

  freeBytes(): number {
    return diskFreeBytes(this.dir);
  }

  isNearlyFull(): boolean {
    return isNearlyFull(spaceOf(this.dir));
  }

  isLowOnSpace(): boolean {
    const { freeBytes, totalBytes } = spaceOf(this.dir);
    return freeBytes < totalBytes * LOW_SPACE_SHARE;
  }

  storeSlackBytes(): number {
    return this.environment("store").stat().freeBytes + reservedBytesOf(this.dataPath("store"));
  }

  storeRoomBytes(): number {
    const nowMs = performance.now();
    const keptMs =
      (this.freeSpace?.bytes ?? 0) < AMPLE_ROOM_BYTES ? SPACE_CACHE_MS : AMPLE_SPACE_CACHE_MS;
    if (this.freeSpace === null || nowMs - this.freeSpace.atMs > keptMs) {
      const bytes = storeFreeBytesOf(this.dataPath("store"), () =>
        this.environment("store").stat(),
      );
      this.freeSpace = { atMs: nowMs, bytes };
    }
    return this.freeSpace.bytes;
  }

  compact(names = COMPACTED): Promise<readonly CompactionResult[]> {
    // A compaction that has begun cannot be shared, since it may have copied rows that are deleted by now.
    const done = this.compacted.then(() => this.compactAll(names));
    this.compacted = done.catch(() => {});
    return done;
  }

  private async compactAll(names: readonly EnvironmentName[]): Promise<CompactionResult[]> {
    const done: CompactionResult[] = [];
    for (const name of names) {
      this.mustBeUsable();
      if (!existsSync(this.dataPath(name))) continue;
      this.compacting = { name, changed: new ChangedSpans(), held: [], isHolding: false };
      try {
        done.push(await this.compactOne(this.compacting));
      } finally {
        this.releaseWrites();
      }
    }
    return done;
  }

  private releaseWrites(): void {
    const held = this.compacting?.held ?? [];
    this.compacting = null;
    for (const begin of held) begin();
  }

  dropCopies(): void {
    for (const name of COMPACTED) removeCopy(join(this.dir, name));
  }

  private async compactOne(compacting: Compacting): Promise<CompactionResult> {
    const { name, changed } = compacting;
    const folder = join(this.dir, name);
    const old = this.environment(name);
    const switched = Promise.withResolvers<void>();
    const endReads = (): Promise<void> => {
      if (name === "store") this.switching = switched.promise;
      return retryUntilNoReaders(folder, () => old.stat().openSnapshotCount === 0);
    };
    const resume = (): void => {
      this.switching = null;
      switched.resolve();
      this.releaseWrites();
    };
    const hold = async (): Promise<void> => {
      compacting.isHolding = true;
      await Promise.all(this.writing);
    };
    const bytesBefore = old.stat().fileBytes;
    // Keep the old file open, so that its last close, which slowly frees its blocks, runs on the thread
    // pool.
    await using _last = await open(this.dataPath(name));
    try {
      const writes = { changed, endReads, hold };
      const rows = await writeCompactedCopy(folder, old, DATABASES[name], writes, () => {
        this.mustBeUsable();
        this.pages.reading(COPIED_READS);
      });
      await retryUntilNoReaders(folder, () => this.switchToCopy(name));
      resume();
      await old.close();
      const bytesAfter = fileBytesOf(this.dataPath(name));
      return { file: `${name}/data.mdb`, rows, bytesBefore, bytesAfter };
    } finally {
      resume();
      removeCopy(folder);
    }
  }

  /** Switches to the compacted file synchronously. Returns false while the old file still has readers. */
  private switchToCopy(name: EnvironmentName): boolean {
    this.mustBeUsable();
    if (this.environment(name).stat().openSnapshotCount > 0) return false;
    const [folder, path] = [join(this.dir, name), this.dataPath(name)];
    try {
      if (!replaceByCopy(folder)) return false;
      this.pages.closing(path);
      this.environments.delete(name);
      this.freeSpace = null;
      this.environment(name);
      chmodSync(join(folder, "lock.mdb"), statSync(path).mode);
      return true;
    } catch (error) {
      // It is unknown which file a restart would find, so neither may be written.
      this.dead ??= syncFailure(this.dir, error);
      throw this.dead;
    }
  }

  private mustBeUsable(): void {
    if (this.closed) throw new EngineError("NOT_READY", "this node is stopping");
    if (this.dead !== null) throw this.dead;
  }

  readonly followLog = (): void => this.environments.get("log")?.followCommits();

  clearDeadReaders(): void {
    for (const environment of this.environments.values()) environment.clearDeadReaders();
  }

  async close(): Promise<void> {
    this.closed = true;
    this.pages.close();
    await this.compacted; // it releases the writes that it holds
    await Promise.all([...this.writing, this.logClosed]);
    for (const environment of this.environments.values()) await environment.close();
    this.environments.clear();
    if (this.dead === null) await this.accepts?.seal().catch(() => {}); // votes are durable even if sealing fails
    await this.accepts?.close();
  }

  private checkOpen(): void {
    if (this.closed) invariant(false, `the disk ${this.dir} is open`);
  }
}

function syncFailure(dir: string, error: unknown): EngineError {
  if (error instanceof EngineError && error.code === "STORE_SYNC_FAILED") return error;
  const what = error instanceof Error ? error.message : String(error);
  return new EngineError("STORE_SYNC_FAILED", `${dir}: a write failed: ${what}`, { cause: error });
}
