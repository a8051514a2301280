/**
 * `cairn s3 bucket delete`, which can first delete the bucket's objects or all their versions.
 */
import { EngineError } from "../../../engine/base/errors.ts";
import { pluralized } from "../../../engine/base/text.ts";
import { type ListedVersion, listVersions } from "../../../engine/client/copier/listing.ts";
import { type RetryPolicy, withRetries } from "../../../engine/client/retry.ts";
import type { S3Client } from "../../../engine/client/s3.ts";
import { element, leaf } from "../../../engine/s3/api/body/xml.ts";
import { retryPolicyOf } from "../../cli/long-work.ts";
import { Refusal } from "../../cli/refusal.ts";
import { command } from "../../cli/spec.ts";
import { accessOptions, openS3Client, parseBucketArg, S3_ERRORS } from "../address.ts";
import { deleteFolders } from "../objects.ts";
import { refuseWatchedBucket } from "../watch-guards.ts";
import { bucketArg } from "./create.ts";

/** The limit of S3's DeleteObjects. */
const BATCH_COUNT = 1_000;

type Bucket = { readonly client: S3Client; readonly bucket: string; readonly retry: RetryPolicy };

/** Whether deleting the bucket's objects by name would leave versions or delete markers. */
async function keepsVersions({ client, bucket }: Bucket): Promise<boolean> {
  const query = { versioning: "" };
  const setting = await client.xml(
    { method: "GET", path: bucket, query },
    "VersioningConfiguration",
  );
  if (setting.text("Status") === null) return false;
  const first = await listVersions({ client, bucket, hasVersions: true, pageSize: 1 }, "").next();
  return first.done !== true;
}

/** A key may have the right to delete a bucket, and none to read its settings. */
function falseIfDenied(error: unknown): false {
  if (error instanceof EngineError && error.code === "S3_DENIED") return false;
  throw error;
}

/** Returns the reason for each version that stays. */
async function deleteBatch(
  { client, bucket, retry }: Bucket,
  batch: readonly ListedVersion[],
): Promise<string[]> {
  const objects = batch.map(({ key, id }) =>
    element("Object", leaf("Key", key), leaf("VersionId", id)),
  );
  const body = element("Delete", leaf("Quiet", "true"), ...objects);
  const headers = { "content-md5": Bun.MD5.hash(body, "base64") };
  const request = { method: "POST", path: bucket, query: { delete: "" }, headers, body };
  const result = await withRetries(retry, () => client.xml(request, "DeleteResult"));
  return result
    .all("Error")
    .map((each) => `${JSON.stringify(each.text("Key"))}: ${each.text("Message")}`);
}

/**
 * Deletes every version. The newest of each key goes last, and only if all older ones have gone, so that
 * neither an interruption nor a locked version brings an old one back.
 */
async function deleteVersions(place: Bucket, signal: AbortSignal): Promise<void> {
  for (const takesNewest of [false, true]) {
    const batch: ListedVersion[] = [];
    const refused = { count: 0, reason: "" };
    const flush = async (): Promise<void> => {
      signal.throwIfAborted();
      const reasons = batch.length === 0 ? [] : await deleteBatch(place, batch.splice(0));
      refused.count += reasons.length;
      refused.reason ||= reasons[0] ?? "";
    };
    let lastKey: string | null = null;
    for await (const each of listVersions({ ...place, hasVersions: true }, "")) {
      const isNewest = each.key !== lastKey;
      lastKey = each.key;
      if ((takesNewest || !isNewest) && batch.push(each) === BATCH_COUNT) await flush();
    }
    await flush();
    if (refused.count > 0)
      throw new EngineError(
        "S3_DENIED",
        `${place.bucket} keeps ${pluralized(refused.count, "version")}, such as ${refused.reason}`,
        { hint: "`cairn s3 head BUCKET/KEY --version-id ID` shows a version's locks" },
      );
  }
}

export const bucketDelete = command({
  name: "s3 bucket delete",
  spellings: ["s3 rb"],
  summary: "Delete an empty bucket",
  args: [bucketArg],
  options: [
    {
      name: "force",
      type: "flag",
      description: "first delete its objects, if it has no versioning",
    },
    {
      name: "versions",
      type: "flag",
      description: "first delete its objects with all their versions, after a confirmation",
    },
    ...accessOptions,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT", "NEEDS_ANSWER"],
  hints: {
    S3_CONFLICT:
      "`cairn s3 list BUCKET --versions` shows what is there; --force deletes its objects first, or --versions if it has versioning",
  },
  examples: ["cairn s3 bucket delete docs", "cairn s3 bucket delete docs-monday --versions --yes"],
  async run(ctx) {
    const bucket = parseBucketArg(ctx.args.bucket);
    const client = await openS3Client(ctx);
    const place = { client, bucket, retry: retryPolicyOf(ctx) };
    await refuseWatchedBucket(client, bucket);
    if (ctx.options.versions) {
      const plan = `Delete ${bucket} with every version of every object. This cannot be undone.`;
      if (!(await ctx.confirm(plan))) return;
      await deleteVersions(place, ctx.signal);
    } else if (ctx.options.force) {
      if (await keepsVersions(place).catch(falseIfDenied))
        throw new Refusal("S3_CONFLICT", `${bucket} has versions, which --force would only hide`, [
          [...ctx.words.filter((word) => word !== "--force"), "--versions"],
        ]);
      await deleteFolders(ctx, client, [{ bucket, prefix: "" }]);
      if (ctx.signal.aborted) return;
    }
    await client.headersOf({ method: "DELETE", path: bucket });
    await ctx.answer({ bucket, deleted: true }, `deleted ${bucket}`);
  },
});
