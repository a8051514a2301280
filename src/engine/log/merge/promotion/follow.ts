/**
 * What a node changes in its log to follow a new primary (docs/design/promotion.md). It drops every
 * entry that the old primary ordered but never signed, since the new one may order them otherwise,
 * and forgets the old primary's bookkeeping. Storage nodes still hold those entries. Only computes
 * the changes: the host stops the node's merge, applies them and starts it again.
 */
import { equalBytes } from "../../../base/bytes.ts";
import type { Op, Snapshot } from "../../../base/effects.ts";
import type { LogId } from "../../../base/ids.ts";
import { type LogTerm, termRecord } from "../../../paxos/services/register.ts";
import { AFTER_ALL_NAMES, logKeys, replicatedKeys, termKey } from "../../../store/keys.ts";
import { truncateLogOps } from "../../format/append.ts";
import { startRebuildOps } from "../../format/hash-index.ts";
import { rebuiltCount } from "../../format/hash-rebuild.ts";
import { edgeRoot } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig } from "../config.ts";
import { type EpochFence, mergeRows, putEdge, readEdge } from "../records.ts";

/** The first and last of the primaries' terms that began after this node's epoch. */
export type MissedTerms = { readonly first: LogTerm; readonly last: LogTerm };

export type FollowPlan = {
  /** One atomic batch, to be written after the hand-over files are removed. */
  readonly batch: readonly Op[];
  readonly keptCount: number;
  readonly droppedCount: number;
};

/** Matches the merge files that depend on the order of entries, which `sth` and `latch` do not. */
export const ORDER_FILE_PATTERN = /^(?:currentsize|logorder|position\..+|queue\..+)$/;

/** The epoch and the primary that this node's log follows. */
export const currentFence = (snap: Snapshot, { log, epoch, primary }: MergeConfig): EpochFence =>
  mergeRows.fence(snap, log) ?? { epoch, primary, pairs: [] };

/** Reads the first and last primary terms after `epoch` from the replicated store, or null if there are none. */
export function termsAfter(snap: Snapshot, log: LogId, epoch: number): MissedTerms | null {
  const row = replicatedKeys.register(log);
  const [from, to] = [termKey(row, epoch + 1), termKey(row, Number.MAX_SAFE_INTEGER)];
  const [first, last] = [false, true].flatMap((reverse) =>
    [...snap.range("replicated", from, to, { limit: 1, reverse })].map(([, raw]) =>
      termRecord.decode(raw),
    ),
  );
  return first === undefined || last === undefined ? null : { first, last };
}

/** Plans the truncation and resets with which this node follows a new primary. Throws if the log's end is damaged. */
export function planFollow(snap: Snapshot, config: MergeConfig, missed: MissedTerms): FollowPlan {
  const { log, self } = config;
  const copy = mergeRows.copy(snap, log);
  const end = Math.max(readEdge(snap, log).size, copy.orderSize);
  const heldSize =
    currentFence(snap, config).primary === self ? readEdge(snap, log).size : copy.verifiedSize;
  const size = keptSize(snap, log, heldSize, missed.first);
  const edge = new LogReader(snap, log).edgeAt(size);
  const { epoch, primary } = missed.last;
  const sizes = {
    orderSize: size,
    storedSize: size,
    verifiedSize: size,
    verifiedRoot: edgeRoot(edge),
  };
  const batch: Op[] = [
    ...truncateLogOps(snap, log, size, end),
    putEdge(log, edge),
    // The index skips dropped entries, but an unfinished rebuild may be beyond the new end.
    ...(rebuiltCount(snap, { log, space: "i" }) === null ? [] : startRebuildOps(snap, log, "i")),
    primary === self ? { op: "del", key: logKeys.copy(log) } : mergeRows.putCopy(log, sizes),
    ...forgetOps(log),
    mergeRows.delStage(log),
    { op: "del", key: logKeys.gate(log) },
    mergeRows.putFence(log, { epoch, primary, pairs: [] }),
  ];
  return { batch, keptCount: size, droppedCount: end - size };
}

/**
 * The size to truncate the log to. Entries from this node's epoch count only up to the head with
 * which the next term began: later terms may have signed others in place of the rest.
 */
function keptSize(snap: Snapshot, log: LogId, heldSize: number, { size, root }: LogTerm): number {
  const heads = [mergeRows.published(snap, log), mergeRows.cosigned(snap, log)];
  // A copy that was rebuilt meanwhile already has a later head.
  const provenSize = Math.min(heldSize, Math.max(...heads.map((head) => head?.size ?? 0)));
  if (heldSize < size) return heldSize;
  const isSame = equalBytes(new LogReader(snap, log).rootAt(size), root);
  return isSame ? Math.max(size, provenSize) : provenSize;
}

/** Deletes the queue cursors and watermarks, so that a primary refetches every unsigned entry on the storage nodes. */
const forgetOps = (log: LogId): Op[] => [
  { op: "delRange", key: logKeys.cursor(log, ""), end: logKeys.cursor(log, AFTER_ALL_NAMES) },
  {
    op: "delRange",
    key: logKeys.covered(log, 0),
    end: logKeys.covered(log, Number.MAX_SAFE_INTEGER),
  },
];
