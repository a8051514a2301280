/**
 * The queue handler's cursors. They record how far it has read each queue file, and are committed
 * in the same transaction as the entries that they cover. They also map sizes of the order to each
 * storage node's sequence numbers, so that `dist` can tell storage nodes what is signed. The
 * fetcher reads cursors but never writes them.
 */
import { readU64be } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import type { LogId } from "../../base/ids.ts";
import { logKeys } from "../../store/keys.ts";
import { hashes, list, struct, text, u53 } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";

/** The limit on held entries, which a storage node listed but no node can serve. Every fetch asks for them again. */
export const UNSERVED_MAX = 1_024;
const STORAGE_COUNT_MAX = 64;

export type UnservedEntries = { readonly seqs: readonly number[]; readonly hashes: Uint8Array };
export type QueueCursor = {
  /** The ID of the storage node's numbering that `seq` and `held` refer to. */
  readonly born: string;
  readonly generation: number;
  /** The byte offset reached in the queue file. Earlier lines are sequenced, duplicates, or listed in `held`. */
  readonly offset: number;
  /** The sequence number after the last processed line. */
  readonly seq: number;
  readonly held: UnservedEntries;
};
/** A watermark: every entry that this storage node listed as `born` below `seq` has been sequenced. */
export type Watermark = { readonly storage: string; readonly born: string; readonly seq: number };

export const NO_UNSERVED: UnservedEntries = { seqs: [], hashes: new Uint8Array(0) };

const born = text(64);
const cursorRecord = record("queue cursor", {
  born,
  generation: u53,
  offset: u53,
  seq: u53,
  heldSeqs: list(u53, UNSERVED_MAX),
  heldHashes: hashes(UNSERVED_MAX),
});
const coveredRecord = record("covered", {
  storages: list(struct({ storage: text(32), born, seq: u53 }), STORAGE_COUNT_MAX),
});

export function readCursor(snap: Snapshot, log: LogId, storage: string): QueueCursor | null {
  const raw = snap.get("log", logKeys.cursor(log, storage));
  if (raw === undefined) return null;
  const { heldSeqs, heldHashes, ...rest } = cursorRecord.decode(raw);
  return { ...rest, held: { seqs: heldSeqs, hashes: heldHashes } };
}

/**
 * The cursor if it belongs to this file. Otherwise null, and the file is read from its first line.
 */
export const cursorForFile = (
  cursor: QueueCursor | null,
  file: { readonly born: string; readonly generation: number },
): QueueCursor | null =>
  cursor !== null && cursor.generation === file.generation && cursor.born === file.born
    ? cursor
    : null;

/**
 * The highest sequence number at which a queue file with this ID may start. A file that starts
 * later was written for a log that has since been replaced by an older one or another node's, so
 * the entries that it skips may not be in the order.
 */
export const firstSeqMax = (cursor: QueueCursor | null, born: string): number =>
  cursor?.born === born ? cursor.seq : 0;

export function putCursor(log: LogId, storage: string, { held, ...rest }: QueueCursor): Op {
  const value = cursorRecord.encode({ ...rest, heldSeqs: held.seqs, heldHashes: held.hashes });
  return { op: "put", key: logKeys.cursor(log, storage), value };
}

export const putWatermarks = (log: LogId, size: number, storages: readonly Watermark[]): Op => ({
  op: "put",
  key: logKeys.covered(log, size),
  value: coveredRecord.encode({ storages }),
});

/** Reads the storage nodes' watermarks for a log of `size`, from the last batch that ends at or below it. */
export function readWatermarks(snap: Snapshot, log: LogId, size: number): readonly Watermark[] {
  const found = watermarkRow(snap, log, size);
  return found === null ? [] : coveredRecord.decode(found.value).storages;
}

/** Deletes the watermark rows that precede the row for `signedSize`, since nothing can need them any more. */
export function dropWatermarks(snap: Snapshot, log: LogId, signedSize: number): Op[] {
  const found = watermarkRow(snap, log, signedSize);
  return found === null || found.size === 0
    ? []
    : [{ op: "delRange", key: logKeys.covered(log, 0), end: logKeys.covered(log, found.size) }];
}

function watermarkRow(
  snap: Snapshot,
  log: LogId,
  size: number,
): { size: number; value: Uint8Array } | null {
  for (const [key, value] of snap.range(
    "log",
    logKeys.covered(log, 0),
    logKeys.covered(log, size + 1),
    { reverse: true, limit: 1 },
  ))
    return { size: readU64be(key, key.length - 8) ?? 0, value };
  return null;
}
