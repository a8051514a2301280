/**
 * The S3 clients that one thread serves. It makes a connection of each socket that it is handed, with
 * TLS if the port has a certificate, checks their deadlines, and ends them when the port closes.
 */

import { bareAddress } from "../../base/address-range.ts";
import { adoptSocket, detachSocket } from "../../os/move-socket.ts";
import type { GatewayPort } from "../../s3/protocol/request.ts";
import { UnreadAnswers } from "../http/client-memory.ts";
import { refuseIfPlain } from "../http/plain-refusal.ts";
import { startTls } from "../http/tls-sessions.ts";
import type { MovedClient } from "../lane/port.ts";
import { markTransferable } from "../lane/thread-channel.ts";
import type { Backlog } from "./backlog.ts";
import { S3_LIMITS, S3Connection, type S3Handler, type S3Limits } from "./connection.ts";

const CHECKS_PER_DEADLINE = 4;

export type S3Client = MovedClient & {
  readonly port: GatewayPort;
  /** The bytes already received, starting with the request that another thread declined. They are in the backlog. */
  unread?: Uint8Array | undefined;
  /** Whether the connection must close after its pending request, because the port has closed. */
  readonly isLast?: boolean;
};

type NewHandler = (port: GatewayPort) => S3Handler;
type Served = { readonly connection: S3Connection; ended(): void };
type Socket = Bun.Socket<Served | null>;

const handlers: Bun.SocketHandler<Served | null> = {
  data: ({ data }, bytes) => data?.connection.take(bytes),
  drain: ({ data }) => data?.connection.drain(),
  end: ({ data }) => data?.connection.peerEnded(),
  close: ({ data }) => {
    data?.connection.over();
    data?.ended();
  },
  error: (_, error) => {
    throw error; // our own bug: a connection error closes the socket instead
  },
};

/** The handlers of a connection's raw bytes on a port with TLS, which look only at the first ones. */
function beforeTls(port: GatewayPort): Bun.SocketHandler<Served | null> {
  let isUnread = true;
  return {
    ...handlers,
    data: (raw, bytes) => {
      if (isUnread) refuseIfPlain(raw, bytes, port === "console" ? "json" : "s3");
      isUnread = false;
    },
  };
}

export class S3Server {
  isClosed = false;
  private readonly newHandler: NewHandler;
  private readonly limits: S3Limits;
  private readonly backlog: Backlog;
  private readonly connections = new Map<S3Connection, Promise<void>>();
  private readonly unread = new UnreadAnswers();
  private checker: Timer | null = null;

  /** Each connection gets a handler of its own. */
  constructor(newHandler: NewHandler, limits: S3Limits, backlog: Backlog) {
    this.backlog = backlog;
    this.newHandler = newHandler;
    this.limits = limits;
  }

  /** Serves a client's socket. Resolves to null when it closes, or to the client if it moves to another thread. */
  async serve(client: S3Client): Promise<S3Client | null> {
    const { fd, pem, port, isLast } = client;
    const { limits, connections, backlog } = this;
    const takeUnread = (): Uint8Array | undefined => {
      const { unread } = client;
      client.unread = undefined; // the caller keeps `client` for as long as the connection lasts
      backlog.add(-(unread?.length ?? 0));
      return unread;
    };
    const handler = this.newHandler(port);
    let leaving: S3Client | null = null;
    const { promise, resolve } = Promise.withResolvers<void>();
    const open = (raw: Socket): void => {
      raw.setNoDelay(true);
      const address = bareAddress(raw.remoteAddress ?? "");
      const socket = pem === null ? raw : startTls(raw, { pem }, handlers)[1];
      const leave = (rest: Uint8Array): void => {
        const moved = detachSocket(raw);
        if (moved === null) return;
        leaving = { fd: moved, pem, port, unread: rest };
        backlog.add(rest.length);
        markTransferable(rest);
      };
      const tlsVersion = (): number | null =>
        pem === null ? null : Number(socket.getTLSVersion().slice("TLSv".length));
      const options = {
        socket,
        address,
        tlsVersion,
        handler,
        limits,
        backlog,
        leave,
        unread: this.unread,
      };
      const connection = new S3Connection(options);
      const ended = (): void => {
        connections.delete(connection);
        resolve();
      };
      socket.data = { connection, ended };
      connections.set(connection, promise);
      this.checkDeadlines();
      const unread = takeUnread();
      if (unread !== undefined)
        connection.take(Buffer.from(unread.buffer, unread.byteOffset, unread.length));
      if (this.isClosed || isLast === true) connection.stop();
    };
    const first = pem === null ? handlers : beforeTls(port);
    if (await adoptSocket<Served, "buffer">(fd, { ...first, open }, true)) await promise;
    else takeUnread();
    return leaving;
  }

  /** Closes all connections. Requests in progress get `graceMs` to finish. */
  async close(graceMs: number): Promise<void> {
    const { connections } = this;
    const { promise: late, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, graceMs);
    this.isClosed = true;
    for (const connection of [...connections.keys()]) connection.stop();
    await Promise.race([Promise.all(connections.values()), late]);
    clearTimeout(timer);
    for (const connection of [...connections.keys()]) connection.cut();
  }

  private checkDeadlines(): void {
    const { headMs, keepAliveMs, progressMs, stallMs, lingerMs } = this.limits;
    const everyMs = Math.min(headMs, keepAliveMs, progressMs, stallMs, lingerMs);
    this.checker ??= setTimeout(() => {
      const nowMs = performance.now();
      this.checker = null;
      for (const connection of [...this.connections.keys()]) connection.checkDeadline(nowMs);
      if (this.connections.size > 0) this.checkDeadlines();
    }, everyMs / CHECKS_PER_DEADLINE).unref();
  }
}

/** Keeps one `S3Server` for each period in which the S3 port is open. With `slaves-only`, the leader closes it. */
export class S3Servers {
  current: S3Server;
  private readonly newHandler: NewHandler;
  private readonly backlog: Backlog;
  /** The closed servers whose requests are still finishing. */
  private readonly draining = new Set<S3Server>();

  constructor(newHandler: NewHandler, backlog: Backlog) {
    this.newHandler = newHandler;
    this.backlog = backlog;
    this.current = new S3Server(newHandler, S3_LIMITS, backlog);
  }

  async close(graceMs: number): Promise<void> {
    const servers = [...this.draining.add(this.current)];
    this.current = new S3Server(this.newHandler, S3_LIMITS, this.backlog);
    await Promise.all(servers.map((server) => server.close(graceMs)));
    for (const server of servers) this.draining.delete(server);
  }
}
