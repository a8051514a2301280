/**
 * The node's side of `cairn s3 allow-reduced`: whether a client's request may choose the reduced class.
 */
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { bucketNamed } from "../api/usage.ts";
import { readBarrier } from "../chunks/deps.ts";
import { rowKeys } from "../metadata/schema.ts";
import type { S3Node } from "../service/node.ts";

type Allowance = Readonly<
  Record<"isAllowedInCluster" | "isAllowedInBucket" | "isBucketReduced", boolean>
>;

export function* readReducedAllowance({ deps }: S3Node, name: string | undefined): Task<Allowance> {
  yield* readBarrier(deps);
  return deps.read((rows) => {
    const bucket = name === undefined ? null : bucketNamed(rows, name);
    return {
      isAllowedInCluster: rows.has(rowKeys.reducedAllowed()),
      isAllowedInBucket: bucket?.allowsReduced ?? false,
      isBucketReduced: bucket?.isReduced ?? false,
    };
  });
}

export function* setReducedAllowance(
  table: S3Node,
  { bucket, isAllowed }: { readonly bucket?: string | undefined; readonly isAllowed: boolean },
): Task<Allowance> {
  yield* readBarrier(table.deps);
  const named =
    bucket === undefined
      ? null
      : { by: "", bucket, bucketId: table.deps.read((rows) => bucketNamed(rows, bucket)).id };
  const { error } = yield* table.commit(
    named === null
      ? { kind: "allow-reduced", isAllowed }
      : { kind: "allow-reduced-in", ...named, isAllowed },
  );
  if (error === "NoSuchBucket")
    throw new EngineError("NOT_FOUND", `the bucket ${bucket} was deleted`);
  if (error !== "") throw new EngineError("FAILED", `the leader refused the change: ${error}`);
  return yield* readReducedAllowance(table, bucket);
}
