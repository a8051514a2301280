/**
 * Rows that never change and are read by their position, and a persistent tree (`tree.ts`) over
 * them. The tree reads a row only when it is reached, and an update copies only the path to its row,
 * so a database of any size can lie under a tree in memory.
 */
import { type ByteTree, type TreeNode, type TreeRow, treeIterate } from "./tree.ts";

/** Rows addressed by their rank in key order. Callers must not modify the returned bytes. */
export type RankedRows = {
  readonly count: number;
  keyAt(rank: number): Uint8Array;
  /** A row's value in stored form (`value.ts`), unchecked. */
  storedAt(rank: number): Uint8Array;
  /** Bytes of the keys and stored values of the rows before this one. `rank` may be `count`. */
  bytesBefore(rank: number): number;
};

/** The smallest subtree that is cached. Smaller ones are rebuilt on each visit, so a scan retains few nodes. */
const KEPT_COUNT_MIN = 64;

/** Wraps an array of rows, sorted by key and with values in stored form, for access by rank. */
export function rankedRowsOf(rows: readonly TreeRow[]): RankedRows {
  const sums = new Float64Array(rows.length + 1);
  for (const [at, [key, stored]] of rows.entries())
    sums[at + 1] = (sums[at] as number) + key.length + stored.length;
  return {
    count: rows.length,
    keyAt: (rank) => (rows[rank] as TreeRow)[0],
    storedAt: (rank) => (rows[rank] as TreeRow)[1],
    bytesBefore: (rank) => sums[rank] as number,
  };
}

export const rankedRowsOfTree = (tree: ByteTree): RankedRows =>
  rankedRowsOf([...treeIterate(tree)]);

export const lazyTreeOver = (rows: RankedRows, from = 0, to = rows.count): ByteTree =>
  from < to ? new RankedNode(rows, from, to) : null;

/** A lazy tree node for the rows `[from, to)`, with the middle row as its root. */
class RankedNode implements TreeNode {
  readonly count: number;
  private readonly rows: RankedRows;
  private readonly from: number;
  private readonly rank: number;
  private keptKey: Uint8Array | null = null;
  private keptLeft: ByteTree = null;
  private keptRight: ByteTree = null;

  constructor(rows: RankedRows, from: number, to: number) {
    this.rows = rows;
    this.from = from;
    this.count = to - from;
    this.rank = from + Math.floor(this.count / 2);
  }

  get key(): Uint8Array {
    this.keptKey ??= this.rows.keyAt(this.rank);
    return this.keptKey;
  }

  get value(): Uint8Array {
    return this.rows.storedAt(this.rank);
  }

  get left(): ByteTree {
    const left = this.keptLeft ?? lazyTreeOver(this.rows, this.from, this.rank);
    if (this.count >= KEPT_COUNT_MIN) this.keptLeft = left;
    return left;
  }

  get right(): ByteTree {
    const right = this.keptRight ?? lazyTreeOver(this.rows, this.rank + 1, this.from + this.count);
    if (this.count >= KEPT_COUNT_MIN) this.keptRight = right;
    return right;
  }

  get bytes(): number {
    return this.rows.bytesBefore(this.from + this.count) - this.rows.bytesBefore(this.from);
  }
}
