/**
 * `copy.read`: serves pieces of this node's copy of the log to a member that repairs or fetches its
 * own (docs/design/log.md). The reader proves every piece against a root, so none is trusted.
 * Read-only.
 */
import type { Snapshot } from "../../../base/effects.ts";
import { HASH_BYTES, type LogId } from "../../../base/ids.ts";
import { logKeys } from "../../../store/keys.ts";
import { bytes, fixed, list, u53 } from "../../../wire/codec.ts";
import {
  type Answer,
  BUNDLE_BYTES_MAX,
  LIST_COUNT_MAX,
  type RequestOf,
  refused,
} from "../../../wire/messages.ts";
import { record } from "../../../wire/record.ts";
import { LogReader } from "../../format/reader.ts";
import { TILE_WIDTH } from "../../format/tile.ts";
import type { MergeConfig, TreeHead } from "../config.ts";
import { type CopySizes, headRecord, mergeRows } from "../records.ts";

/** The kinds of data that a `copy.read` request can ask for, as values of its field `what`. */
export const PIECE_KIND = {
  /** Leaf hashes `[from, to)`. */
  order: 0,
  /** Entries from `from`, as many below `to` as are stored and fit in one answer. */
  entries: 1,
  /** Hashes `[from, to)` of a tile level, within one tile. */
  tile: 2,
  /** The first published checkpoints with sizes in `[from, to)`. */
  heads: 3,
  /** How far the copy is verified, and its newest checkpoint. A damaged copy refuses this. */
  summary: 4,
} as const;

const HEAD_COUNT_MAX = 256;
const HEAD_BYTES_MAX = 65 * 1_024;
const NO_BYTES = new Uint8Array(0);

const headsRecord = record("heads", { heads: list(bytes(HEAD_BYTES_MAX), HEAD_COUNT_MAX) });
const summaryRecord = record("copy summary", {
  size: u53,
  root: fixed(HASH_BYTES),
  published: bytes(HEAD_BYTES_MAX),
});

export type CopySummary = {
  readonly size: number;
  readonly root: Uint8Array;
  readonly published: TreeHead | null;
};

export const decodeHeads = (raw: Uint8Array): TreeHead[] =>
  headsRecord.decode(raw).heads.map((head) => headRecord.decode(head));

export function decodeSummary(raw: Uint8Array): CopySummary {
  const { size, root, published } = summaryRecord.decode(raw);
  return { size, root, published: published.length === 0 ? null : headRecord.decode(published) };
}

/** Answers a `copy.read` request from the local log. Fails with LOG_RANGE or STORE_CORRUPT if it lacks the data. */
export function readCopyPiece(
  { log, self }: MergeConfig,
  sizes: CopySizes,
  { what, level, from, to }: RequestOf<"copy.read">,
  snap: Snapshot,
): Answer {
  const found = (bytes: Uint8Array): Answer => ({ kind: "copy.piece", bytes });
  if (what === PIECE_KIND.summary) return found(summary(snap, log, sizes));
  if (what === PIECE_KIND.heads) return found(heads(snap, log, from, to));
  const limit = what === PIECE_KIND.entries ? sizes.storedSize : sizes.orderSize;
  if (from >= Math.min(to, limit) || (what !== PIECE_KIND.entries && to > limit))
    return refused("LOG_RANGE", `[${from}, ${to}): ${self} has ${limit}`, { size: limit });
  const reader = new LogReader(snap, log);
  if (what === PIECE_KIND.order)
    return found(reader.orderHashes(from, Math.min(to, from + LIST_COUNT_MAX)));
  if (what === PIECE_KIND.entries)
    return found(reader.entries(from, Math.min(to, limit), BUNDLE_BYTES_MAX).bundle);
  if (what !== PIECE_KIND.tile) return refused("LOG_RANGE", `no piece of kind ${what}`);
  const n = Math.floor(from / TILE_WIDTH);
  const tile = reader.tile(level, n, to - n * TILE_WIDTH);
  return found(tile.subarray((from - n * TILE_WIDTH) * HASH_BYTES));
}

function summary(snap: Snapshot, log: LogId, sizes: CopySizes): Uint8Array {
  const published = mergeRows.published(snap, log);
  return summaryRecord.encode({
    size: sizes.verifiedSize,
    root: sizes.verifiedRoot,
    published: published === null ? NO_BYTES : headRecord.encode(published),
  });
}

function heads(snap: Snapshot, log: LogId, from: number, to: number): Uint8Array {
  const found: Uint8Array[] = [];
  let total = 0;
  const range = snap.range("log", logKeys.head(log, from), logKeys.head(log, to), {
    limit: HEAD_COUNT_MAX,
  });
  for (const [, head] of range) {
    total += head.length;
    if (total > BUNDLE_BYTES_MAX) break;
    found.push(head);
  }
  return headsRecord.encode({ heads: found });
}
