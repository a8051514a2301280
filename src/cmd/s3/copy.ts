/**
 * `cairn s3 cp`: copies objects inside the cluster. No data passes through the command.
 */

import type { IncomingHttpHeaders } from "node:http";
import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { PART_COUNT_MAX, type UploadTarget, uploadInParts } from "../../engine/client/multipart.ts";
import { isRefusedAs } from "../../engine/client/retry.ts";
import type { S3Client, S3ClientRequest } from "../../engine/client/s3.ts";
import { BODY_BYTES_MAX } from "../../engine/s3/api/call.ts";
import { isStoredHeader, tagsIn } from "../../engine/s3/api/objects/attributes.ts";
import { encodePath, uriEncode } from "../../engine/s3/api/request.ts";
import { type Context, command } from "../cli/spec.ts";
import {
  nodeOption,
  openS3Client,
  parseObjectArg,
  quoteIfUnsafe,
  S3_ERRORS,
  splitObjectPath,
} from "./address.ts";
import { versionOption, versionQuery } from "./transfer.ts";
import {
  joinS3Path,
  listKeysBelow,
  parseBucketPrefix,
  recursiveOption,
  rejectVersionId,
  transferEach,
} from "./tree.ts";

const ENCRYPTION = "x-amz-server-side-encryption";
const PART_BYTES_MIN = 256 * 1_024 * 1_024;
/** A node sends nothing while it rewrites data, so the timeout allows for a rewrite at 5 MB/s. */
const REWRITE_BYTES_PER_MS = 5_000;

type Copy = {
  readonly source: string;
  readonly path: string;
  readonly versionId?: string | undefined;
};

type Plan = Copy &
  UploadTarget & {
    /** The source object's response to HEAD. */
    readonly head: IncomingHttpHeaders;
  };

/** Builds a request that copies `bytes` of the source, on condition that the source has not changed. */
function buildCopyRequest(
  { source, path, versionId, head }: Plan,
  bytes: number,
  more: Plan["headers"],
): S3ClientRequest {
  const version = versionId === undefined ? "" : `?versionId=${uriEncode(versionId)}`;
  const headers = {
    "x-amz-copy-source": encodePath(source) + version,
    "x-amz-copy-source-if-match": head.etag ?? "",
    ...more,
  };
  return { method: "PUT", path, headers, workMs: Math.ceil(bytes / REWRITE_BYTES_PER_MS) };
}

/** Copies by multipart upload, which unlike CopyObject inherits no metadata. Returns the copy's ETag. */
export async function copyInParts(
  client: S3Client,
  plan: Plan,
  partBytes: number,
): Promise<string> {
  const { source, path, versionId, head } = plan;
  const request = {
    method: "GET",
    path: source,
    query: { tagging: "", ...versionQuery(versionId) },
  };
  const tags = tagsIn(await client.xml(request, "Tagging"));
  const headers = {
    ...Object.fromEntries(
      Object.entries(head).flatMap(([name, value]) =>
        isStoredHeader(name) ? [[name, String(value)]] : [],
      ),
    ),
    "x-amz-tagging": tags
      .map(({ name, value }) => `${uriEncode(name)}=${uriEncode(value)}`)
      .join("&"),
    ...plan.headers,
  };
  // When an object is copied onto itself, If-Match keeps the copy from overwriting a concurrent write.
  const guard = source === path && versionId === undefined ? { "if-match": head.etag ?? "" } : {};
  const target = { ...plan, headers, conditions: { ...plan.conditions, ...guard } };
  const size = Number(head["content-length"]);
  const starts = Array.from({ length: Math.ceil(size / partBytes) }, (_, at) => at * partBytes);
  return uploadInParts(client, target, starts, async (from, query) => {
    const range = {
      "x-amz-copy-source-range": `bytes=${from}-${Math.min(from + partBytes, size) - 1}`,
    };
    const result = await client.xml(
      { ...buildCopyRequest(plan, partBytes, range), query },
      "CopyPartResult",
    );
    return result.required("ETag");
  });
}

async function copy(
  ctx: Pick<Context, "answer" | "signal"> & {
    readonly options: { readonly "if-absent": boolean };
  },
  client: S3Client,
  named: Copy,
): Promise<void> {
  const { source, path, versionId } = named;
  const head = await client.headersOf({
    method: "HEAD",
    path: source,
    query: versionQuery(versionId),
  });
  const size = Number(head["content-length"]);
  // Without this header, S3 stores the copy of an encrypted object in the clear.
  const headers = head[ENCRYPTION] === undefined ? {} : { [ENCRYPTION]: String(head[ENCRYPTION]) };
  const conditions = ctx.options["if-absent"] ? { "if-none-match": "*" } : {};
  const plan = { ...named, head, headers, conditions, signal: ctx.signal };
  const request = buildCopyRequest(plan, Math.min(size, BODY_BYTES_MAX), {
    ...headers,
    ...conditions,
  });
  const etag = await client.xml(request, "CopyObjectResult").then(
    (result) => result.required("ETag"),
    (error) => {
      if (!isRefusedAs(error, "rewrite-too-large")) throw error;
      return copyInParts(client, plan, Math.max(PART_BYTES_MIN, Math.ceil(size / PART_COUNT_MAX)));
    },
  );
  await ctx.answer(
    { object: path, source, size, etag },
    `${quoteIfUnsafe(path)}: ${sizeText(size)}, ETag ${etag}`,
  );
}

export const s3Cp = command({
  name: "s3 cp",
  summary: "Copy objects inside the cluster",
  details:
    "A copy keeps the metadata, tags and encryption of its source, but not its ACL. For local files, use `s3 put` and `s3 get`.",
  args: [
    { name: "source", description: "BUCKET/KEY, with or without s3://" },
    { name: "target", description: "BUCKET/KEY; BUCKET or BUCKET/PREFIX/ keeps the source's name" },
  ],
  options: [
    recursiveOption("copy every object below the source prefix"),
    {
      name: "if-absent",
      spellings: ["if-none-match"],
      type: "flag",
      description: "fail if the key already exists",
    },
    versionOption,
    nodeOption,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT", "S3_QUOTA", "CHUNK_FULL"],
  examples: [
    "cairn s3 cp docs/readme docs/readme.old",
    "cairn s3 cp docs/site backups/site --recursive",
  ],
  async run(ctx) {
    const { source, target } = ctx.args;
    const versionId = ctx.options["version-id"];
    const local = [source, target].find((text) => /^[./~-]/.test(text));
    if (local !== undefined)
      throw new EngineError(
        "USAGE",
        `${quoteIfUnsafe(local)} is a local path: use \`s3 put\` or \`s3 get\``,
      );
    if (!ctx.options.recursive) {
      const { bucket, key } = splitObjectPath(target);
      const from = parseObjectArg(source);
      const name = key === "" || key.endsWith("/") ? from.slice(from.lastIndexOf("/") + 1) : "";
      const path = parseObjectArg(`${bucket}/${key}${name}`);
      return copy(ctx, await openS3Client(ctx), { source: from, path, versionId });
    }
    rejectVersionId(versionId);
    const [from, to] = [parseBucketPrefix(source), parseBucketPrefix(target)];
    if (joinS3Path(from).startsWith(joinS3Path(to)) || joinS3Path(to).startsWith(joinS3Path(from)))
      throw new EngineError(
        "USAGE",
        `${quoteIfUnsafe(joinS3Path(from))} and ${quoteIfUnsafe(joinS3Path(to))} overlap`,
      );
    const client = await openS3Client(ctx);
    await client.headersOf({ method: "HEAD", path: to.bucket });
    await transferEach(ctx, listKeysBelow(client, from), async (name) => {
      // Skip the source folder's marker object if the target is the bucket's root, where its key would
      // be empty.
      if (to.prefix + name !== "")
        await copy(ctx, client, { source: joinS3Path(from, name), path: joinS3Path(to, name) });
    });
  },
});
