/**
 * Copies an object from one S3 store to another, with its headers, metadata, tags, locks and encryption.
 * The data streams through this process in the source's own parts, so that the copy gets the same ETag.
 */
import type { IncomingHttpHeaders, IncomingMessage } from "node:http";
import { joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { mapInOrder } from "../../base/in-order.ts";
import { UNSIGNED_PAYLOAD } from "../../s3/api/auth/sigv4.ts";
import { ALGORITHM_NAMES, checksumHeaderOf } from "../../s3/api/body/checksums.ts";
import { BODY_BYTES_MAX } from "../../s3/api/call.ts";
import { PART_COUNT_MAX, type UploadTarget, uploadInParts } from "../multipart.ts";
import { unlessRefused } from "../other-store.ts";
import { type S3Client, type S3ClientRequest, versionQuery } from "../s3.ts";
import { ENCRYPTION, storedHeadersOf, taggingOf } from "./server-copy.ts";
import type { Entry, Written } from "./side.ts";

export const LOCK_MODE = "x-amz-object-lock-mode";
export const LOCK_UNTIL = "x-amz-object-lock-retain-until-date";
export const LEGAL_HOLD = "x-amz-object-lock-legal-hold";
export const TAG_COUNT = "x-amz-tagging-count";
/** A body up to this size is read whole, and a larger one is streamed. */
const HELD_BYTES_MAX = 1_024 * 1_024;
/** S3's lower limit for each part but the last. */
const PART_BYTES_MIN = 5 * 1_024 * 1_024;
const USUAL_PART_BYTES = 64 * 1_024 * 1_024;
const PARALLEL_PART_COUNT = 4;

type Headers = UploadTarget["headers"];

export type RemoteObject = {
  readonly client: S3Client;
  readonly path: string;
  readonly versionId?: string | undefined;
  /** The copy fails with status 412 unless the source has this ETag. */
  readonly etag?: string;
};

export type RemoteTarget = UploadTarget & {
  readonly client: S3Client;
  onBytes(count: number): void;
  /** Runs before anything is written, with the source's response. */
  beforeWrite?(head: IncomingHttpHeaders): Promise<void>;
};

/** The headers of the locks that are in force, by the clock of the store that answered. */
export function activeLocksOf(head: IncomingHttpHeaders): Headers {
  const untilMs = Date.parse(String(head[LOCK_UNTIL]));
  const isRetained = untilMs > (Date.parse(head.date ?? "") || Date.now());
  return {
    ...(isRetained && {
      [LOCK_MODE]: String(head[LOCK_MODE]).toUpperCase(),
      [LOCK_UNTIL]: new Date(untilMs).toISOString(),
    }),
    ...(String(head[LEGAL_HOLD]).toUpperCase() === "ON" && { [LEGAL_HOLD]: "ON" }),
  };
}

export async function copyBetweenStores(
  source: RemoteObject,
  target: RemoteTarget,
): Promise<Required<Written> & Pick<Entry, "stamp">> {
  const { client, path, versionId } = source;
  const get = (headers: Headers): Promise<IncomingMessage> =>
    client.send({ method: "GET", path, query: versionQuery(versionId), headers });
  const response = await get({
    "x-amz-checksum-mode": "ENABLED",
    ...(source.etag !== undefined && { "if-match": source.etag }),
  });
  const head = response.headers;
  const [size, stamp] = [Number(head["content-length"]), head.etag ?? ""];
  const isWhole = partCountOf(stamp) === 0 && size <= BODY_BYTES_MAX;
  try {
    if (!isWhole) response.destroy();
    await target.beforeWrite?.(head);
    const headers = {
      ...storedHeadersOf(head),
      ...activeLocksOf(head),
      ...(Number(head[TAG_COUNT]) > 0 && { "x-amz-tagging": await taggingOf(source) }),
      // A key of the source's KMS means nothing to the target, which uses one of its own.
      ...(head[ENCRYPTION] !== undefined && { [ENCRYPTION]: "AES256" }),
      ...(isWhole && digestsOf(head)),
      ...target.headers,
    };
    if (isWhole) {
      const more = { headers: { ...headers, ...target.conditions } };
      return { size, stamp, etag: await pass(client, response, size, target, more) };
    }
    const sizes = (await partSizesOf(source, stamp, size)) ?? evenSizes(size);
    let end = 0;
    const parts = sizes.map((length) => {
      end += length;
      return {
        length,
        range: length === size ? {} : { range: `bytes=${end - length}-${end - 1}` },
      };
    });
    const etag = await uploadInParts(
      target.client,
      { ...target, headers },
      parts,
      async ({ length, range }, query) =>
        pass(client, await get({ "if-match": stamp, ...range }), length, target, { query }),
      PARALLEL_PART_COUNT,
    );
    return { size, stamp, etag };
  } finally {
    if (!response.readableEnded) response.destroy();
  }
}

/** The source's own digests, by which the target refuses data that changed on its way. */
function digestsOf(head: IncomingHttpHeaders): Headers {
  // The ETag of an encrypted object need not be its MD5.
  const [, md5] =
    (head[ENCRYPTION] === undefined && /^"([\da-f]{32})"$/.exec(head.etag ?? "")) || [];
  const name = ALGORITHM_NAMES.map(checksumHeaderOf).find((each) => head[each] !== undefined);
  return {
    ...(md5 !== undefined && { "content-md5": Uint8Array.fromHex(md5).toBase64() }),
    ...(name !== undefined && !head[name]?.includes("-") && { [name]: String(head[name]) }),
  };
}

/** Sends a response's body to the target, and returns the ETag that it got. */
async function pass(
  source: S3Client,
  response: IncomingMessage,
  length: number,
  { client, path, signal, onBytes }: RemoteTarget,
  more: Partial<S3ClientRequest>,
): Promise<string> {
  async function* parts(): AsyncGenerator<Uint8Array> {
    for await (const piece of source.pieces(response)) {
      signal.throwIfAborted();
      yield piece;
      onBytes(piece.length);
    }
  }
  try {
    const given = response.headers["content-length"];
    if (Number(given) !== length)
      throw new EngineError("FAILED", `${path}: the source sent ${given} bytes, not ${length}`);
    const request = { ...more, method: "PUT", path, payloadHash: UNSIGNED_PAYLOAD };
    if (length > HELD_BYTES_MAX)
      return (
        (await client.headersOf({ ...request, stream: { length, parts: parts() } })).etag ?? ""
      );
    const body = joinBytes(await Array.fromAsync(parts()));
    const headers = { "content-md5": Bun.MD5.hash(body, "base64"), ...more.headers };
    return (await client.headersOf({ ...request, headers, body })).etag ?? "";
  } finally {
    if (!response.readableEnded) response.destroy();
  }
}

const partCountOf = (etag: string): number => Number(/-(\d+)"$/.exec(etag)?.[1] ?? 0);

/** The sizes of an object's parts. Null if it was sent whole, or if the store does not tell them. */
export async function partSizesOf(
  { client, path, versionId }: RemoteObject,
  etag: string,
  size: number,
): Promise<number[] | null> {
  const numbers = Array.from({ length: Math.min(partCountOf(etag), PART_COUNT_MAX) }).keys();
  const sizes = await Array.fromAsync(
    mapInOrder(numbers, PARALLEL_PART_COUNT, async (at) => {
      const query = { ...versionQuery(versionId), partNumber: String(at + 1) };
      const head = await unlessRefused(client.headersOf({ method: "HEAD", path, query }));
      return Number(head?.["content-length"]);
    }),
  );
  const isUsable = sizes.slice(0, -1).every((each) => each >= PART_BYTES_MIN);
  const total = sizes.reduce((sum, each) => sum + each, 0);
  return sizes.length > 0 && isUsable && total === size ? sizes : null;
}

function evenSizes(size: number): number[] {
  const partBytes = Math.max(USUAL_PART_BYTES, Math.ceil(size / PART_COUNT_MAX));
  const length = Math.max(1, Math.ceil(size / partBytes));
  return Array.from({ length }, (_, at) => Math.min(partBytes, size - at * partBytes));
}
