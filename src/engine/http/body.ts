/**
 * Incremental reader for the body of an HTTP/1.1 request, with a Content-Length or chunked (RFC
 * 9112 section 7.1). Chunk extensions and trailers are skipped. It allocates only for bytes that
 * have arrived, and leaves the bytes of the next request unread. A body over the path's limit is
 * rejected as soon as a chunk header announces it.
 */
import { concatBytes, plainSliceOrView } from "../base/bytes.ts";
import { EngineError, type ErrorCode } from "../base/errors.ts";

/** Maximum length of a chunk-size line or of one trailer line. */
const LINE_BYTES_MAX = 1_024;
const TRAILERS_BYTES_MAX = 8 * 1_024;
const CHUNK_LINE = /^0*([0-9A-Fa-f]{1,8})[ \t]*(?:;[\t -~]*)?$/;
const NOTHING = new Uint8Array(0);
const LF = 0x0a;
const decoder = new TextDecoder("latin1");

export type BodyLimit = { readonly bytesMax: number; readonly tooLarge: ErrorCode };

type Sink = (piece: Uint8Array) => void;

export class BodyReader {
  private readonly isChunked: boolean;
  private readonly limit: BodyLimit;
  private readonly sink: Sink | null;
  /**
   * The first `takenBytes` of the body, plus spare capacity. The first piece is kept as it arrived,
   * uncopied, until a second one comes.
   */
  private data: Uint8Array = NOTHING;
  private takenBytes = 0;
  /** Bytes still expected of the body, or of the current chunk. */
  private leftBytes: number;
  private phase: "data" | "size" | "data-end" | "trailers" | "done";
  private line: Uint8Array = NOTHING;
  private trailerBytes = 0;

  /** `bodyBytes` is null for a chunked body. With `sink`, each piece goes there and none is kept. */
  constructor(bodyBytes: number | null, limit: BodyLimit, sink: Sink | null = null) {
    this.sink = sink;
    this.isChunked = bodyBytes === null;
    this.limit = limit;
    this.leftBytes = bodyBytes ?? 0;
    this.phase = this.isChunked ? "size" : this.leftBytes === 0 ? "done" : "data";
  }

  get isDone(): boolean {
    return this.phase === "done";
  }

  /** Body bytes received so far, without chunk framing. */
  get bytesSoFar(): number {
    return this.takenBytes;
  }

  /** Allocated bytes, including spare capacity. */
  get heldBytes(): number {
    return this.data.length;
  }

  /**
   * Consumes body bytes starting at `from` and returns the offset after them. A long body that
   * arrives in one piece is kept, not copied. Throws if the body is malformed.
   */
  push(bytes: Uint8Array, from = 0): number {
    let at = from;
    while (at < bytes.length && this.phase !== "done")
      at = this.phase === "data" ? this.takeData(bytes, at) : this.takeLine(bytes, at);
    return at;
  }

  /** The complete body. Not a copy if it arrived in one piece. */
  whole(): Uint8Array {
    return this.data.length === this.takenBytes
      ? this.data
      : this.data.subarray(0, this.takenBytes);
  }

  private takeData(bytes: Uint8Array, at: number): number {
    const end = Math.min(bytes.length, at + this.leftBytes);
    const piece = plainSliceOrView(bytes, at, end);
    if (this.sink !== null) this.sink(piece);
    else if (this.takenBytes === 0) this.data = piece;
    else this.append(piece);
    this.takenBytes += piece.length;
    this.leftBytes -= piece.length;
    if (this.leftBytes === 0) this.phase = this.isChunked ? "data-end" : "done";
    return end;
  }

  /**
   * Capacity doubles, so copying stays linear in the size of the body however many pieces it has.
   */
  private append(piece: Uint8Array): void {
    const wantedBytes = this.takenBytes + piece.length;
    if (wantedBytes > this.data.length) {
      const bytesMax = this.isChunked ? this.limit.bytesMax : this.takenBytes + this.leftBytes;
      const larger = new Uint8Array(
        Math.min(Math.max(wantedBytes, 2 * this.data.length), bytesMax),
      );
      larger.set(this.data);
      this.data = larger;
    }
    this.data.set(piece, this.takenBytes);
  }

  private takeLine(bytes: Uint8Array, at: number): number {
    const found = bytes.indexOf(LF, at);
    const end = found < 0 ? bytes.length : found + 1;
    if (this.line.length + end - at > LINE_BYTES_MAX)
      throw malformed(`a line of more than ${LINE_BYTES_MAX} bytes`);
    this.line = concatBytes(this.line, bytes.subarray(at, end));
    if (found < 0) return end;
    const text = decoder.decode(this.line);
    this.line = NOTHING;
    if (!text.endsWith("\r\n")) throw malformed("a line that does not end in CRLF");
    this.onLine(text.slice(0, -2));
    return end;
  }

  private onLine(text: string): void {
    if (this.phase === "size") this.onSize(text);
    else if (this.phase === "data-end") {
      if (text !== "") throw malformed("a chunk is longer than its declared size");
      this.phase = "size";
    } else if (text === "") this.phase = "done";
    else {
      this.trailerBytes += text.length;
      if (this.trailerBytes > TRAILERS_BYTES_MAX)
        throw malformed(`trailers of more than ${TRAILERS_BYTES_MAX} bytes`);
    }
  }

  private onSize(text: string): void {
    const [, digits] = CHUNK_LINE.exec(text) ?? [];
    if (digits === undefined) throw malformed("a chunk without a size");
    this.leftBytes = Number.parseInt(digits, 16);
    this.phase = this.leftBytes === 0 ? "trailers" : "data";
    const { bytesMax, tooLarge } = this.limit;
    if (this.takenBytes + this.leftBytes > bytesMax)
      throw new EngineError(tooLarge, `the body has more than ${bytesMax} bytes`);
  }
}

const malformed = (what: string): EngineError =>
  new EngineError("USAGE", `invalid chunked body: ${what}`);
