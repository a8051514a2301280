/**
 * Digests a snapshot in steps. Both sides of a verification read their whole store, and neither may
 * block its event loop. A scan is plain data that refers to a view, which its opener closes.
 */
import { readU32be } from "../base/bytes.ts";
import { DIGEST_TOP_ONLY, newDigestBuild } from "../store/digest.ts";
import { requireAllRows } from "../store/steps.ts";
import { digestStep, stepRowCount } from "./scan-step.ts";
import type { DigestScan, StepContext, SyncConfig } from "./state.ts";

/** The digest tree's hash seed. It comes from the cluster ID, so outsiders cannot craft keys that make a huge leaf. */
export const digestSeed = ({ cluster }: SyncConfig): number => readU32be(cluster, 0);

/**
 * Starts a scan. `lowest` is the lowest tree level that a delta copy keeps. The default keeps only the
 * top, which works for a store of any size.
 */
export const newScan = (
  config: SyncConfig,
  view: number,
  version: number,
  lowest = DIGEST_TOP_ONLY,
): DigestScan => ({
  view,
  version,
  build: newDigestBuild(digestSeed(config), lowest),
  at: new Uint8Array(0),
  rowCount: 0,
});

/** Digests one step's rows. Returns true after the last row. Throws STORE_CORRUPT. */
export function advanceScan({ deps }: StepContext, scan: DigestScan): boolean {
  const view = deps.views.read(scan.view);
  const next = digestStep(view, scan);
  scan.rowCount += stepRowCount();
  if (next === null) requireAllRows(view, scan.rowCount);
  else scan.at = next;
  return next === null;
}
