/**
 * One client connection of the S3 port. Requests are handled in order, even if pipelined. Bodies
 * stream in both directions with backpressure, and `100 Continue` is sent only when the gateway first
 * reads the body. If a download fails midway, the connection is reset, so a short body never looks
 * complete. One deadline runs at a time. A plain connection whose handler declines a request leaves
 * this thread, with all that it has received of that request. Hot path.
 */
import { STATUS_CODES } from "node:http";
import { joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { BodyReader } from "../../http/body.ts";
import { type HeadRules, type HttpHead, parseHead } from "../../http/head.ts";
import { isSmallBody, type ResponseHead } from "../../s3/api/data/plans.ts";
import { S3Error } from "../../s3/api/errors.ts";
import { type ClientSocket, httpDate, joinHeadAndBody } from "../http/connection.ts";

export type S3Limits = typeof S3_LIMITS;
export const S3_LIMITS = {
  headBytes: 32 * 1_024,
  headMs: 10_000,
  keepAliveMs: 75_000,
  /** An upload is cut off when no byte of it arrives for this long. */
  progressMs: 20_000,
  /** A download is cut off when the socket accepts nothing for this long. */
  stallMs: 600_000,
  /** How long the unread body of a refused request is discarded, so that the client sees the error. */
  lingerMs: 10_000,
};

export type ClientRequest = {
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
  read(offset: number): Promise<Uint8Array | null>;
  /** The whole body, if it is small and all of it has arrived. It can still be read afterwards. */
  peekArrived(): Uint8Array | null;
};

export type ClientResponse = {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array | undefined;
  /**
   * Streams the bytes after `body`. `next` is called once all earlier bytes are sent, and may reuse
   * them. If it throws, the connection is reset. `close` is always called.
   */
  readonly rest?: { next(): Promise<Uint8Array | null>; close(): void };
};

export type S3Handler = {
  /** Handles a request. Null passes a non-TLS request to another thread, asynchronously only if it is small. */
  answer(request: ClientRequest): Promise<ClientResponse | null> | null;
  /** Called when a download ends in a reset, or a request hits a bug. */
  failed(error: unknown): void;
};

export type ConnectionOptions = {
  readonly socket: ClientSocket;
  readonly address: string;
  tlsVersion(): number | null;
  readonly handler: S3Handler;
  readonly limits: S3Limits;
  /** Hands the socket to another thread, which must process `unread` first. */
  leave(unread: Uint8Array): void;
};

/**
 * The S3 port's lenient parsing rules. Signatures join repeated headers without a space, and the
 * gateway reports an invalid URL itself.
 */
const HEAD_RULES: HeadRules = {
  requestLine: /^[!#$%&'*+.^_`|~0-9A-Za-z-]+ [!-~\x80-\xff]+ HTTP\/\d\.\d$/,
  headersMax: 2_000,
  comma: ",",
  ignoresExpectations: true,
};
const NO_LIMIT = { bytesMax: Number.MAX_SAFE_INTEGER, tooLarge: "HTTP_BODY_TOO_LARGE" } as const;
/** The limit on buffered request bytes that the S3 gateway has not consumed. Above it, the socket is paused. */
const UNREAD_BYTES_MAX = 64 * 1_024;
/** A response body up to this size is copied after the head and sent in the same write. */
const JOINED_BYTES_MAX = 64 * 1_024;
const NEVER = Number.POSITIVE_INFINITY;
const HEAD_END = Buffer.from("\r\n\r\n");
const CONTINUE = Buffer.from("HTTP/1.1 100 Continue\r\n\r\n");
const NOTHING = Buffer.alloc(0);
const NO_FIELD = /[^\t -~\x80-\xff]/;

export class S3Connection {
  private readonly options: ConnectionOptions;
  /** The connection's state. While it `lingers`, the last response has been sent and input is discarded. */
  private phase: "open" | "lingers" | "over" = "open";
  private inbox: Buffer = NOTHING;
  private exchange: Exchange | null = null;
  /** The raw bytes of the current request, kept while it may still be handed to another thread. */
  private received: Buffer[] | null = null;
  private unsent: Uint8Array = NOTHING;
  private whenTaken: (() => void) | null = null;
  private isPaused = false;
  private isClosing = false;
  private deadlineMs = NEVER;

  constructor(options: ConnectionOptions) {
    this.options = options;
    this.expect(options.limits.headMs);
  }

  take(bytes: Buffer): void {
    const { exchange } = this;
    if (this.phase !== "open") return;
    this.received?.push(bytes);
    const left = exchange === null ? bytes : bytes.subarray(exchange.take(bytes));
    if (left.length > 0) {
      if (exchange === null && this.inbox.length === 0)
        this.deadlineMs = Math.min(this.deadlineMs, performance.now() + this.options.limits.headMs);
      this.inbox = this.inbox.length === 0 ? left : Buffer.concat([this.inbox, left]);
    }
    if (exchange === null) this.next();
    else if (exchange.isDiscarding && exchange.isWhole) this.finish();
    this.regulate();
  }

  drain(): void {
    const taken = Math.max(0, this.options.socket.write(this.unsent));
    this.unsent = taken === this.unsent.length ? NOTHING : this.unsent.subarray(taken);
    if (taken > 0 && this.whenTaken !== null) this.expect(this.options.limits.stallMs);
    if (this.unsent.length === 0) this.wakeWriter();
  }

  /** Drops the connection's buffers and cancels its request, after the socket was closed or abandoned. */
  over(): void {
    if (this.phase === "over") return;
    this.phase = "over";
    this.inbox = NOTHING;
    this.unsent = NOTHING;
    this.wakeWriter();
    this.exchange?.leave();
  }

  /** Ends the connection once it has no request in progress. */
  stop(): void {
    this.isClosing = true;
    if (this.exchange === null || this.exchange.isDiscarding) this.hangUp();
  }

  /**
   * Handles the client's half-close (FIN). A write not yet sent to the leader is dropped, as the client
   * may have given up. The response is still sent, since nc and socat wait for it.
   */
  peerEnded(): void {
    this.exchange?.leave();
    this.stop();
  }

  cut(): void {
    this.options.socket.terminate();
    this.over();
  }

  checkDeadline(nowMs: number): void {
    const { exchange } = this;
    if (nowMs < this.deadlineMs) return;
    if (exchange?.isAwaited === true) exchange.fail("late");
    else if (this.whenTaken !== null) {
      // The kernel signals writability only once much of its buffer is free, so poll to see a slow
      // reader's progress.
      this.drain();
      if (nowMs < this.deadlineMs) return;
      const { handler, limits } = this.options;
      handler.failed(
        new EngineError("TIMEOUT", `the client read nothing for ${limits.stallMs} ms`),
      );
      this.cut();
    } else if (exchange === null && this.phase === "open") this.hangUp();
    else this.cut();
  }

  /** Called by the current request when the gateway has consumed a piece of the body, or waits for one. */
  reading(isWaiting: boolean, sendsContinue: boolean): void {
    if (sendsContinue) this.write(CONTINUE);
    this.expect(isWaiting ? this.options.limits.progressMs : NEVER);
    this.regulate();
  }

  /** Sends the start of a response early. An HTTP/1.0 client learns of the body's end when the connection closes. */
  sendAhead(exchange: Exchange, { status, headers }: ResponseHead, text: string): void {
    const framing = exchange.takesChunks ? { "transfer-encoding": "chunked" } : {};
    if (!exchange.isAnswerBegun)
      this.write(
        joinHeadAndBody(headText(status, { ...headers, ...framing }, exchange.isLast), NOTHING),
      );
    exchange.isAnswerBegun = true;
    this.write(exchange.takesChunks ? chunkOf(text) : Buffer.from(text));
  }

  private expect(withinMs: number): void {
    this.deadlineMs = performance.now() + withinMs;
  }

  private regulate(): void {
    const unreadBytes = this.inbox.length + (this.exchange?.unreadBytes ?? 0);
    const isFull = this.exchange !== null && unreadBytes > UNREAD_BYTES_MAX;
    if (isFull === this.isPaused || this.phase === "over") return;
    this.isPaused = isFull;
    if (isFull) this.options.socket.pause();
    else this.options.socket.resume();
  }

  private next(): void {
    const { headBytes } = this.options.limits;
    let from = 0;
    // Old clients send an empty line after a body.
    while (this.inbox[from] === 0x0d && this.inbox[from + 1] === 0x0a) from += 2;
    if (from > 0) this.inbox = this.inbox.subarray(from);
    const end = this.inbox.indexOf(HEAD_END);
    const isLong = (end < 0 ? this.inbox.length : end) > headBytes;
    const head = isLong
      ? 431
      : end < 0
        ? this.begun()
        : parseHead(this.inbox.toString("latin1", 0, end), null, HEAD_RULES);
    if (head === null) return;
    if (typeof head === "number") {
      this.write(Buffer.from(headText(head, { "content-length": "0" }, true)));
      this.linger();
      return;
    }
    const exchange = new Exchange(head, this, this.options);
    const after = this.inbox.subarray(end + HEAD_END.length);
    this.exchange = exchange;
    this.received = [this.inbox];
    this.inbox = after.length === 0 ? NOTHING : after.subarray(exchange.take(after));
    this.expect(NEVER);
    this.serve(exchange).catch((error: unknown) => {
      this.options.handler.failed(error);
      this.cut();
    });
  }

  /** Returns 400 if an incomplete request head can never become valid, such as a TLS handshake. Otherwise null. */
  private begun(): 400 | null {
    const lf = this.inbox.indexOf(0x0a);
    const [first = 0x20] = this.inbox;
    return (lf >= 0 && this.inbox[lf - 1] !== 0x0d) || (first < 0x20 && first !== 0x0d)
      ? 400
      : null;
  }

  private async serve(exchange: Exchange): Promise<void> {
    const answering = this.options.handler.answer(exchange);
    if (answering !== null && !exchange.isSmall) this.received = null;
    const response = answering === null ? null : await answering;
    if (response === null) return exchange.isAnswerBegun ? this.cut() : this.leave();
    this.received = null;
    const isLast = exchange.isLast || this.isClosing;
    exchange.discard();
    try {
      const { body = "" } = response;
      if (!exchange.isAnswerBegun) await this.respond(exchange.method, response, isLast);
      else if (exchange.takesChunks) await this.send(Buffer.concat([chunkOf(body), chunkOf("")]));
      else await this.send(Buffer.from(body));
    } finally {
      response.rest?.close();
    }
    if (this.phase !== "open") return;
    exchange.isDiscarding = true;
    if (!exchange.isWhole && isLast) this.linger();
    else if (isLast || this.isClosing) this.hangUp();
    else if (exchange.isWhole) this.finish();
    else this.expect(this.options.limits.lingerMs);
    this.regulate();
  }

  private async respond(method: string, response: ClientResponse, isLast: boolean): Promise<void> {
    const { status, body = NOTHING, rest } = response;
    const first = typeof body === "string" ? Buffer.from(body) : body;
    const hasBody = status !== 204 && status !== 304;
    const headers = hasBody
      ? { "content-length": String(first.length), ...response.headers }
      : response.headers;
    const sent = hasBody && method !== "HEAD" ? first : NOTHING;
    const isJoined = sent.length <= JOINED_BYTES_MAX;
    await this.send(joinHeadAndBody(headText(status, headers, isLast), isJoined ? sent : NOTHING));
    for (let piece: Uint8Array | null = isJoined ? NOTHING : sent; piece !== null; ) {
      await this.send(piece);
      if (this.phase !== "open") return;
      piece = rest === undefined ? null : await rest.next();
    }
  }

  private leave(): void {
    const { received, options } = this;
    invariant(received !== null && !options.tlsVersion(), "a declined request can be repeated");
    if (this.phase !== "open") return;
    if (this.unsent.length > 0) this.cut();
    else options.leave(Buffer.concat(received));
  }

  /** Moves on to the next request. */
  private finish(): void {
    const { headMs, keepAliveMs } = this.options.limits;
    this.exchange = null;
    this.expect(this.inbox.length > 0 ? headMs : keepAliveMs);
    if (this.inbox.length > 0) this.next();
  }

  private hangUp(): void {
    this.options.socket.end();
    this.over();
  }

  /** Delays the close, since a client that is still sending might otherwise see a reset instead of the response. */
  private linger(): void {
    this.phase = "lingers";
    this.inbox = NOTHING;
    this.exchange = null;
    this.options.socket.shutdown();
    this.expect(this.options.limits.lingerMs);
  }

  /** Writes bytes. Returns null if the socket accepted them all, and otherwise a promise to await. */
  private send(bytes: Uint8Array): Promise<void> | null {
    this.write(bytes);
    this.expect(this.unsent.length === 0 ? NEVER : this.options.limits.stallMs);
    if (this.unsent.length === 0) return null;
    return new Promise((resolve) => {
      this.whenTaken = resolve;
    });
  }

  private write(bytes: Uint8Array): void {
    if (this.phase !== "open" || bytes.length === 0) return;
    this.unsent = this.unsent.length === 0 ? bytes : Buffer.concat([this.unsent, bytes]);
    this.drain();
  }

  private wakeWriter(): void {
    const { whenTaken } = this;
    if (whenTaken === null) return;
    this.whenTaken = null;
    this.expect(NEVER);
    whenTaken();
  }
}

/**
 * One S3 request and its buffered body. Readers pass their offset, so that skipped bytes cause an error
 * instead of a truncated body.
 */
class Exchange implements ClientRequest {
  readonly method: string;
  readonly target: string;
  readonly headers: ReadonlyMap<string, string>;
  readonly address: string;
  readonly isSecure: boolean;
  readonly tlsVersion: number | null;
  readonly isSmall: boolean;
  isAnswerBegun = false;
  onGone = (): void => {};
  unreadBytes = 0;
  /** The response is out, and the rest of the body is thrown away. */
  isDiscarding = false;
  private readonly head: HttpHead;
  private readonly connection: S3Connection;
  private readonly body: BodyReader;
  /** The buffered pieces of the body, or null once they are no longer needed. */
  private pieces: Uint8Array[] | null = [];
  /** The bytes that `read` has given out. Invariant: `pieces` begin at this offset. */
  private givenBytes = 0;
  private wasPeeked = false;
  private isContinuePending: boolean;
  private failure: "late" | "broken" | null = null;
  private hasLeft = false;
  private wake: (() => void) | null = null;

  constructor(head: HttpHead, connection: S3Connection, options: ConnectionOptions) {
    this.method = head.method;
    this.target = head.target;
    this.headers = head.fields.headers;
    this.address = options.address;
    this.tlsVersion = options.tlsVersion();
    this.isSecure = this.tlsVersion !== null;
    this.isSmall = isSmallBody(head.fields.bodyBytes);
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

  async read(offset: number): Promise<Uint8Array | null> {
    if (this.wasPeeked && offset === this.body.bytesSoFar) return null;
    invariant(offset === this.givenBytes, "a reader has every byte of the body before its offset");
    for (;;) {
      const piece = this.pieces?.shift() ?? null;
      const isWaiting = piece === null && !this.isWhole && this.failure === null;
      const sendsContinue = this.isContinuePending;
      this.isContinuePending = false;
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
    this.pieces = null;
    this.unreadBytes = 0;
    this.notify();
  }

  leave(): void {
    this.hasLeft = true;
    this.fail("broken");
    this.onGone();
  }

  private notify(): void {
    const { wake } = this;
    this.wake = null;
    wake?.();
  }
}

function chunkOf(data: string | Uint8Array): Buffer {
  const bytes = Buffer.from(data);
  const size = Buffer.from(`${bytes.length.toString(16)}\r\n`);
  return Buffer.concat([size, bytes, Buffer.from("\r\n")]);
}

function headText(
  status: number,
  headers: Readonly<Record<string, string>>,
  isLast: boolean,
): string {
  let text = `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? ""}`;
  for (const name in headers) {
    const value = headers[name] as string;
    invariant(!NO_FIELD.test(name) && !NO_FIELD.test(value), "a header is one line");
    text += `\r\n${name}: ${value}`;
  }
  const keepAlive = `keep-alive\r\nkeep-alive: timeout=${S3_LIMITS.keepAliveMs / 1_000}`;
  return `${text}\r\ndate: ${httpDate()}\r\nconnection: ${isLast ? "close" : keepAlive}\r\n\r\n`;
}
