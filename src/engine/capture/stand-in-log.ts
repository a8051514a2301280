/**
 * Builds a node's `log` database from a capture (docs/design/capture.md). Each token becomes a stand-in
 * entry, so copies agree and differ where the real ones did.
 */
import type { ImageSettings } from "../assembly/image.ts";
import { joinBytes, readU64be } from "../base/bytes.ts";
import type { Op, Snapshot } from "../base/effects.ts";
import type { Hash } from "../base/ids.ts";
import { entryOps, orderOps, tileOps } from "../log/format/append.ts";
import { LENGTH_BYTES } from "../log/format/entry.ts";
import { insertOps } from "../log/format/hash-index.ts";
import { EMPTY_EDGE, leafHashes } from "../log/format/merkle.ts";
import { LogReader } from "../log/format/reader.ts";
import type { MergeConfig } from "../log/merge/config.ts";
import { putEdge } from "../log/merge/records.ts";
import { NUMBER_END } from "../log/merge/repair/storage-rows.ts";
import { decodeReceipts } from "../log/merge/storage/receipt.ts";
import { logKeys } from "../store/keys.ts";
import { applyBatch, treeSnapshot } from "../store/memory.ts";
import { emptyTree, type Tree } from "../store/tree.ts";
import { type CapturedRow, type RecordOf, TOKEN_BYTES } from "./format.ts";
import {
  ENTRY_BYTES,
  type Hashes,
  rehashedFiles,
  rehashedRows,
  resized,
  snapshotOver,
  withoutSeeds,
} from "./log-rows.ts";

const STRIDE = LENGTH_BYTES + ENTRY_BYTES;
const STEP_COUNT = 16_384;

function standInBundle(tokens: Uint8Array): Uint8Array {
  const digits = tokens.toHex();
  const bundle = new Uint8Array((tokens.length / TOKEN_BYTES) * STRIDE);
  for (let at = 0, from = 0; at < bundle.length; at += STRIDE) {
    bundle[at + 1] = ENTRY_BYTES;
    for (let digit = 0; digit < ENTRY_BYTES; digit++)
      bundle[at + LENGTH_BYTES + digit] = digits.charCodeAt(from++);
  }
  return bundle;
}

/** `hidden` has a token in the place of each hash. */
const bundleFor = (hidden: Uint8Array): Uint8Array =>
  standInBundle(resized(hidden, 32, TOKEN_BYTES));
export const standInLeaves = (hidden: Uint8Array): Uint8Array => leafHashes(bundleFor(hidden));

const snapshotOf = (tree: Tree, fileRead?: Snapshot["fileRead"]): Snapshot =>
  snapshotOver(treeSnapshot(tree, "capture"), fileRead);

export class StandInLog {
  readonly treeSize: number;
  private readonly config: MergeConfig;
  private tree = emptyTree;

  constructor(
    merge: ImageSettings["merge"],
    order: readonly Uint8Array[],
    { treeSize, storedSize }: Omit<RecordOf<"log">, "kind">,
  ) {
    this.treeSize = treeSize;
    this.config = withoutSeeds(merge);
    const { log } = merge;
    const tokens = joinBytes(order);
    let edge = EMPTY_EDGE;
    for (let from = 0; from * TOKEN_BYTES < tokens.length; from += STEP_COUNT) {
      const snap = snapshotOf(this.tree);
      const bundle = standInBundle(
        tokens.subarray(from * TOKEN_BYTES, (from + STEP_COUNT) * TOKEN_BYTES),
      );
      const hashes = leafHashes(bundle);
      this.apply(orderOps(snap, log, from, hashes));
      if (from < storedSize)
        this.apply(entryOps(snap, log, from, bundle.subarray(0, (storedSize - from) * STRIDE)));
      if (from >= treeSize) continue;
      const folded = hashes.subarray(0, (treeSize - from) * 32);
      const tiles = tileOps(snap, log, edge, folded);
      edge = tiles.edge;
      this.apply([...tiles.ops, putEdge(log, edge), ...insertOps(snap, log, "i", folded, from)]);
    }
  }

  /** Null beyond its tree. */
  rootAt(size: number): Hash | null {
    if (size > this.treeSize) return null;
    return new LogReader(snapshotOf(this.tree), this.config.log).rootAt(size);
  }

  /** The whole database, with these rows of the merge. */
  withRows(rows: readonly CapturedRow[], hashes: Hashes): Tree {
    const { log } = this.config;
    const puts = rows.map(({ key, value }): Op => ({ op: "put", key, value }));
    const hidden = snapshotOf(applyBatch(emptyTree, puts, 0));
    this.apply([...rehashedRows(hidden, this.config, hashes, 0)]);
    const receipts = hidden.range("log", logKeys.receipt(log, 0), logKeys.receipt(log, NUMBER_END));
    for (const [receiptKey, value] of receipts) {
      const firstSeq = readU64be(receiptKey, receiptKey.length - 8) ?? 0;
      const bundle = bundleFor(decodeReceipts(value).hashes);
      const key = logKeys.pending(log, firstSeq);
      if (hidden.get("log", key) !== undefined) this.apply([{ op: "put", key, value: bundle }]);
      this.apply(insertOps(snapshotOf(this.tree), log, "j", leafHashes(bundle), firstSeq));
    }
    return this.tree;
  }

  /** The hand-over files by path. A later record of a file replaces an earlier one. */
  files(records: readonly RecordOf<"file">[], hashes: Hashes): [string, Uint8Array][] {
    const contentOf = (file: string) =>
      records.findLast(({ path }) => path === file)?.content ?? null;
    return [...rehashedFiles(snapshotOf(emptyTree, contentOf), this.config, hashes)].flatMap(
      (each): [string, Uint8Array][] =>
        each.change === "replace" ? [[each.file, each.bytes]] : [],
    );
  }

  private apply(ops: readonly Op[]): void {
    this.tree = applyBatch(this.tree, ops, 0);
  }
}
