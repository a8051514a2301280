/**
 * The queue handler's recovery at start. LMDB is authoritative, and `logorder` and `currentsize`
 * are completed from it. A file that is ahead of LMDB or contradicts it belongs to another
 * directory or log: that is MERGE_FILE_FOREIGN, and nothing is overwritten.
 */
import { equalBytes, toHex } from "../../../base/bytes.ts";
import type { FileChange, Snapshot } from "../../../base/effects.ts";
import { edgeRoot } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig } from "../config.ts";
import { type CurrentSize, currentSizeFile, readCurrentSize } from "../files.ts";
import { readEdge } from "../records.ts";
import {
  countOrderLines,
  ORDER_LINE_BYTES,
  orderFilePath,
  orderLines,
  readOrderLine,
} from "./order-file.ts";
import { QUEUE_BATCH_COUNT_MAX } from "./read.ts";
import type { QueueFailure } from "./state.ts";

/** Lines appended by one write while `logorder` is completed. */
const REBUILD_COUNT = QUEUE_BATCH_COUNT_MAX;
/**
 * One batch's append may be torn anywhere, so all of its lines may be invalid. The line before them
 * is checked too.
 */
const TORN_COUNT_MAX = QUEUE_BATCH_COUNT_MAX + 1;

/** The next write that a file needs. Recovery runs again once it is stored, until nothing is left to do. */
type FileRepair = { readonly file: () => FileChange; readonly why: string };

export type QueueRecovery =
  | { readonly kind: "ok"; readonly order: FileRepair | null; readonly current: FileRepair | null }
  | ({ readonly kind: "failed" } & QueueFailure);

const foreign = (detail: string): QueueRecovery => ({
  kind: "failed",
  code: "MERGE_FILE_FOREIGN",
  detail,
});

export function recoverFiles(snap: Snapshot, config: MergeConfig, timeMs: number): QueueRecovery {
  const edge = readEdge(snap, config.log);
  const reader = new LogReader(snap, config.log);
  const current = currentSizeAt(snap, config, timeMs);
  const found = readCurrentSize(snap, config);
  const wrong =
    found.kind === "foreign"
      ? foreign(found.why)
      : found.kind === "ok"
        ? wrongCurrentSize(found.value, current, reader, config)
        : null;
  if (wrong !== null) return wrong;
  const lines = goodLines(snap, config, edge.size, reader);
  if (typeof lines !== "number") return lines;
  const order =
    lines < edge.size || countOrderLines(snap, config).torn > 0
      ? {
          file: (): FileChange => orderAppend(config, reader, lines, edge.size),
          why: `logorder had ${lines} whole lines of ${edge.size}`,
        }
      : null;
  if (found.kind === "ok" && found.value.size === edge.size && found.value.epoch === config.epoch)
    return { kind: "ok", order, current: null };
  const why =
    found.kind === "ok"
      ? `currentsize was ${found.value.size} of epoch ${found.value.epoch}`
      : found.kind === "missing"
        ? `currentsize starts at ${edge.size}`
        : found.why;
  return { kind: "ok", order, current: { file: () => currentSizeFile(config, current), why } };
}

/** Computes what the `currentsize` file should contain for the log in this snapshot. */
export function currentSizeAt(snap: Snapshot, config: MergeConfig, timeMs: number): CurrentSize {
  const edge = readEdge(snap, config.log);
  const hash = edge.size === 0 ? null : new LogReader(snap, config.log).hashAt(edge.size - 1);
  return {
    epoch: config.epoch,
    size: edge.size,
    last: hash === null ? null : { index: edge.size - 1, hash },
    root: edgeRoot(edge),
    timeMs,
  };
}

function wrongCurrentSize(
  found: CurrentSize,
  ours: CurrentSize,
  reader: LogReader,
  config: MergeConfig,
): QueueRecovery | null {
  if (found.epoch > config.epoch)
    return {
      kind: "failed",
      code: "MERGE_FENCED",
      detail: `currentsize is of epoch ${found.epoch}, this primary's is ${config.epoch}`,
    };
  if (found.size > ours.size)
    return foreign(`currentsize says ${found.size}, the order has ${ours.size} entries`);
  const { last } = found;
  const mine = last === null ? null : reader.hashAt(last.index);
  if (last !== null && (mine === null || !equalBytes(mine, last.hash)))
    return foreign(
      `currentsize ends with ${toHex(last.hash)} at index ${last.index}, the order has ${mine === null ? "nothing" : toHex(mine)} there`,
    );
  if (found.size === ours.size && !equalBytes(found.root, ours.root))
    return foreign(
      `currentsize ${found.size} has root ${toHex(found.root)}, the order's is ${toHex(ours.root)}`,
    );
  return null;
}

/**
 * The number of good lines at the start of `logorder`, judged by the last readable one. Broken
 * lines after it count as torn.
 */
function goodLines(
  snap: Snapshot,
  config: MergeConfig,
  size: number,
  reader: LogReader,
): number | QueueRecovery {
  const { count } = countOrderLines(snap, config);
  if (count > size) return foreign(`logorder has ${count} lines, the order ${size} entries`);
  for (let lines = count; lines > Math.max(0, count - TORN_COUNT_MAX); lines--) {
    const hash = readOrderLine(snap, config, lines - 1);
    if (hash === null) continue;
    const mine = reader.hashAt(lines - 1);
    if (mine !== null && equalBytes(mine, hash)) return lines;
    return foreign(
      `logorder line ${lines - 1} has ${toHex(hash)}, the order ${mine === null ? "nothing" : toHex(mine)}`,
    );
  }
  return count > TORN_COUNT_MAX
    ? foreign(`the last ${TORN_COUNT_MAX} lines of logorder do not belong to this log`)
    : 0;
}

function orderAppend(
  config: MergeConfig,
  reader: LogReader,
  from: number,
  size: number,
): FileChange {
  const to = Math.min(size, from + REBUILD_COUNT);
  return {
    change: "append",
    file: orderFilePath(config),
    at: from * ORDER_LINE_BYTES,
    bytes: orderLines(from, reader.orderHashes(from, to)),
  };
}
