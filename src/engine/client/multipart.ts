/**
 * A multipart upload, as `cairn s3 put` and `cairn s3 cp` make it. One that fails is aborted.
 */
import { element, leaf } from "../s3/api/body/xml.ts";
import type { S3Client } from "./s3.ts";

export const PART_COUNT_MAX = 10_000;

export type UploadTarget = {
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly conditions: Readonly<Record<string, string>>;
  readonly signal: AbortSignal;
};

/** Sends each of `parts` with `send`, which returns its ETag. Returns the object's ETag. */
export async function uploadInParts<Part>(
  client: S3Client,
  { path, headers, conditions, signal }: UploadTarget,
  parts: Iterable<Part> | AsyncIterable<Part>,
  send: (part: Part, query: Readonly<Record<string, string>>) => Promise<string | undefined>,
): Promise<string> {
  const begin = { method: "POST", path, query: { uploads: "" }, headers };
  const uploadId = (await client.xml(begin, "InitiateMultipartUploadResult")).required("UploadId");
  let count = 0;
  let listed = "";
  try {
    for await (const part of parts) {
      signal.throwIfAborted();
      const etag = await send(part, { uploadId, partNumber: String(++count) });
      listed += element("Part", leaf("PartNumber", count), leaf("ETag", etag));
    }
    const body = element("CompleteMultipartUpload", listed);
    const end = { method: "POST", path, query: { uploadId }, headers: conditions, body };
    return (await client.xml(end, "CompleteMultipartUploadResult")).required("ETag");
  } catch (error) {
    // Abort the upload. If that fails too, it expires on its own.
    await client.headersOf({ method: "DELETE", path, query: { uploadId } }).catch(() => {});
    throw error;
  }
}
