/**
 * The admin routes behind `cairn s3 du` and `cairn s3 bucket quota`. Each request does a bounded amount
 * of counting, and the command asks again until the count is complete.
 */

import { fromHex, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { readBarrier } from "../chunks/deps.ts";
import type { S3Command } from "../metadata/commands.ts";
import { nextRowKey, type S3Rows } from "../metadata/rows.ts";
import {
  type Bucket,
  keyParts,
  OBJECT_KEY_BYTES_MAX,
  prefixes,
  rowKeys,
  type Usage,
} from "../metadata/schema.ts";
import { countNextRows, INITIAL_USAGE, usageOf, usedBytesOf } from "../metadata/usage.ts";
import { isBucketName } from "../protocol/request.ts";
import type { S3Node } from "../service/node.ts";
import { findBucket } from "./call.ts";

const BUCKETS_PAGE = 1_000;
const COUNTING_MS = 1_000;

type Query<Name> = { get(name: Name): string | null };
/** The bucket usage that one request counted. `next` is the cursor for the next request, or null at the end. */
export type UsagePage = Omit<Usage, "countedTo"> & { readonly next: string | null };
type QuotaRequest = {
  readonly bucket: string;
  readonly quotaBytes: number | null;
  /** The quota that the edit began from. */
  readonly ifQuotaBytes?: number | null | undefined;
};
type QuotaAnswer = { readonly isSet: boolean; readonly usedBytes: number };

export function bucketNamed(rows: S3Rows, name: string | undefined): Bucket {
  const bucket = name === undefined ? null : findBucket(rows, name);
  if (bucket === null) throw new EngineError("NOT_FOUND", `no bucket ${JSON.stringify(name)}`);
  return bucket;
}

/** A page of bucket names. */
export function* bucketNames({ deps }: S3Node, query: Query<"after">): Task<{ buckets: string[] }> {
  const last = query.get("after") ?? "";
  if (last !== "" && !isBucketName(last))
    throw new EngineError("USAGE", "after must be the name of a bucket");
  yield* readBarrier(deps);
  const page = deps.read((rows) =>
    rows.page(prefixes.bucket, nextRowKey(rowKeys.bucket(last)), BUCKETS_PAGE),
  );
  return { buckets: page.map(({ key }) => keyParts.name(key)) };
}

export function* readUsage(
  { deps }: S3Node,
  query: Query<"bucket" | "prefix" | "from">,
): Task<UsagePage> {
  const prefix = query.get("prefix") ?? "";
  const from = query.get("from") ?? "";
  const countedTo = from.length <= 4 * OBJECT_KEY_BYTES_MAX ? fromHex(from) : null;
  if (utf8(prefix).length > OBJECT_KEY_BYTES_MAX || prefix.includes("\0"))
    throw new EngineError(
      "USAGE",
      `a prefix has at most ${OBJECT_KEY_BYTES_MAX} bytes, and no NUL`,
    );
  if (countedTo === null)
    throw new EngineError("USAGE", "from must be the next of an earlier answer");
  yield* readBarrier(deps);
  const { id } = deps.read((rows) => bucketNamed(rows, query.get("bucket") ?? undefined));
  const kept = deps.read((rows) => usageOf(rows, id));
  const isKept = kept?.countedTo === null && prefix === "" && from === "";
  let usage: Usage = isKept
    ? kept
    : { ...INITIAL_USAGE, quotaBytes: kept?.quotaBytes ?? null, countedTo };
  for (
    const untilMs = deps.monotonicMs() + COUNTING_MS;
    usage.countedTo !== null && deps.monotonicMs() < untilMs;
  ) {
    usage = deps.read((rows) => countNextRows(rows, id, prefix, usage));
    yield* sleep(deps, 1, "count");
  }
  const { current, older, parts, quotaBytes } = usage;
  return { current, older, parts, quotaBytes, next: usage.countedTo?.toHex() ?? null };
}

export function* setQuota(
  table: S3Node,
  { bucket: name, quotaBytes, ifQuotaBytes }: QuotaRequest,
): Task<QuotaAnswer> {
  const { deps } = table;
  yield* readBarrier(deps);
  const { id } = deps.read((rows) => bucketNamed(rows, name));
  const inBucket = { by: "", bucket: name, bucketId: id };
  const kept = (): Usage | null => deps.read((rows) => usageOf(rows, id));
  const answer = (isSet: boolean): QuotaAnswer => ({
    isSet,
    usedBytes: usedBytesOf(kept() ?? INITIAL_USAGE),
  });
  function* succeeds(command: S3Command): Task<boolean> {
    const { error } = yield* table.commit(command);
    if (error === "NoSuchBucket")
      throw new EngineError("NOT_FOUND", `the bucket ${name} was deleted`);
    return error === "";
  }
  if (quotaBytes === null && kept() === null) return answer(true);
  for (
    const untilMs = deps.monotonicMs() + COUNTING_MS;
    quotaBytes !== null && kept()?.countedTo !== null;
  ) {
    if (deps.monotonicMs() >= untilMs) return answer(false);
    yield* succeeds({ kind: "count", ...inBucket });
  }
  if (ifQuotaBytes !== undefined && ifQuotaBytes !== (kept()?.quotaBytes ?? null))
    throw new EngineError(
      "S3_CONFLICT",
      `somebody else has changed the quota of ${name} since it was read`,
    );
  return answer(yield* succeeds({ kind: "set-quota", ...inBucket, quotaBytes }));
}
