/**
 * The fields that the S3 commands of simulated clients share, and what those need to know of a bucket.
 */

import type { S3Rows } from "../../s3/metadata/rows.ts";
import { keyParts, prefixes } from "../../s3/metadata/schema.ts";
import type { S3Node } from "../../s3/service/node.ts";
import { BUCKET, bucketOf } from "./cluster.ts";

export const NO_ATTRIBUTES = {
  isReduced: false,
  headers: [],
  tags: [],
  checksum: null,
  acl: null,
  encryption: null,
  source: null,
  inline: null,
  shards: [],
  digests: null,
  retention: null,
  isHeld: null,
  agreedMs: null,
} as const;
export const EMPTY_OBJECT = {
  ...NO_ATTRIBUTES,
  etag: "",
  conditions: null,
  chunk: null,
  ifMatch: null,
  ifNoneMatch: null,
} as const;

export const bucketsIn = (rows: S3Rows): string[] =>
  Array.from(rows.scan(prefixes.bucket), ({ key }) => keyParts.name(key));

export function bucketRef(
  { deps }: S3Node,
  bucket = BUCKET,
): { by: string; bucket: string; bucketId: number } {
  return { by: "", bucket, bucketId: deps.read((rows) => bucketOf(rows, bucket)).id };
}
