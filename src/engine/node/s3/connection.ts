/**
 * One client connection of the S3 port. Requests are handled in order, even if pipelined. Bodies
 * stream in both directions with backpressure, and `100 Continue` is sent only when the gateway first
 * reads the body. If a download fails midway, the connection is reset, so a short body never looks
 * complete. One deadline runs at a time. A plain connection whose handler declines a request leaves
 * this thread, with all that it has received of that request. Hot path.
 */

import { STATUS_CODES } from "node:http";
import { freeBuffer } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { HeadRules } from "../../http/head.ts";
import { slowDown } from "../../s3/protocol/errors.ts";
import type { ResponseHead } from "../../s3/protocol/plans.ts";
import { SMALL_ANSWER_BYTES, type UnreadAnswers } from "../http/client-memory.ts";
import {
  type ClientSocket,
  Http1Connection,
  httpDate,
  JOINED_BYTES_MAX,
  joinHeadAndBody,
  NO_BYTES,
} from "../http/http1-connection.ts";
import { type Backlog, backlogFullResponse } from "./backlog.ts";
import {
  type ClientPeer,
  type ClientRequest,
  Exchange,
  type ExchangeConnection,
  FREED_BYTES_MIN,
} from "./exchange.ts";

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

export type ClientResponse = {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array | undefined;
  /** Streams the bytes after `body`. */
  readonly rest?: ResponseStream;
};

export type ResponseStream = {
  /** Called once all earlier bytes are sent, and may reuse them. If it throws, the connection is reset. */
  next(): Promise<Uint8Array | null>;
  /**
   * Called when the client has no room. Until `next` is called again, `takeBack` withdraws the unsent
   * end of the last piece and returns its length. The connection then no longer refers to that piece.
   */
  blocked?(takeBack: () => number): void;
  /** Always called at the end. */
  close(): void;
};

export type S3Handler = {
  /** Handles a request. Null passes a non-TLS request to another thread, asynchronously only if it is small. */
  answer(request: ClientRequest): Promise<ClientResponse | null> | null;
  /** Called when a download ends in a reset, or a request hits a bug. */
  failed(error: unknown): void;
};

export type ConnectionOptions = ClientPeer & {
  readonly socket: ClientSocket;
  readonly backlog: Backlog;
  readonly unread: UnreadAnswers;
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
/** The limit on buffered request bytes that the S3 gateway has not consumed. Above it, the socket is paused. */
const UNREAD_BYTES_MAX = 64 * 1_024;
/** The bytes of a withdrawn piece that stay queued, so that the socket reports when it has room. */
const KEPT_BYTES = 1_024;
/** The most bytes of an early response that may wait for the client. */
const AHEAD_BYTES_MAX = 1_024 * 1_024;
const NEVER = Number.POSITIVE_INFINITY;
const CONTINUE = Buffer.from("HTTP/1.1 100 Continue\r\n\r\n");
const NO_FIELD = /[^\t -~\x80-\xff]/;

export class S3Connection extends Http1Connection implements ExchangeConnection {
  private readonly options: ConnectionOptions;
  private exchange: Exchange | null = null;
  /** The raw bytes of the current request, kept while it may still be handed to another thread. */
  private received: Buffer[] | null = null;
  /** The current request's bytes in the node's backlog, or null if it is not counted there. */
  private backlogBytes: number | null = null;
  /** Whether a download is being sent, whose blocks count towards the memory for transfers instead. */
  private isDownloading = false;
  private isClosing = false;

  constructor(options: ConnectionOptions) {
    super(options.socket, options.unread);
    this.options = options;
    this.expect(options.limits.headMs);
  }

  take(bytes: Buffer): void {
    const { exchange } = this;
    if (this.phase !== "open") {
      this.free(bytes);
      return;
    }
    this.received?.push(bytes);
    const bodyBytes = exchange?.take(bytes) ?? 0;
    const left = bodyBytes === 0 ? bytes : bytes.subarray(bodyBytes);
    if (left.length > 0) {
      if (exchange === null && this.inbox.length === 0)
        this.expectAtLatest(this.options.limits.headMs);
      this.inbox = this.inbox.length === 0 ? left : Buffer.concat([this.inbox, left]);
    }
    if (exchange?.isSmall === false) this.growBacklog(exchange, bodyBytes);
    if (exchange?.isDiscarding === true && left.length === 0) this.free(bytes);
    if (exchange === null) this.next();
    else if (exchange.isDiscarding && exchange.isWhole) this.finish();
    this.regulate();
  }

  protected onProgress(): void {
    if (this.isWriterWaiting) this.expect(this.options.limits.stallMs);
  }

  protected onDrained(): void {
    if (this.isWriterWaiting) this.expect(NEVER);
  }

  protected onOver(): void {
    this.exchange?.leave();
  }

  protected override heldBytes(): number {
    return this.isDownloading ? 0 : this.unsentBytes;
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

  checkDeadline(nowMs: number): void {
    const { exchange } = this;
    if (!this.isLate(nowMs)) return;
    if (exchange?.isAwaited === true) exchange.fail("late");
    else if (this.isWriterWaiting) {
      if (!this.isStalled(nowMs)) return;
      const { handler, limits } = this.options;
      handler.failed(
        new EngineError("TIMEOUT", `the client read nothing for ${limits.stallMs} ms`),
      );
      this.cut();
    } else if (exchange === null) this.hangUp();
    else this.cut();
  }

  reading(isWaiting: boolean, sendsContinue: boolean): void {
    if (sendsContinue) this.write(CONTINUE);
    this.expect(isWaiting ? this.options.limits.progressMs : NEVER);
    this.regulate();
  }

  /** Sends the start of a response early. An HTTP/1.0 client learns of the body's end when the connection closes. */
  sendAhead(exchange: Exchange, { status, headers }: ResponseHead, text: string): void {
    // Nothing slows such a response down, so a client that does not read it is cut off.
    if (this.unsentBytes > AHEAD_BYTES_MAX) this.cut();
    const framing = exchange.takesChunks ? { "transfer-encoding": "chunked" } : {};
    if (!exchange.isAnswerBegun)
      this.write(
        joinHeadAndBody(headText(status, { ...headers, ...framing }, exchange.isLast), NO_BYTES),
      );
    exchange.isAnswerBegun = true;
    this.write(exchange.takesChunks ? chunkOf(text) : Buffer.from(text));
  }

  leaveBacklog(): void {
    if (this.backlogBytes !== null) this.options.backlog.add(-this.backlogBytes);
    this.backlogBytes = null;
  }

  free(bytes: Uint8Array): void {
    const isLarge = bytes.length >= FREED_BYTES_MIN;
    if (isLarge && bytes.buffer !== this.inbox.buffer) freeBuffer(bytes, FREED_BYTES_MIN);
  }

  regulate(): void {
    const { exchange } = this;
    const isFull =
      exchange !== null &&
      ((exchange.isHeld && !exchange.isWhole) ||
        this.inbox.length + exchange.unreadBytes > UNREAD_BYTES_MAX);
    this.setPaused(isFull);
  }

  private next(): void {
    const head = this.readHead(this.options.limits.headBytes, null, HEAD_RULES) ?? this.begun();
    if (head === null) return;
    if (typeof head === "number") {
      this.write(Buffer.from(headText(head, { "content-length": "0" }, true)));
      this.linger(this.options.limits.lingerMs);
      return;
    }
    const exchange = new Exchange(head, this, this.options);
    const after = this.inbox.subarray(this.headBytes);
    this.exchange = exchange;
    this.received = [this.inbox];
    const bodyBytes = after.length === 0 ? 0 : exchange.take(after);
    this.inbox = bodyBytes === after.length ? NO_BYTES : after.subarray(bodyBytes);
    this.expect(NEVER);
    this.serve(exchange).catch((error: unknown) => {
      this.options.handler.failed(error);
      this.cut();
    });
  }

  /** Returns 400 if an incomplete request head can never become valid, such as a TLS handshake. Otherwise null. */
  private begun(): 400 | null {
    const [first = 0x20] = this.inbox;
    return first < 0x20 && first !== 0x0d ? 400 : null;
  }

  private async serve(exchange: Exchange): Promise<void> {
    const answering = this.enterBacklog(exchange)
      ? this.options.handler.answer(exchange)
      : Promise.resolve(backlogFullResponse());
    if (answering !== null && !exchange.isSmall) this.received = null;
    let response: ClientResponse | null;
    try {
      response = answering === null ? null : await answering;
    } finally {
      this.leaveBacklog();
    }
    if (response === null) return exchange.isAnswerBegun ? this.cut() : this.leave();
    this.received = null;
    if (!this.hasRoomFor(exchange, response)) response = backlogFullResponse();
    const isLast = exchange.isLast || this.isClosing;
    exchange.discard();
    try {
      const { body = "" } = response;
      if (!exchange.isAnswerBegun) await this.respond(exchange.method, response, isLast);
      else if (exchange.takesChunks) await this.send(Buffer.concat([chunkOf(body), chunkOf("")]));
      else await this.send(Buffer.from(body));
    } finally {
      this.isDownloading = false;
      response.rest?.close();
    }
    if (this.phase !== "open") return;
    exchange.isDiscarding = true;
    const { lingerMs, keepAliveMs } = this.options.limits;
    if (!exchange.isWhole && isLast) this.linger(lingerMs);
    else if (this.isClosing) this.hangUp();
    else if (isLast) this.linger(keepAliveMs);
    else if (exchange.isWhole) this.finish();
    else this.expect(lingerMs);
    this.regulate();
  }

  /** Whether the node's memory has room for a response. Only a large one to a GET, such as a listing, can be refused. */
  private hasRoomFor(exchange: Exchange, { body = "", rest }: ClientResponse): boolean {
    if (exchange.method !== "GET" || exchange.isAnswerBegun || rest !== undefined) return true;
    return body.length <= SMALL_ANSWER_BYTES || this.options.unread.hasRoom(body.length);
  }

  /** Counts the memory that a request's body takes before its turn. Returns false if the backlog is full. */
  private enterBacklog({ bodyBytes, isSmall, unreadBytes }: Exchange): boolean {
    if (bodyBytes === 0) return true;
    const bytes = isSmall ? (bodyBytes ?? 0) : unreadBytes;
    const hasRoom = this.options.backlog.admit(bytes, isSmall);
    if (hasRoom) this.backlogBytes = bytes;
    return hasRoom;
  }

  /** Counts further bytes of a request that is not admitted yet, such as a form whose fields are being read. */
  private growBacklog(exchange: Exchange, bytes: number): void {
    if (this.backlogBytes === null) return;
    if (this.options.backlog.admit(bytes, false, this.backlogBytes)) this.backlogBytes += bytes;
    else {
      this.leaveBacklog();
      exchange.refuse(slowDown());
    }
  }

  private async respond(method: string, response: ClientResponse, isLast: boolean): Promise<void> {
    const { status, body = NO_BYTES, rest } = response;
    const first = typeof body === "string" ? Buffer.from(body) : body;
    const hasBody = status !== 204 && status !== 304;
    const headers = hasBody
      ? { "content-length": String(first.length), ...response.headers }
      : response.headers;
    const sent = hasBody && method !== "HEAD" ? first : NO_BYTES;
    const isJoined = sent.length <= JOINED_BYTES_MAX;
    const head = joinHeadAndBody(headText(status, headers, isLast), isJoined ? sent : NO_BYTES);
    await this.send(head, rest, 0);
    if (!isJoined) await this.send(sent);
    this.isDownloading = rest !== undefined;
    while (rest !== undefined && this.phase === "open") {
      const piece = await rest.next();
      if (piece === null) return;
      const taken = this.send(piece, rest, piece.length);
      if (taken !== null) await taken;
    }
  }

  /** Withdraws up to `bytesMax` from the end of the unsent bytes, copies the others, and returns how many went. */
  private takeBack(bytesMax: number): number {
    const bytes = Math.max(0, Math.min(bytesMax, this.unsentBytes - KEPT_BYTES));
    this.withdraw(bytes);
    return bytes;
  }

  private leave(): void {
    const { received, options } = this;
    invariant(received !== null && !options.tlsVersion(), "a declined request can be repeated");
    if (this.phase !== "open") return;
    if (this.unsentBytes > 0) {
      this.cut();
      return;
    }
    const unread = Buffer.concat(received);
    this.over();
    for (const bytes of received) this.free(bytes);
    options.leave(unread);
  }

  /** Moves on to the next request. */
  private finish(): void {
    const { headMs, keepAliveMs } = this.options.limits;
    this.exchange = null;
    this.expect(this.inbox.length > 0 ? headMs : keepAliveMs);
    if (this.inbox.length > 0) this.next();
  }

  protected override linger(withinMs: number): void {
    this.exchange = null;
    super.linger(withinMs);
  }

  /**
   * Writes bytes. Returns null if the socket accepted them all, and otherwise a promise to await. The
   * last `streamBytes` of them are a piece of `stream`.
   */
  private send(bytes: Uint8Array, stream?: ResponseStream, streamBytes = 0): Promise<void> | null {
    this.write(bytes);
    this.expect(this.unsentBytes === 0 ? NEVER : this.options.limits.stallMs);
    if (this.unsentBytes === 0) return null;
    const taken = this.taken();
    stream?.blocked?.(() => this.takeBack(streamBytes));
    return taken;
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
