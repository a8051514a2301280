/**
 * Reads and writes the rows of the S3 service over a view of the replicated store. Reads see the
 * writes made through the same object. An object key may be as long as a store key, so a row key
 * can exceed the store's limit: such a row is kept under a hash of its first bytes, and a stub
 * holds its place in the key order. Callers never see the difference.
 */

import { compareBytes, concatBytes } from "../../base/bytes.ts";
import type { Op } from "../../base/effects.ts";
import { sha256 } from "../../base/sha256.ts";
import { type RowSpan, rowsUnder } from "../../paxos/services/large-read.ts";
import { logKindIn } from "../../paxos/services/log-kind.ts";
import { addToOverlay, emptyOverlay, overlayOps } from "../../paxos/services/overlay.ts";
import { restoredIn } from "../../paxos/services/restored.ts";
import { overlaid, type View } from "../../paxos/services/view.ts";
import { prefixEnd } from "../../store/keys.ts";
import { lastJumpOf } from "../../store/versions.ts";
import type { RecordCodec } from "../../wire/record.ts";
import { prefixes } from "./schema.ts";

/** A row as a sender has read it. `digest` is empty if the row was absent. */
export type RowGuard = { readonly key: Uint8Array; readonly digest: string };
export type S3Row = { readonly key: Uint8Array; readonly value: Uint8Array };

/** Row keys longer than this are split. Their placeholder key is one byte longer, so it collides with no row. */
export const KEY_SPLIT_BYTES = 960;
const ZERO = Uint8Array.of(0);
export const NO_VALUE = new Uint8Array(0);
/** A codec that passes a row's bytes through unchanged. */
export const RAW_CODEC: RecordCodec<Uint8Array> = { encode: (raw) => raw, decode: (raw) => raw };

const stubOf = (key: Uint8Array): Uint8Array => concatBytes(key.slice(0, KEY_SPLIT_BYTES), ZERO);

/** Returns the prefix under which the rows are stored whose long keys share this key's first `KEY_SPLIT_BYTES`. */
export function longKeyPrefix(key: Uint8Array): Uint8Array {
  return concatBytes(prefixes.tail, sha256(key.slice(0, KEY_SPLIT_BYTES)));
}

const storedKey = (key: Uint8Array): Uint8Array =>
  key.length <= KEY_SPLIT_BYTES ? key : concatBytes(longKeyPrefix(key), key.slice(KEY_SPLIT_BYTES));

/** Returns the key ranges of the store that a scan of these prefixes may read, including those of long keys. */
export const keyRangesFor = (...starts: readonly Uint8Array[]): RowSpan[] =>
  [...starts.map((start) => start.slice(0, KEY_SPLIT_BYTES)), prefixes.tail].map(rowsUnder);

/** The first key after this one. */
export const nextRowKey = (key: Uint8Array): Uint8Array => concatBytes(key, ZERO);

export class S3Rows {
  /** The Paxos version that is read, or being proposed. */
  readonly version: number;
  /** The size of the keys and values that were written. */
  writtenBytes = 0;
  /** The number of rows read so far, by lookups and scans. */
  readCount = 0;
  private readonly written = emptyOverlay();
  private readonly view: View;
  /** The placeholders of long keys whose last row may have been deleted. `ops` removes the empty ones. */
  private readonly doubtful = new Map<string, Uint8Array>();

  constructor(view: View, version: number) {
    this.version = version;
    this.view = overlaid(view, this.written);
  }

  /** These rows with some changes, which are never stored. A null value deletes its row. */
  drafted(changes: readonly { key: Uint8Array; now: Uint8Array | null }[]): S3Rows {
    const draft = new S3Rows(this.view, this.version);
    for (const { key, now } of changes)
      if (now === null) draft.delete(key);
      else draft.put(key, now);
    return draft;
  }

  has(key: Uint8Array): boolean {
    this.readCount++;
    return this.view.get(storedKey(key)) !== null;
  }

  /** Whether the cluster's log is a Rekor log, which takes no audit records. */
  isLogRekor(): boolean {
    return logKindIn(this.view).isRekor;
  }

  /** Whether the cluster is a trial restore, which takes part in no watched copy. */
  isTrial(): boolean {
    return restoredIn(this.view)?.isTrial === true;
  }

  /** A number for the cluster's history, which changes with each restore or recovery. It is 0 before the first. */
  history(): number {
    return lastJumpOf({ get: (key) => this.view.get(key)?.value });
  }

  /** The row as it is now, for a command that must not be committed once it has changed. */
  guardOf(key: Uint8Array): RowGuard {
    const raw = this.get(key, RAW_CODEC);
    return { key, digest: raw === null ? "" : sha256(raw).toHex() };
  }

  /** The version that last wrote the row. */
  writtenAt(key: Uint8Array): number | null {
    return this.view.get(storedKey(key))?.version ?? null;
  }

  get<T>(key: Uint8Array, codec: RecordCodec<T>): T | null {
    this.readCount++;
    const found = this.view.get(storedKey(key));
    return found === null ? null : codec.decode(found.value);
  }

  /** The rows whose key has this prefix, in order, beginning at `from` if that is later. */
  *scan(prefix: Uint8Array, from: Uint8Array = prefix): Generator<S3Row> {
    const [low, high] = [compareBytes(from, prefix) > 0 ? from : prefix, prefixEnd(prefix)];
    if (compareBytes(low, high) >= 0) return;
    const isLong = low.length > KEY_SPLIT_BYTES;
    const storedHigh = high.length > KEY_SPLIT_BYTES ? nextRowKey(stubOf(high)) : high;
    for (const row of this.view.range(isLong ? stubOf(low) : low, storedHigh)) {
      this.readCount++;
      if (row.key.length <= KEY_SPLIT_BYTES) yield row;
      else yield* this.longRows(row.key.slice(0, KEY_SPLIT_BYTES), low, high);
    }
  }

  first(prefix: Uint8Array, from?: Uint8Array): S3Row | null {
    for (const row of this.scan(prefix, from)) return row;
    return null;
  }

  /** Reads up to `count` rows, and stops early after the one with which the values reach `bytesMax`. */
  page(
    prefix: Uint8Array,
    from: Uint8Array,
    count: number,
    bytesMax = Number.POSITIVE_INFINITY,
  ): S3Row[] {
    const rows: S3Row[] = [];
    let bytes = 0;
    for (const row of this.scan(prefix, from)) {
      bytes += row.value.length;
      if (rows.push(row) === count || bytes >= bytesMax) break;
    }
    return rows;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    if (key.length > KEY_SPLIT_BYTES) this.write({ op: "put", key: stubOf(key), value: NO_VALUE });
    this.write({ op: "put", key: storedKey(key), value });
  }

  delete(key: Uint8Array): void {
    this.write({ op: "del", key: storedKey(key) });
    if (key.length > KEY_SPLIT_BYTES) this.doubtful.set(longKeyPrefix(key).toHex(), stubOf(key));
  }

  /** Returns the writes as operations, one per row. */
  ops(): Op[] {
    for (const stub of this.doubtful.values())
      if (this.first(longKeyPrefix(stub)) === null) this.write({ op: "del", key: stub });
    this.doubtful.clear();
    return overlayOps(this.written);
  }

  private write(op: Op): void {
    this.writtenBytes += op.key.length + (op.op === "put" ? op.value.length : 0);
    addToOverlay(this.written, this.version, [op]);
  }

  private *longRows(start: Uint8Array, low: Uint8Array, high: Uint8Array): Generator<S3Row> {
    const tails = longKeyPrefix(start);
    const from = compareBytes(low, start) > 0 ? storedKey(low) : tails;
    for (const { key: stored, value } of this.view.range(from, prefixEnd(tails))) {
      const key = concatBytes(start, stored.slice(tails.length));
      if (compareBytes(key, high) >= 0) return;
      yield { key, value };
    }
  }
}
