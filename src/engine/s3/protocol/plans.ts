/**
 * The requests that the gateway sends a worker thread for object data, and their results. All are plain
 * data.
 */

import type { Task } from "../../host/task.ts";
import type { ChunkSources } from "../chunks/deps.ts";
import { type ChunkSpan, chunkSpans } from "../chunks/transfer/reader.ts";
import type { NewChunk } from "../chunks/transfer/writer.ts";
import { PartList } from "../metadata/manifest.ts";
import type { Checksum, Digest, WrittenChunk } from "../metadata/schema.ts";
import type { Algorithm } from "./checksums.ts";

/** Up to this size the main thread moves object data itself, which costs less than a job for a worker thread. */
export const SMALL_BODY_BYTES = 64 * 1_024;

/** Whether a body is known to be small. This affects only speed: any thread can read any body. */
export const isSmallBody = (bytes: number | null, bytesMax = SMALL_BODY_BYTES): boolean =>
  bytes !== null && bytes <= bytesMax;

/** A read of object data. `spans` use plaintext offsets, and `key` is the data key or null. */
export type ReadPlan = {
  readonly spans: readonly ChunkSpan[];
  /** The remainder of a range that covers many parts. The worker thread computes its spans from the part list. */
  readonly rest?: { readonly parts: Uint8Array; readonly from: number; readonly to: number };
  readonly key: Uint8Array | null;
  /** The files of the first chunk to read. If absent, the worker thread asks the main thread. */
  readonly firstSources?: ChunkSources;
};

/** The main thread computes at most this many chunk ranges for a read, and leaves the rest to a worker thread. */
const SPANS_MAX = 64;

export function planRead(
  pieces: Parameters<typeof chunkSpans>[0],
  from: number,
  to: number,
  key: Uint8Array | null,
): ReadPlan {
  if (pieces instanceof PartList) {
    const cut = pieces.startOf(pieces.indexOfByte(from) + SPANS_MAX);
    const rest = { parts: pieces.encoded, from: cut, to };
    if (cut < to) return { spans: chunkSpans(pieces, from, cut), rest, key };
  }
  return { spans: chunkSpans(pieces, from, to), key };
}

export const allSpansOf = ({ spans, rest }: ReadPlan): readonly ChunkSpan[] =>
  rest === undefined
    ? spans
    : spans.concat(chunkSpans(new PartList(rest.parts), rest.from, rest.to));

export const isSmallRead = ({ spans, rest }: ReadPlan, bytesMax = SMALL_BODY_BYTES): boolean =>
  rest === undefined &&
  spans.reduce((sum, { from, to }) => sum + to - from, 0) <= bytesMax &&
  spans.every(({ size }) => size <= bytesMax);

/** The key, time and scope that sign one request and the chunks of its body. */
export type Signer = {
  readonly key: Uint8Array;
  /** The signing time, such as `20260101T000000Z`. */
  readonly time: string;
  /** The credential scope, such as `20260101/us-east-1/s3/aws4_request`. */
  readonly scope: string;
};

/** The inputs for verifying chunk signatures. `seed` is the signature of the request's headers. */
export type ChunkSigning = { readonly signer: Signer; readonly seed: string };

export type PayloadOptions = {
  readonly hash: string;
  readonly signing: ChunkSigning | null;
  readonly bytesMax: number;
  /** Whether a checksum header covers the request body. In CompleteMultipartUpload it covers the object. */
  readonly isChecksumOfBody: boolean;
};

/** The size limits and checksums that the file of a browser form upload must meet. */
export type FormFileChecks = {
  readonly min: number;
  readonly max: number;
  readonly checksum: { readonly algorithm: Algorithm; readonly value: string } | null;
  readonly md5: string | null;
};

type Headers = ReadonlyMap<string, string>;

export type SourcePlan =
  | { readonly kind: "body"; readonly headers: Headers; readonly options: PayloadOptions }
  /** `buffered` is the start of the file, which was read with the fields. The body goes on at `offset`. */
  | {
      readonly kind: "form";
      readonly headers: Headers;
      readonly buffered: Uint8Array;
      readonly offset: number;
      readonly checks: FormFileChecks;
    }
  | { readonly kind: "object"; readonly read: ReadPlan; readonly bytesMax: number };

export type IngestPlan = {
  /** The algorithm of the checksum that is stored. */
  readonly algorithm: Algorithm;
  /** The key that encrypts the object's data, or null to store it unencrypted. */
  readonly key: Uint8Array | null;
  readonly inlineBytesMax: number;
  readonly wantsDigests: boolean;
};

export type BodyDigests = {
  readonly size: number;
  readonly etag: string;
  readonly checksum: Checksum;
};

/** A body that has been received and stored. At most one of `chunk` and `inline` is set. */
export type IngestedBody = BodyDigests & {
  readonly chunk: WrittenChunk | null;
  readonly inline: Uint8Array | null;
  readonly digests: Digest[];
};

export type ResponseHead = { readonly status: number; readonly headers: Record<string, string> };

/** The jobs that only the worker thread with a request's connection can run. */
export type RequestLane = {
  store(source: SourcePlan, plan: IngestPlan, chunk: NewChunk): Task<IngestedBody>;
  /**
   * Streams object data as the response's body, and then calls `ended`. Resolves once the first piece
   * is read. If that read fails, nothing has been sent.
   */
  download(head: ResponseHead, plan: ReadPlan, ended: () => void): Task;
};

export type XmlListRoot = "Delete" | "CompleteMultipartUpload";

/** One `Object` or `Part` of a request's XML list: the text of each child element, by name. */
export type XmlListItem = Readonly<Record<string, string | undefined>>;
export type XmlList = { readonly items: readonly XmlListItem[]; readonly isQuiet: boolean };

/** The jobs that any worker thread can run, since they need no client connection. */
export type LaneJobs = {
  hash(plan: ReadPlan, sizes: readonly number[]): Task<Digest[]>;
  /** Parses a long XML list. A string result is its JSON, which is cheaper to pass between threads than objects. */
  parseList(root: XmlListRoot, body: Uint8Array): Task<XmlList | string>;
  readWhole(spans: readonly ChunkSpan[]): Task<Uint8Array>;
};
