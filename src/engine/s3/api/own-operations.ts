/**
 * Cairn's own S3 operations that report an access key's grants and a bucket's usage.
 */
import { toPromise } from "../../host/task.ts";
import { readUsage, type UsagePage } from "../admin/usage.ts";
import { Permissions } from "./access/permissions.ts";
import type { S3Call } from "./call.ts";
import { S3Error } from "./errors.ts";
import type { S3Response } from "./request.ts";

/** A bucket's usage. Unless `isComplete`, the counts are lower bounds. */
export type BucketTotals = Omit<UsagePage, "next"> & { readonly isComplete: boolean };

export const jsonResponse = (value: object): S3Response => ({
  status: 200,
  headers: { "content-type": "application/json", "cache-control": "no-store" },
  body: JSON.stringify(value),
});

export const getGrants = ({ caller }: S3Call): S3Response =>
  jsonResponse({ grants: caller.key?.grants });

export async function getUsage(call: S3Call): Promise<S3Response> {
  // A policy may allow listing only with these parameters, which must not reveal the whole bucket's
  // totals.
  if (["prefix", "delimiter", "max-keys"].some((name) => call.query.has(name)))
    throw new S3Error("InvalidArgument", "The totals are of the whole bucket.");
  new Permissions(call).require({ action: "ListBucketVersions" });
  const query = new URLSearchParams({ bucket: call.bucketName });
  const { next, ...usage } = await toPromise(readUsage(call.services.table, query));
  return jsonResponse({ ...usage, isComplete: next === null } satisfies BucketTotals);
}
