/**
 * `cairn s3 bucket create`.
 */
import { EngineError } from "../../../engine/base/errors.ts";
import { isS3NotFound } from "../../../engine/client/retry.ts";
import type { S3Client } from "../../../engine/client/s3.ts";
import { LOCK_ENABLED_HEADER } from "../../../engine/s3/api/lock/headers.ts";
import { ignoreExistingOption } from "../../cli/ignore-existing.ts";
import { command } from "../../cli/spec.ts";
import { accessOptions, openS3Client, parseBucketArg, S3_ERRORS } from "../address.ts";
import { beginAudit } from "../audit/bucket.ts";

export const bucketArg = {
  name: "bucket",
  description: "3 to 63 lower-case letters, digits, dots, dashes",
} as const;

/** The protections that a script relies on once it has asked for them, with the sub-resource that shows each. */
const PROTECTIONS = {
  lock: {
    query: "object-lock",
    lacks: "has no Object Lock",
    hint: "choose another name, or turn Object Lock on with an S3 client",
  },
  audit: {
    query: "cairn-audit",
    lacks: "is not audited",
    hint: "`cairn s3 bucket audit BUCKET` begins the audit",
  },
} as const;

/** Throws S3_CONFLICT unless an existing bucket has this protection. */
async function checkProtected(
  client: S3Client,
  bucket: string,
  { query, lacks, hint }: (typeof PROTECTIONS)[keyof typeof PROTECTIONS],
): Promise<void> {
  await client
    .bytes({ method: "GET", path: bucket, query: { [query]: "" } })
    .catch((error: unknown) => {
      if (!isS3NotFound(error)) throw error;
      throw new EngineError("S3_CONFLICT", `${bucket} exists, but ${lacks}`, { hint });
    });
}

export const bucketCreate = command({
  name: "s3 bucket create",
  spellings: ["s3 mb"],
  summary: "Create a bucket",
  args: [bucketArg],
  options: [
    {
      name: "public-read",
      type: "flag",
      description: "let anyone list and read it, without a key",
    },
    { name: "audit", type: "flag", description: "commit every change to the log" },
    {
      name: "lock",
      spellings: ["with-lock"],
      type: "flag",
      description: "turn on Object Lock and versioning, for good",
    },
    { ...ignoreExistingOption, spellings: ["p"] },
    { name: "region", type: "string", value: "NAME", description: "ignored: there is one region" },
    ...accessOptions,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT"],
  examples: ["cairn s3 bucket create docs"],
  async run(ctx) {
    const bucket = parseBucketArg(ctx.args.bucket);
    const headers = {
      ...(ctx.options["public-read"] && {
        "x-amz-acl": "public-read",
        "x-cairn-public-objects": "true",
      }),
      ...(ctx.options.lock && { [LOCK_ENABLED_HEADER]: "true" }),
    };
    const body = "<CreateBucketConfiguration/>"; // without a body, an existing bucket is no error
    const client = await openS3Client(ctx);
    try {
      await client.headersOf({ method: "PUT", path: bucket, headers, body });
    } catch (error) {
      const exists = error instanceof EngineError && error.code === "S3_CONFLICT";
      if (!exists || !ctx.options["ignore-existing"]) throw error;
      for (const name of ["lock", "audit"] as const)
        if (ctx.options[name]) await checkProtected(client, bucket, PROTECTIONS[name]);
      return ctx.answer({ bucket, created: false }, `${bucket} exists, and stays as it is`);
    }
    if (!ctx.options.audit) return ctx.answer({ bucket, created: true }, `created ${bucket}`);
    const { id } = await beginAudit(ctx, client, bucket).catch((error: unknown) => {
      ctx.logLine(`${bucket} exists but is not audited; run \`cairn s3 bucket audit ${bucket}\``);
      throw error;
    });
    await ctx.answer(
      { bucket, created: true, auditId: id },
      `created ${bucket}, audited with the ID ${id}`,
    );
  },
});
