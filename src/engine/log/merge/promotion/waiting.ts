/**
 * Lets a secondary infer from its own stored entries whether the primary has entries to sign.
 */
import type { Snapshot } from "../../../base/effects.ts";
import type { MergeConfig } from "../config.ts";
import { findEntries } from "../find.ts";
import { receiptsAt } from "../storage/receipt.ts";
import { readCounters } from "../storage/state.ts";

const HASH_BYTES = 32;

/** Whether this node stores entries that await signing. It looks up the newest, since `settledSeq` may lag. */
export function hasUnsignedEntries(
  snap: Snapshot,
  config: MergeConfig,
  signedSize: number,
): boolean {
  const { nextSeq, settledSeq } = readCounters(snap, config);
  const newest = nextSeq > settledSeq ? receiptsAt(snap, config.log, nextSeq - 1) : null;
  if (newest === null) return false;
  const [index] = findEntries(snap, config, newest.row.hashes.slice(-HASH_BYTES)).indexes;
  return (index ?? signedSize) >= signedSize;
}
