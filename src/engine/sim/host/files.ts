/**
 * The simulated `Files`: a page cache over a disk. A killed process keeps the cache. A power cut
 * loses unsynced writes, or keeps some of their 512-byte sectors in any order, and keeps any of
 * the unsynced name changes. A failed sync leaves its pages in the cache, marked as clean.
 */
import { concatBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import { type Files, parentFolder, type WriteBuffer } from "../../host/files.ts";
import { Future, whenAll } from "../../host/task.ts";
import type { Space } from "../../store/os/file-system.ts";
import type { KeptOnCrash } from "../world/process.ts";
import { type BaseFile, type BaseFiles, PAGE_BYTES } from "./base-files.ts";

export const SECTOR_BYTES = 512;
const CAPACITY_BYTES = 2 ** 40;
const BORROWS_PER_REFUSAL = 5;
const STALE_BYTE = 0xa5;

/** A file's content. Pages are never changed in place, so versions and copies share them. */
type Content = {
  readonly pages: Map<number, Uint8Array>;
  size: number;
  /** The underlying file, which supplies the pages that are not in `pages`. */
  readonly base?: BaseFile;
};
/** The value in `pages` for a hole that was punched over the base file. */
const PUNCHED = new Uint8Array(0);
/** The files that were there before the simulation, and those of them that have an inode by now. */
type Base = { readonly files: BaseFiles; readonly taken: Set<string> };
/** One version of one page that is not durable yet. A null page is a hole. */
type Change = {
  readonly order: number;
  readonly number: number;
  page: Uint8Array | null;
  readonly size: number;
};
type Inode = {
  cached: Content;
  readonly durable: Content;
  unsynced: Change[];
  /** Pages whose next read waits for the disk. */
  readonly uncached: Set<number>;
  reservedBytes: number;
};
/** An atomic change of file names. A null inode removes the name. */
type Renaming = {
  readonly order: number;
  /** The folder whose sync makes this rename durable. */
  readonly folder: string;
  readonly names: readonly (readonly [file: string, inode: Inode | null])[];
};
export type FilesCopy = ReadonlyMap<string, Content> & { readonly base?: Base | null };

const copyOf = (content: Content): Content => ({ ...content, pages: new Map(content.pages) });
const copyOfBase = (base: Base | null = null): Base | null =>
  base && { files: base.files, taken: new Set(base.taken) };
/** A page of a file's content, or undefined in a hole. */
function pageOf({ pages, base }: Content, number: number): Uint8Array | undefined {
  const page = pages.get(number);
  return page === PUNCHED ? undefined : (page ?? base?.page(number));
}
const inodeOf = (content: Content): Inode => ({
  cached: copyOf(content),
  durable: copyOf(content),
  unsynced: [],
  uncached: new Set(),
  reservedBytes: 0,
});
function pagesOf(at: number, bytes: number): number[] {
  const first = Math.floor(at / PAGE_BYTES);
  return Array.from(
    { length: Math.ceil((at + bytes) / PAGE_BYTES) - first },
    (_, step) => first + step,
  );
}
const usedBy = ({ cached, reservedBytes }: Inode): number =>
  Math.max(reservedBytes, cached.pages.size * PAGE_BYTES);

/** The process that uses the files. */
export type FilesProcess = {
  /** Runs work after a time from this inclusive range. `name` is for traces. */
  later(name: string, rangeMs: readonly [number, number], work: () => void): void;
  halt(error: EngineError): void;
};

export class SimFiles implements Files {
  /** Inclusive range of the time that one sync takes. */
  syncMs: readonly [min: number, max: number] = [1, 1];
  /** Inclusive range of the time that a read, a write or a rename takes. */
  transferMs: readonly [min: number, max: number] = [0, 1];
  /** If set, every read misses the page cache, and takes this long. */
  coldReadMs: number | null = null;
  /** Makes the next sync of a file with unsynced writes fail. */
  failsNextSync = false;
  /** Counts the removals, power cuts and restores, so that a checker knows when to reread the files. */
  lossCount = 0;
  process: FilesProcess = { later() {}, halt() {} };
  private capacityBytes = CAPACITY_BYTES;
  private names = new Map<string, Inode>();
  private durableNames = new Map<string, Inode>();
  private renamings: Renaming[] = [];
  private order = 0;
  private borrowCount = 0;
  private base: Base | null = null;

  list(folder: string): readonly string[] {
    const prefix = folder === "" ? "" : `${folder}/`;
    const inside = [...this.names.keys()].filter((file) => file.startsWith(prefix));
    const own = inside.map((file) => file.slice(prefix.length).replace(/\/.*/, ""));
    return [...new Set([...own, ...(this.base?.files.list(folder, this.base.taken) ?? [])])].sort();
  }

  listLater(folder: string): Future<readonly string[]> {
    return this.later("list", this.transferMs, () => this.list(folder));
  }

  size(file: string): number {
    return this.contentOf(file)?.size ?? 0;
  }

  identity(file: string): object | null {
    return this.contentOf(file) ?? null;
  }

  nextData(file: string, at: number): number {
    const content = this.contentOf(file);
    let next = content?.base?.nextData(at) ?? Number.POSITIVE_INFINITY;
    while (content?.base && content.pages.get(Math.floor(next / PAGE_BYTES)) === PUNCHED)
      next = content.base.nextData(next - (next % PAGE_BYTES) + PAGE_BYTES);
    for (const [number, page] of content?.pages ?? [])
      if (page !== PUNCHED && (number + 1) * PAGE_BYTES > at)
        next = Math.min(next, Math.max(at, number * PAGE_BYTES));
    return next;
  }

  read(file: string, at: number, into: Uint8Array): Future<number> {
    const ms = this.coldReadMs;
    return this.later("read", ms === null ? this.transferMs : [ms, ms], () => {
      const inode = this.names.get(file);
      for (const number of pagesOf(at, into.length)) inode?.uncached.delete(number);
      return this.readNow(file, at, into, 0, into.length);
    });
  }

  write(file: string, at: number, ...pieces: Uint8Array[]): Future<boolean> {
    return this.later("write", this.transferMs, () =>
      this.writeNow(file, at, concatBytes(...pieces)),
    );
  }

  writeQuickly(file: string, at: number, ...pieces: Uint8Array[]): Future<boolean> {
    return this.write(file, at, ...pieces);
  }

  writeUncached(file: string, at: number, ...pieces: Uint8Array[]): Future<boolean> {
    return this.later("write", this.transferMs, () => {
      const bytes = concatBytes(...pieces);
      const isWritten = this.writeNow(file, at, bytes);
      for (const number of pagesOf(at, bytes.length)) this.open(file).uncached.add(number);
      return isWritten;
    });
  }

  /** Refuses now and then, as a busy node does. A released buffer is overwritten, so that a later use shows. */
  borrowBuffer(length: number): WriteBuffer | null {
    if (++this.borrowCount % BORROWS_PER_REFUSAL === 0) return null;
    const bytes = new Uint8Array(length).fill(STALE_BYTE);
    return { bytes, release: () => void bytes.fill(STALE_BYTE) };
  }

  readUncached(file: string, at: number, into: Uint8Array, offset: number, length: number): number {
    return this.readNow(file, at, into, offset, length);
  }

  readCached(
    file: string,
    at: number,
    into: Uint8Array,
    offset: number,
    length: number,
  ): number | null {
    const uncached = this.names.get(file)?.uncached;
    return this.coldReadMs !== null || pagesOf(at, length).some((number) => uncached?.has(number))
      ? null
      : this.readNow(file, at, into, offset, length);
  }

  readNow(file: string, at: number, into: Uint8Array, offset: number, length: number): number {
    const content = this.contentOf(file);
    const end = Math.min(at + length, content?.size ?? 0);
    if (end > at) content?.base?.read(at, into.subarray(offset, offset + end - at));
    for (let from = at; from < end;) {
      const within = from % PAGE_BYTES;
      const bytes = Math.min(end - from, PAGE_BYTES - within);
      const page = content?.pages.get(Math.floor(from / PAGE_BYTES));
      const to = offset + from - at;
      if (page === PUNCHED || (page ?? content?.base) === undefined) into.fill(0, to, to + bytes);
      else if (page !== undefined) into.set(page.subarray(within, within + bytes), to);
      from += bytes;
    }
    return Math.max(0, end - at);
  }

  writeNow(file: string, at: number, bytes: Uint8Array): boolean {
    const inode = this.open(file);
    for (let done = 0; done < bytes.length;) {
      const number = Math.floor((at + done) / PAGE_BYTES);
      const within = (at + done) % PAGE_BYTES;
      const length = Math.min(bytes.length - done, PAGE_BYTES - within);
      const before = pageOf(inode.cached, number);
      const needsSpace = before === undefined && at + done >= inode.reservedBytes;
      if (needsSpace && this.freeBytes() < PAGE_BYTES) return false;
      const page = before?.slice() ?? new Uint8Array(PAGE_BYTES);
      page.set(bytes.subarray(done, done + length), within);
      done += length;
      this.change(inode, number, page, at + done);
    }
    return true;
  }

  allocate(file: string, bytes: number): Future<boolean> {
    return this.later("allocate", this.transferMs, () => this.allocateNow(file, bytes));
  }

  allocateNow(file: string, bytes: number): boolean {
    const inode = this.open(file);
    if (bytes - usedBy(inode) > this.freeBytes()) return false;
    inode.reservedBytes = Math.max(inode.reservedBytes, bytes);
    this.change(inode, -1, null, bytes);
    return true;
  }

  provision(file: string, at: number, bytes: number): Future<boolean> {
    return this.write(file, at, new Uint8Array(bytes));
  }

  punch(file: string, at: number, bytes: number): Future<boolean> {
    return this.later("punch", this.transferMs, () => {
      const inode = this.take(file);
      const end = Math.floor((at + bytes) / PAGE_BYTES);
      for (let number = Math.ceil(at / PAGE_BYTES); number < end; number++)
        if (inode !== undefined && pageOf(inode.cached, number))
          this.change(inode, number, null, 0);
      return true;
    });
  }

  sync(file: string): Future<void> {
    return this.flush(file, parentFolder(file), undefined);
  }

  syncAll(files: readonly string[]): Future<void> {
    return whenAll(files.map((file) => this.sync(file)));
  }

  syncAtOnce(): Future<boolean> {
    const { order, process } = this;
    const synced = new Future<boolean>();
    process.later("syncfs", this.syncMs, () => {
      if (![...this.names.values()].every((inode) => this.storeContent(inode, order))) {
        process.halt(new EngineError("STORE_SYNC_FAILED", "cannot sync the file system: EIO"));
        return;
      }
      this.storeNames((renaming) => renaming.order <= order);
      synced.resolve(true);
    });
    return synced;
  }

  canSyncAtOnce(): boolean {
    return true;
  }

  syncData(file: string): Future<boolean> {
    return this.flush(file, null, true);
  }

  syncNames(folder: string): Future<void> {
    return this.flush(null, folder, undefined);
  }

  rename(from: string, to: string): Future<boolean> {
    return this.later("rename", this.transferMs, () => {
      this.renameNow(from, to);
      return true;
    });
  }

  renameNow(from: string, to: string): void {
    const inode = this.take(from);
    if (inode === undefined) throw new EngineError("UNAVAILABLE", `${from} does not exist`);
    this.name([from, null], [to, inode]);
  }

  startWriteback(): void {}

  release(): void {}

  remove(file: string): void {
    if (this.take(file) === undefined) return;
    this.lossCount++;
    this.name([file, null]);
  }

  removeLater(file: string): Future<void> {
    return this.later("remove", this.transferMs, () => this.remove(file));
  }

  /** Removes a folder atomically, as a real node does by renaming it. */
  removeFolder(folder: string): void {
    const files = this.list(folder).map((name) => [`${folder}/${name}`, null] as const);
    this.name(...files, [folder, null]);
  }

  releaseFolder(): void {}

  space(): Space {
    return { freeBytes: this.freeBytes(), totalBytes: CAPACITY_BYTES };
  }

  private freeBytes(): number {
    let free = this.capacityBytes;
    for (const inode of this.names.values()) free -= usedBy(inode);
    return Math.max(0, free);
  }

  /** Makes the next read of every page wait for the disk. */
  dropCache(): void {
    for (const { cached, uncached } of this.names.values())
      for (const number of cached.pages.keys()) uncached.add(number);
  }

  isUnsynced(file: string): boolean {
    return (this.names.get(file)?.unsynced.length ?? 0) > 0;
  }

  /** Fills the disk until only `bytes` are free. Null frees that space again. */
  leaveFree(bytes: number | null): void {
    this.capacityBytes = CAPACITY_BYTES;
    if (bytes !== null) this.capacityBytes -= this.freeBytes() - bytes;
  }

  get isLimited(): boolean {
    return this.capacityBytes !== CAPACITY_BYTES;
  }

  cutPower(keep: KeptOnCrash, rng: Prng): void {
    const kept =
      keep === "random" ? pickRandom(rng, ["none", "torn", "torn", "all"] as const) : keep;
    this.storeNames(() => kept === "all" || (kept === "torn" && nextChance(rng, 0.5)));
    this.renamings = [];
    this.lossCount++;
    this.names = new Map(this.durableNames);
    const share = kept === "torn" ? pickRandom(rng, [0.5, 0.9]) : 1;
    for (const inode of this.names.values()) {
      for (const change of kept === "none" ? [] : inode.unsynced) {
        if (nextChance(rng, share)) put(inode.durable, change);
        else if (nextChance(rng, 0.5)) put(inode.durable, torn(inode.durable, change, rng));
      }
      inode.unsynced = [];
      inode.cached = copyOf(inode.durable);
      inode.reservedBytes = Math.min(inode.reservedBytes, inode.durable.size);
    }
  }

  /** Flips the lowest bit of a byte, on the disk and in the cache. Returns false in a hole. */
  flip(file: string, at: number): boolean {
    const inode = this.take(file);
    const number = Math.floor(at / PAGE_BYTES);
    if (inode === undefined || pageOf(inode.cached, number) === undefined) return false;
    const flipped = (page: Uint8Array): Uint8Array =>
      page.with(at % PAGE_BYTES, (page[at % PAGE_BYTES] ?? 0) ^ 1);
    for (const content of [inode.cached, inode.durable]) {
      const page = pageOf(content, number);
      if (page !== undefined) content.pages.set(number, flipped(page));
    }
    for (const change of inode.unsynced)
      if (change.number === number && change.page !== null) change.page = flipped(change.page);
    return true;
  }

  /** The files as a snapshot of the file system would keep them. */
  copy(): FilesCopy {
    const copy = new Map([...this.names].map(([file, { cached }]) => [file, copyOf(cached)]));
    return this.base === null ? copy : Object.assign(copy, { base: copyOfBase(this.base) });
  }

  /** Makes this empty folder an overlay on `files`. They are read on demand, and changes stay in memory. */
  overlayOn(files: BaseFiles): void {
    this.base = { files, taken: new Set() };
  }

  /** Bytes of the pages in memory. */
  heldBytes(): number {
    return this.names.values().reduce((sum, { cached }) => sum + cached.pages.size * PAGE_BYTES, 0);
  }

  /** Replaces all files. No process may be using them. */
  restore(copy: FilesCopy): void {
    this.names = new Map([...copy].map(([file, content]) => [file, inodeOf(content)]));
    this.durableNames = new Map(this.names);
    this.base = copyOfBase(copy.base);
    this.lossCount++;
    this.renamings = [];
  }

  private contentOf(file: string): Content | undefined {
    const found = this.names.get(file)?.cached;
    if (found !== undefined || this.base === null || this.base.taken.has(file)) return found;
    const base = this.base.files.open(file);
    return base && { pages: new Map(), size: base.size, base };
  }

  /** Returns a file's inode. A base file gets one here, before its first change. */
  private take(file: string): Inode | undefined {
    const content = this.names.has(file) ? undefined : this.contentOf(file);
    if (content !== undefined) {
      const inode = inodeOf(content);
      this.names.set(file, inode);
      this.durableNames.set(file, inode);
      this.base?.taken.add(file);
    }
    return this.names.get(file);
  }

  private open(file: string): Inode {
    const found = this.take(file);
    if (found !== undefined) return found;
    const inode = inodeOf({ pages: new Map(), size: 0 });
    this.name([file, inode]);
    return inode;
  }

  private change(inode: Inode, number: number, page: Uint8Array | null, size: number): void {
    const change = { order: ++this.order, number, page, size };
    put(inode.cached, change);
    inode.uncached.delete(number);
    inode.unsynced.push(change);
  }

  private name(...names: Renaming["names"]): void {
    for (const [file] of names) this.take(file);
    const renaming = { order: ++this.order, folder: parentFolder(names.at(-1)?.[0] ?? ""), names };
    rename(this.names, renaming);
    this.renamings.push(renaming);
  }

  private later<T>(name: string, rangeMs: readonly [number, number], work: () => T): Future<T> {
    const future = new Future<T>();
    this.process.later(name, rangeMs, () => {
      let value: T;
      try {
        value = work();
      } catch (error) {
        future.reject(error);
        return;
      }
      future.resolve(value);
    });
    return future;
  }

  /** Syncs a file or a folder. Only the changes from before the call become durable. */
  private flush<T>(file: string | null, folder: string | null, result: T): Future<T> {
    const inode = file === null ? undefined : this.names.get(file);
    const { order, process } = this;
    const synced = new Future<T>();
    process.later("fsync", this.syncMs, () => {
      if (inode !== undefined && !this.storeContent(inode, order)) {
        process.halt(new EngineError("STORE_SYNC_FAILED", `cannot sync ${file}: EIO`));
        return;
      }
      this.storeNames((renaming) => renaming.order <= order && renaming.folder === folder);
      synced.resolve(result);
    });
    return synced;
  }

  /** Makes a file's changes up to `order` durable. Returns false if the sync fails. */
  private storeContent(inode: Inode, order: number): boolean {
    const due = inode.unsynced.filter((change) => change.order <= order);
    inode.unsynced = inode.unsynced.slice(due.length);
    if (this.failsNextSync && due.length > 0) {
      this.failsNextSync = false;
      return false;
    }
    for (const change of due) put(inode.durable, change);
    return true;
  }

  /** Makes the chosen name changes durable, and the earlier ones that they build on. */
  private storeNames(isChosen: (renaming: Renaming) => boolean): void {
    const needed = new Set<string>();
    const due = new Set<Renaming>();
    for (const renaming of this.renamings.toReversed()) {
      const files = renaming.names.map(([file]) => file);
      if (!isChosen(renaming) && !files.some((file) => needed.has(file))) continue;
      due.add(renaming);
      for (const file of [...files, renaming.folder]) needed.add(file);
    }
    for (const renaming of this.renamings)
      if (due.has(renaming)) rename(this.durableNames, renaming);
    this.renamings = this.renamings.filter((renaming) => !due.has(renaming));
  }
}

function put(content: Content, { number, page, size }: Change): void {
  if (page === null && content.base === undefined) content.pages.delete(number);
  else content.pages.set(number, page ?? PUNCHED);
  content.size = Math.max(content.size, size);
}

function rename(table: Map<string, Inode>, { names }: Renaming): void {
  for (const [file, inode] of names)
    if (inode === null) table.delete(file);
    else table.set(file, inode);
}

/** Simulates a torn write: about half of the page's sectors keep their old content. */
function torn(content: Content, change: Change, rng: Prng): Change {
  if (change.page === null) return change;
  const page = pageOf(content, change.number)?.slice() ?? new Uint8Array(PAGE_BYTES);
  for (let at = 0; at < PAGE_BYTES; at += SECTOR_BYTES)
    if (nextChance(rng, 0.5)) page.set(change.page.subarray(at, at + SECTOR_BYTES), at);
  return { ...change, page };
}
