/**
 * Cairn's own S3 operations that report an access key's rights and a bucket's usage.
 */
import { toPromise } from "../../host/task.ts";
import { readUsage, type UsagePage } from "../admin/usage.ts";
import { keyRow, rowKeys } from "../metadata/schema.ts";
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

export function getGrants(call: S3Call): S3Response {
  const { grants, identity } = call.caller.key ?? {};
  if (identity === undefined) return jsonResponse({ grants });
  const { kind, holder } = identity;
  const row = call.read((rows) => rows.get(rowKeys.accessKey(holder), keyRow));
  const { policies = [], groups = [] } = row?.identity ?? {};
  const parent = kind === "user" ? null : holder;
  return jsonResponse({ grants, identity: { parent, policies, groups } });
}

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
