/**
 * Digests a snapshot in steps. Both sides of a verification read their whole store, and neither may
 * block its event loop. A scan is plain data that refers to a view, which its opener closes.
 */
import { readU32be } from "../base/bytes.ts";
import { digestRow, newDigestBuild, TOP_ONLY } from "../store/digest.ts";
import { RowBlock } from "../store/row-block.ts";
import { mustBeAll } from "../store/steps.ts";
import type { StoreSnapshot } from "../store/types.ts";
import { SCAN_LIMITS, type Scan, type SyncConfig, type Turn } from "./state.ts";

/**
 * The tree's hash seed comes from the cluster ID, so that outsiders cannot choose keys that never
 * end a run.
 */
export const seedOf = ({ cluster }: SyncConfig): number => readU32be(cluster, 0);

/**
 * `lowest` is the lowest level to keep, for a delta copy. By default only the top is kept, which
 * works for a store of any size.
 */
export const newScan = (
  config: SyncConfig,
  view: number,
  version: number,
  lowest = TOP_ONLY,
): Scan => ({
  view,
  version,
  build: newDigestBuild(seedOf(config), lowest),
  at: new Uint8Array(0),
  rowCount: 0,
});

/** Small enough to stay in the CPU cache between reading a page and digesting it. */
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
  { build, at }: Pick<Scan, "build" | "at">,
  to?: Uint8Array,
): Uint8Array | null =>
  view.fill(block, at, { ...SCAN_LIMITS, to }, (key, bytes, storedAt) =>
    digestRow(build, key, bytes, storedAt),
  );

/** Reads on; true when the last row is digested. Throws STORE_CORRUPT. */
export function scanOn({ ports }: Turn, scan: Scan): boolean {
  const view = ports.views.read(scan.view);
  const next = digestStep(view, scan);
  scan.rowCount += block.count;
  if (next === null) mustBeAll(view, scan.rowCount);
  else scan.at = next;
  return next === null;
}
