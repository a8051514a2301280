/**
 * What lets two buckets copy to each other (docs/design/watch.md). A copy's writes name the places that
 * they came through, and a bucket tells which of its objects have not yet gone to the other one.
 */
import type { S3Rows } from "../metadata/rows.ts";
import type { Bucket, ObjectVersion } from "../metadata/schema.ts";
import { feedOf, GAP_EVENT, START_EVENT, subscribersIn } from "./read.ts";
import { changeRow, feedKeys, PLACE_COUNT_MAX } from "./schema.ts";

/** The header of a copy's writes, which holds a `CopyMark`. An object keeps it, but passes it to no copy. */
export const MARK_HEADER = "x-cairn-copy";
/** The header in which a copy's reads name its source bucket. The other three answer it. */
export const PEER_HEADER = "x-cairn-peer";
export const BUCKET_HEADER = "x-cairn-bucket";
export const WRITTEN_HEADER = "x-cairn-written-ms";
export const UNSENT_HEADER = "x-cairn-unsent";
const MARK = new RegExp(`^\\d{1,15}( [\\da-f]{12}){1,${PLACE_COUNT_MAX}}$`);

/** When an object was first written, and the places that it has come through since. */
export type CopyMark = { readonly writtenMs: number; readonly via: readonly string[] };

export const markText = ({ writtenMs, via }: CopyMark): string =>
  [writtenMs, ...via.slice(-PLACE_COUNT_MAX)].join(" ");

export function parseMark(text: unknown): CopyMark | null {
  if (typeof text !== "string" || !MARK.test(text)) return null;
  const [writtenMs, ...via] = text.split(" ");
  return { writtenMs: Number(writtenMs), via };
}

export const markOf = ({ headers }: Pick<ObjectVersion, "headers">): CopyMark | null =>
  parseMark(headers.find(({ name }) => name === MARK_HEADER)?.value);

/** A text that distinguishes a bucket from those of other clusters, whatever its name and address. */
export const identityOf = ({ id, createdMs }: Bucket): string => `${id}-${createdMs}`;

/** Whether a copy of this bucket to the bucket `peer` has yet to deal with this version. */
export function isUnsent(
  rows: S3Rows,
  bucket: Bucket,
  peer: string,
  key: string,
  version: ObjectVersion,
): boolean {
  return subscribersIn(rows, bucket.id, ["subscription"]).some(({ copy, cursor }) => {
    if (copy?.target !== peer || !key.startsWith(copy.prefix)) return false;
    const next = rows.get(feedKeys.change(bucket.id, cursor), changeRow);
    if (next === null) return cursor < (feedOf(rows, bucket.id)?.first ?? 0);
    return [START_EVENT, GAP_EVENT].includes(next.event) || next.stamp <= version.stamp;
  });
}
