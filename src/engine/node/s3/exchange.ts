/**
 * One S3 request and its buffered body. Readers pass their offset, so that skipped bytes cause an error
 * instead of a truncated body. Hot path.
 */

import { joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { type Future, futureOf } from "../../host/task.ts";
import { BodyReader } from "../../http/body.ts";
import type { HttpHead } from "../../http/head.ts";
import type { UploadClient } from "../../s3/api/data/jobs.ts";
import { S3Error } from "../../s3/protocol/errors.ts";
import { isSmallBody, type ResponseHead } from "../../s3/protocol/plans.ts";

/** Received buffers from this size on are freed at once. A crowd of clients would outrun the garbage collector. */
export const FREED_BYTES_MIN = 16 * 1_024;
const NO_LIMIT = { bytesMax: Number.MAX_SAFE_INTEGER, tooLarge: "HTTP_BODY_TOO_LARGE" } as const;

export type ClientRequest = UploadClient & {
  readonly method: string;
  readonly target: string;
  readonly headers: ReadonlyMap<string, string>;
  readonly address: string;
  readonly isSecure: boolean;
  readonly tlsVersion: number | null;
  /** Whether the head announces a small body, or none. */
  readonly isSmall: boolean;
  /** Called when the client has left. */
  onGone: () => void;
  isGone(): boolean;
  /** Sends part of the body early, with `head` the first time. The final response then supplies only its body. */
  sendAhead(head: ResponseHead, text: string): void;
  /** The piece of the body that begins at `offset`, or null if the body ends exactly there. */
  read(offset: number, bytesMax?: number): Promise<Uint8Array | null>;
  /** The whole body, if it is small and all of it has arrived. It can still be read afterwards. */
  peekArrived(): Uint8Array | null;
};

/** What a request asks of its connection. */
export type ExchangeConnection = {
  /** Called when a piece of the body was consumed, or is awaited. */
  reading(isWaiting: boolean, sendsContinue: boolean): void;
  /** Pauses or resumes the socket, as the request's state requires. */
  regulate(): void;
  leaveBacklog(): void;
  /** Frees received bytes, unless the next request has arrived in the same buffer. */
  free(bytes: Uint8Array): void;
  sendAhead(exchange: Exchange, head: ResponseHead, text: string): void;
};

export type ClientPeer = { readonly address: string; tlsVersion(): number | null };

export class Exchange implements ClientRequest {
  readonly method: string;
  readonly target: string;
  readonly headers: ReadonlyMap<string, string>;
  readonly address: string;
  readonly isSecure: boolean;
  readonly tlsVersion: number | null;
  readonly isSmall: boolean;
  readonly bodyBytes: number | null;
  /** Whether the socket stays paused until the next read. A large body waits in the kernel for its reader. */
  isHeld: boolean;
  isAnswerBegun = false;
  onGone = (): void => {};
  unreadBytes = 0;
  /** The response is out, and the rest of the body is thrown away. */
  isDiscarding = false;
  private readonly head: HttpHead;
  private readonly connection: ExchangeConnection;
  private readonly body: BodyReader;
  /** The buffered pieces of the body, or null once they are no longer needed. */
  private pieces: Uint8Array[] | null = [];
  /** The bytes that `read` has given out. Invariant: `pieces` begin at this offset. */
  private givenBytes = 0;
  private wasPeeked = false;
  private isContinuePending: boolean;
  private failure: "late" | "broken" | null = null;
  private refusal: S3Error | null = null;
  private hasLeft = false;
  private wake: (() => void) | null = null;

  constructor(head: HttpHead, connection: ExchangeConnection, peer: ClientPeer) {
    this.method = head.method;
    this.target = head.target;
    this.headers = head.fields.headers;
    this.address = peer.address;
    this.tlsVersion = peer.tlsVersion();
    this.isSecure = this.tlsVersion !== null;
    this.isSmall = isSmallBody(head.fields.bodyBytes);
    this.bodyBytes = head.fields.bodyBytes;
    this.isHeld = !this.isSmall;
    this.head = head;
    this.connection = connection;
    this.isContinuePending = head.fields.wantsContinue;
    this.body = new BodyReader(head.fields.bodyBytes, NO_LIMIT, (piece) => {
      if (this.pieces?.push(piece) !== undefined) this.unreadBytes += piece.length;
    });
  }

  get isWhole(): boolean {
    return this.body.isDone;
  }

  get isAwaited(): boolean {
    return this.wake !== null;
  }

  /** Whether the connection closes after this request, as it must if the body is withheld or has no findable end. */
  get isLast(): boolean {
    const isWithheld = this.isContinuePending && !this.isWhole;
    return this.head.fields.isLast || isWithheld || this.failure !== null;
  }

  get takesChunks(): boolean {
    return this.head.fields.minor > 0;
  }

  sendAhead(head: ResponseHead, text: string): void {
    this.connection.sendAhead(this, head, text);
  }

  isGone(): boolean {
    return this.hasLeft;
  }

  peekArrived(): Uint8Array | null {
    const { pieces, body } = this;
    if (pieces === null || !body.isDone || this.isContinuePending) return null;
    if (!isSmallBody(body.bytesSoFar)) return null;
    const whole = pieces.length === 1 ? (pieces[0] as Uint8Array) : joinBytes(pieces);
    invariant(whole.length === body.bytesSoFar, "a body is peeked at before it is read");
    this.wasPeeked = true;
    return whole;
  }

  startRead(offset: number): Future<Uint8Array | null> {
    return futureOf(this.read(offset));
  }

  async read(offset: number, bytesMax = Number.POSITIVE_INFINITY): Promise<Uint8Array | null> {
    if (this.wasPeeked && offset === this.body.bytesSoFar) return null;
    invariant(offset === this.givenBytes, "a reader has every byte of the body before its offset");
    for (;;) {
      if (this.refusal !== null) throw this.refusal;
      const piece = this.shiftPiece(bytesMax);
      const isWaiting = piece === null && !this.isWhole && this.failure === null;
      const sendsContinue = this.isContinuePending;
      this.isContinuePending = false;
      this.isHeld = false;
      this.unreadBytes -= piece?.length ?? 0;
      this.givenBytes += piece?.length ?? 0;
      if (this.pieces === null) throw new S3Error("IncompleteBody");
      this.connection.reading(isWaiting, sendsContinue);
      if (piece !== null) return piece;
      if (this.isWhole) {
        invariant(offset === this.body.bytesSoFar, "a reader ends with all that was received");
        return null;
      }
      if (!isWaiting)
        throw new S3Error(this.failure === "late" ? "RequestTimeout" : "IncompleteBody");
      await new Promise<void>((resolve) => {
        this.wake = resolve;
      });
    }
  }

  admitted(): void {
    this.connection.leaveBacklog();
  }

  hold(): void {
    this.isHeld = true;
    this.connection.regulate();
  }

  recycle(piece: Uint8Array): void {
    if (piece.length < FREED_BYTES_MIN) return;
    // Short pieces are copies, so a later one may share the buffer although the next does not.
    const isShared = this.pieces?.some((later) => later.buffer === piece.buffer);
    if (isShared !== true) this.connection.free(piece);
  }

  refuse(error: S3Error): void {
    this.refusal = error;
    this.discard();
  }

  /** Consumes received bytes, and returns how many belong to the body. After a failure, it discards all of them. */
  take(bytes: Uint8Array): number {
    if (this.failure !== null) return bytes.length;
    try {
      const taken = this.body.push(bytes);
      this.notify();
      return taken;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.fail("broken");
      return bytes.length;
    }
  }

  fail(why: "late" | "broken"): void {
    if (!this.isWhole) this.failure ??= why;
    this.notify();
  }

  discard(): void {
    for (const piece of this.pieces ?? []) this.connection.free(piece);
    this.pieces = null;
    this.unreadBytes = 0;
    this.isHeld = false;
    this.notify();
  }

  leave(): void {
    this.hasLeft = true;
    this.fail("broken");
    this.onGone();
  }

  private shiftPiece(bytesMax: number): Uint8Array | null {
    const piece = this.pieces?.shift() ?? null;
    if (piece === null || piece.length <= bytesMax) return piece;
    this.pieces?.unshift(piece.subarray(bytesMax));
    return piece.subarray(0, bytesMax);
  }

  private notify(): void {
    const { wake } = this;
    this.wake = null;
    wake?.();
  }
}
