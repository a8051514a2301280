/**
 * One bounded step of reading a store, for a scan or for a part of a digest tree. All steps share
 * one buffer.
 */
import { addDigestRow, type DigestBuild } from "../store/digest.ts";
import { RowBlock } from "../store/row-block.ts";
import type { StoreSnapshot } from "../store/types.ts";

/**
 * Rows read in one step while digesting a store. It takes about as long as a chunk, because votes
 * wait meanwhile.
 */
export const SCAN_LIMITS = { bytes: 1_024 * 1_024, keys: 1_024 };

/** The shared buffer, small enough to stay in the CPU cache between reading and digesting. */
const block = new RowBlock();

/** The first key after one step's rows, or null if they are the last. Throws STORE_CORRUPT. */
export const keyAfterStep = (view: StoreSnapshot, from: Uint8Array): Uint8Array | null =>
  view.fill(block, from, SCAN_LIMITS, () => {});

/**
 * Digests one step's rows below `to`. Returns the first key not digested, or null. Throws
 * STORE_CORRUPT.
 */
export const digestStep = (
  view: StoreSnapshot,
  { build, at }: { readonly build: DigestBuild; readonly at: Uint8Array },
  to?: Uint8Array,
): Uint8Array | null =>
  view.fill(block, at, { ...SCAN_LIMITS, to }, (key, bytes, storedAt) =>
    addDigestRow(build, key, bytes, storedAt),
  );

/** How many rows the last step read. */
export const stepRowCount = (): number => block.count;
