/**
 * Reads many rows without blocking the event loop: in steps, with a pause that the caller supplies.
 * A step is limited in rows and bytes to a few milliseconds, since a lease lasts a second and a
 * vote must not wait for a scan.
 */

import { compareBytes } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { type OnRow, RowBlock } from "./row-block.ts";
import type { StoreSnapshot } from "./types.ts";

/** Rows in stored form. A value may be borrowed until the next row. */
export type StoredRows = Iterable<readonly [key: Uint8Array, stored: Uint8Array]>;

const STEP_ROWS = 512;
const STEP_BYTES = 1_024 * 1_024;

/** Passes each row to `take`. Yields the count so far after every step, and returns the total. */
export function* visitInSteps(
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

export type KeyBounds = {
  readonly from?: Uint8Array | undefined;
  readonly to?: Uint8Array | undefined;
};

const SCAN_LIMITS = { bytes: STEP_BYTES, keys: STEP_ROWS };
const FIRST_KEY = new Uint8Array(0);
/** The scan's reused block, small enough to stay in the CPU cache while its rows are processed. */
const block = new RowBlock();

/**
 * Like `visitInSteps` for all rows of `[from, to)`, but without an object per value, which is twice as
 * fast. Throws STORE_CORRUPT, also if a full scan finds fewer rows than the store counts.
 */
export function* scanInSteps(
  snapshot: StoreSnapshot,
  { from, to }: KeyBounds,
  take: OnRow,
): Generator<number, number> {
  let count = 0;
  for (let next: Uint8Array | null = from ?? FIRST_KEY; next !== null;) {
    next = scanStep(snapshot, block, { from: next, to }, take);
    count += block.count;
    if (next !== null) yield count;
  }
  if (from === undefined && to === undefined) requireAllRows(snapshot, count);
  return count;
}

/**
 * Reads one step's rows of `[from, to)`. Returns the first key after the block, or null at the end.
 */
export function scanStep(
  snapshot: StoreSnapshot,
  into: RowBlock,
  { from = FIRST_KEY, to }: KeyBounds,
  take: OnRow,
): Uint8Array | null {
  if (to !== undefined && compareBytes(from, to) >= 0) {
    into.clear(SCAN_LIMITS);
    return null;
  }
  const next = snapshot.fill(into, from, { ...SCAN_LIMITS, to }, take);
  return next === null || (to !== undefined && compareBytes(next, to) >= 0) ? null : next;
}

/**
 * Throws STORE_CORRUPT unless a scan found every row. A damaged page can lose rows silently, and
 * such a store must not be copied or count as a copy.
 */
export function requireAllRows(snapshot: StoreSnapshot, rowCount: number): void {
  const wanted = snapshot.rowCount();
  if (rowCount !== wanted)
    throw new EngineError(
      "STORE_CORRUPT",
      `${snapshot.name}: ${rowCount} of ${wanted} rows are found`,
    );
}

/** Runs a generator to its end without pausing, and returns its result. */
export function runToCompletion<T>(steps: Generator<unknown, T>): T {
  for (;;) {
    const { done, value } = steps.next();
    if (done === true) return value;
  }
}
