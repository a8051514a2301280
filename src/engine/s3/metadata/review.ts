/**
 * Walks the rows after the wanted form of chunks may have changed, and marks those that need a
 * conversion. The leader's node sends `review` commands, each of which goes a bounded step further. A walk
 * over a bucket follows a change of its class, and one over all chunks a change of the codes or zones.
 */

import { utf8 } from "../../base/bytes.ts";
import { sha256 } from "../../base/sha256.ts";
import { hasZones, zoneOf } from "../../base/zones.ts";
import { type ChunkTable, chunkAt, codingIn, layoutRulesIn } from "./chunk-table.ts";
import { codeName } from "./codes.ts";
import { codesOfClass, type LayoutRules } from "./layout.ts";
import { manifestRow } from "./manifest.ts";
import { NO_VALUE, nextRowKey, type S3Row, type S3Rows } from "./rows.ts";
import {
  type ChunkId,
  type ClassChange,
  chunkReviewRow,
  chunkRow,
  classChangeRow,
  codingRow,
  keyParts,
  type ObjectVersion,
  objectRow,
  prefixes,
  rowKeys,
} from "./schema.ts";
import { advanceSpreadWalk, isSpreadWalkDue } from "./spreads.ts";

/** The most chunks and versions that one command looks at. */
const REVIEWED_COUNT_MAX = 256;
/** A command ends early once it has written this much. */
const REVIEWED_BYTES_MAX = 256 * 1_024;

/** A digest of all that decides which chunks need a conversion. */
function basisOf(rules: LayoutRules): string {
  const { places, staying } = rules;
  const codes = [false, true].map((isReduced) => codesOfClass(rules, isReduced).map(codeName));
  const zones = hasZones(places) ? staying.map((node) => [node, zoneOf(places, node)]) : [];
  return sha256(utf8(JSON.stringify([codes, zones]))).toHex();
}

/**
 * Allows shards, when the rows reach the format that has them. Only a cluster without a bucket codes its
 * standard class unasked, so an upgrade converts nothing.
 */
export function beginCoding(rows: S3Rows, blockBytes: number): void {
  if (codingIn(rows) !== null) return;
  const isStandardCoded = rows.first(prefixes.bucket) === null;
  rows.put(rowKeys.coding(), codingRow.encode({ blockBytes, isStandardCoded }));
  markReviewed(rows, layoutRulesIn(rows));
}

/** The row which says that the marks of all chunks are right under these rules. */
export const reviewedRow = (rules: LayoutRules): Uint8Array =>
  chunkReviewRow.encode({ basis: basisOf(rules), from: null });

export function markReviewed(rows: S3Rows, rules: LayoutRules): void {
  rows.put(rowKeys.chunkReview(), reviewedRow(rules));
}

/** Begins to give a class to the versions that a bucket has had before `stamp`. */
export function beginClassChange(
  rows: S3Rows,
  bucket: number,
  { isReduced, stamp }: Pick<ClassChange, "isReduced" | "stamp">,
): void {
  const change = { isReduced, stamp, from: NO_VALUE, partial: null, hasChanged: false };
  rows.put(rowKeys.classChange(bucket), classChangeRow.encode(change));
}

/** The key at which the walk over all chunks goes on, or null if none is due. */
function chunkReviewStart(rows: S3Rows, rules: LayoutRules): Uint8Array | null {
  const review = rows.get(rowKeys.chunkReview(), chunkReviewRow);
  return review?.basis === basisOf(rules) ? review.from : prefixes.chunk;
}

/** Whether some chunks may need a conversion and have no mark yet. */
export const isReviewDue = (rows: S3Rows): boolean =>
  codingIn(rows) !== null &&
  (rows.first(prefixes.classChange) !== null ||
    chunkReviewStart(rows, layoutRulesIn(rows)) !== null);

export function advanceReview(rows: S3Rows, chunks: ChunkTable): void {
  if (chunks.rules.coding === null) return;
  const from = chunkReviewStart(rows, chunks.rules);
  const classChange = rows.first(prefixes.classChange);
  if (isSpreadWalkDue(rows)) advanceSpreadWalk(rows);
  else if (from !== null) reviewChunks(rows, chunks, from);
  else if (classChange !== null) advanceClassChange(rows, chunks, classChange);
}

function reviewChunks(rows: S3Rows, chunks: ChunkTable, start: Uint8Array): void {
  const page = rows.page(prefixes.chunk, start, REVIEWED_COUNT_MAX);
  for (const { key, value } of page) {
    const chunk = { id: keyParts.chunk(key), ...chunkRow.decode(value) };
    chunks.put(chunk, chunk);
  }
  const last = page[REVIEWED_COUNT_MAX - 1];
  const from = last === undefined ? null : nextRowKey(last.key);
  rows.put(rowKeys.chunkReview(), chunkReviewRow.encode({ basis: basisOf(chunks.rules), from }));
}

/**
 * Gives the next versions of a bucket their class. A version can move behind the walk, when a delete makes
 * it current again, so the walk is repeated until it changes nothing.
 */
function advanceClassChange(rows: S3Rows, chunks: ChunkTable, { key, value }: S3Row): void {
  const bucket = keyParts.number(key);
  const change = { ...classChangeRow.decode(value) };
  const writtenBefore = rows.writtenBytes;
  const hasChanged = (): boolean => change.hasChanged || rows.writtenBytes > writtenBefore;
  for (let left = REVIEWED_COUNT_MAX; left > 0 && rows.writtenBytes < REVIEWED_BYTES_MAX; left--) {
    const row =
      rows.first(rowKeys.current(bucket, ""), change.from) ??
      rows.first(rowKeys.olderFrom(bucket, ""), change.from);
    if (row === null) {
      if (hasChanged()) beginClassChange(rows, bucket, change);
      else rows.delete(key);
      return;
    }
    const version = objectRow.decode(row.value);
    const first = change.partial?.stamp === version.stamp ? change.partial.doneCount : 0;
    const isOld = version.stamp < change.stamp && !version.isMarker;
    const { doneCount, isDone } = isOld
      ? reclassify(rows, chunks, { key: row.key, version }, change.isReduced, first, first + left)
      : { doneCount: first, isDone: true };
    left -= doneCount - first;
    change.from = isDone ? nextRowKey(row.key) : row.key;
    change.partial = isDone ? null : { stamp: version.stamp, doneCount };
  }
  rows.put(key, classChangeRow.encode({ ...change, hasChanged: hasChanged() }));
}

/**
 * Gives a class to a version and to its chunks `[from, to)`. No standard version ever has a reduced chunk.
 * So a version becomes reduced before its chunks, and standard after them, and a shared chunk is never weakened.
 */
function reclassify(
  rows: S3Rows,
  chunks: ChunkTable,
  { key, version }: { readonly key: Uint8Array; readonly version: ObjectVersion },
  isReduced: boolean,
  from: number,
  to: number,
): { readonly doneCount: number; readonly isDone: boolean } {
  const { manifest } = version;
  const parts = manifest === null ? null : rows.get(rowKeys.manifest(manifest), manifestRow)?.parts;
  const count = parts?.length ?? 1;
  const doneCount = Math.min(to, count);
  const isShared = (id: ChunkId): boolean =>
    rows.has(rowKeys.chunkShares(id)) ||
    (manifest !== null && rows.has(rowKeys.manifestShares(manifest)));
  for (let at = from; at < doneCount; at++) {
    const id = parts?.chunkAt(at) ?? version.chunk;
    const chunk = id === null ? null : chunkAt(rows, id);
    if (chunk === null || chunk.isReduced === isReduced) continue;
    if (!isReduced || !isShared(chunk.id)) chunks.put({ ...chunk, isReduced }, chunk);
  }
  const isDone = doneCount === count;
  if (version.isReduced !== isReduced && (isReduced || isDone))
    rows.put(key, objectRow.encode({ ...version, isReduced }));
  return { doneCount, isDone };
}
