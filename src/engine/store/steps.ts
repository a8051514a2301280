/**
 * Reads many rows without blocking the event loop: in steps, with a pause that the caller supplies.
 * A step is limited in rows and bytes to a few milliseconds, since a lease lasts a second and a
 * vote must not wait for a scan.
 */

import { compareBytes } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { type OnRow, RowBlock } from "./row-block.ts";
import type { StoreSnapshot } from "./types.ts";

/** Values in stored form, which may be lent until the next one. */
export type StoredRows = Iterable<readonly [key: Uint8Array, stored: Uint8Array]>;

const STEP_ROWS = 512;
const STEP_BYTES = 1_024 * 1_024;

/** Hands each row to `take`; tells after every step how many there were so far, and in the end how many there are. */
export function* inSteps(
  rows: StoredRows,
  take: (key: Uint8Array, stored: Uint8Array) => void,
): Generator<number, number> {
  let count = 0;
  let stepBytes = 0;
  for (const [key, stored] of rows) {
    stepBytes += stored.length;
    take(key, stored);
    if (++count % STEP_ROWS > 0 && stepBytes < STEP_BYTES) continue;
    stepBytes = 0;
    yield count;
  }
  return count;
}

export type Bounds = {
  readonly from?: Uint8Array | undefined;
  readonly to?: Uint8Array | undefined;
};

const SCAN_LIMITS = { bytes: STEP_BYTES, keys: STEP_ROWS };
const FIRST_KEY = new Uint8Array(0);
/** Small enough to stay in a processor's cache from the page to who takes the rows. */
const block = new RowBlock();

/**
 * The same for all rows of `[from, to)` where nobody needs their values as objects: twice as quick. Throws STORE_CORRUPT, also
 * where a walk through the whole store finds fewer rows than the store counts.
 */
export function* scanInSteps(
  snapshot: StoreSnapshot,
  { from, to }: Bounds,
  take: OnRow,
): Generator<number, number> {
  let count = 0;
  for (let next: Uint8Array | null = from ?? FIRST_KEY; next !== null; ) {
    next = scanStep(snapshot, block, { from: next, to }, take);
    count += block.count;
    if (next !== null) yield count;
  }
  if (from === undefined && to === undefined) mustBeAll(snapshot, count);
  return count;
}

/** So many rows of `[from, to)` as make a step. The first key that is not in the block; null: none is left. */
export function scanStep(
  snapshot: StoreSnapshot,
  into: RowBlock,
  { from = FIRST_KEY, to }: Bounds,
  take: OnRow,
): Uint8Array | null {
  if (to !== undefined && compareBytes(from, to) >= 0) {
    into.clear(SCAN_LIMITS);
    return null;
  }
  const next = snapshot.fill(into, from, { ...SCAN_LIMITS, to }, take);
  return next === null || (to !== undefined && compareBytes(next, to) >= 0) ? null : next;
}

/** A damaged page may lose rows without a word: what lacks them is neither a copy nor to be copied. Throws STORE_CORRUPT. */
export function mustBeAll(snapshot: StoreSnapshot, rowCount: number): void {
  const wanted = snapshot.rowCount();
  if (rowCount !== wanted)
    throw new EngineError(
      "STORE_CORRUPT",
      `${snapshot.name}: ${rowCount} of ${wanted} rows are found`,
    );
}

/** All steps in one go. */
export function finish<T>(steps: Generator<unknown, T>): T {
  for (;;) {
    const { done, value } = steps.next();
    if (done === true) return value;
  }
}
