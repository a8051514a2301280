/**
 * Reads the buckets of a bbolt database that may be damaged (docs/design/etcd-snapshots.md). A walk reads
 * no more pages than the file has, and holds one node at a time.
 */
import { compareBytes, dataViewOf, equalBytes, utf8 } from "../../base/bytes.ts";
import {
  BOLT_MAGIC,
  BOLT_VERSION,
  type BoltItem,
  BUCKET_FLAG,
  HEADER_BYTES,
  META,
  metaChecksum,
  PAGE_FLAGS,
} from "../../kv/etcd/bolt.ts";

const PAGE_BYTES_MIN = 1_024;
const PAGE_BYTES_MAX = 64 * 1_024;
const NODE_BYTES_MAX = 64 * 1_024 * 1_024;
const DEPTH_MAX = 32;

export type BoltFile = {
  readonly bytes: number;
  /** Reads exactly `length` bytes, which lie within the file. */
  read(at: number, length: number): Uint8Array;
  /** Returns the error for a file that has this problem. */
  damaged(problem: string): Error;
};

/** An item of a bucket. `valueAt` is the offset of its value in the file. */
export type FoundItem = BoltItem & { readonly valueAt: number; readonly isBucket: boolean };
type BoltNode = { readonly bytes: Uint8Array; readonly at: number };
type Meta = { readonly root: number; readonly pageCount: number; readonly transaction: bigint };

const numberAt = (bytes: Uint8Array, at: number): number =>
  Number(dataViewOf(bytes).getBigUint64(at, true));

export const beginsAsBolt = (start: Uint8Array): boolean =>
  start.length >= META.version && dataViewOf(start).getUint32(META.magic, true) === BOLT_MAGIC;

function metaIn(page: Uint8Array): Meta | null {
  const view = dataViewOf(page);
  if (!beginsAsBolt(page) || view.getUint32(META.version, true) !== BOLT_VERSION) return null;
  if (view.getBigUint64(META.checksum, true) !== metaChecksum(page)) return null;
  const [root, pageCount] = [numberAt(page, META.root), numberAt(page, META.pageCount)];
  return { root, pageCount, transaction: view.getBigUint64(META.transaction, true) };
}

export class BoltReader {
  private readonly file: BoltFile;
  private readonly pageBytes: number;
  private readonly meta: Meta;

  constructor(file: BoltFile) {
    this.file = file;
    if (file.bytes < 2 * PAGE_BYTES_MIN) throw file.damaged("it is too short for a database");
    const first = file.read(0, META.end);
    this.pageBytes = dataViewOf(first).getUint32(META.pageBytes, true);
    if (
      this.pageBytes < PAGE_BYTES_MIN ||
      this.pageBytes > Math.min(PAGE_BYTES_MAX, file.bytes / 2)
    )
      throw file.damaged(`its pages have the size ${this.pageBytes}`);
    // In a snapshot both are intact. Going by the older one would silently give an earlier state.
    const [one, other] = [metaIn(first), metaIn(file.read(this.pageBytes, META.end))];
    if (one === null || other === null) throw file.damaged("a meta page is invalid");
    this.meta = other.transaction > one.transaction ? other : one;
    if (this.meta.pageCount * this.pageBytes > file.bytes)
      throw file.damaged(`it lacks some of its ${this.meta.pageCount} pages`);
  }

  /** Returns the items of a top-level bucket in key order, or null if there is no such bucket. */
  bucket(name: string): Generator<FoundItem> | null {
    const wanted = utf8(name);
    const found = this.items(this.meta.root).find(({ key }) => equalBytes(key, wanted));
    if (found?.isBucket !== true) return null;
    const { value, valueAt } = found;
    if (value.length < HEADER_BYTES) throw this.file.damaged(`the bucket ${name} is cut short`);
    // A small bucket has no root page, and its only node follows its header.
    const inline = { bytes: value.subarray(HEADER_BYTES), at: valueAt + HEADER_BYTES };
    return this.items(numberAt(value, 0) || inline);
  }

  private *items(root: number | BoltNode): Generator<FoundItem> {
    const { damaged } = this.file;
    /** For each level, the nodes that are left, the next one last. */
    const levels: (number | BoltNode)[][] = [[root]];
    let leftBytes = this.file.bytes;
    let last: Uint8Array | null = null;
    while (levels.length > 0) {
      const next = levels.at(-1)?.pop();
      if (next === undefined) {
        levels.pop();
        continue;
      }
      const node = typeof next === "number" ? this.node(next) : next;
      leftBytes -= node.bytes.length;
      if (leftBytes < 0 || levels.length > DEPTH_MAX) throw damaged("its pages form no tree");
      const { flags, count } = this.headerOf(node);
      if (flags === PAGE_FLAGS.branch) {
        const childAt = (at: number): number =>
          numberAt(node.bytes, HEADER_BYTES * (count - at) + 8);
        levels.push(Array.from({ length: count }, (_, at) => childAt(at)));
        continue;
      }
      for (const item of this.leafItems(node, count)) {
        if (last !== null && compareBytes(last, item.key) >= 0)
          throw damaged(`the keys at byte ${node.at} are out of order`);
        last = item.key;
        yield item;
      }
    }
  }

  private node(id: number): BoltNode {
    const { file, pageBytes, meta } = this;
    if (id < 2 || id >= meta.pageCount) throw file.damaged(`it has no page ${id}`);
    const at = id * pageBytes;
    const first = file.read(at, pageBytes);
    const count = dataViewOf(first).getUint32(12, true) + 1;
    const isTooLong = id + count > meta.pageCount || count * pageBytes > NODE_BYTES_MAX;
    if (numberAt(first, 0) !== id || isTooLong) throw file.damaged(`page ${id} has a wrong header`);
    return { bytes: count === 1 ? first : file.read(at, count * pageBytes), at };
  }

  private headerOf({ bytes, at }: BoltNode): { readonly flags: number; readonly count: number } {
    if (bytes.length >= HEADER_BYTES) {
      const view = dataViewOf(bytes);
      const [flags, count] = [view.getUint16(8, true), view.getUint16(10, true)];
      const isNode = flags === PAGE_FLAGS.leaf || (flags === PAGE_FLAGS.branch && count > 0);
      if (isNode && HEADER_BYTES * (count + 1) <= bytes.length) return { flags, count };
    }
    throw this.file.damaged(`the node at byte ${at} has a wrong header`);
  }

  private *leafItems({ bytes, at }: BoltNode, count: number): Generator<FoundItem> {
    const view = dataViewOf(bytes);
    let usedTo = HEADER_BYTES * (count + 1);
    for (let element = HEADER_BYTES; element <= HEADER_BYTES * count; element += HEADER_BYTES) {
      const keyAt = element + view.getUint32(element + 4, true);
      const valueAt = keyAt + view.getUint32(element + 8, true);
      const end = valueAt + view.getUint32(element + 12, true);
      if (keyAt < usedTo || end > bytes.length)
        throw this.file.damaged(`an item of the node at byte ${at} is out of its place`);
      usedTo = end;
      yield {
        key: bytes.subarray(keyAt, valueAt),
        value: bytes.subarray(valueAt, end),
        valueAt: at + valueAt,
        isBucket: (view.getUint32(element, true) & BUCKET_FLAG) !== 0,
      };
    }
  }
}
