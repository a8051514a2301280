/**
 * The body of a request, in every form that `x-amz-content-sha256` can announce. `pipe` hands the
 * decoded data on as it arrives. It returns only after the length, the payload hash, the chunk
 * signatures, Content-MD5 and the checksum have all been verified.
 */

import { fromBase64, joinBytes } from "../../../base/bytes.ts";
import { immediateTask, type Task } from "../../../host/task.ts";
import {
  type Algorithm,
  algorithmIn,
  checksumHeaderOf,
  checksumIn,
  hasherOf,
} from "../../protocol/checksums.ts";
import { notImplemented, S3Error } from "../../protocol/errors.ts";
import {
  type BodyDigests,
  isSmallBody,
  type PayloadOptions,
  type SourcePlan,
} from "../../protocol/plans.ts";
import { parseS3Count, type S3Request } from "../../protocol/request.ts";
import { UNSIGNED_PAYLOAD } from "../../protocol/sigv4.ts";
import { ChunkedBody } from "./chunked.ts";

const STREAMING_FORMS = new Map([
  ["STREAMING-UNSIGNED-PAYLOAD-TRAILER", { isSigned: false }],
  ["STREAMING-AWS4-HMAC-SHA256-PAYLOAD", { isSigned: true }],
  ["STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER", { isSigned: true }],
]);

export type Sink = (data: Uint8Array) => Task;
/** Object data on its way in: a request body, a form's file, or the source of a copy. */
export type BodySource = {
  /** The algorithm of the checksum that came with the data. */
  readonly algorithm: Algorithm | null;
  /** The length of the data, or null if it was not announced. */
  readonly length: number | null;
  /** Describes the source for a worker thread to read. Null if the data is small: the caller then uses `pipe`. */
  plan(smallBytesMax: number): SourcePlan | null;
  pipe(sink: Sink, algorithm: Algorithm): Task<BodyDigests>;
};

/** Passes data to a sink, and computes its MD5 and checksum. */
export function* pipeAndHash(
  read: () => Task<Uint8Array | null>,
  sink: Sink,
  algorithm: Algorithm,
  bytesMax: number,
): Task<BodyDigests> {
  const md5 = new Bun.CryptoHasher("md5");
  const hasher = hasherOf(algorithm);
  let size = 0;
  for (let data = yield* read(); data !== null; data = yield* read()) {
    size += data.length;
    if (size > bytesMax) throw new S3Error("EntityTooLarge");
    md5.update(data);
    hasher.update(data);
    yield* sink(data);
  }
  const checksum = { algorithm, value: hasher.digest().toBase64() };
  return { size, etag: md5.digest("hex"), checksum };
}

export type BodyRequest = Pick<S3Request, "read"> & {
  readonly headers: ReadonlyMap<string, string>;
};

export class Payload implements BodySource {
  readonly algorithm: Algorithm | null;
  /** The length of the decoded data, or null if it was not announced. */
  readonly length: number | null;
  private readonly request: BodyRequest;
  private readonly options: PayloadOptions;
  private readonly bytesMax: number;
  private readonly sha256: string | null;
  private readonly md5: string | null;
  private readonly expected: string | null;
  private readonly chunked: ChunkedBody | null = null;
  /** The bytes of the body that were read, with any aws-chunked framing. */
  private offset = 0;

  /** Checks the headers. Nothing is read yet. */
  constructor(request: BodyRequest, options: PayloadOptions) {
    const { hash, signing, bytesMax, isChecksumOfBody } = options;
    const { headers } = request;
    this.request = request;
    this.bytesMax = bytesMax;
    this.options = options;
    const form = STREAMING_FORMS.get(hash);
    this.sha256 = /^[0-9a-f]{64}$/i.test(hash) ? hash.toLowerCase() : null;
    if (hash.startsWith("STREAMING-AWS4-ECDSA")) throw notImplemented("Signature Version 4A");
    if (form === undefined && this.sha256 === null && hash !== UNSIGNED_PAYLOAD)
      throw new S3Error("InvalidArgument", "x-amz-content-sha256 is not a known payload form.");
    if (form === undefined && claimsFraming(headers, hash))
      throw new S3Error(
        "InvalidRequest",
        "An aws-chunked body needs a STREAMING form in x-amz-content-sha256.",
      );
    if (form?.isSigned && signing === null) throw new S3Error("AccessDenied");
    if (form !== undefined)
      this.chunked = new ChunkedBody(() => this.readRaw(), form.isSigned ? signing : null);
    const lengthName = form === undefined ? "content-length" : "x-amz-decoded-content-length";
    this.length = parseS3Count(lengthName, headers.get(lengthName));
    this.md5 = md5In(headers.get("content-md5"));
    const given = isChecksumOfBody ? checksumIn(headers) : null;
    const trailer = headers.get("x-amz-trailer")?.toLowerCase();
    const trailing = trailer === undefined ? null : algorithmIn(trailer);
    if (trailer !== undefined && (trailing === null || form === undefined || given !== null))
      throw new S3Error("InvalidRequest", "x-amz-trailer must name the body's only checksum.");
    this.algorithm = given?.algorithm ?? trailing;
    this.expected = given?.value ?? null;
  }

  plan(smallBytesMax: number): SourcePlan | null {
    const { length, request, options } = this;
    return isSmallBody(length, smallBytesMax)
      ? null
      : { kind: "body", headers: request.headers, options };
  }

  *pipe(sink: Sink, algorithm: Algorithm): Task<BodyDigests> {
    const { chunked, length } = this;
    if ((length ?? 0) > this.bytesMax) throw new S3Error("EntityTooLarge");
    const sha256 = this.sha256 === null ? null : new Bun.CryptoHasher("sha256");
    // The stored checksum may be of another algorithm than the one that is verified.
    const other = this.algorithm && this.algorithm !== algorithm ? hasherOf(this.algorithm) : null;
    let readBytes = 0;
    const readDecoded = (): Task<Uint8Array | null> => chunked?.read() ?? this.readRaw();
    function* read(): Task<Uint8Array | null> {
      const data = yield* readDecoded();
      if (data !== null) {
        readBytes += data.length;
        if (readBytes > (length ?? readBytes)) throw new S3Error("IncompleteBody");
        sha256?.update(data);
        other?.update(data);
      }
      return data;
    }
    const digested = yield* pipeAndHash(read, sink, algorithm, this.bytesMax);
    if (length !== null && digested.size !== length) throw new S3Error("IncompleteBody");
    if (sha256 !== null && sha256.digest("hex") !== this.sha256)
      throw new S3Error("XAmzContentSHA256Mismatch");
    if (this.md5 !== null && this.md5 !== digested.etag)
      throw new S3Error("BadDigest", "The Content-MD5 you specified does not match the body.");
    this.verifyChecksum(other?.digest().toBase64() ?? digested.checksum.value);
    return digested;
  }

  /** Reads and verifies the whole body, for requests that carry an XML or JSON document. */
  *bytes(): Task<Uint8Array> {
    const pieces: Uint8Array[] = [];
    try {
      yield* this.pipe(
        (data) => immediateTask(() => void pieces.push(data)),
        this.algorithm ?? "CRC32",
      );
    } catch (error) {
      if (!(error instanceof S3Error) || error.code !== "EntityTooLarge") throw error;
      throw new S3Error("MaxMessageLengthExceeded");
    }
    return joinBytes(pieces);
  }

  private *readRaw(): Task<Uint8Array | null> {
    const piece = yield* this.request.read(this.offset);
    this.offset += piece?.length ?? 0;
    return piece;
  }

  private verifyChecksum(computed: string): void {
    const { algorithm } = this;
    const isTrailing = algorithm !== null && this.expected === null;
    const trailers = this.chunked?.trailers ?? new Map<string, string>();
    if (trailers.size !== Number(isTrailing)) throw new S3Error("MalformedTrailerError");
    if (algorithm === null) return;
    const expected = this.expected ?? trailers.get(checksumHeaderOf(algorithm));
    if (expected === undefined) throw new S3Error("MalformedTrailerError");
    if (expected !== computed)
      throw new S3Error("BadDigest", `The ${algorithm} you specified does not match the body.`);
  }
}

/**
 * Whether the other headers say that the body is in aws-chunked frames, which would be stored as
 * data. Beside the hash of a plain body, `Content-Encoding: aws-chunked` alone is only metadata.
 */
function claimsFraming(headers: ReadonlyMap<string, string>, hash: string): boolean {
  const decoded = headers.get("x-amz-decoded-content-length");
  if (decoded !== undefined) return decoded !== headers.get("content-length");
  return hash === UNSIGNED_PAYLOAD && /aws-chunked/i.test(headers.get("content-encoding") ?? "");
}

function md5In(header: string | undefined): string | null {
  if (header === undefined) return null;
  const digest = fromBase64(header);
  if (digest?.length !== 16) throw new S3Error("InvalidDigest");
  return digest.toHex();
}
