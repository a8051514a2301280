/**
 * One client connection of the HTTP server. Requests are handled in order, even if pipelined: each
 * is read as its handler asks and answered before the next is parsed. One deadline runs at a time,
 * for the head, the body or the response. An unread body closes the connection, so that it is never
 * parsed as a request. Hot path: a small response is one write, and a request arms no timer.
 */

import { STATUS_CODES } from "node:http";
import type { Duplex } from "node:stream";
import { bareAddress } from "../../base/address-range.ts";
import { BrokenInvariant, invariant } from "../../base/invariant.ts";
import { bearerOf } from "../../http/access.ts";
import type { BodyReader } from "../../http/body.ts";
import { HEAD_BYTES_MAX, type HttpFields, type HttpHead } from "../../http/head.ts";
import type { Stranger } from "../../http/local-users.ts";
import { bodyBytesOf, type HttpAnswer, type HttpRequest, splitTarget } from "../../http/types.ts";
import { atTickEnd } from "../../os/tick.ts";
import type { UnreadAnswers } from "./client-memory.ts";
import { type ExchangeHost, HttpExchange } from "./exchange.ts";
import {
  type ClientSocket,
  Http1Connection,
  httpDate,
  JOINED_BYTES_MAX,
  joinHeadAndBody,
  NO_BYTES,
} from "./http1-connection.ts";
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

/**
 * Time for a client that is still sending to read why it was refused. Closed at once, it might see
 * a reset instead.
 */
const LINGER_MS = 200;
/** Limit for pipelined bytes. Above it, the socket is not read. */
const AHEAD_BYTES_MAX = 64 * 1_024;
/** After this much of a body, reading yields to the event loop. The runtime would read for as long as bytes arrive. */
const BYTES_PER_TICK = 1_024 * 1_024;
/** The idle timeout of a relay. It only catches a hung upstream port, which has its own deadlines. */
const RELAY_IDLE_MS = 3_600_000;
const LINE_END = Buffer.from("\r\n");
const NO_FIELD = /[^\t -~]/;
const LAST_CHUNK = Buffer.from("0\r\n\r\n");

export class HttpConnection extends Http1Connection {
  /** The common name in the client's TLS certificate. Only the etcd port sets it, for authentication. */
  certificateName: string | null = null;
  stranger: Stranger | null = "unknown";
  /** The address at the other end. A closed socket no longer tells it. */
  readonly sender: string;
  private readonly host: ConnectionHost;
  /** Whether it lingers after a request that was read whole, and so needs no reset at its deadline. */
  private awaitsClose = false;
  private takenBytes = 0;
  /** The request that is being answered. */
  private exchange: HttpExchange | null = null;
  /** Whether the whole response has been written to the socket or queued for it. */
  private isAnswered = false;
  /** The client closed its side (FIN) and may still read. */
  isHalfClosed = false;
  /** Header fields of the previous request. */
  private fields: HttpFields | null = null;
  /** The upstream socket, which receives all input while a request is relayed. */
  private far: Duplex | null = null;

  constructor(socket: ClientSocket, host: ConnectionHost) {
    super(socket, host.unread);
    this.host = host;
    this.sender = bareAddress(socket.remoteAddress ?? "");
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
    else if (this.inbox.length - this.headBytes > AHEAD_BYTES_MAX) this.setPaused(true);
  }

  private pace(bytes: number): void {
    this.takenBytes += bytes;
    if (this.takenBytes < BYTES_PER_TICK || this.exchange?.isReading !== true) return;
    this.takenBytes = 0;
    this.setPaused(true);
    atTickEnd(() => this.phase === "open" && this.setPaused(false));
  }

  protected onProgress(): void {
    if (this.exchange?.isReading !== true) this.expect(this.host.limits.answerMs);
  }

  protected onDrained(): void {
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

  protected onOver(): void {
    this.awaitsClose = false;
    this.leave();
  }

  /** Closes the connection if its deadline has passed, or its request's token has been removed. */
  checkDeadlines(nowMs: number): void {
    if (this.exchange?.hasLostAccess() === true) return void this.cut();
    if (!this.isLate(nowMs)) return;
    if (this.exchange?.isReading === true) this.exchange.tooSlow();
    // A reset would discard the part of the last response that the kernel has yet to deliver.
    else if (this.phase === "open" && this.exchange === null && this.unsentBytes === 0)
      this.hangUp();
    else if (this.awaitsClose) this.hangUp();
    else if (this.isStalled(nowMs)) this.cut();
  }

  /** The server is closing: ends any endless stream, and waits no longer for the client to close. */
  stop(): void {
    if (this.awaitsClose) this.hangUp();
    this.exchange?.stopStream();
    if (this.unsentBytes === 0) return;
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

  private next(): void {
    const head = this.readHead(HEAD_BYTES_MAX, this.fields);
    if (head === null) return;
    if (typeof head === "number") {
      this.refuse(head);
      return;
    }
    this.fields = head.fields;
    void this.serve(head);
  }

  /** Answers an invalid request with a bare status. Nothing after it can be trusted. */
  private refuse(status: number): void {
    this.write(
      Buffer.from(
        `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? ""}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n`,
      ),
    );
    this.linger(LINGER_MS);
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
      host.refused(exchange.address, operation, answer.refusal, secret);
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
        bodyBytes > 0 && bodyBytes <= JOINED_BYTES_MAX ? body : NO_BYTES,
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
      joinHeadAndBody(headText(head, isChunked ? "chunked" : null, exchange.isLast), NO_BYTES),
    );
    try {
      for await (const bytes of pieces) {
        if (this.exchange !== exchange) break;
        this.expect(this.host.limits.answerMs);
        if (bytes.length > 0) this.writePiece(bytes, isChunked);
        if (this.unsentBytes > 0) await this.taken();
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
    this.far = far.on("drain", () => this.setPaused(false));
    this.dropInbox(this.inbox.length);
    this.setPaused(false);
    this.passOn(far, early);
    try {
      for await (const bytes of far) {
        this.expect(this.host.limits.answerMs);
        this.write(bytes);
        if (this.unsentBytes > 0) await this.taken();
        this.expect(RELAY_IDLE_MS);
      }
    } catch {
      // The upstream connection has broken.
    }
    if (this.exchange !== exchange) return;
    this.leave();
    this.linger(this.host.limits.answerMs); // a reset would discard the end of the answer
  }

  private passOn(far: Duplex, bytes: Buffer): void {
    if (this.unsentBytes === 0) this.expect(RELAY_IDLE_MS);
    if (bytes.length > 0 && !far.write(bytes)) this.setPaused(true);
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
    return this.exchange?.isStream === true && !this.exchange.isFinite && this.unsentBytes > 0;
  }

  private answered(): void {
    this.isAnswered = true;
    if (this.unsentBytes === 0) this.finish();
  }

  /** The response is sent. Moves on to the next request, if the connection allows one. */
  private finish(): void {
    const { exchange } = this;
    if (exchange === null) return;
    this.leave();
    if (exchange.isUnread) this.linger(LINGER_MS);
    else if (exchange.isLast) this.awaitClose();
    else {
      this.expect(this.host.limits.headersMs);
      this.setPaused(false);
      if (this.inbox.length > 0) this.next();
      if (this.isHalfClosed && this.exchange === null) this.hangUp();
    }
  }

  private awaitClose(): void {
    if (this.isHalfClosed || this.host.isClosing) return void this.hangUp();
    this.awaitsClose = true;
    this.linger(this.host.limits.headersMs);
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

  /** Feeds the body reader the bytes that arrived before the handler requested the body. */
  takeInbox(body: BodyReader): void {
    this.dropInbox(body.push(this.inbox, this.headBytes));
    this.setPaused(false);
  }

  /** Discards the first `bytes` of the buffered input, without creating a view if nothing is left. */
  private dropInbox(bytes: number): void {
    this.inbox = bytes < this.inbox.length ? this.inbox.subarray(bytes) : NO_BYTES;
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
