/**
 * Copies an object inside one S3 store. No data passes through this process.
 */

import type { IncomingHttpHeaders } from "node:http";
import { BODY_BYTES_MAX } from "../../s3/api/call.ts";
import { isStoredHeader, tagIn } from "../../s3/api/objects/attributes.ts";
import { encodePath, uriEncode } from "../../s3/api/request.ts";
import { PART_COUNT_MAX, type UploadTarget, uploadInParts } from "../multipart.ts";
import { isRefusedAs } from "../retry.ts";
import { type S3Client, type S3ClientRequest, versionQuery } from "../s3.ts";

export const ENCRYPTION = "x-amz-server-side-encryption";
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

export const storedHeadersOf = (head: IncomingHttpHeaders): Plan["headers"] =>
  Object.fromEntries(
    Object.entries(head).flatMap(([name, value]) =>
      isStoredHeader(name) ? [[name, String(value)]] : [],
    ),
  );

/** Reads an object's tags, in the form of the header `x-amz-tagging`. */
export async function taggingOf(
  object: Pick<Copy, "path" | "versionId"> & { readonly client: S3Client },
): Promise<string> {
  const query = { tagging: "", ...versionQuery(object.versionId) };
  const tagging = await object.client.xml({ method: "GET", path: object.path, query }, "Tagging");
  const tags = tagging.all("TagSet").flatMap((set) => set.all("Tag").map(tagIn));
  return tags
    .map(({ name, value }) => `${uriEncode(name)}=${uriEncode(value)}`)
    .sort()
    .join("&");
}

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
  const headers = {
    ...storedHeadersOf(head),
    "x-amz-tagging": await taggingOf({ client, path: source, versionId }),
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

/** Copies an object with its metadata, tags and encryption, except where `headers` has others. */
export async function copyObject(
  client: S3Client,
  copy: Copy & UploadTarget,
): Promise<{ readonly size: number; readonly etag: string; readonly stamp: string }> {
  const { source, versionId, conditions } = copy;
  const query = versionQuery(versionId);
  const head = await client.headersOf({ method: "HEAD", path: source, query });
  const size = Number(head["content-length"]);
  // Without this header, S3 stores the copy of an encrypted object in the clear.
  const kept = head[ENCRYPTION] === undefined ? {} : { [ENCRYPTION]: String(head[ENCRYPTION]) };
  const plan = { ...copy, head, headers: { ...kept, ...copy.headers } };
  const metadata = Object.keys(copy.headers).some(isStoredHeader)
    ? { ...storedHeadersOf(head), "x-amz-metadata-directive": "REPLACE" }
    : {};
  const headers = { ...metadata, ...plan.headers, ...conditions };
  const request = buildCopyRequest(plan, Math.min(size, BODY_BYTES_MAX), headers);
  const etag = await client.xml(request, "CopyObjectResult").then(
    (result) => result.required("ETag"),
    (error) => {
      if (!isRefusedAs(error, "rewrite-too-large")) throw error;
      return copyInParts(client, plan, Math.max(PART_BYTES_MIN, Math.ceil(size / PART_COUNT_MAX)));
    },
  );
  return { size, etag, stamp: head.etag ?? "" };
}
