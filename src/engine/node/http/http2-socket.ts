/**
 * A connection of the HTTP server whose client speaks HTTP/2. It carries bytes for whoever serves
 * that protocol, and keeps the connection within the server's deadlines and budgets.
 */
import { atTickEnd } from "../os/tick.ts";
import type { ClientSocket, ConnectionHost } from "./connection.ts";

/** A client that has read nothing for this long may lose its connection when memory is short. */
const STALLED_MS = 2_000;
/** The idle time before an HTTP/2 ping. It is long, as a paused client cannot reply and TCP detects dead machines. */
const PING_MS = 2 * 3_600_000;
/** The output buffered until the end of the event-loop iteration, so that many responses share one system call. */
const GATHERED_BYTES_MAX = 64 * 1_024;

export type Http2Server = {
  /** Consumes input. Returns false to pause further input until `resume`. */
  take(bytes: Buffer): boolean;
  /** Sends as much of the queued responses as flow control allows. */
  flush(): void;
  ping(): void;
  check(nowMs: number): void;
  /** Called when the port is closing. */
  stop(): void;
  over(): void;
};

/** Detects HTTP/2's preface (RFC 9113 section 3.4). No supported HTTP/1.1 method begins with the same bytes. */
export const isHttp2 = (first: Uint8Array): boolean => first[0] === 0x50 && first[1] === 0x52;

export class Http2Socket {
  readonly isHalfClosed = false;
  readonly host: ConnectionHost;
  readonly certificateName: () => string | null;
  /** When the client last read something, or had nothing to read. */
  tookMs = performance.now();
  private heardMs = this.tookMs;
  private readonly socket: ClientSocket;
  private server: Http2Server | null = null;
  private early: Buffer[] = [];
  private gathered: Uint8Array[] = [];
  private gatheredBytes = 0;
  /** The remaining output of a partial socket write, or null. */
  private writing: Uint8Array | null = null;
  /** The callback of a write that is blocked until all pending output is sent. */
  private onDrained: (() => void) | null = null;
  private unsentBytes = 0;
  private isPaused = false;
  private isPinged = false;
  private isFlushDue = false;
  private isOver = false;

  constructor(socket: ClientSocket, host: ConnectionHost, certificateName: string | null) {
    this.socket = socket;
    this.host = host;
    this.certificateName = () => certificateName;
  }

  // ---------------------------------------------------------------- for the HTTP server

  take(bytes: Buffer): void {
    this.heardMs = performance.now();
    this.isPinged = false;
    if (this.server === null) this.early.push(bytes);
    // A client that does not read must not make the session queue answers to pings and settings.
    if (this.server?.take(bytes) === true && this.writing === null) return;
    this.isPaused = true;
    this.socket.pause();
  }

  drain(): void {
    while (!this.isOver && (this.writing !== null || this.gathered.length > 0)) {
      if (this.writing === null) {
        this.writing = Buffer.concat(this.gathered);
        [this.gathered, this.gatheredBytes] = [[], 0];
      }
      const taken = Math.max(0, this.socket.write(this.writing));
      if (taken > 0 && this.isPaused) this.heardMs = performance.now();
      this.writing = taken < this.writing.length ? this.writing.subarray(taken) : null;
      if (this.writing !== null) return;
    }
    const done = this.onDrained;
    this.onDrained = null;
    this.resume();
    done?.();
  }

  peerEnded(): void {
    this.end();
  }

  over(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.server?.over();
  }

  /** Pings an idle HTTP/2 client, and closes the connection if it does not reply in time. */
  checkDeadlines(nowMs: number): void {
    const silentMs = nowMs - this.heardMs;
    if (silentMs > PING_MS + this.host.limits.answerMs) return void this.cut();
    if (silentMs > PING_MS && !this.isPinged) {
      this.isPinged = true;
      this.server?.ping();
    }
    this.server?.check(nowMs);
  }

  cut(): void {
    this.socket.terminate();
    this.over();
  }

  stop(): void {
    this.server?.stop();
  }

  get isUnreadStream(): boolean {
    return !this.isOver && this.unsentBytes > 0 && performance.now() - this.tookMs > STALLED_MS;
  }

  // ---------------------------------------------------------------- for the protocol's server

  serve(server: Http2Server): void {
    this.server = server;
    if (this.isOver) return void server.over();
    for (const bytes of this.early.splice(0)) server.take(bytes);
    this.resume();
  }

  /** Queues output and calls `done` when more may follow. Only one write may be pending. */
  write(parts: readonly Uint8Array[], done: () => void): void {
    if (this.isOver) return void done();
    // The runtime asks for a response's trailers in an immediate, which `atTickEnd` might precede.
    if (this.gathered.length === 0) setImmediate(() => this.drain());
    for (const part of parts) {
      this.gathered.push(part);
      this.gatheredBytes += part.length;
    }
    if (this.writing === null && this.gatheredBytes < GATHERED_BYTES_MAX) return void done();
    this.onDrained = done;
    this.drain();
  }

  resume(): void {
    if (this.isOver || !this.isPaused || this.writing !== null || this.server === null) return;
    this.isPaused = false;
    this.socket.resume();
  }

  end(): void {
    this.onDrained = null;
    this.drain();
    if (!this.isOver) this.socket.end();
    this.over();
  }

  /** Frees output memory by closing stalled connections, possibly this one. May throw LOG_BUSY if `mayRefuse`. */
  mustHaveRoom(bytes: number, mayRefuse: boolean): void {
    this.host.makeRoom(bytes);
    if (mayRefuse) this.host.mustHaveRoom(bytes, 1);
  }

  /** Counts a queued response against the server's output budget, until `sent` releases it. */
  queued(bytes: number): void {
    if (this.unsentBytes === 0) this.tookMs = performance.now();
    else if (!this.isFlushDue) {
      this.isFlushDue = true;
      atTickEnd(() => {
        this.isFlushDue = false;
        if (!this.isOver && this.writing === null) this.server?.flush();
      });
    }
    this.unsentBytes += bytes;
    this.host.unread(bytes);
  }

  sent(bytes: number): void {
    if (bytes > 0) this.tookMs = performance.now();
    this.unsentBytes -= bytes;
    this.host.unread(-bytes);
  }
}
