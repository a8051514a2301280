/**
 * An HTTP/1.1 server that a hostile client cannot tie up. It passes targets on raw, and has its own
 * deadlines for headers, bodies and slow readers (the platform's reset on every byte), per-client
 * and total limits, and a share of the node's memory. An oversized body is rejected by its
 * declared length before it is read, also with `Expect: 100-continue`. It uses plain sockets: a
 * store read costs 56 µs of CPU here and 108 µs over `node:http`. Routing is up to `handle`.
 */

import { EngineError } from "../../base/errors.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import type { AccessFields } from "../../http/access.ts";
import type { Stranger } from "../../http/local-users.ts";
import {
  bodyBytesOf,
  failureAnswer,
  type HttpAnswer,
  type HttpHandler,
  type HttpRequest,
} from "../../http/types.ts";
import { appTokenName } from "../../kv/etcd/access.ts";
import { endRest, repeatEvery } from "../../os/beat.ts";
import { type ConnectionSlots, UNLIMITED_SLOTS } from "../../os/descriptors.ts";
import { type Endpoint, listenError } from "../../os/endpoint.ts";
import type { AcceptedSocket } from "../../os/socket-user.ts";
import type { FindForwarded } from "../../requests/proxies.ts";
import { NBD_KNOCK } from "../../volume/nbd/protocol.ts";
import { type Certificate, certificateNameOf, withHttp2 } from "./certificate.ts";
import {
  BODY_BYTES_MAX,
  MemoryShare,
  OVERDRAWN_SHARE,
  SMALL_ANSWER_BYTES,
  UNREAD_BYTES_MAX,
  UnreadAnswers,
} from "./client-memory.ts";
import { type ConnectionHost, HttpConnection } from "./connection.ts";
import type { ConnectionLimits } from "./exchange.ts";
import { Http2Socket, isHttp2 } from "./http2-socket.ts";
import { refuseIfPlain } from "./plain-refusal.ts";
import { startTls } from "./tls-sessions.ts";
import { limitUnsentBytes } from "./unsent-limit.ts";

export type HttpLimits = ConnectionLimits & {
  readonly connectionsMax: number;
  readonly connectionsPerClientMax: number;
  /** The node's limit for all bodies that are being read or handled. */
  readonly bodyBytesMax: number;
  /** The node's limit for all output that clients have yet to read. Above it, only small responses are sent. */
  readonly unreadBytesMax: number;
};

export const HTTP_LIMITS: HttpLimits = {
  headersMs: 10_000,
  bodyMs: 30_000,
  answerMs: 60_000, // above the longest `timeoutMs` of a waiting request, 30 s
  connectionsMax: 1_024,
  connectionsPerClientMax: 512, // every local client has the same address
  bodyBytesMax: BODY_BYTES_MAX,
  unreadBytesMax: UNREAD_BYTES_MAX,
};

/** The TCP keepalive delay on a port with HTTP/2, whose clients may be idle for hours. */
const KEEPALIVE_MS = 120_000;

/** Deadlines are checked this many times within the shortest timeout. */
const CHECKS_PER_DEADLINE = 10;

export type HttpServer = {
  readonly port: number;
  /** Stops accepting connections, gives open requests `graceMs` to finish and reach their clients, then closes them. */
  close(graceMs: number): Promise<void>;
};

/** A port's policy for accepting connections: its connection limit, TLS and HTTP/2. */
export type AcceptPolicy = {
  readonly slots: ConnectionSlots;
  /** Returns the current TLS certificate, or null on a port without TLS. */
  certificate(): Certificate | null;
  /** Returns the client of a new connection, if it is a user of this machine who must show credentials. */
  readonly strangerAt?: (socket: AcceptedSocket) => Stranger | null;
  /** Returns the client behind a sender that is a named proxy or a member's relay, and otherwise null. */
  readonly forwarded?: FindForwarded;
  /** Logs that a client of this port was turned away. */
  readonly onRefused?: (client: string, fields: AccessFields) => void;
  /** Serves the clients that speak HTTP/2. Without it they are refused. */
  readonly http2?: (socket: Http2Socket) => unknown;
  /** Takes away the socket of a client that begins by asking for NBD. */
  readonly nbd?: ((socket: Bun.Socket<unknown>) => void) | undefined;
};

export const ACCEPT_ALL: AcceptPolicy = { slots: UNLIMITED_SLOTS, certificate: () => null };

export async function listenHttp(
  at: Endpoint,
  handle: HttpHandler,
  limits: HttpLimits = HTTP_LIMITS,
  entrance: AcceptPolicy = ACCEPT_ALL,
): Promise<HttpServer> {
  return new HttpService(at, handle, limits, entrance);
}

type Connection = HttpConnection | Http2Socket;
/** An admitted connection and its client; null if it was refused. */
type Admitted = {
  connection: Connection;
  /** Whether the connection's protocol has yet to be detected from its first bytes. */
  isUndecided: boolean;
  /** Whether nothing has arrived yet, so that the socket can still move to another thread. */
  isUnread: boolean;
  readonly client: string;
  isCounted: boolean;
} | null;
type Client = Bun.Socket<Admitted>;

class HttpService implements HttpServer, ConnectionHost {
  readonly port: number;
  readonly limits: HttpLimits;
  readonly unread: UnreadAnswers;
  isClosing = false;
  private readonly handle: HttpHandler;
  private readonly entrance: AcceptPolicy;
  private readonly listener: Bun.TCPSocketListener<Admitted>;
  private readonly connections = new Set<Connection>();
  private readonly perClient = new Map<string, number>();
  private readonly endChecks: () => void;
  private readonly bodies: MemoryShare;
  private openCount = 0;
  /** Called, while the server closes, when a request or a connection ends. */
  private whenEnded: (() => void) | null = null;
  private readonly handlers: Bun.SocketHandler<Admitted> = {
    data: (socket, bytes) => {
      if (this.leavesForNbd(socket, bytes)) return;
      if (socket.data?.isUndecided === true) this.decide(socket, socket.data, bytes);
      socket.data?.connection.take(bytes);
    },
    drain: ({ data }) => data?.connection.drain(),
    end: ({ data }) => this.peerEnded(data),
    close: (socket) => this.forget(socket),
    error: (_, error) => {
      throw error; // our own bug: a connection error closes the socket instead
    },
  };
  /** Handlers for the raw bytes on a TLS port. They send an error to a client that speaks plain HTTP. */
  private readonly beforeTls: Bun.SocketHandler<Admitted> = {
    data: (socket, bytes) => {
      if (this.leavesForNbd(socket, bytes)) return;
      if (socket.data !== null) refuseIfPlain(socket, bytes, "json");
      socket.data = null;
    },
  };

  constructor(
    { host, port }: Endpoint,
    handle: HttpHandler,
    limits: HttpLimits,
    entrance: AcceptPolicy,
  ) {
    this.handle = handle;
    this.entrance = entrance;
    this.limits = limits;
    this.bodies = new MemoryShare("bodies", limits.bodyBytesMax);
    this.unread = new UnreadAnswers(limits.unreadBytesMax);
    this.listener = this.listen(host, port);
    this.port = this.listener.port;
    const { headersMs, bodyMs, answerMs } = limits;
    const checkMs = Math.min(headersMs, bodyMs, answerMs) / CHECKS_PER_DEADLINE;
    this.endChecks = repeatEvery(checkMs, () => this.checkDeadlines());
  }

  async close(graceMs: number): Promise<void> {
    this.isClosing = true;
    this.listener.stop();
    for (const connection of this.connections) connection.stop();
    const { promise: late, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, graceMs);
    await Promise.race([late, this.until(() => this.openCount === 0)]);
    for (const connection of this.connections) connection.windUp();
    await Promise.race([late, this.until(() => this.connections.size === 0)]);
    clearTimeout(timer);
    this.endChecks();
    for (const connection of this.connections) connection.cut();
  }

  private until(isDone: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      this.whenEnded = () => void (isDone() && resolve());
      this.whenEnded();
    });
  }

  // ---------------------------------------------------------------- what connections ask

  async answer(request: HttpRequest): Promise<HttpAnswer> {
    if (request.method !== "GET") endRest();
    try {
      const answer = await this.handle(request);
      const bytes = bodyBytesOf(answer);
      this.unread.makeRoom(bytes);
      // The data of a write is stored by now, so an error would mislead.
      this.mustHaveRoom(bytes, request.method === "GET" ? 1 : OVERDRAWN_SHARE);
      return answer;
    } catch (error) {
      if (error instanceof BrokenInvariant) throw error; // unhandled on purpose: the process ends
      if (!(error instanceof EngineError))
        process.stderr.write(
          `${request.method} failed: ${error instanceof Error ? error.stack : String(error)}\n`,
        );
      return failureAnswer(error);
    }
  }

  refused(client: string, operation: string, reason: string, secret: string | null): void {
    const token = appTokenName(secret ?? "") ?? undefined;
    this.entrance.onRefused?.(client, { operation, token, reason });
  }

  clientOf(sender: string, header: HttpRequest["header"]): string {
    return this.entrance.forwarded?.(sender, header)?.address ?? sender;
  }

  began(): void {
    this.openCount++;
  }

  ended(): void {
    this.openCount--;
    this.whenEnded?.();
  }

  reserve(bytes: number): void {
    const { bodies } = this;
    if (!bodies.hasRoom(bytes))
      throw new EngineError(
        "LOG_BUSY",
        `request bodies already take ${bodies.nodeBytes} bytes of memory (limit ${bodies.bytesMax})`,
      );
    bodies.add(bytes);
  }

  release(bytes: number): void {
    this.bodies.add(-bytes);
  }

  mustHaveRoom(bytes: number, share: number): void {
    const { unread } = this;
    if (bytes > SMALL_ANSWER_BYTES && !unread.hasRoom(bytes, share))
      throw new EngineError(
        "LOG_BUSY",
        `${unread.nodeBytes} bytes of responses are waiting for slow clients, and this one adds ${bytes} (limit ${share * unread.bytesMax})`,
      );
  }

  // ---------------------------------------------------------------- sockets

  private listen(hostname: string, port: number): Bun.TCPSocketListener<Admitted> {
    try {
      return Bun.listen<Admitted>({
        hostname,
        port,
        allowHalfOpen: true,
        socket: {
          ...(this.entrance.certificate() === null ? this.handlers : this.beforeTls),
          open: (socket) => this.admit(socket),
        },
      });
    } catch (cause) {
      throw listenError({ host: hostname, port }, cause);
    }
  }

  private admit(socket: Client): void {
    const client = socket.remoteAddress;
    const count = this.perClient.get(client) ?? 0;
    if (this.connections.size >= this.limits.connectionsMax) this.cutHalfClosed();
    if (
      this.connections.size >= this.limits.connectionsMax ||
      count >= this.limits.connectionsPerClientMax ||
      !this.takePlace()
    ) {
      socket.data = null;
      socket.terminate();
      return;
    }
    socket.setNoDelay(true);
    limitUnsentBytes(socket);
    this.perClient.set(client, count + 1);
    socket.data = null;
    const certificate = this.entrance.certificate();
    const isUndecided = this.entrance.http2 !== undefined;
    if (isUndecided) socket.setKeepAlive(true, KEEPALIVE_MS);
    const stranger = this.entrance.strangerAt?.(socket) ?? null;
    const [raw, served] =
      certificate === null
        ? [socket, socket]
        : startTls(socket, isUndecided ? withHttp2(certificate) : certificate, this.handlers);
    const connection = new HttpConnection(served, this);
    connection.stranger = stranger;
    served.data = { connection, client, isCounted: true, isUndecided, isUnread: true };
    raw.data = served.data;
    this.connections.add(connection);
  }

  /** Hands the socket on if these are its first bytes, and ask for NBD. That closes it here. */
  private leavesForNbd(socket: Client, bytes: Uint8Array): boolean {
    if (socket.data?.isUnread !== true) return false;
    socket.data.isUnread = false;
    const { nbd } = this.entrance;
    if (nbd === undefined || bytes.length !== 1 || bytes[0] !== NBD_KNOCK) return false;
    nbd(socket);
    return true;
  }

  private decide(socket: Client, admitted: NonNullable<Admitted>, first: Uint8Array): void {
    const { connection } = admitted;
    admitted.isUndecided = false;
    const name = certificateNameOf(socket, this.entrance.certificate());
    if (connection instanceof HttpConnection) connection.certificateName = name;
    if (!isHttp2(first) || !this.connections.delete(connection)) return;
    admitted.connection = new Http2Socket(socket, this, name);
    admitted.connection.stranger = connection.stranger;
    this.connections.add(admitted.connection);
    this.entrance.http2?.(admitted.connection);
  }

  private takePlace(): boolean {
    const { slots } = this.entrance;
    return slots.take() || (this.cutHalfClosed() && slots.take());
  }

  /** Frees a slot by closing one half-closed connection, whose client may have left. Returns whether it did. */
  private cutHalfClosed(): boolean {
    for (const connection of this.connections)
      if (connection.isHalfClosed) {
        connection.cut();
        return true;
      }
    return false;
  }

  private forget({ data }: Client): void {
    if (data === null) return;
    if (this.connections.delete(data.connection)) this.entrance.slots.giveBack();
    data.connection.over();
    this.uncount(data);
    this.whenEnded?.();
  }

  /** A client that closed its side may have given up: its connection is still answered, but no longer counts against its limit. */
  private peerEnded(data: Admitted): void {
    if (data === null) return;
    this.uncount(data);
    data.connection.peerEnded();
  }

  private uncount(of: NonNullable<Admitted>): void {
    if (!of.isCounted) return;
    of.isCounted = false;
    const left = (this.perClient.get(of.client) ?? 1) - 1;
    if (left === 0) this.perClient.delete(of.client);
    else this.perClient.set(of.client, left);
  }

  private checkDeadlines(): void {
    const nowMs = performance.now();
    for (const connection of this.connections) connection.checkDeadlines(nowMs);
  }
}
