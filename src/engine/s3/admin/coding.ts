/**
 * The admin routes behind `cairn s3 coding` and `cairn s3 bucket class`, and the summary of erasure coding
 * that the status of S3 has.
 */
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import { storageClassOf } from "../api/objects/attributes.ts";
import { bucketNamed } from "../api/usage.ts";
import { readBarrier } from "../chunks/deps.ts";
import { codingTotalsIn, layoutRulesIn } from "../metadata/chunk-table.ts";
import { codeName, codeOf, shardCountOf } from "../metadata/codes.ts";
import { codesOfClass, copyCountAmong } from "../metadata/layout.ts";
import { isReviewDue } from "../metadata/review.ts";
import type { S3Rows } from "../metadata/rows.ts";
import {
  type ChunkSpreads,
  chunkCountOf,
  lacksFilesOn,
  sparesOf,
} from "../metadata/spread-counts.ts";
import type { S3Node } from "../service/node.ts";
import type { CodingSummary } from "./coding-summary.ts";

export function codingSummaryOf({ converter }: S3Node, rows: S3Rows): CodingSummary {
  const rules = layoutRulesIn(rows);
  const totals = codingTotalsIn(rows);
  const formOf = (isReduced: boolean): string =>
    codeName(codesOfClass(rules, isReduced)[0] ?? null);
  const codes = totals.codes
    .filter(({ count }) => count > 0)
    .map((each) => ({ ...codeOf(each), chunks: each.count, bytes: each.bytes }));
  const savedOf = (code: (typeof codes)[number]): number =>
    code.bytes * Math.max(0, copyCountAmong(rules.staying) - shardCountOf(code) / code.dataCount);
  return {
    isStandardCoded: rules.coding?.isStandardCoded === true,
    standard: formOf(false),
    reduced: formOf(true),
    codes,
    savedBytes: Math.round(codes.reduce((sum, code) => sum + savedOf(code), 0)),
    unconverted: { chunks: totals.unconverted.count, bytes: totals.unconverted.bytes },
    isReviewing: isReviewDue(rows),
    pause: totals.unconverted.count === 0 ? null : converter.pause,
  };
}

/**
 * Counts the chunks that lack files: on a member that is gone or removed too, or on this node's own disks.
 * Those that the answering nodes cannot give count at once.
 */
export function countLacking({ placement, repairer }: S3Node, { counted }: ChunkSpreads): number {
  const isThere = (node: string): boolean => !placement.isGone(node as NodeId);
  const answers = (node: string): boolean => isThere(node) && !placement.silent.has(node as NodeId);
  const { copyCount } = placement;
  const lacking = counted.filter(
    (spread) => lacksFilesOn(spread, isThere, copyCount) || sparesOf(spread, answers) < 0,
  );
  const failedCount = repairer.failures(true).length + repairer.failures(false).length;
  return Math.max(chunkCountOf(lacking), failedCount);
}

export function* setCoding(
  table: S3Node,
  { isStandardCoded }: Pick<CodingSummary, "isStandardCoded">,
): Task<CodingSummary> {
  const { error } = yield* table.commit({ kind: "set-coding", isStandardCoded });
  if (error !== "") throw new EngineError("FAILED", `the leader refused the change: ${error}`);
  return table.deps.read((rows) => codingSummaryOf(table, rows));
}

/** A bucket's default class, and the form that its large objects get. */
type BucketClass = { readonly storageClass: string; readonly form: string };

export function* readBucketClass(table: S3Node, name: string | undefined): Task<BucketClass> {
  yield* readBarrier(table.deps);
  return table.deps.read((rows) => {
    const bucket = bucketNamed(rows, name);
    const { standard, reduced } = codingSummaryOf(table, rows);
    return { storageClass: storageClassOf(bucket), form: bucket.isReduced ? reduced : standard };
  });
}

export function* setBucketClass(
  table: S3Node,
  { bucket, storageClass }: { readonly bucket: string; readonly storageClass: string },
): Task<BucketClass> {
  yield* readBarrier(table.deps);
  const { id } = table.deps.read((rows) => bucketNamed(rows, bucket));
  const isReduced = storageClass === storageClassOf({ isReduced: true });
  const command = { kind: "set-class", by: "", bucket, bucketId: id, isReduced } as const;
  const { error } = yield* table.commit(command);
  if (error === "NoSuchBucket")
    throw new EngineError("NOT_FOUND", `the bucket ${bucket} was deleted`);
  if (error !== "") throw new EngineError("FAILED", `the leader refused the change: ${error}`);
  return yield* readBucketClass(table, bucket);
}
