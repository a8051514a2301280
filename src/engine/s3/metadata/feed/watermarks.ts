/**
 * A bucket's record of how far each watched copy into it has got (docs/design/watch.md). It outlasts a
 * restore of that copy's source, and so tells an object that was deleted here from one that never came.
 */
import { concatBytes, u64be } from "../../../base/bytes.ts";
import { list, struct, text, u53 } from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import type { S3Rows } from "../rows.ts";
import { type Bucket, prefixes, stampOf, versionOf } from "../schema.ts";
import { changeAt, GAP_EVENT, START_EVENT } from "./read.ts";
import type { Subscriber } from "./schema.ts";

/** A bucket forgets the copy that has been silent for longest. */
const WATERMARK_COUNT_MAX = 16;

/** The copy `copyId` has dealt with every change of its source whose stamp is below `stamp`. */
export const watermarkFields = { copyId: text(64), stamp: u53 };
type Watermark = { readonly copyId: string; readonly stamp: number };

export const watermarksRow = record("watermarks", {
  items: list(struct(watermarkFields), WATERMARK_COUNT_MAX),
});

export const watermarksKey = ({ id }: Bucket): Uint8Array =>
  concatBytes(prefixes.watermarks, u64be(id));

const watermarksOf = (rows: S3Rows, bucket: Bucket): readonly Watermark[] =>
  rows.get(watermarksKey(bucket), watermarksRow)?.items ?? [];

export const watermarkOf = (rows: S3Rows, bucket: Bucket, copyId: string): number =>
  watermarksOf(rows, bucket).find((each) => each.copyId === copyId)?.stamp ?? 0;

export function setWatermark(rows: S3Rows, bucket: Bucket, { copyId, stamp }: Watermark): void {
  const others = watermarksOf(rows, bucket).filter((each) => each.copyId !== copyId);
  const items = [{ copyId, stamp }, ...others].slice(0, WATERMARK_COUNT_MAX);
  rows.put(watermarksKey(bucket), watermarksRow.encode({ items }));
}

/**
 * The watermark that a subscriber's cursor stands for. It is null at a gap, and at a change from before a
 * restore, since the target may know of more than the backup did.
 */
export function watermarkAt(rows: S3Rows, { feed, cursor }: Subscriber): number | null {
  const next = changeAt(rows, feed, cursor);
  if (next === null) return stampOf(rows.version + 1, 0);
  const isGap = [START_EVENT, GAP_EVENT].includes(next.event);
  return isGap || versionOf(next.stamp) < rows.history() ? null : next.stamp;
}
