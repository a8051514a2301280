/**
 * The pages of a bbolt database, which is what etcd's snapshots are (docs/design/etcd-snapshots.md),
 * and a writer that makes one from the first byte to the last. Numbers are little-endian.
 */
import { dataViewOf } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";

export const BOLT_MAGIC = 0xed0cdaed;
export const BOLT_VERSION = 2;
/** The size of a page's header, of an element's, and of a bucket's. */
export const HEADER_BYTES = 16;
export const PAGE_FLAGS = { branch: 1, leaf: 2, meta: 4 } as const;
export const BUCKET_FLAG = 1;
/** The offsets of the fields in a meta page, and where they end. */
export const META = {
  magic: 16,
  version: 20,
  pageBytes: 24,
  root: 32,
  freelist: 48,
  pageCount: 56,
  transaction: 64,
  checksum: 72,
  end: 80,
} as const;

const PAGE_BYTES = 4_096;
/** The two meta pages come first. */
const FIRST_PAGE = 2;
/** With this in place of the list of free pages, bbolt takes every page outside the trees for free. */
const NO_FREELIST = 2n ** 64n - 1n;
/** A leaf spans pages until it has this size, so little of its last page is wasted. */
const LEAF_BYTES_MIN = 128 * 1_024;
/** A node counts its elements in 16 bits. Leaves grow with their bucket, so that one branch lists them all. */
const LEAF_COUNT_MAX = 65_000;
/** The size up to which neither the leaves of a bucket nor the elements of a leaf are too many. */
export const BUCKET_BYTES_MAX = 100e9;

/** FNV-1a of a meta page's fields. */
export function metaChecksum(page: Uint8Array): bigint {
  let hash = 0xcbf29ce484222325n;
  for (const byte of page.subarray(META.magic, META.checksum))
    hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  return hash;
}

export type BoltItem = { readonly key: Uint8Array; readonly value: Uint8Array };
export type BoltBucket = {
  readonly name: Uint8Array;
  /** At least the sum of its items' `itemBytes`. */
  readonly bytes: number;
  /** Its items in key order, with keys of at most `KEY_BYTES_MAX`. Undefined asks for a pause. */
  readonly items: Iterable<BoltItem | undefined>;
};
const KEY_BYTES_MAX = 32;

export const itemBytes = (keyBytes: number, valueBytes: number): number =>
  HEADER_BYTES + keyBytes + valueBytes;

const pagesFor = (bytes: number): number => Math.ceil((HEADER_BYTES + bytes) / PAGE_BYTES);
const leafBytesOf = ({ bytes }: BoltBucket): number =>
  Math.max(LEAF_BYTES_MIN, Math.ceil(bytes / LEAF_COUNT_MAX));

/** The most pages that a bucket takes, whatever the order of its items' sizes. */
function pageCountMax(bucket: BoltBucket): number {
  const leafCount = Math.floor(bucket.bytes / leafBytesOf(bucket)) + 1;
  const leaves = pagesFor(bucket.bytes + leafCount * HEADER_BYTES) + leafCount;
  return leaves + pagesFor(leafCount * itemBytes(KEY_BYTES_MAX, 0));
}

/** The size of the database. Its root is its last page, so the meta pages can be written first. */
export const boltBytes = (buckets: readonly BoltBucket[]): number =>
  PAGE_BYTES * buckets.reduce((sum, bucket) => sum + pageCountMax(bucket), FIRST_PAGE + 1);

function newPage(id: number, flags: number, count: number, bytes: number): Uint8Array {
  const page = new Uint8Array(pagesFor(bytes) * PAGE_BYTES);
  const view = dataViewOf(page);
  view.setBigUint64(0, BigInt(id), true);
  view.setUint16(8, flags, true);
  view.setUint16(10, count, true);
  view.setUint32(12, page.length / PAGE_BYTES - 1, true);
  return page;
}

function metaPage(id: number, pageCount: number): Uint8Array {
  const page = newPage(id, PAGE_FLAGS.meta, 0, 0);
  const view = dataViewOf(page);
  view.setUint32(META.magic, BOLT_MAGIC, true);
  view.setUint32(META.version, BOLT_VERSION, true);
  view.setUint32(META.pageBytes, PAGE_BYTES, true);
  view.setBigUint64(META.root, BigInt(pageCount - 1), true);
  view.setBigUint64(META.freelist, NO_FREELIST, true);
  view.setBigUint64(META.pageCount, BigInt(pageCount), true);
  view.setBigUint64(META.transaction, BigInt(id), true);
  view.setBigUint64(META.checksum, metaChecksum(page), true);
  return page;
}

function leafPage(id: number, items: readonly BoltItem[], flags = 0): Uint8Array {
  const bytes = items.reduce((sum, { key, value }) => sum + itemBytes(key.length, value.length), 0);
  const page = newPage(id, PAGE_FLAGS.leaf, items.length, bytes);
  const view = dataViewOf(page);
  let [element, at] = [HEADER_BYTES, HEADER_BYTES * (items.length + 1)];
  for (const { key, value } of items) {
    view.setUint32(element, flags, true);
    view.setUint32(element + 4, at - element, true);
    view.setUint32(element + 8, key.length, true);
    view.setUint32(element + 12, value.length, true);
    page.set(key, at);
    page.set(value, at + key.length);
    element += HEADER_BYTES;
    at += key.length + value.length;
  }
  return page;
}

type Child = { readonly key: Uint8Array; readonly id: number };

function branchPage(id: number, children: readonly Child[]): Uint8Array {
  const bytes = children.reduce((sum, { key }) => sum + itemBytes(key.length, 0), 0);
  const page = newPage(id, PAGE_FLAGS.branch, children.length, bytes);
  const view = dataViewOf(page);
  let [element, at] = [HEADER_BYTES, HEADER_BYTES * (children.length + 1)];
  for (const child of children) {
    view.setUint32(element, at - element, true);
    view.setUint32(element + 4, child.key.length, true);
    view.setBigUint64(element + 8, BigInt(child.id), true);
    page.set(child.key, at);
    element += HEADER_BYTES;
    at += child.key.length;
  }
  return page;
}

/** Yields the `boltBytes` of a database with these buckets, which are sorted by name. Undefined is a pause. */
export function* writeBolt(buckets: readonly BoltBucket[]): Generator<Uint8Array | undefined> {
  const pageCount = boltBytes(buckets) / PAGE_BYTES;
  let next = 0;
  const counted = (pages: Uint8Array): Uint8Array => {
    next += pages.length / PAGE_BYTES;
    return pages;
  };
  while (next < FIRST_PAGE) yield counted(metaPage(next, pageCount));
  const roots: BoltItem[] = [];
  for (const bucket of buckets) {
    const leaves: Child[] = [];
    const items: BoltItem[] = [];
    const leaf = (): Uint8Array => {
      leaves.push({ key: items[0]?.key ?? bucket.name, id: next });
      return counted(leafPage(next, items.splice(0)));
    };
    let bytes = 0;
    for (const item of bucket.items) {
      if (item === undefined) yield;
      else {
        items.push(item);
        bytes += itemBytes(item.key.length, item.value.length);
      }
      if (bytes < leafBytesOf(bucket)) continue;
      yield leaf();
      bytes = 0;
    }
    if (items.length > 0 || leaves.length === 0) yield leaf();
    const value = new Uint8Array(HEADER_BYTES);
    const root = leaves.length > 1 ? next : (leaves[0] as Child).id;
    dataViewOf(value).setBigUint64(0, BigInt(root), true);
    roots.push({ key: bucket.name, value });
    if (leaves.length > 1) yield counted(branchPage(next, leaves));
  }
  invariant(next < pageCount, "a bucket is no larger than it was measured");
  while (next < pageCount - 1)
    yield counted(new Uint8Array(Math.min(LEAF_BYTES_MIN, (pageCount - 1 - next) * PAGE_BYTES)));
  yield leafPage(next, roots, BUCKET_FLAG);
}
