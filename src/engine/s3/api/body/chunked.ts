/**
 * Decodes the aws-chunked body encoding: sized chunks, each with a signature that chains on the one
 * before, a final empty chunk, and optional trailers. Data is passed on before its chunk's
 * signature is checked, so the caller must commit nothing until `read` has returned null.
 */

import type { Task } from "../../../host/task.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { ChunkSigning, Signer } from "../../protocol/plans.ts";
import { chainedSignature, isSameSignature, sha256Hex } from "../../protocol/sigv4.ts";

const LINE_BYTES_MAX = 1_024;
const TRAILER_LINES_MAX = 8;
const TRAILER_SIGNATURE = "x-amz-trailer-signature";
const LF = 0x0a;

const malformed = (detail: string): S3Error =>
  new S3Error("InvalidRequest", `The aws-chunked body is malformed: ${detail}.`);

export class ChunkedBody {
  /** The trailing headers, which are complete once `read` has returned null. */
  readonly trailers = new Map<string, string>();
  private readonly source: () => Task<Uint8Array | null>;
  private readonly signer: Signer | null;
  private previous: string;
  private buffered: Uint8Array = new Uint8Array(0);
  private chunk: { left: number; signature: string; hash: Bun.CryptoHasher | null } | null = null;

  constructor(source: () => Task<Uint8Array | null>, signing: ChunkSigning | null) {
    this.source = source;
    this.signer = signing?.signer ?? null;
    this.previous = signing?.seed ?? "";
  }

  *read(): Task<Uint8Array | null> {
    if (this.chunk?.left === 0) {
      if ((yield* this.requiredLine()) !== "") throw malformed("a chunk is longer than its size");
      this.endChunk();
    }
    if (this.chunk === null) {
      const [, size, signature = ""] =
        /^([0-9a-fA-F]{1,10})(?:;chunk-signature=([0-9a-f]{64}))?$/.exec(
          yield* this.requiredLine(),
        ) ?? [];
      if (size === undefined) throw malformed("a chunk has no valid size line");
      const hash = this.signer === null ? null : new Bun.CryptoHasher("sha256");
      this.chunk = { left: Number.parseInt(size, 16), signature, hash };
      if (this.chunk.left === 0) {
        this.endChunk();
        yield* this.readTrailers();
        return null;
      }
    }
    if (!(yield* this.fill())) throw new S3Error("IncompleteBody");
    const data = this.buffered.subarray(0, this.chunk.left);
    this.buffered = this.buffered.subarray(data.length);
    this.chunk.left -= data.length;
    this.chunk.hash?.update(data);
    return data;
  }

  private endChunk(): void {
    const { chunk } = this;
    this.chunk = null;
    if (chunk?.hash) this.check("PAYLOAD", chunk.signature, chunk.hash.digest("hex"));
  }

  private check(kind: "PAYLOAD" | "TRAILER", signature: string, hash: string): void {
    if (this.signer === null) return;
    if (!isSameSignature(signature, chainedSignature(this.signer, kind, this.previous, hash)))
      throw new S3Error("SignatureDoesNotMatch", "The signature of a chunk does not match.");
    this.previous = signature;
  }

  private *readTrailers(): Task {
    let [signed, signature] = ["", ""];
    for (let count = 0, line = yield* this.line(); line !== null; line = yield* this.line()) {
      if (++count > TRAILER_LINES_MAX) throw new S3Error("MalformedTrailerError");
      if (line === "") continue;
      const colon = line.indexOf(":");
      const [name, value] = [line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim()];
      if (colon < 1 || this.trailers.has(name)) throw new S3Error("MalformedTrailerError");
      if (name === TRAILER_SIGNATURE) signature = value;
      else {
        this.trailers.set(name, value);
        signed += `${name}:${value}\n`;
      }
    }
    if (signed !== "") this.check("TRAILER", signature, sha256Hex(signed));
  }

  /** Reads until some bytes are buffered. Returns false at the end of the body. */
  private *fill(): Task<boolean> {
    while (this.buffered.length === 0) {
      const piece = yield* this.source();
      if (piece === null) return false;
      this.buffered = piece;
    }
    return true;
  }

  private *requiredLine(): Task<string> {
    const line = yield* this.line();
    if (line === null) throw new S3Error("IncompleteBody");
    return line;
  }

  /** Reads a line, or returns null if the body ends before it begins. */
  private *line(): Task<string | null> {
    let text = "";
    while (yield* this.fill()) {
      const end = this.buffered.indexOf(LF);
      const length = end < 0 ? this.buffered.length : end;
      if (text.length + length > LINE_BYTES_MAX) throw malformed("a line is too long");
      text += String.fromCharCode(...this.buffered.subarray(0, length));
      this.buffered = this.buffered.subarray(length + 1);
      if (end >= 0) return text.endsWith("\r") ? text.slice(0, -1) : text;
    }
    if (text !== "") throw new S3Error("IncompleteBody");
    return null;
  }
}
