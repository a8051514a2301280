/**
 * The queue of garbage (docs/design/s3.md). A command that frees or moves chunks leaves a row that
 * names them. Each member reads the rows in order and reports how far it has come, and the rows that
 * all members have read are erased. A row is only a hint: the collector decides by the chunk's own row.
 */
import type { NodeId } from "../../base/ids.ts";
import type { CommandOf } from "./commands.ts";
import type { S3Rows } from "./rows.ts";
import { keyParts, prefixes, rowKeys, stampRow, versionOf } from "./schema.ts";

/** How many Paxos versions the garbage queue is kept for a lagging member, which must then sweep its disks. */
export const GC_QUEUE_LAG_MAX = 10_000_000;
/** The limits on the rows that one command erases. */
const ERASED_COUNT_MAX = 500;
const ERASED_BYTES_MAX = 1_024 * 1_024;

export const gcCursorOf = (rows: S3Rows, node: NodeId): number =>
  rows.get(rowKeys.collected(node), stampRow)?.stamp ?? 0;

export const gcQueueStart = (rows: S3Rows): number =>
  rows.get(rowKeys.erased(), stampRow)?.stamp ?? 0;

/** Returns the positions of the oldest garbage queue rows that all members have read, or that have expired. */
export function erasableStamps(
  rows: S3Rows,
  members: readonly NodeId[],
  countMax: number,
): number[] {
  const marks = members.map((node) => gcCursorOf(rows, node));
  const [slowest, fastest] = [Math.min(...marks), Math.max(...marks)];
  const isOld = (stamp: number): boolean => versionOf(stamp) < rows.version - GC_QUEUE_LAG_MAX;
  return rows
    .page(prefixes.garbage, prefixes.garbage, countMax, ERASED_BYTES_MAX)
    .map(({ key }) => keyParts.number(key))
    .filter((stamp) => stamp < fastest && (stamp < slowest || isOld(stamp)));
}

export function advanceGcCursor(
  rows: S3Rows,
  members: readonly NodeId[],
  { node, below }: CommandOf<"collected">,
): void {
  if (below > gcCursorOf(rows, node))
    rows.put(rowKeys.collected(node), stampRow.encode({ stamp: below }));
  const stamps = erasableStamps(rows, members, ERASED_COUNT_MAX);
  for (const stamp of stamps) rows.delete(rowKeys.garbage(stamp));
  const last = stamps.at(-1);
  if (last !== undefined) rows.put(rowKeys.erased(), stampRow.encode({ stamp: last + 1 }));
}
