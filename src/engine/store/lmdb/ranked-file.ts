/**
 * Reads the databases of a data file that no process has open, without LMDB, which would write to
 * `lock.mdb` (docs/design/storage.md). Opening checks every leaf and notes how many rows it has. A
 * row is read when it is asked for. Never writes.
 */
import { utf8 } from "../../base/bytes.ts";
import { binarySearch } from "../../base/search.ts";
import type { RankedRows } from "../ranked.ts";
import { auditDataFile } from "./audit.ts";
import {
  dbRecordAt,
  isOverflowNode,
  LEAF,
  lmdbNodeKey,
  MAIN_DB_AT,
  metaCommitId,
  nodeOffset,
  PageFile,
  type TreeRoot,
  treeRootIn,
  u32,
} from "./pages.ts";
import { type CursorLevel, TreeCursor } from "./tree.ts";

/** Limit on the cached leaf pages of each database. */
const CACHED_LEAVES_MAX = 1_024;

/** Closes a file that was not disposed of, once none of its rows can be read any more. */
const unreachable = new FinalizationRegistry<PageFile>((file) => file.close());

export type RankedFile<Name extends string> = Disposable & {
  readonly databases: Readonly<Record<Name, RankedRows>>;
};

/** Opens a data file. `beforeRead` may throw if it has changed. Throws STORE_CORRUPT or STORE_TRUNCATED. */
export function openRankedFile<Name extends string>(
  path: string,
  names: readonly Name[],
  beforeRead: () => void,
): RankedFile<Name> {
  auditDataFile(path, names, "leaves");
  const file = new PageFile(path);
  const [first, second] = file.metas();
  const meta = metaCommitId(second) > metaCommitId(first) ? second : first;
  const table = new TreeCursor(file, path).use(treeRootIn(dbRecordAt(meta, MAIN_DB_AT)));
  const guard = (): void => beforeRead();
  unreachable.register(guard, file, file);
  const databases = {} as Record<Name, RankedRows>;
  for (const name of names) {
    table.seek(utf8(`${name}\0`));
    databases[name] = new FileRows(file, treeRootIn(table.value()), guard);
  }
  return { databases, [Symbol.dispose]: () => void (unreachable.unregister(file) && file.close()) };
}

function rowBytesOf(leaf: Uint8Array, count: number): number {
  let bytes = 0;
  for (let index = 0; index < count; index++) {
    const node = nodeOffset(leaf, index);
    bytes += lmdbNodeKey(leaf, node).length + u32(leaf, node);
  }
  return bytes;
}

class FileRows implements RankedRows {
  readonly count: number;
  private readonly file: PageFile;
  private readonly beforeRead: () => void;
  /** Each leaf's page number. `ranks` and `sums` hold the rows and bytes before each leaf, and then the totals. */
  private readonly pages: number[] = [];
  private readonly ranks: number[] = [0];
  private readonly sums: number[] = [0];
  private readonly cached = new Map<number, Uint8Array>();

  constructor(file: PageFile, root: TreeRoot, beforeRead: () => void) {
    this.file = file;
    this.beforeRead = beforeRead;
    const cursor = new TreeCursor(file, file.path, { readsAhead: true }).use(root);
    let rowCount = 0;
    let bytes = 0;
    for (const at of cursor.pages(() => {}, true)) {
      if (at < root.depth - 1) continue;
      const leaf = cursor.levels[at] as CursorLevel;
      rowCount += leaf.count;
      bytes += rowBytesOf(leaf.bytes, leaf.count);
      this.pages.push(leaf.page);
      this.ranks.push(rowCount);
      this.sums.push(bytes);
    }
    this.count = rowCount;
  }

  keyAt(rank: number): Uint8Array {
    const { leaf, index } = this.placeOf(rank);
    return lmdbNodeKey(leaf, nodeOffset(leaf, index)).slice();
  }

  storedAt(rank: number): Uint8Array {
    const { leaf, index } = this.placeOf(rank);
    const node = nodeOffset(leaf, index);
    if (isOverflowNode(leaf, node)) this.beforeRead();
    return this.file.valueOf(leaf, node).slice();
  }

  bytesBefore(rank: number): number {
    if (rank === this.count) return this.sums.at(-1) as number;
    const { leaf, index, at } = this.placeOf(rank);
    return (this.sums[at] as number) + rowBytesOf(leaf, index);
  }

  private placeOf(rank: number): { leaf: Uint8Array; index: number; at: number } {
    const at =
      binarySearch(1, this.pages.length, (page) => (this.ranks[page] as number) > rank) - 1;
    const leaf = this.cached.get(at) ?? this.readLeaf(at);
    return { leaf, index: rank - (this.ranks[at] as number), at };
  }

  private readLeaf(at: number): Uint8Array {
    const { file, cached } = this;
    const page = this.pages[at] as number;
    const leaf = new Uint8Array(file.pageBytes);
    this.beforeRead();
    file.read(leaf, page);
    file.nodeCountOf(leaf, page, LEAF);
    if (cached.size >= CACHED_LEAVES_MAX) cached.clear();
    cached.set(at, leaf);
    return leaf;
  }
}
