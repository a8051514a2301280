/**
 * Builds a node's `log` database from a capture (docs/design/capture.md). Each token becomes a stand-in
 * entry, so copies agree and differ where the real ones did.
 */
import { type ImageFile, type ImageSettings, withoutPrivateKeys } from "../assembly/image.ts";
import { equalBytes, joinBytes } from "../base/bytes.ts";
import type { Op, Snapshot } from "../base/effects.ts";
import type { Hash } from "../base/ids.ts";
import { growTreeOps, putEntriesOps, putLeafHashOps } from "../log/format/append.ts";
import { LENGTH_BYTES } from "../log/format/entry.ts";
import { indexInsertOps } from "../log/format/hash-index.ts";
import { EMPTY_EDGE, leafHashes, type MerkleEdge } from "../log/format/merkle.ts";
import { LogReader } from "../log/format/reader.ts";
import type { MergeConfig } from "../log/merge/config.ts";
import { mergeFilePath } from "../log/merge/files.ts";
import { ORDER_LINE_BYTES, orderFilePath, orderLines } from "../log/merge/queue/order-file.ts";
import { putEdge } from "../log/merge/records.ts";
import { keyTagOf } from "../log/merge/repair/scrub.ts";
import { receiptHashes, receiptRows } from "../log/merge/storage/receipt.ts";
import { readCounters } from "../log/merge/storage/state.ts";
import { logKeys } from "../store/keys.ts";
import { applyBatch, treeSnapshot } from "../store/memory.ts";
import { type ByteTree, emptyTree } from "../store/tree.ts";
import { batchForRecords, type CapturedRow, type RecordOf, TOKEN_BYTES } from "./format.ts";
import { gcPeriodically } from "./garbage.ts";
import {
  asMergeSnapshot,
  type HashRewriter,
  rehashedFiles,
  rehashedRows,
  resizeItems,
  STAND_IN_BYTES,
} from "./log-rows.ts";
import { generatedFile, imageFileOf } from "./stand-in-files.ts";

const STRIDE = LENGTH_BYTES + STAND_IN_BYTES;
const STEP_COUNT = 16_384;

function standInBundle(tokens: Uint8Array): Uint8Array {
  const digits = tokens.toHex();
  const bundle = new Uint8Array((tokens.length / TOKEN_BYTES) * STRIDE);
  for (let at = 0, from = 0; at < bundle.length; at += STRIDE) {
    bundle[at + 1] = STAND_IN_BYTES;
    for (let digit = 0; digit < STAND_IN_BYTES; digit++)
      bundle[at + LENGTH_BYTES + digit] = digits.charCodeAt(from++);
  }
  return bundle;
}

/** Builds a bundle of placeholder log entries from masked leaf hashes. */
const bundleFor = (hidden: Uint8Array): Uint8Array =>
  standInBundle(resizeItems(hidden, 32, TOKEN_BYTES));
export const standInLeaves = (hidden: Uint8Array): Uint8Array => leafHashes(bundleFor(hidden));

/** Estimates an operation's heap garbage. A row of receipts is copied several times. */
const garbageOf = (op: Op): number => (op.op === "put" ? 8 * op.value.length : 0);

const snapshotOf = (tree: ByteTree, fileRead?: Snapshot["fileRead"]): Snapshot =>
  asMergeSnapshot(treeSnapshot(tree, "capture"), fileRead);

/** A log's rows after some multiple of `STEP_COUNT` entries. `tokens` are the last batch's masked entries. */
export type BuiltLogPrefix = {
  readonly tokens: Uint8Array;
  readonly tree: ByteTree;
  readonly edge: MerkleEdge;
};

export class StandInLog {
  readonly treeSize: number;
  private readonly config: MergeConfig;
  private tree = emptyTree;
  private edge = EMPTY_EDGE;

  /** `shared` caches the prefixes of the previous node's log, so that equal logs take memory only once. */
  constructor(
    merge: ImageSettings["merge"],
    order: readonly Uint8Array[],
    { treeSize, storedSize }: Omit<RecordOf<"log">, "kind">,
    shared: BuiltLogPrefix[],
  ) {
    this.treeSize = treeSize;
    this.config = withoutPrivateKeys(merge);
    const all = joinBytes(order);
    for (let step = 0; step * STEP_COUNT * TOKEN_BYTES < all.length; step++) {
      const from = step * STEP_COUNT;
      const tokens = all.slice(from * TOKEN_BYTES, (from + STEP_COUNT) * TOKEN_BYTES);
      const isWhole = from + STEP_COUNT <= treeSize;
      const known = isWhole ? shared[step] : undefined;
      if (known !== undefined && equalBytes(known.tokens, tokens)) {
        this.tree = known.tree;
        this.edge = known.edge;
        continue;
      }
      this.append(from, standInBundle(tokens), storedSize);
      gcPeriodically();
      if (isWhole) shared.splice(step, shared.length, { tokens, tree: this.tree, edge: this.edge });
    }
  }

  /** The root hash at this size, or null if the tree is smaller. */
  rootAt(size: number): Hash | null {
    return size > this.treeSize ? null : this.reader().rootAt(size);
  }

  /** Adds the merge's captured rows, with placeholder hashes, and returns the complete `log` database. */
  withRows(rows: readonly CapturedRow[], hashes: HashRewriter): ByteTree {
    const { log } = this.config;
    const puts = rows.map(({ key, value }): Op => ({ op: "put", key, value }));
    const hidden = snapshotOf(applyBatch(emptyTree, puts, 0));
    for (const group of batchForRecords(rehashedRows(hidden, this.config, hashes, 0), garbageOf)) {
      this.apply(group);
      gcPeriodically();
    }
    for (const { key, value: tokens } of rows)
      if (keyTagOf(key) === "w") this.apply([{ op: "put", key, value: standInBundle(tokens) }]);
    const { forgottenSeq, nextSeq } = readCounters(hidden, this.config);
    for (const { firstSeq, row } of receiptRows(hidden, log, 0, nextSeq)) {
      const key = logKeys.pending(log, firstSeq);
      if (hidden.get("log", key) !== undefined)
        this.apply([{ op: "put", key, value: bundleFor(row.hashes) }]);
    }
    for (let from = forgottenSeq; from < nextSeq; from += STEP_COUNT) {
      const snap = snapshotOf(this.tree);
      const leaves = receiptHashes(snap, log, from, Math.min(nextSeq, from + STEP_COUNT));
      this.apply(indexInsertOps(snap, log, "j", leaves, from));
      gcPeriodically();
    }
    return this.tree;
  }

  /** Yields the merge's state files by path. A later record of a file replaces an earlier one. */
  *files(
    records: readonly RecordOf<"file">[],
    hashes: HashRewriter,
  ): Generator<[string, ImageFile]> {
    const { config, treeSize } = this;
    const contentOf = (file: string) =>
      records.findLast(({ path }) => path === file)?.content ?? null;
    for (const each of rehashedFiles(snapshotOf(emptyTree, contentOf), config, hashes))
      if (each.change === "replace") yield [each.file, imageFileOf(each.bytes)];
    if (contentOf(mergeFilePath(config, "currentsize")) === null) return;
    const linesAt = (step: number): Uint8Array => {
      const from = step * STEP_COUNT;
      return orderLines(
        from,
        this.reader().orderHashes(from, Math.min(treeSize, from + STEP_COUNT)),
      );
    };
    const stride = STEP_COUNT * ORDER_LINE_BYTES;
    yield [orderFilePath(config), generatedFile(treeSize * ORDER_LINE_BYTES, stride, linesAt)];
  }

  private append(from: number, bundle: Uint8Array, storedSize: number): void {
    const { log } = this.config;
    const snap = snapshotOf(this.tree);
    const hashes = leafHashes(bundle);
    this.apply(putLeafHashOps(snap, log, from, hashes));
    if (from < storedSize)
      this.apply(putEntriesOps(snap, log, from, bundle.subarray(0, (storedSize - from) * STRIDE)));
    if (from >= this.treeSize) return;
    const folded = hashes.subarray(0, (this.treeSize - from) * 32);
    const { ops, edge } = growTreeOps(snap, log, this.edge, folded);
    this.edge = edge;
    this.apply([...ops, putEdge(log, edge), ...indexInsertOps(snap, log, "i", folded, from)]);
  }

  private reader(): LogReader {
    return new LogReader(snapshotOf(this.tree), this.config.log);
  }

  private apply(ops: readonly Op[]): void {
    this.tree = applyBatch(this.tree, ops, 0);
  }
}
