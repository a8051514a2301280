/**
 * The digest of a snapshot in steps (sync.md sections 2.6 and 4.5): both sides of a verification read their whole store, and
 * neither may stop its event loop for it. A scan is plain data beside a view; whoever opened the view closes it.
 */
import { readU32be } from "../base/bytes.ts";
import { digestRow, newDigestBuild } from "../store/digest.ts";
import { RowBlock } from "../store/row-block.ts";
import { mustBeAll } from "../store/steps.ts";
import type { StoreSnapshot } from "../store/types.ts";
import { SCAN_LIMITS, type Scan, type SyncConfig, type Turn } from "./state.ts";

/** So that no stranger can choose keys that end no run. */
export const seedOf = ({ cluster }: SyncConfig): number => readU32be(cluster, 0);

/** `isTree`: of a delta copy, whose every node is asked for; else the root is enough, and no store is too large for it. */
export const newScan = (config: SyncConfig, view: number, version: number, isTree = false): Scan => ({
  view,
  version,
  build: newDigestBuild(seedOf(config), isTree),
  at: new Uint8Array(0),
  rowCount: 0,
});

/** Small enough to stay in a processor's cache from the page to the digest. */
const block = new RowBlock();

/** The first key behind one step's rows; null where they are the last. Throws STORE_CORRUPT. */
export const keyAfterStep = (view: StoreSnapshot, from: Uint8Array): Uint8Array | null => view.fill(block, from, SCAN_LIMITS, () => {});

/** Reads on; true when the last row is digested. Throws STORE_CORRUPT. */
export function scanOn({ ports }: Turn, scan: Scan): boolean {
  const view = ports.views.read(scan.view);
  const next = view.fill(block, scan.at, SCAN_LIMITS, (key, bytes, storedAt) => digestRow(scan.build, key, bytes, storedAt));
  scan.rowCount += block.count;
  if (next === null) mustBeAll(view, scan.rowCount);
  else scan.at = next;
  return next === null;
}
