/**
 * Cairn's own S3 operations that report an access key's rights and a bucket's usage.
 */

import type { Task } from "../../host/task.ts";
import { keyRow, rowKeys } from "../metadata/schema.ts";
import type { KeyIdentity } from "../policy/keys.ts";
import { NO_MATCH, plainTextOf } from "../policy/patterns.ts";
import { S3Error } from "../protocol/errors.ts";
import type { S3Response } from "../protocol/request.ts";
import { Permissions } from "./access/permissions.ts";
import type { S3Call } from "./call.ts";
import { readUsage, type UsagePage } from "./usage.ts";

/** A bucket's usage. Unless `isComplete`, the counts are lower bounds. */
export type BucketTotals = Omit<UsagePage, "next"> & { readonly isComplete: boolean };

export const jsonResponse = (value: object): S3Response => ({
  status: 200,
  headers: { "content-type": "application/json", "cache-control": "no-store" },
  body: JSON.stringify(value),
});

/** The folders in which a key's own policies let it read or write objects. They only guide navigation. */
function foldersOf({ allows }: KeyIdentity): { bucket: string; prefix: string }[] {
  const patterns = allows
    .filter(({ actions }) => actions.has("GetObject") || actions.has("PutObject"))
    .flatMap(({ paths = [] }) => paths.filter((path) => !path.includes(NO_MATCH)));
  // A wildcard in the bucket's name gives the bucket `*`, as in a grant.
  const folders = patterns.map(
    (pattern) => /^[^*?]*\//.exec(pattern)?.[0] ?? (/[*?]/.test(pattern) ? "*/" : ""),
  );
  return [...new Set(folders.filter(Boolean).map(plainTextOf))].map((folder) => {
    const at = folder.indexOf("/");
    return { bucket: folder.slice(0, at), prefix: folder.slice(at + 1) };
  });
}

export function getGrants(call: S3Call): S3Response {
  const { grants, identity } = call.caller.key ?? {};
  if (identity === undefined) return jsonResponse({ grants });
  const { kind, holder, webPolicies = [] } = identity;
  const row = call.read((rows) => rows.get(rowKeys.accessKey(holder), keyRow));
  const { policies = webPolicies, groups = [] } = row?.identity ?? {};
  const parent = kind === "user" ? null : holder;
  const folders = foldersOf(identity);
  return jsonResponse({ grants, identity: { parent, policies, groups }, folders });
}

export function* getUsage(call: S3Call): Task<S3Response> {
  // A policy may allow listing only with these parameters, which must not reveal the whole bucket's
  // totals.
  if (["prefix", "delimiter", "max-keys"].some((name) => call.query.has(name)))
    throw new S3Error("InvalidArgument", "The totals are of the whole bucket.");
  new Permissions(call).require({ action: "ListBucketVersions" });
  const query = new URLSearchParams({ bucket: call.bucketName });
  const { next, ...usage } = yield* readUsage(call.services.table, query);
  return jsonResponse({ ...usage, isComplete: next === null } satisfies BucketTotals);
}
