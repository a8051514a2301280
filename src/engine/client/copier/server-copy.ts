/**
 * Copies an object inside one S3 store. No data passes through this process.
 */

import type { IncomingHttpHeaders } from "node:http";
import { ACL_HEADER } from "../../s3/api/access/object-acl.ts";
import { BODY_BYTES_MAX } from "../../s3/api/call.ts";
import { isStoredHeader, REDIRECT_HEADER, tagIn } from "../../s3/api/objects/attributes.ts";
import { MARK_METADATA } from "../../s3/metadata/feed/copies.ts";
import { ALGORITHM_NAMES, checksumHeaderOf, isCrc } from "../../s3/protocol/checksums.ts";
import { encodePath, uriEncode } from "../../s3/protocol/request.ts";
import { type PartQuery, type SentPart, type UploadTarget, uploadInParts } from "../multipart.ts";
import { isRefusedAs, withRetries } from "../retry.ts";
import { type S3Client, type S3ClientRequest, versionQuery } from "../s3.ts";
import { DamageError, ENCRYPTION, matchesEtag, md5In, WITH_CHECKSUM } from "./digests.ts";
import { type ByteRange, evenSizes, partSizesOf, rangesOf } from "./source-object.ts";

export { ENCRYPTION };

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

/** The headers that a copy of this object gets. A watched copy's mark holds only for its own write. */
export const storedHeadersOf = (head: IncomingHttpHeaders): Plan["headers"] =>
  Object.fromEntries(
    Object.entries(head).flatMap(([name, value]) =>
      isStoredHeader(name) && name !== MARK_METADATA ? [[name, String(value)]] : [],
    ),
  );

/** The header that keeps the copy of a public bucket's private object private. */
export const privacyOf = (head: IncomingHttpHeaders): Plan["headers"] =>
  head[ACL_HEADER] === "private" ? { "x-amz-acl": "private" } : {};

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

/** The headers by which an upload in parts gets the kind of checksum that the source has. */
function checksumKindOf(head: IncomingHttpHeaders): Plan["headers"] {
  const algorithm = ALGORITHM_NAMES.find((name) => checksumHeaderOf(name) in head);
  if (algorithm === undefined) return {};
  const type = isCrc(algorithm) ? String(head[checksumHeaderOf("type")]) : "COMPOSITE";
  return { [checksumHeaderOf("algorithm")]: algorithm, [checksumHeaderOf("type")]: type };
}

/**
 * Copies by multipart upload, which unlike CopyObject inherits no metadata. Returns the copy's ETag.
 * If the parts are the source's own, that must be the source's.
 */
export async function copyInParts(
  client: S3Client,
  plan: Plan,
  partSizes: readonly number[],
  areOwnParts = false,
): Promise<string> {
  const { source, path, versionId, head } = plan;
  const headers = {
    ...storedHeadersOf(head),
    ...checksumKindOf(head),
    ...privacyOf(head),
    "x-amz-tagging": await withRetries(plan.retry, () =>
      taggingOf({ client, path: source, versionId }),
    ),
    ...plan.headers,
  };
  // When an object is copied onto itself, If-Match keeps the copy from overwriting a concurrent write.
  const guard = source === path && versionId === undefined ? { "if-match": head.etag ?? "" } : {};
  const target = { ...plan, headers, conditions: { ...plan.conditions, ...guard } };
  const send = async ({ from, to }: ByteRange, query: PartQuery): Promise<string> => {
    const range = { "x-amz-copy-source-range": `bytes=${from}-${to - 1}` };
    const request = { ...buildCopyRequest(plan, to - from, range), query };
    return (await client.xml(request, "CopyPartResult")).required("ETag");
  };
  const check = async (sent: readonly SentPart[]): Promise<readonly SentPart[]> => {
    const md5s = sent.map(({ etag }) => md5In(etag));
    if (!areOwnParts || matchesEtag(md5s, head.etag ?? "")) return sent;
    throw new DamageError(source, `the parts of its copy do not have the ETag ${head.etag}`);
  };
  return uploadInParts(client, target, rangesOf(partSizes), send, { check });
}

/** Copies an object with its metadata, tags and encryption, except where `headers` has others. */
export async function copyObject(
  client: S3Client,
  copy: Copy & UploadTarget,
): Promise<{ readonly size: number; readonly etag: string; readonly stamp: string }> {
  const { source, versionId, conditions, retry } = copy;
  const ask = {
    method: "HEAD",
    path: source,
    query: versionQuery(versionId),
    headers: WITH_CHECKSUM,
  };
  const head = await withRetries(retry, () => client.headersOf(ask));
  const [size, stamp] = [Number(head["content-length"]), head.etag ?? ""];
  // Without these headers, a copy has no redirect, and another store keeps it in the clear.
  const kept = Object.fromEntries(
    [ENCRYPTION, REDIRECT_HEADER].flatMap((name) =>
      head[name] === undefined ? [] : [[name, String(head[name])]],
    ),
  );
  const plan = { ...copy, head, headers: { ...kept, ...copy.headers } };
  const ownSizes = () => partSizesOf({ client, path: source, versionId, etag: stamp }, size, retry);
  // Encrypting rewrites the data. In one piece it would get another ETag, and so always seem to differ.
  const sizes = plan.headers[ENCRYPTION] === head[ENCRYPTION] ? null : await ownSizes();
  // An empty part has no range.
  if (sizes !== null && !sizes.includes(0))
    return { size, stamp, etag: await copyInParts(client, plan, sizes, true) };
  const metadata = Object.keys(copy.headers).some(isStoredHeader)
    ? { ...storedHeadersOf(head), "x-amz-metadata-directive": "REPLACE" }
    : {};
  const headers = { ...metadata, ...plan.headers, ...conditions };
  const request = buildCopyRequest(plan, Math.min(size, BODY_BYTES_MAX), headers);
  const etag = await withRetries(retry, () => client.xml(request, "CopyObjectResult")).then(
    (result) => result.required("ETag"),
    (error) => {
      if (!isRefusedAs(error, "rewrite-too-large")) throw error;
      return copyInParts(client, plan, evenSizes(size, PART_BYTES_MIN));
    },
  );
  return { size, etag, stamp };
}
