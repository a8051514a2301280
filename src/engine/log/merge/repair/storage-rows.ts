/**
 * Repairs the storage role's rows (docs/design/log.md). No other node has them, so each is
 * recomputed from this node's other rows. No sequence number changes, and no unsigned entry is
 * dropped.
 */
import { readU64be } from "../../../base/bytes.ts";
import type { Op, Snapshot } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import { logKeys } from "../../../store/keys.ts";
import { bundleOffsets, LENGTH_BYTES } from "../../format/entry.ts";
import { leafHashesAt } from "../../format/merkle.ts";
import type { MergeConfig } from "../config.ts";
import { decodeReceipts, putReceipts, receiptCount, receiptsAt } from "../storage/receipt.ts";
import { encodeCounters, readCounters } from "../storage/state.ts";

/** An upper bound on every index, size and sequence number. */
export const ROW_NUMBER_LIMIT = 2 ** 48;

type NumberedRow = { readonly number: number; readonly value: Uint8Array };

function endRow(
  snap: Snapshot,
  keyOf: (n: number) => Uint8Array,
  reverse: boolean,
): NumberedRow | null {
  for (const [key, value] of snap.range("log", keyOf(0), keyOf(ROW_NUMBER_LIMIT), {
    reverse,
    limit: 1,
  }))
    return { number: readU64be(key, key.length - 8) ?? 0, value };
  return null;
}

/** The row with the highest number among those that `keyOf` names. */
export const lastRow = (snap: Snapshot, keyOf: (n: number) => Uint8Array): NumberedRow | null =>
  endRow(snap, keyOf, true);

/** Whether all entries of the stored batch that starts at `firstSeq` are known to be signed. */
export function isBatchSigned(snap: Snapshot, config: MergeConfig, firstSeq: number): boolean {
  const batch = receiptsAt(snap, config.log, firstSeq);
  const endSeq = batch === null ? 0 : batch.firstSeq + receiptCount(batch.row);
  return endSeq <= readCounters(snap, config).settledSeq;
}

/**
 * Recomputes a receipt row from its entries, without its signature: adding one of them again gets a
 * new receipt. If the entries were signed and dropped long ago, so is the row.
 */
export function repairReceiptOps(
  snap: Snapshot,
  config: MergeConfig,
  key: Uint8Array,
  timeMs: number,
): Op[] {
  const { log } = config;
  const firstSeq = readU64be(key, key.length - 8) ?? ROW_NUMBER_LIMIT;
  const bundle = snap.get("log", logKeys.pending(log, firstSeq));
  if (bundle === undefined) {
    // Damage to a key can make its row seem old. The first row that is still listed is then missing.
    const { forgottenSeq, nextSeq } = readCounters(snap, config);
    const isListIntact = forgottenSeq === nextSeq || receiptsAt(snap, log, forgottenSeq) !== null;
    if (firstSeq < forgottenSeq && isListIntact) return [{ op: "del", key }];
    throw new EngineError(
      "STORE_CORRUPT",
      `the receipts from sequence number ${firstSeq} and their entries are both lost`,
    );
  }
  return [unsignedReceipts(config, firstSeq, bundle, timeMs)];
}

/** Builds an unsigned receipt row that lists a pending row's entries. */
export function unsignedReceipts(
  { log, promiseMs }: MergeConfig,
  firstSeq: number,
  bundle: Uint8Array,
  timeMs: number,
): Op {
  const offsets = bundleOffsets(bundle);
  const lengths = new Uint8Array((offsets.length - 1) * LENGTH_BYTES);
  for (const [i, at] of offsets.subarray(0, -1).entries())
    lengths.set(bundle.subarray(at, at + LENGTH_BYTES), i * LENGTH_BYTES);
  const hashes = leafHashesAt(bundle, offsets);
  const note = new Uint8Array(0);
  return putReceipts(log, firstSeq, { timeMs, promiseMs, hashes, lengths, note });
}

/**
 * Recomputes the counters. The disk gets a new ID and all its entries count as unsigned, so the
 * primary lists them again and reports which are signed.
 */
export function repairCounterOps(snap: Snapshot, { log, boot }: MergeConfig): Op[] {
  const last = lastRow(snap, (seq) => logKeys.receipt(log, seq));
  const nextSeq = last === null ? 0 : last.number + receiptCount(decodeReceipts(last.value));
  const firstSeq = endRow(snap, (seq) => logKeys.pending(log, seq), false)?.number ?? nextSeq;
  const value = encodeCounters({
    born: boot ?? "",
    nextSeq,
    settledSeq: firstSeq,
    forgottenSeq: firstSeq,
    confirmedSeq: firstSeq,
  });
  return [{ op: "put", key: logKeys.storage(log), value }];
}
