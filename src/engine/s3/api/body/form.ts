/**
 * Reads the multipart/form-data body of a browser upload: the fields, which come first and are
 * small, and then the file as a stream. As in S3, fields after the file are ignored.
 */

import { concatBytes, fromUtf8, joinBytes, utf8 } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { FormFileChecks } from "../../protocol/plans.ts";
import { type BodyRequest, type BodySource, pipeAndHash } from "./payload.ts";

/** The size limit of everything before the file's data, which is read before authentication. */
const FIELDS_BYTES_MAX = 20 * 1_024;
const CRLF = utf8("\r\n");
const BLANK_LINE = utf8("\r\n\r\n");

function indexOf(bytes: Uint8Array, wanted: Uint8Array): number {
  const [first = 0] = wanted;
  const last = bytes.length - wanted.length;
  for (let at = bytes.indexOf(first); at >= 0 && at <= last; at = bytes.indexOf(first, at + 1))
    if (wanted.every((byte, offset) => bytes[at + offset] === byte)) return at;
  return -1;
}

/** Finds a parameter of a part's Content-Disposition. Its value is a token or in quotes (RFC 2183). */
function parameterIn(head: string, wanted: string): string | undefined {
  const line = /^content-disposition:(.*)/im.exec(head)?.[1] ?? "";
  for (const [, name, quoted, token] of line.matchAll(/;\s*([\w*-]+)=(?:"([^"]*)"|([^;\s]*))/g))
    if (name?.toLowerCase() === wanted) return quoted ?? token;
  return undefined;
}

/** A position in a form: the bytes that were read but not used, and the offset in the body after them. */
type FormPosition = { readonly buffered: Uint8Array; readonly offset: number };

/** The first delimiter has no line break before it, so one is supplied. */
const START: FormPosition = { buffered: CRLF, offset: 0 };

export class MultipartForm {
  /** The form's fields, by lower-case name. */
  readonly fields = new Map<string, string>();
  filename = "";
  /** The Content-Type of the file's part, or empty. */
  fileType = "";
  private readonly request: BodyRequest;
  private readonly delimiter: Uint8Array;
  private buffered: Uint8Array;
  private offset: number;
  private isAtDelimiter = false;
  private fieldBytes = 0;

  constructor(request: BodyRequest, { buffered, offset }: FormPosition = START) {
    const type = request.headers.get("content-type") ?? "";
    const [, boundary] = /^multipart\/form-data;.*?boundary="?([^";]{1,70})/i.exec(type) ?? [];
    if (boundary === undefined) throw new S3Error("MalformedPOSTRequest");
    this.request = request;
    this.buffered = buffered;
    this.offset = offset;
    this.delimiter = utf8(`\r\n--${boundary}`);
  }

  /** Reads up to the first byte of the file. */
  *readFields(): Task {
    yield* this.textUntil(this.delimiter);
    while ((yield* this.peek(2)) !== "--") {
      const head = yield* this.textUntil(BLANK_LINE);
      const name = parameterIn(head, "name")?.toLowerCase();
      if (name === undefined || this.fields.has(name)) throw new S3Error("MalformedPOSTRequest");
      if (name === "file") {
        this.filename = parameterIn(head, "filename")?.replace(/^.*[/\\]/, "") ?? "";
        this.fileType = /^content-type:(.*)/im.exec(head)?.[1]?.trim() ?? "";
        return;
      }
      this.fields.set(name, yield* this.textUntil(this.delimiter));
    }
    throw new S3Error("InvalidArgument", "The form has no field named file.");
  }

  /** Returns the parser's state, with which another thread can go on to read the form's file. */
  rest(): FormPosition & { readonly headers: ReadonlyMap<string, string> } {
    return { headers: this.request.headers, buffered: this.buffered, offset: this.offset };
  }

  /** The next piece of the file, or null at its end. */
  nextOfFile(): Task<Uint8Array | null> {
    return this.pieceUntil(this.delimiter);
  }

  private *pieceUntil(end: Uint8Array): Task<Uint8Array | null> {
    if (this.isAtDelimiter) {
      this.isAtDelimiter = false;
      return null;
    }
    for (;;) {
      const { buffered } = this;
      const at = indexOf(buffered, end);
      // The tail may be the beginning of the delimiter.
      const length = at < 0 ? buffered.length - end.length + 1 : at;
      if (at >= 0 || length > 0) {
        this.isAtDelimiter = at >= 0;
        this.buffered = buffered.subarray(at < 0 ? length : at + end.length);
        return buffered.subarray(0, length);
      }
      yield* this.fill();
    }
  }

  private *textUntil(end: Uint8Array): Task<string> {
    const pieces: Uint8Array[] = [];
    for (let piece = yield* this.pieceUntil(end); piece; piece = yield* this.pieceUntil(end)) {
      this.fieldBytes += piece.length;
      if (this.fieldBytes > FIELDS_BYTES_MAX) throw new S3Error("MaxMessageLengthExceeded");
      pieces.push(piece);
    }
    try {
      return fromUtf8(joinBytes(pieces));
    } catch {
      throw new S3Error("MalformedPOSTRequest", "A field of the form is not UTF-8.");
    }
  }

  private *peek(length: number): Task<string> {
    while (this.buffered.length < length) yield* this.fill();
    return String.fromCharCode(...this.buffered.subarray(0, length));
  }

  private *fill(): Task {
    const piece = yield* this.request.read(this.offset);
    if (piece === null) throw new S3Error("MalformedPOSTRequest");
    this.offset += piece.length;
    this.buffered = concatBytes(this.buffered, piece);
  }
}

/** Returns a form's file as a source of object data. The form's fields must have been read. */
export function formFileSource(form: MultipartForm, checks: FormFileChecks): BodySource {
  const { min, max, checksum } = checks;
  return {
    algorithm: checksum?.algorithm ?? null,
    length: null,
    plan: () => ({ kind: "form", ...form.rest(), checks }),
    *pipe(sink, algorithm) {
      const digested = yield* pipeAndHash(() => form.nextOfFile(), sink, algorithm, max);
      if (digested.size < min) throw new S3Error("EntityTooSmall");
      const md5 = Uint8Array.fromHex(digested.etag).toBase64();
      const isWrong = checksum !== null && checksum.value !== digested.checksum.value;
      if (isWrong || (checks.md5 ?? md5) !== md5) throw new S3Error("BadDigest");
      return digested;
    },
  };
}
