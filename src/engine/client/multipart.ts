/**
 * A multipart upload, as the copier and a restore make it. One that fails is aborted.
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

/** Sends each of `parts` with `send`, which returns its ETag, and up to `parallelCount` at once. Returns the object's ETag. */
export async function uploadInParts<Part>(
  client: S3Client,
  { path, headers, conditions, signal }: UploadTarget,
  parts: Iterable<Part> | AsyncIterable<Part>,
  send: (part: Part, query: Readonly<Record<string, string>>) => Promise<string | undefined>,
  parallelCount = 1,
): Promise<string> {
  const begin = { method: "POST", path, query: { uploads: "" }, headers };
  const uploadId = (await client.xml(begin, "InitiateMultipartUploadResult")).required("UploadId");
  const sent: Promise<string>[] = [];
  try {
    for await (const part of parts) {
      signal.throwIfAborted();
      const number = sent.length + 1;
      const sending = send(part, { uploadId, partNumber: String(number) }).then((etag) =>
        element("Part", leaf("PartNumber", number), leaf("ETag", etag)),
      );
      sending.catch(() => {}); // its failure is thrown where it is awaited
      sent.push(sending);
      await sent.at(-parallelCount);
    }
    const body = element("CompleteMultipartUpload", (await Promise.all(sent)).join(""));
    const end = { method: "POST", path, query: { uploadId }, headers: conditions, body };
    return (await client.xml(end, "CompleteMultipartUploadResult")).required("ETag");
  } catch (error) {
    await Promise.allSettled(sent);
    // Abort the upload. If that fails too, it expires on its own.
    await client.headersOf({ method: "DELETE", path, query: { uploadId } }).catch(() => {});
    throw error;
  }
}
