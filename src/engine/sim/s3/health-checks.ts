/**
 * The invariants that test, against the simulated disks, what the cluster says and does about lost members:
 *   S-margin  without any nodes or zone that health says may be lost, the files of every chunk give its data;
 *             and without one node more, those of some chunk do not
 *   S-healed  every chunk survives what its class promises, or as much as the working members allow
 *   S-undone  no chunk keeps files that complete no form, but for a code that waits for a member
 */

import type { NodeId } from "../../base/ids.ts";
import { zoneOf } from "../../base/zones.ts";
import { readMarginOf } from "../../health/coding.ts";
import { codingSummaryOf } from "../../s3/admin/coding.ts";
import { owedChunks } from "../../s3/metadata/chunk-table.ts";
import { codeName } from "../../s3/metadata/codes.ts";
import {
  formsOf,
  isComplete,
  isReadableFrom,
  isUnderReplicated,
  keptOn,
  type Layout,
  lossesSurvived,
  nodesOfForm,
  promisedLosses,
} from "../../s3/metadata/layout.ts";
import { type Chunk, COPY_COUNT, chunkName } from "../../s3/metadata/schema.ts";
import { countNeeding } from "../../s3/metadata/spread-counts.ts";
import { spreadsIn } from "../../s3/metadata/spreads.ts";
import { liveChunks } from "./checkers.ts";
import { choicesOf } from "./layout-checks.ts";
import type { S3Sim } from "./simulation.ts";

/** The listed files of a chunk that these nodes have intact on their disks. `S-decodes` checks their content. */
const intactOn = ({ checkers }: S3Sim, chunk: Chunk, nodes: readonly NodeId[]): Layout =>
  keptOn(chunk, (node) => nodes.includes(node) && checkers.isIntactOn(chunk, node));

export function checkMargin(sim: S3Sim): string | null {
  const { cluster } = sim;
  const host = cluster.nodeAt(cluster.newest());
  const rows = cluster.rowsAt(cluster.newest());
  if (host === null || rows === null) return null;
  const members = host.members();
  const serving = members.filter((id) => cluster.nodeAt(id) !== null);
  const spreads = spreadsIn(rows);
  const coding = codingSummaryOf(host.table, rows);
  const underReplicated = owedChunks(rows, Number.POSITIVE_INFINITY).length;
  const margin = readMarginOf({ members, serving }, { spreads, coding, underReplicated });
  const found = liveChunks(rows).map((chunk) => ({ chunk, files: intactOn(sim, chunk, serving) }));
  const lostWithout = (lost: readonly NodeId[]): Chunk | undefined =>
    found.find(({ files }) => !isReadableFrom(files, (node) => !lost.includes(node)))?.chunk;
  if (margin < 0) return lostWithout([]) ? null : "S-margin every chunk can be read at margin -1";
  const zones = Map.groupBy(serving, (id) => zoneOf(host.places(), id)).values();
  const serves = (node: string): boolean => serving.includes(node as NodeId);
  const spare = zones.filter((zone) => countNeeding(spreads, serves, zone) === 0);
  for (const lost of [...choicesOf(serving, margin), ...spare]) {
    const chunk = lostWithout(lost);
    if (chunk !== undefined)
      return `S-margin ${chunkName(chunk.id)} cannot be read without [${lost}], at margin ${margin}`;
  }
  // Two forms together may survive more than either, which the margin ignores.
  const isCapped =
    margin === COPY_COUNT - 1 || found.some(({ files }) => formsOf(files).length > 1);
  const isExact = isCapped || choicesOf(serving, margin + 1).some(lostWithout);
  return isExact ? null : `S-margin every chunk survives more than the margin ${margin}`;
}

/** `working` are the nodes that take copies. `holding` adds those that take none, but serve what they have. */
export function checkHealed(
  sim: S3Sim,
  working: readonly NodeId[],
  holding: readonly NodeId[] = working,
): string | null {
  for (const chunk of sim.checkers.chunks) {
    const survived = lossesSurvived(intactOn(sim, chunk, holding));
    if (survived < Math.min(promisedLosses(chunk), working.length - 1))
      return `S-healed ${chunkName(chunk.id)} survives ${survived} lost disks of [${holding}]`;
  }
  return null;
}

export function checkUndone(sim: S3Sim, working: readonly NodeId[]): string | null {
  for (const chunk of sim.checkers.chunks) {
    const kept = keptOn(chunk, (node) => working.includes(node));
    if (isUnderReplicated(kept, COPY_COUNT)) continue;
    const form = formsOf(chunk).find(
      (each) =>
        !isComplete(kept, each, COPY_COUNT) &&
        nodesOfForm(chunk, each).every((node) => working.includes(node)),
    );
    if (form !== undefined)
      return `S-undone ${chunkName(chunk.id)} keeps its unfinished ${codeName(form)}`;
  }
  return null;
}
