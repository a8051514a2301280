/**
 * A multipart upload, as the copier and a restore make it. One that fails is aborted.
 */
import { element, leaf } from "../s3/api/body/xml.ts";
import { type RetryPolicy, withRetries } from "./retry.ts";
import type { S3Client } from "./s3.ts";

export const PART_COUNT_MAX = 10_000;

export type UploadTarget = {
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly conditions: Readonly<Record<string, string>>;
  readonly signal: AbortSignal;
  /** The policy for each request, and so for each part. Without it, nothing is retried. */
  readonly retry?: RetryPolicy | undefined;
};

export type PartQuery = Readonly<Record<"uploadId" | "partNumber", string>>;
/** A part that the store has taken. */
export type SentPart = { readonly query: PartQuery; readonly etag: string | undefined };

export type UploadOptions = {
  readonly parallelCount?: number;
  /** Runs before the upload is completed. It throws, or returns the parts, which it may have sent again. */
  check?(parts: readonly SentPart[]): Promise<readonly SentPart[]>;
};

/** Sends each of `parts` with `send`, which returns its ETag. Returns the object's ETag. */
export async function uploadInParts<Part>(
  client: S3Client,
  { path, headers, conditions, signal, retry }: UploadTarget,
  parts: Iterable<Part> | AsyncIterable<Part>,
  send: (part: Part, query: PartQuery) => Promise<string | undefined>,
  { parallelCount = 1, check = async (sent) => sent }: UploadOptions = {},
): Promise<string> {
  const begin = { method: "POST", path, query: { uploads: "" }, headers };
  const begun = await withRetries(retry, () => client.xml(begin, "InitiateMultipartUploadResult"));
  const uploadId = begun.required("UploadId");
  const sent: Promise<SentPart>[] = [];
  try {
    for await (const part of parts) {
      signal.throwIfAborted();
      const query = { uploadId, partNumber: String(sent.length + 1) };
      const sending = withRetries(retry, () => send(part, query)).then((etag) => ({ query, etag }));
      sending.catch(() => {}); // its failure is thrown where it is awaited
      sent.push(sending);
      await sent.at(-parallelCount);
    }
    const listed = (await check(await Promise.all(sent))).map(({ query, etag }) =>
      element("Part", leaf("PartNumber", query.partNumber), leaf("ETag", etag)),
    );
    const body = element("CompleteMultipartUpload", listed.join(""));
    const end = { method: "POST", path, query: { uploadId }, headers: conditions, body };
    const ended = await withRetries(retry, () => client.xml(end, "CompleteMultipartUploadResult"));
    return ended.required("ETag");
  } catch (error) {
    await Promise.allSettled(sent);
    // Abort the upload. If that fails too, it expires on its own.
    await client.headersOf({ method: "DELETE", path, query: { uploadId } }).catch(() => {});
    throw error;
  }
}
