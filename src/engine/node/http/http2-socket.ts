/**
 * A connection of the HTTP server whose client speaks HTTP/2. It drives the protocol's state machine,
 * with one write for the answers of an event-loop iteration, and keeps the connection within the
 * server's deadlines and budgets.
 */

import { bareAddress } from "../../base/address-range.ts";
import type { Http2Session } from "../../http/http2/session.ts";
import type { Stranger } from "../../http/local-users.ts";
import { atTickEnd } from "../../os/tick.ts";
import type { ConnectionHost } from "./connection.ts";
import type { ClientSocket } from "./http1-connection.ts";

/** Small responses count as one large one of up to this size, once they pile up on a connection. */
const OWN_BYTES_MAX = 1_024 * 1_024;
/** The idle time before an HTTP/2 ping. It is long, as a paused client cannot reply and TCP detects dead machines. */
const PING_MS = 2 * 3_600_000;

/** Detects HTTP/2's preface (RFC 9113 section 3.4). No supported HTTP/1.1 method begins with the same bytes. */
export const isHttp2 = (first: Uint8Array): boolean => first[0] === 0x50 && first[1] === 0x52;

export class Http2Socket {
  readonly isHalfClosed = false;
  readonly host: ConnectionHost;
  readonly certificateName: string | null;
  stranger: Stranger | null = "unknown";
  private heardMs = performance.now();
  private readonly socket: ClientSocket;
  private session: Http2Session | null = null;
  /** The input that came before `serve`. */
  private readonly early: Buffer[] = [];
  /** The remaining output of a partial socket write, or null. */
  private writing: Uint8Array | null = null;
  private unsentBytes = 0;
  private isPaused = false;
  private isPinged = false;
  private isFlushDue = false;
  private isOver = false;
  /** Whether the server is closing, and this side closes once all output is written. */
  private isWindingUp = false;

  constructor(socket: ClientSocket, host: ConnectionHost, certificateName: string | null) {
    this.socket = socket;
    this.host = host;
    this.certificateName = certificateName;
  }

  get sender(): string {
    return bareAddress(this.socket.remoteAddress ?? "");
  }

  refused(operation: string, reason: string, secret: string | null): void {
    this.host.refused(this.sender, operation, reason, secret);
  }

  // ---------------------------------------------------------------- for the HTTP server

  take(bytes: Buffer): void {
    if (this.isOver) return;
    this.heardMs = performance.now();
    this.isPinged = false;
    if (this.session === null) this.early.push(bytes);
    else this.session.receive(bytes);
    this.read();
  }

  drain(): void {
    const { writing } = this;
    if (writing === null) return;
    const taken = this.offer(writing);
    if (this.isOver) return;
    if (taken > 0 && this.isPaused) this.heardMs = performance.now();
    this.sent(taken);
    this.writing = taken < writing.length ? writing.subarray(taken) : null;
    if (this.writing !== null) return;
    if (this.isWindingUp) return void this.windUp();
    this.read();
    this.wake();
  }

  peerEnded(): void {
    if (this.isWindingUp && this.isOver) this.socket.end();
    else this.end();
  }

  over(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.sent(this.writing?.length ?? 0);
    this.writing = null;
    this.session?.close();
  }

  /** Pings an idle HTTP/2 client, and closes the connection if it does not reply in time. */
  checkDeadlines(nowMs: number): void {
    const silentMs = nowMs - this.heardMs;
    if (silentMs > PING_MS + this.host.limits.answerMs) return void this.cut();
    if (silentMs > PING_MS && !this.isPinged) {
      this.isPinged = true;
      this.session?.ping();
    }
    this.session?.check(nowMs);
  }

  cut(): void {
    this.socket.terminate();
    this.over();
  }

  stop(): void {
    this.session?.goAway();
    this.flush();
  }

  /**
   * Closes this side, and discards input until the client closes too. A client returns credit as it
   * reads, at which a closed socket would be reset, and lose what the kernel has yet to deliver.
   */
  windUp(): void {
    if (this.isOver) return;
    this.isWindingUp = true;
    this.flush();
    if (this.writing !== null) return;
    this.over();
    this.socket.shutdown();
    this.socket.resume();
  }

  // ---------------------------------------------------------------- for the protocol's server

  /** Starts to drive a session that was made with `wake`. */
  serve(session: Http2Session): void {
    this.session = session;
    for (const bytes of this.early.splice(0)) session.receive(bytes);
    this.read();
  }

  /** Flushes the session at the end of this event-loop iteration. */
  readonly wake = (): void => {
    if (!this.isFlushDue) atTickEnd(this.endTurn);
    this.isFlushDue = true;
  };

  /** Throws LOG_BUSY if the budget has no room for a response, on top of what this client has yet to read. */
  mustHaveRoom(bytes: number): void {
    this.host.mustHaveRoom(Math.max(bytes, Math.min(this.unsentBytes, OWN_BYTES_MAX)), 1);
  }

  /** Counts a queued response against the server's output budget, until `sent` releases it. */
  queued(bytes: number): void {
    this.unsentBytes += bytes;
    this.host.unread.hold(this, this.unsentBytes);
  }

  sent(bytes: number): void {
    if (bytes === 0) return;
    this.unsentBytes -= bytes;
    this.host.unread.hold(this, this.unsentBytes);
  }

  // ---------------------------------------------------------------- the socket

  /** Lets the session handle its input. A client that does not read is not heard, so no answers pile up. */
  private read(): void {
    if (this.isOver) return;
    const wantsMore = this.writing === null && this.session?.process() === true;
    if (this.session?.isOver === true) return void this.end();
    if (wantsMore && this.isPaused) this.socket.resume();
    else if (!wantsMore && !this.isPaused) this.socket.pause();
    this.isPaused = !wantsMore;
  }

  private readonly endTurn = (): void => {
    this.isFlushDue = false;
    this.flush();
    if (this.isPaused) this.read();
  };

  private flush(): void {
    if (!this.isOver && this.writing === null) this.session?.flush(this.write);
  }

  private readonly write = (bytes: Uint8Array): void => {
    const taken = this.offer(bytes);
    if (taken === bytes.length || this.isOver) return;
    this.writing = bytes.slice(taken);
    this.queued(this.writing.length);
  };

  /** Returns how many bytes the socket took. The socket itself returns -1 if it is closed. */
  private offer(bytes: Uint8Array): number {
    return Math.max(0, this.socket.write(bytes));
  }

  private end(): void {
    this.flush();
    if (!this.isOver) this.socket.end();
    this.over();
  }
}
