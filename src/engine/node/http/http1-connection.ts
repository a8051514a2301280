/**
 * What the two HTTP/1.1 servers share of a client's connection: its one deadline, the search for a
 * request's head, the output queue and the lingering close. Each server adds its requests. Hot path.
 */
import { type HeadRules, type HttpFields, type HttpHead, parseHead } from "../../http/head.ts";
import type { UnreadAnswers } from "./client-memory.ts";

export type ClientSocket = Pick<
  Bun.Socket<unknown>,
  "write" | "end" | "shutdown" | "terminate" | "pause" | "resume" | "remoteAddress"
>;

/** A response body up to this size is copied after the head and sent in the same write. */
export const JOINED_BYTES_MAX = 64 * 1_024;
export const NO_BYTES: Buffer = Buffer.alloc(0);
const HEAD_END = Buffer.from("\r\n\r\n");

export abstract class Http1Connection {
  protected readonly socket: ClientSocket;
  /** The connection's state. While it `lingers`, the last response has been sent and input is discarded. */
  protected phase: "open" | "lingers" | "over" = "open";
  protected inbox: Buffer = NO_BYTES;
  /** The length of the head that `readHead` has found in `inbox`. An offset avoids slicing off a body that came with it. */
  protected headBytes = 0;
  /** The bytes that the socket has not taken yet. */
  protected unsentBytes = 0;
  private outbox: Uint8Array[] = [];
  private whenTaken: (() => void) | null = null;
  private readonly unread: UnreadAnswers;
  /** When the connection times out, on the monotonic clock. The server checks it. */
  private deadlineMs = Number.POSITIVE_INFINITY;
  private isPaused = false;

  constructor(socket: ClientSocket, unread: UnreadAnswers) {
    this.socket = socket;
    this.unread = unread;
  }

  /** Called when the client has read some of the queued output. */
  protected abstract onProgress(): void;
  /** Called when no output is queued any more. */
  protected abstract onDrained(): void;
  /** Called once, when the connection is over. It must end the request. */
  protected abstract onOver(): void;

  // ---------------------------------------------------------------- the deadline

  expect(withinMs: number): void {
    this.deadlineMs = performance.now() + withinMs;
  }

  protected expectAtLatest(withinMs: number): void {
    this.deadlineMs = Math.min(this.deadlineMs, performance.now() + withinMs);
  }

  protected isLate(nowMs: number): boolean {
    return nowMs >= this.deadlineMs;
  }

  /**
   * Whether a late client has still read nothing. The kernel signals writability only once much of its
   * buffer is free, so this polls to see a slow reader's progress.
   */
  protected isStalled(nowMs: number): boolean {
    if (this.unsentBytes > 0) this.drain();
    return this.isLate(nowMs);
  }

  // ---------------------------------------------------------------- input

  /** Returns the next request's head, the status that refuses it, or null while it is incomplete. */
  protected readHead(
    bytesMax: number,
    previous: HttpFields | null,
    rules?: HeadRules,
  ): HttpHead | number | null {
    let from = 0;
    // Old clients send empty lines. They are dropped, so that they cannot fill memory.
    while (this.inbox[from] === 0x0d && this.inbox[from + 1] === 0x0a) from += 2;
    if (from > 0) this.inbox = this.inbox.subarray(from);
    const { inbox } = this;
    const end = inbox.indexOf(HEAD_END);
    if ((end < 0 ? inbox.length : end) > bytesMax) return 431;
    if (end < 0) {
      const lf = inbox.indexOf(0x0a);
      return lf >= 0 && inbox[lf - 1] !== 0x0d ? 400 : null;
    }
    this.headBytes = end + HEAD_END.length;
    return parseHead(inbox.toString("latin1", 0, end), previous, rules);
  }

  protected setPaused(isPaused: boolean): void {
    if (isPaused === this.isPaused || this.phase === "over") return;
    this.isPaused = isPaused;
    if (isPaused) this.socket.pause();
    else this.socket.resume();
  }

  // ---------------------------------------------------------------- output

  /** Writes bytes, and queues without a copy what the socket does not take. */
  write(bytes: Uint8Array): void {
    if (this.phase !== "open" || bytes.length === 0) return;
    const taken = this.unsentBytes > 0 ? 0 : this.offer(bytes);
    if (taken === bytes.length) return;
    this.outbox.push(bytes.subarray(taken));
    this.countUnsent(bytes.length - taken);
  }

  /** Writes queued output to the socket, once the client has read some of the earlier output. */
  drain(): void {
    for (let first = this.outbox[0]; first !== undefined; first = this.outbox[0]) {
      const taken = this.offer(first);
      if (taken === 0) return;
      if (taken === first.length) this.outbox.shift();
      else this.outbox[0] = first.subarray(taken);
      this.countUnsent(-taken);
      this.onProgress();
      if (taken < first.length) return;
    }
    this.onDrained();
    this.wakeWriter();
  }

  /** Resolves when the client has read the queued output or disconnected. */
  protected taken(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.whenTaken = resolve;
    return promise;
  }

  protected get isWriterWaiting(): boolean {
    return this.whenTaken !== null;
  }

  /** Drops the end of the queued output, and copies the rest, so that the writer may reuse its buffers. */
  protected withdraw(bytes: number): void {
    if (this.unsentBytes === 0) return;
    this.outbox = [Buffer.concat(this.outbox, this.unsentBytes - bytes)];
    this.countUnsent(-bytes);
  }

  /** The queued bytes that count towards the memory for unread answers. */
  protected heldBytes(): number {
    return this.unsentBytes;
  }

  private countUnsent(bytes: number): void {
    this.unsentBytes += bytes;
    this.unread.hold(this, this.heldBytes());
  }

  /** Returns how many bytes the socket took. The socket itself returns -1 if it is closed. */
  private offer(bytes: Uint8Array): number {
    return Math.max(0, this.socket.write(bytes));
  }

  private wakeWriter(): void {
    this.whenTaken?.();
    this.whenTaken = null;
  }

  // ---------------------------------------------------------------- the end

  /**
   * Stops sending, and waits for the client to close first. The kernel resets a closed socket, and drops
   * the end of the response, if more input arrives or the machine runs short of memory for sockets.
   */
  protected linger(withinMs: number): void {
    if (this.phase === "over") return;
    this.phase = "lingers";
    this.inbox = NO_BYTES;
    this.socket.shutdown();
    this.setPaused(false);
    this.expect(withinMs);
  }

  /** Closes the socket. The kernel still delivers what it has taken. */
  protected hangUp(): void {
    this.socket.end();
    this.over();
  }

  /** Resets the connection, so that a short response never looks complete. */
  cut(): void {
    this.socket.terminate();
    this.over();
  }

  /** Releases the connection's buffers and its request, after the socket was closed or abandoned. */
  over(): void {
    if (this.phase === "over") return;
    this.phase = "over";
    this.inbox = NO_BYTES;
    this.outbox = [];
    this.countUnsent(-this.unsentBytes);
    this.wakeWriter();
    this.onOver();
  }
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
