/**
 * A connection of the HTTP server whose client speaks HTTP/2. It carries bytes for whoever serves
 * that protocol, and keeps the connection within the server's deadlines and budgets.
 */
import { atTurnsEnd } from "../os/turn.ts";
import type { ClientSocket, ConnectionHost } from "./connection.ts";

/** A client that has read nothing for this long may lose its connection when memory is short. */
const STALLED_MS = 2_000;

export type Http2Server = {
  /** False if no more should come until `resume`. */
  take(bytes: Buffer): boolean;
  /** Sends what it can of the responses. */
  flush(): void;
  ping(): void;
  check(nowMs: number): void;
  /** The port is closing. */
  stop(): void;
  over(): void;
};

/** No HTTP/1.1 method that is served begins like HTTP/2's preface (RFC 9113 section 3.4). */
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
  private writing: { bytes: Uint8Array; readonly done: () => void } | null = null;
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
    const { writing } = this;
    if (writing === null) return;
    const taken = Math.max(0, this.socket.write(writing.bytes));
    if (taken > 0 && this.isPaused) this.heardMs = performance.now();
    writing.bytes = writing.bytes.subarray(taken);
    if (writing.bytes.length > 0) return;
    this.writing = null;
    this.resume();
    writing.done();
  }

  peerEnded(): void {
    this.end();
  }

  over(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.server?.over();
  }

  /** A client that answers no ping is gone. */
  checkDeadlines(nowMs: number): void {
    const silentMs = nowMs - this.heardMs;
    if (silentMs > this.host.limits.answerMs) return void this.cut();
    if (silentMs > this.host.limits.answerMs / 2 && !this.isPinged) {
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

  /** One write at a time. */
  write(bytes: Uint8Array, done: () => void): void {
    if (this.isOver) return void done();
    this.writing = { bytes, done };
    this.drain();
  }

  resume(): void {
    if (!this.isPaused || this.writing !== null || this.server === null) return;
    this.isPaused = false;
    this.socket.resume();
  }

  end(): void {
    if (!this.isOver) this.socket.end();
    this.over();
  }

  /** May cut stalled connections, including this one. Throws LOG_BUSY if `mayRefuse`. */
  mustHaveRoom(bytes: number, mayRefuse: boolean): void {
    this.host.makeRoom(bytes);
    if (mayRefuse) this.host.mustHaveRoom(bytes, 1);
  }

  /** Counts a response until `sent` is called for it. */
  queued(bytes: number): void {
    if (this.unsentBytes === 0) this.tookMs = performance.now();
    else if (!this.isFlushDue) {
      this.isFlushDue = true;
      atTurnsEnd(() => {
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
