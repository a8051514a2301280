/**
 * The rows of an open journal: a tree, plus a list of later operations that no read has needed yet.
 * Nearly all journal rows are erased before they are read, and those never enter the tree. Hot
 * path. Writing to disk is in `node/store/journal.ts`.
 */
import { compareBytes, copyBytes, toHex } from "../base/bytes.ts";
import type { Op, WriteBatch } from "../base/effects.ts";
import { applyBatch } from "./memory.ts";
import type { ByteTree } from "./tree.ts";

export class JournalRows {
  private root: ByteTree;
  /** Operations not yet in the tree. They include no ranges, and those on one key are in order. */
  private unread: Op[] = [];

  constructor(root: ByteTree) {
    this.root = root;
  }

  /** Adds a batch to the journal's rows. Its bytes are kept, so the caller must not modify them. */
  add(batch: WriteBatch): void {
    for (const op of batch) {
      if (op.op === "delRange") this.erase(op);
      else this.unread.push(op);
    }
  }

  /** The number of operations that `tree` would have to apply. */
  get unreadCount(): number {
    return this.unread.length;
  }

  readonly tree = (): ByteTree => {
    this.root = applyBatch(this.root, this.unread.splice(0), 0);
    return this.root;
  };

  private erase(range: Extract<Op, { op: "delRange" }>): void {
    this.root = applyBatch(this.root, [range], 0);
    const left = this.unread.filter(
      ({ key }) => compareBytes(key, range.end) >= 0 || compareBytes(key, range.key) < 0,
    );
    // Keep only the newest operation on each key.
    this.unread = [...new Map(left.map((op) => [toHex(op.key), op])).values()];
  }
}

/** A deep copy of an operation, with `version` as its `wroteAt` if it has none. */
export function cloneOp(op: Op, version: number): Op {
  const key = copyBytes(op.key);
  if (op.op !== "put")
    return op.op === "del" ? { op: "del", key } : { op: "delRange", key, end: copyBytes(op.end) };
  const value = copyBytes(op.value);
  return op.wroteAt === undefined && version === 0
    ? { op: "put", key, value }
    : { op: "put", key, value, wroteAt: op.wroteAt ?? version };
}
