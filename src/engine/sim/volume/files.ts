/**
 * The simulated block files of one node: a page cache over a disk. Writes and name changes are
 * durable only after a sync. A killed process keeps the cache. A power cut loses unsynced writes,
 * or keeps some of their 512-byte sectors in any order, and keeps a prefix of the name changes.
 */
import { nextBelow, nextChance, nextOf, type Prng } from "../../base/prng.ts";
import type { BlockFiles } from "../../volume/host.ts";
import type { Keep } from "../world/process.ts";

const PAGE_BYTES = 4_096;
export const SECTOR_BYTES = 512;
const CAPACITY_BYTES = 2 ** 40;

/** Pages are never changed in place, so versions and copies share them. */
type Content = { readonly pages: Map<number, Uint8Array>; size: number };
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
  reservedBytes: number;
};
/** Names that change together. A null inode removes the name. */
type Renaming = {
  readonly order: number;
  readonly names: readonly (readonly [file: string, inode: Inode | null])[];
};
export type FilesCopy = ReadonlyMap<string, Content>;

const copyOf = ({ pages, size }: Content): Content => ({ pages: new Map(pages), size });
const inodeOf = (content: Content): Inode => ({
  cached: copyOf(content),
  durable: copyOf(content),
  unsynced: [],
  reservedBytes: 0,
});
const usedBy = ({ cached, reservedBytes }: Inode): number =>
  Math.max(reservedBytes, cached.pages.size * PAGE_BYTES);

export class SimFiles implements BlockFiles {
  /** Inclusive range of the time that one sync takes. */
  syncMs: readonly [min: number, max: number] = [1, 1];
  /** Runs work after the time of one sync. Set by the process that uses the files. */
  afterSync: (work: () => void) => void = () => {};
  private capacityBytes = CAPACITY_BYTES;
  private names = new Map<string, Inode>();
  private durableNames = new Map<string, Inode>();
  private renamings: Renaming[] = [];
  private order = 0;

  list(folder: string): readonly string[] {
    const prefix = folder === "" ? "" : `${folder}/`;
    const inside = [...this.names.keys()].filter((file) => file.startsWith(prefix));
    return [...new Set(inside.map((file) => file.slice(prefix.length).replace(/\/.*/, "")))].sort();
  }

  size(file: string): number {
    return this.names.get(file)?.cached.size ?? 0;
  }

  read(file: string, at: number, into: Uint8Array, offset: number, length: number): number {
    const content = this.names.get(file)?.cached;
    const end = Math.min(at + length, content?.size ?? 0);
    for (let from = at; from < end; ) {
      const within = from % PAGE_BYTES;
      const bytes = Math.min(end - from, PAGE_BYTES - within);
      const page = content?.pages.get(Math.floor(from / PAGE_BYTES));
      const to = offset + from - at;
      if (page === undefined) into.fill(0, to, to + bytes);
      else into.set(page.subarray(within, within + bytes), to);
      from += bytes;
    }
    return Math.max(0, end - at);
  }

  write(file: string, at: number, bytes: Uint8Array): boolean {
    const inode = this.open(file);
    for (let done = 0; done < bytes.length; ) {
      const number = Math.floor((at + done) / PAGE_BYTES);
      const within = (at + done) % PAGE_BYTES;
      const length = Math.min(bytes.length - done, PAGE_BYTES - within);
      const before = inode.cached.pages.get(number);
      const needsSpace = before === undefined && at + done >= inode.reservedBytes;
      if (needsSpace && this.freeBytes() < PAGE_BYTES) return false;
      const page = before?.slice() ?? new Uint8Array(PAGE_BYTES);
      page.set(bytes.subarray(done, done + length), within);
      done += length;
      this.change(inode, number, page, at + done);
    }
    return true;
  }

  allocate(file: string, bytes: number): boolean {
    const inode = this.open(file);
    if (bytes - usedBy(inode) > this.freeBytes()) return false;
    inode.reservedBytes = Math.max(inode.reservedBytes, bytes);
    this.change(inode, -1, null, bytes);
    return true;
  }

  provision(file: string, at: number, bytes: number): boolean {
    return this.write(file, at, new Uint8Array(bytes));
  }

  punch(file: string, at: number, bytes: number): void {
    const inode = this.names.get(file);
    const end = Math.floor((at + bytes) / PAGE_BYTES);
    for (let number = Math.ceil(at / PAGE_BYTES); number < end; number++)
      if (inode?.cached.pages.has(number) === true) this.change(inode, number, null, 0);
  }

  /** Only what was written before the call becomes durable. */
  sync(file: string, done: () => void): void {
    const inode = this.names.get(file);
    const { order } = this;
    this.afterSync(() => {
      if (inode !== undefined) {
        for (const change of inode.unsynced) if (change.order <= order) put(inode.durable, change);
        inode.unsynced = inode.unsynced.filter((change) => change.order > order);
      }
      this.storeNames(this.renamings.filter((each) => each.order <= order).length);
      done();
    });
  }

  syncAll(files: readonly string[], done: () => void): void {
    let left = files.length;
    for (const file of files) this.sync(file, () => --left === 0 && done());
  }

  rename(from: string, to: string): void {
    const inode = this.names.get(from);
    if (inode !== undefined) this.name([from, null], [to, inode]);
  }

  remove(file: string): void {
    this.name([file, null]);
  }

  /** In one step, as the rename of a real folder is. */
  removeFolder(folder: string): void {
    this.name(...this.list(folder).map((name) => [`${folder}/${name}`, null] as const));
  }

  freeBytes(): number {
    let free = this.capacityBytes;
    for (const inode of this.names.values()) free -= usedBy(inode);
    return Math.max(0, free);
  }

  isUnsynced(file: string): boolean {
    return (this.names.get(file)?.unsynced.length ?? 0) > 0;
  }

  /** Something else takes all space but this much. Null gives the space back. */
  leaveFree(bytes: number | null): void {
    this.capacityBytes = CAPACITY_BYTES;
    if (bytes !== null) this.capacityBytes -= this.freeBytes() - bytes;
  }

  cutPower(keep: Keep, dice: Prng): void {
    const kept = keep === "random" ? nextOf(dice, ["none", "torn", "torn", "all"] as const) : keep;
    const { length } = this.renamings;
    this.storeNames(kept === "torn" ? nextBelow(dice, length + 1) : kept === "all" ? length : 0);
    this.renamings = [];
    this.names = new Map(this.durableNames);
    const share = kept === "torn" ? nextOf(dice, [0.5, 0.9]) : 1;
    for (const inode of this.names.values()) {
      for (const change of kept === "none" ? [] : inode.unsynced) {
        if (nextChance(dice, share)) put(inode.durable, change);
        else if (nextChance(dice, 0.5)) put(inode.durable, torn(inode.durable, change, dice));
      }
      inode.unsynced = [];
      inode.cached = copyOf(inode.durable);
      inode.reservedBytes = Math.min(inode.reservedBytes, inode.durable.size);
    }
  }

  /** Flips the lowest bit of a byte, on the disk and in the cache. Returns false in a hole. */
  flip(file: string, at: number): boolean {
    const inode = this.names.get(file);
    const number = Math.floor(at / PAGE_BYTES);
    if (inode?.cached.pages.has(number) !== true) return false;
    const flipped = (page: Uint8Array): Uint8Array =>
      page.with(at % PAGE_BYTES, (page[at % PAGE_BYTES] ?? 0) ^ 1);
    for (const { pages } of [inode.cached, inode.durable]) {
      const page = pages.get(number);
      if (page !== undefined) pages.set(number, flipped(page));
    }
    for (const change of inode.unsynced)
      if (change.number === number && change.page !== null) change.page = flipped(change.page);
    return true;
  }

  /** The files as a snapshot of the file system would keep them. */
  copy(): FilesCopy {
    return new Map([...this.names].map(([file, { cached }]) => [file, copyOf(cached)]));
  }

  /** Replaces all files. No process may be using them. */
  restore(copy: FilesCopy): void {
    this.names = new Map([...copy].map(([file, content]) => [file, inodeOf(content)]));
    this.durableNames = new Map(this.names);
    this.renamings = [];
  }

  private open(file: string): Inode {
    const found = this.names.get(file);
    if (found !== undefined) return found;
    const inode = inodeOf({ pages: new Map(), size: 0 });
    this.name([file, inode]);
    return inode;
  }

  private change(inode: Inode, number: number, page: Uint8Array | null, size: number): void {
    const change = { order: ++this.order, number, page, size };
    put(inode.cached, change);
    inode.unsynced.push(change);
  }

  private name(...names: Renaming["names"]): void {
    const renaming = { order: ++this.order, names };
    rename(this.names, renaming);
    this.renamings.push(renaming);
  }

  private storeNames(count: number): void {
    for (const renaming of this.renamings.splice(0, count)) rename(this.durableNames, renaming);
  }
}

function put(content: Content, { number, page, size }: Change): void {
  if (page === null) content.pages.delete(number);
  else content.pages.set(number, page);
  content.size = Math.max(content.size, size);
}

function rename(table: Map<string, Inode>, { names }: Renaming): void {
  for (const [file, inode] of names)
    if (inode === null) table.delete(file);
    else table.set(file, inode);
}

/** The change with about half of its sectors left as they were. */
function torn({ pages }: Content, change: Change, dice: Prng): Change {
  if (change.page === null) return change;
  const page = pages.get(change.number)?.slice() ?? new Uint8Array(PAGE_BYTES);
  for (let at = 0; at < PAGE_BYTES; at += SECTOR_BYTES)
    if (nextChance(dice, 0.5)) page.set(change.page.subarray(at, at + SECTOR_BYTES), at);
  return { ...change, page };
}
