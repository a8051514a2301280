/**
 * The in-memory store: the store contract on a persistent tree. A commit builds a new root and
 * swaps it in. A snapshot is a root, so it is free to take and keep. Values have the same stored
 * form as in LMDB, checksum included. The simulator keeps its own roots and calls `applyBatch` and
 * `treeSnapshot` directly.
 */
import type { CopiedRows, WriteBatch } from "../base/effects.ts";
import { invariant, unreachable } from "../base/invariant.ts";
import { checkBatch, copiedOps } from "./batch.ts";
import { StoredSnapshot } from "./stored-snapshot.ts";
import {
  type ByteTree,
  emptyTree,
  treeBytes,
  treeCount,
  treeDel,
  treeDelRange,
  treeGet,
  treeIterate,
  treePut,
} from "./tree.ts";
import type { RangeOptions, Store, StoreSnapshot, StoreStat } from "./types.ts";
import { encodeStored } from "./value.ts";

/** The tree after one batch, operations in list order. Keys are kept as given; values are copied into their stored form. */
export function applyBatch(tree: ByteTree, batch: WriteBatch, wroteAt: number): ByteTree {
  let next = tree;
  for (const op of batch) {
    switch (op.op) {
      case "put":
        next = treePut(next, op.key, encodeStored(op.key, op.value, op.wroteAt ?? wroteAt));
        break;
      case "del":
        next = treeDel(next, op.key);
        break;
      case "delRange":
        next = treeDelRange(next, op.key, op.end);
        break;
      default:
        unreachable(op);
    }
  }
  return next;
}

/** The store statistics of an in-memory tree, as if it were a file with no free space. */
export function treeStat(tree: ByteTree): Pick<StoreStat, "keyCount" | "liveBytes" | "fileBytes"> {
  const liveBytes = treeBytes(tree);
  return { keyCount: treeCount(tree), liveBytes, fileBytes: liveBytes };
}

/** A store snapshot over an in-memory tree. `onClose` is called once. */
export function treeSnapshot(tree: ByteTree, name: string, onClose?: () => void): StoreSnapshot {
  return new TreeSnapshot(tree, name, onClose);
}

class TreeSnapshot extends StoredSnapshot {
  private readonly tree: ByteTree;
  constructor(tree: ByteTree, name: string, onClose: (() => void) | undefined) {
    super(name, onClose);
    this.tree = tree;
  }
  override rowCount(): number {
    return treeCount(this.tree);
  }
  protected override find(key: Uint8Array): Uint8Array | undefined {
    return treeGet(this.tree, key);
  }
  protected override *rows(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Generator<readonly [Uint8Array, Uint8Array]> {
    for (const [key, stored] of treeIterate(this.tree, from, to, options))
      yield [key.slice(), stored];
  }
}

export interface MemoryStore extends Store {
  /** The state after the last commit. It can be kept and reopened later. */
  root(): ByteTree;
}

/**
 * `beforeCommit` may throw to simulate a disk error. The commit is then rejected and leaves
 * nothing.
 */
export type MemoryOptions = {
  readonly name?: string;
  readonly root?: ByteTree;
  readonly beforeCommit?: (batch: WriteBatch) => void;
};

export function openMemoryStore(options: MemoryOptions = {}): MemoryStore {
  const name = options.name ?? "memory";
  let root = options.root ?? emptyTree;
  let openCount = 0;
  let closed = false;
  return {
    name,
    root: () => root,
    async commit(batch: WriteBatch, wroteAt = 0, copied: CopiedRows = []): Promise<void> {
      invariant(!closed, `${name} is open`);
      checkBatch(batch);
      options.beforeCommit?.(batch);
      root = applyBatch(root, [...copiedOps(copied), ...batch].map(ownKey), wroteAt);
    },
    snapshot(): StoreSnapshot {
      invariant(!closed, `${name} is open`);
      openCount++;
      return treeSnapshot(root, name, () => openCount--);
    },
    stat: (): StoreStat => ({
      keyCount: treeCount(root),
      fileBytes: 0,
      liveBytes: treeBytes(root),
      openSnapshotCount: openCount,
    }),
    async close(): Promise<void> {
      closed = true;
    },
  };
}

/** Copies the key, because the tree keeps it and the caller may reuse its buffer. */
const ownKey = (op: WriteBatch[number]): WriteBatch[number] =>
  op.op === "put" ? { ...op, key: op.key.slice() } : op;
