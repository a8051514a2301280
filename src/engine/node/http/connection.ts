/**
 * One client connection of the HTTP server. Requests are handled in order, even if pipelined: each
 * is read as its handler asks and answered before the next is parsed. One deadline runs at a time,
 * for the head, the body or the response. An unread body closes the connection, so that it is never
 * parsed as a request. Hot path: a small response is one write, and a request arms no timer.
 */

import { STATUS_CODES } from "node:http";
import type { Duplex } from "node:stream";
import { BrokenInvariant, invariant } from "../../base/invariant.ts";
import { bearerOf } from "../../http/access.ts";
import type { BodyReader } from "../../http/body.ts";
import { HEAD_BYTES_MAX, type HttpFields, type HttpHead, parseHead } from "../../http/head.ts";
import type { Stranger } from "../../http/local-users.ts";
import { bodyBytesOf, type HttpAnswer, type HttpRequest, splitTarget } from "../../http/types.ts";
import { atTickEnd } from "../../os/tick.ts";
import type { UnreadAnswers } from "./client-memory.ts";
import { type ExchangeHost, HttpExchange } from "./exchange.ts";
import { limitUnsentBytes } from "./unsent-limit.ts";

/** What a connection needs of its server. */
export type ConnectionHost = ExchangeHost & {
  readonly isClosing: boolean;
  /** Runs the request's handler. The promise never rejects. */
  answer(request: HttpRequest): Promise<HttpAnswer | RelayedAnswer>;
  /** Logs that a client was turned away. Of its `secret`, only the name of an application's token is logged. */
  refused(client: string, operation: string, reason: string, secret: string | null): void;
  began(): void;
  ended(): void;
  readonly unread: UnreadAnswers;
  /** Throws LOG_BUSY if a large response would exceed `share` times the limit on unread bytes. */
  mustHaveRoom(bytes: number, share: number): void;
};

/** A response that is relayed from the upstream socket `far`, which has already been sent the request's head. */
export type RelayedAnswer = HttpAnswer & { readonly far: Duplex };

export type ClientSocket = Pick<
  Bun.Socket<unknown>,
  "write" | "end" | "shutdown" | "terminate" | "pause" | "resume" | "remoteAddress"
>;

/**
 * Time for a client that is still sending to read why it was refused. Closed at once, it might see
 * a reset instead.
 */
const LINGER_MS = 200;
/** Limit for pipelined bytes. Above it, the socket is not read. */
const AHEAD_BYTES_MAX = 64 * 1_024;
/** A response body up to this size is copied after the head and sent in the same write. */
const JOINED_BYTES_MAX = 64 * 1_024;
/** After this much of a body, reading yields to the event loop. The runtime would read for as long as bytes arrive. */
const BYTES_PER_TICK = 1_024 * 1_024;
/** The idle timeout of a relay. It only catches a hung upstream port, which has its own deadlines. */
const RELAY_IDLE_MS = 3_600_000;
const HEAD_END = Buffer.from("\r\n\r\n");
const NOTHING = Buffer.alloc(0);
const LINE_END = Buffer.from("\r\n");
const NO_FIELD = /[^\t -~]/;
const LAST_CHUNK = Buffer.from("0\r\n\r\n");

export class HttpConnection {
  /** When the connection times out, on the monotonic clock. The owner checks it. */
  private deadlineMs = 0;
  /** The common name in the client's TLS certificate. Only the etcd port sets it, for authentication. */
  certificateName: string | null = null;
  stranger: Stranger | null = "unknown";
  private readonly socket: ClientSocket;
  private readonly host: ConnectionHost;
  private phase: "open" | "lingers" | "awaitsClose" | "over" = "open";
  private inbox: Buffer = NOTHING;
  /** The length of the current request's head in `inbox`. An offset avoids slicing off a body that came with it. */
  private headBytes = 0;
  private isPaused = false;
  private takenBytes = 0;
  /** The request that is being answered. */
  private exchange: HttpExchange | null = null;
  /** Whether the whole response has been written to the socket or queued for it. */
  private isAnswered = false;
  /** The client closed its side (FIN) and may still read. */
  isHalfClosed = false;
  /** Header fields of the previous request. */
  private fields: HttpFields | null = null;
  private outbox: Uint8Array[] = [];
  private outboxBytes = 0;
  private whenTaken: (() => void) | null = null;
  /** The upstream socket, which receives all input while a request is relayed. */
  private far: Duplex | null = null;

  constructor(socket: ClientSocket, host: ConnectionHost) {
    this.socket = socket;
    this.host = host;
    this.expect(host.limits.headersMs);
  }

  // ---------------------------------------------------------------- socket events

  take(bytes: Buffer): void {
    if (this.phase !== "open") return;
    if (this.far !== null) return void this.passOn(this.far, bytes);
    const left =
      this.exchange?.isReading === true ? bytes.subarray(this.exchange.take(bytes)) : bytes;
    if (left.length === 0) return void this.pace(bytes.length);
    this.inbox = this.inbox.length === 0 ? left : Buffer.concat([this.inbox, left]);
    if (this.exchange === null) this.next();
    else if (this.inbox.length - this.headBytes > AHEAD_BYTES_MAX) {
      this.isPaused = true;
      this.socket.pause();
    }
  }

  private pace(bytes: number): void {
    this.takenBytes += bytes;
    if (this.takenBytes < BYTES_PER_TICK || this.exchange?.isReading !== true) return;
    this.takenBytes = 0;
    this.isPaused = true;
    this.socket.pause();
    atTickEnd(() => this.phase === "open" && this.read());
  }

  /** Writes queued output to the socket, once the client has read some of the earlier output. */
  drain(): void {
    while (this.outbox.length > 0) {
      const [first] = this.outbox as [Uint8Array];
      const taken = this.offer(first);
      this.countUnread(-taken);
      if (taken > 0 && this.exchange?.isReading !== true) this.expect(this.host.limits.answerMs);
      this.outbox[0] = first.subarray(taken);
      if (taken < first.length) return;
      this.outbox.shift();
    }
    this.whenTaken?.();
    this.whenTaken = null;
    if (this.isAnswered) this.finish();
  }

  /**
   * Handles the client's half-close (FIN). A complete request is still answered. A streamed response
   * ends, since the client's departure could no longer be detected.
   */
  peerEnded(): void {
    this.isHalfClosed = true;
    if (this.exchange === null || this.exchange.isReading || this.exchange.isStream) this.hangUp();
    else if (this.far !== null) this.hangUp();
  }

  /** Releases the connection's buffers and its request, after the socket was closed or abandoned. */
  over(): void {
    this.phase = "over";
    this.countUnread(-this.outboxBytes);
    this.outbox = [];
    this.inbox = NOTHING;
    this.whenTaken?.();
    this.whenTaken = null;
    this.leave();
  }

  /** Closes the connection if its deadline has passed, or its request's token has been removed. */
  checkDeadlines(nowMs: number): void {
    if (this.exchange?.hasLostAccess() === true) return void this.cut();
    if (nowMs < this.deadlineMs) return;
    if (this.exchange?.isReading === true) this.exchange.tooSlow();
    // A reset would discard the part of the last response that the kernel has yet to deliver.
    else if (this.phase === "open" && this.exchange === null && this.outbox.length === 0)
      this.hangUp();
    else if (this.phase === "awaitsClose") this.hangUp();
    else {
      // The kernel signals writability only once much of its buffer is free, so poll to see a slow
      // reader's progress.
      if (this.outbox.length > 0) this.drain();
      if (nowMs >= this.deadlineMs) this.cut();
    }
  }

  cut(): void {
    this.socket.terminate();
    this.over();
  }

  /** The server is closing: ends any endless stream, and waits no longer for the client to close. */
  stop(): void {
    if (this.phase === "awaitsClose") this.hangUp();
    this.exchange?.stopStream();
    if (this.outbox.length === 0) return;
    // What the kernel takes, it delivers even after the process has ended.
    limitUnsentBytes(this.socket, 0);
    this.drain();
  }

  /** Closes the connection of a closing server. The kernel still delivers the last response. */
  windUp(): void {
    if (this.exchange === null) this.hangUp();
    else this.cut();
  }

  // ---------------------------------------------------------------- requests

  expect(withinMs: number): void {
    this.deadlineMs = performance.now() + withinMs;
  }

  private next(): void {
    let from = 0;
    // Skip empty lines, which old clients send.
    while (this.inbox[from] === 0x0d && this.inbox[from + 1] === 0x0a) from += 2;
    if (from > 0) this.inbox = this.inbox.subarray(from); // and drop them, so that they cannot fill memory
    const end = this.inbox.indexOf(HEAD_END);
    const isLong = (end < 0 ? this.inbox.length : end) > HEAD_BYTES_MAX;
    const head = isLong
      ? 431
      : end < 0
        ? this.begun()
        : parseHead(this.inbox.toString("latin1", 0, end), this.fields);
    if (head === null) return;
    if (typeof head === "number") {
      this.refuse(head);
      return;
    }
    this.fields = head.fields;
    this.headBytes = end + HEAD_END.length;
    void this.serve(head);
  }

  /** Checks an incomplete request head. Returns 400 if its first line ends without a CR, and otherwise null. */
  private begun(): 400 | null {
    const lf = this.inbox.indexOf(0x0a);
    return lf >= 0 && this.inbox[lf - 1] !== 0x0d ? 400 : null;
  }

  /** Answers an invalid request with a bare status. Nothing after it can be trusted. */
  private refuse(status: number): void {
    this.write(
      Buffer.from(
        `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? ""}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n`,
      ),
    );
    this.linger();
  }

  private async serve(head: HttpHead): Promise<void> {
    const { host } = this;
    const exchange = new HttpExchange(head, this, host);
    this.exchange = exchange;
    this.isAnswered = false;
    host.began();
    this.expect(host.limits.answerMs);
    const answer = await host.answer(exchange);
    if (answer.refusal !== undefined) {
      const operation = `${head.method} ${splitTarget(head.target).path}`;
      const secret = bearerOf(exchange) ?? exchange.header("authorization") ?? null;
      host.refused(this.socket.remoteAddress, operation, answer.refusal, secret);
    }
    if (this.exchange !== exchange) return; // the client is gone
    if (exchange.isStream) this.expect(host.limits.answerMs);
    exchange.isLast = exchange.isLast || host.isClosing || exchange.isUnread;
    if ("far" in answer) return this.relay(exchange, answer.far);
    if (answer.stream !== undefined && head.method !== "HEAD")
      return this.isHalfClosed ? this.hangUp() : this.stream(exchange, answer, answer.stream);
    this.respond(exchange, answer);
    this.answered();
  }

  private respond({ head, isLast }: HttpExchange, answer: HttpAnswer): void {
    const { status, body, more, stream } = answer;
    const length =
      status === 204 || status === 304 || stream !== undefined ? null : bodyBytesOf(answer);
    const bodyBytes = head.method === "HEAD" ? 0 : body.length;
    this.write(
      joinHeadAndBody(
        headText(answer, length, isLast),
        bodyBytes > 0 && bodyBytes <= JOINED_BYTES_MAX ? body : NOTHING,
      ),
    );
    if (bodyBytes > JOINED_BYTES_MAX) this.write(body);
    if (more !== undefined && head.method !== "HEAD") for (const part of more) this.write(part);
  }

  /**
   * Streams a response body, with a deadline for the client to read each piece. If the stream fails,
   * the connection is reset so that the client does not see a normal end.
   */
  private async stream(
    exchange: HttpExchange,
    answer: HttpAnswer,
    pieces: AsyncIterable<Uint8Array>,
  ): Promise<void> {
    const isChunked = exchange.head.fields.minor === 1;
    exchange.isLast ||= !isChunked;
    exchange.isStream = true;
    exchange.isFinite = answer.isFinite === true;
    if (this.host.isClosing) exchange.stopStream();
    // This header keeps nginx from buffering the streamed response.
    const head = { ...answer, headers: { ...answer.headers, "x-accel-buffering": "no" } };
    this.write(
      joinHeadAndBody(headText(head, isChunked ? "chunked" : null, exchange.isLast), NOTHING),
    );
    try {
      for await (const bytes of pieces) {
        if (this.exchange !== exchange) break;
        this.expect(this.host.limits.answerMs);
        if (bytes.length > 0) this.writePiece(bytes, isChunked);
        if (this.outbox.length > 0) await this.taken();
        // Let others run even if the next piece is always ready.
        await new Promise<void>(atTickEnd);
      }
    } catch (error) {
      if (error instanceof BrokenInvariant) throw error; // unhandled on purpose: the process ends
      process.stderr.write(
        `a stream failed: ${error instanceof Error ? error.stack : String(error)}\n`,
      );
      this.cut();
    }
    if (isChunked) this.write(LAST_CHUNK);
    this.answered();
  }

  /** Pipes the upstream response to the client, which can detect truncation from its framing. */
  private async relay(exchange: HttpExchange, far: Duplex): Promise<void> {
    if (this.isHalfClosed) return this.hangUp();
    const early = this.inbox.subarray(this.headBytes);
    this.far = far.on("drain", () => this.read());
    this.dropInbox(this.inbox.length);
    this.read();
    this.passOn(far, early);
    try {
      for await (const bytes of far) {
        this.expect(this.host.limits.answerMs);
        this.write(bytes);
        if (this.outbox.length > 0) await this.taken();
        this.expect(RELAY_IDLE_MS);
      }
    } catch {
      // The upstream connection has broken.
    }
    if (this.exchange !== exchange) return;
    this.leave();
    this.linger();
    this.expect(this.host.limits.answerMs); // a reset would discard the end of the answer
  }

  private passOn(far: Duplex, bytes: Buffer): void {
    if (this.outbox.length === 0) this.expect(RELAY_IDLE_MS);
    if (bytes.length === 0 || far.write(bytes)) return;
    this.isPaused = true;
    this.socket.pause();
  }

  /** Writes one piece of a streamed response. A large piece, which other streams may share, is not copied. */
  private writePiece(bytes: Uint8Array, isChunked: boolean): void {
    this.host.unread.makeRoom(bytes.length);
    const parts = isChunked
      ? [Buffer.from(`${bytes.length.toString(16)}\r\n`), bytes, LINE_END]
      : [bytes];
    for (const part of bytes.length > JOINED_BYTES_MAX ? parts : [Buffer.concat(parts)])
      this.write(part);
  }

  /** Part of an endless stream is waiting for the client to read it. */
  get isUnreadStream(): boolean {
    return this.exchange?.isStream === true && !this.exchange.isFinite && this.outbox.length > 0;
  }

  private answered(): void {
    this.isAnswered = true;
    if (this.outbox.length === 0) this.finish();
  }

  /** The response is sent. Moves on to the next request, if the connection allows one. */
  private finish(): void {
    const { exchange } = this;
    if (exchange === null) return;
    this.leave();
    if (exchange.isUnread) this.linger();
    else if (exchange.isLast) this.awaitClose();
    else {
      this.expect(this.host.limits.headersMs);
      this.read();
      if (this.inbox.length > 0) this.next();
      if (this.isHalfClosed && this.exchange === null) this.hangUp();
    }
  }

  /**
   * Lets the client close first. The kernel resets a closed socket, and drops the end of the
   * response, if more input arrives or the machine runs short of memory for sockets.
   */
  private awaitClose(): void {
    if (this.isHalfClosed || this.host.isClosing) return void this.hangUp();
    this.linger();
    this.phase = "awaitsClose";
    this.expect(this.host.limits.headersMs);
  }

  private hangUp(): void {
    this.socket.end();
    this.over();
  }

  private leave(): void {
    const { exchange } = this;
    if (exchange === null) return;
    this.exchange = null;
    this.dropInbox(this.headBytes);
    this.isAnswered = false;
    exchange.end();
    this.host.ended();
  }

  /** Stops sending and discards any further input. */
  private linger(): void {
    this.phase = "lingers";
    this.inbox = NOTHING;
    this.socket.shutdown();
    this.read();
    this.expect(LINGER_MS);
  }

  private read(): void {
    if (this.isPaused) this.socket.resume();
    this.isPaused = false;
  }

  // ---------------------------------------------------------------- output

  write(bytes: Uint8Array): void {
    if (this.phase !== "open") return;
    const taken = this.outbox.length > 0 ? 0 : this.offer(bytes);
    if (taken === bytes.length) return;
    this.outbox.push(bytes.subarray(taken));
    this.countUnread(bytes.length - taken);
  }

  private countUnread(bytes: number): void {
    this.outboxBytes += bytes;
    this.host.unread.hold(this, this.outboxBytes);
  }

  /** Returns how many bytes the socket took. The socket itself returns -1 if it is closed. */
  private offer(bytes: Uint8Array): number {
    return Math.max(0, this.socket.write(bytes));
  }

  /** Resolves when the client has read the pending output or disconnected. */
  private taken(): Promise<void> {
    return new Promise((resolve) => {
      this.whenTaken = resolve;
    });
  }

  /** Feeds the body reader the bytes that arrived before the handler requested the body. */
  takeInbox(body: BodyReader): void {
    this.dropInbox(body.push(this.inbox, this.headBytes));
    this.read();
  }

  /** Discards the first `bytes` of the buffered input, without creating a view if nothing is left. */
  private dropInbox(bytes: number): void {
    this.inbox = bytes < this.inbox.length ? this.inbox.subarray(bytes) : NOTHING;
    this.headBytes = 0;
  }
}

// ------------------------------------------------------------------ text

/** Formats a response's status line and headers. `framing` is the body's length, or chunked encoding. */
export function headText(
  { status, headers }: HttpAnswer,
  framing: number | "chunked" | null,
  isLast: boolean,
): string {
  let text =
    status === 200 ? "HTTP/1.1 200 OK" : `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? ""}`;
  for (const name in headers) {
    const value = headers[name] as string;
    invariant(!NO_FIELD.test(name) && !NO_FIELD.test(value), "a header is one line of ASCII");
    text += `\r\n${name}: ${value}`;
  }
  if (framing !== null)
    text +=
      framing === "chunked" ? "\r\ntransfer-encoding: chunked" : `\r\ncontent-length: ${framing}`;
  if (isLast) text += "\r\nconnection: close";
  return `${text}\r\nx-content-type-options: nosniff\r\ndate: ${httpDate()}\r\n\r\n`;
}

/** Joins a response's head and body with a native copy. A loop over characters cost a tenth of a read. */
export function joinHeadAndBody(head: string, body: Uint8Array): Uint8Array {
  const bytes = Buffer.allocUnsafe(head.length + body.length);
  bytes.write(head, "latin1");
  bytes.set(body, head.length);
  return bytes;
}

let dateSecond = 0;
let date = "";
export function httpDate(): string {
  const second = Math.floor(Date.now() / 1_000);
  if (second !== dateSecond) {
    dateSecond = second;
    date = new Date(second * 1_000).toUTCString();
  }
  return date;
}
