/**
 * The listener of an S3 port with TLS. It does the handshakes and hands the connections to a plain
 * HTTP server. The runtime's `node:https` can neither change its certificate nor bound the
 * connections that have not finished their handshake.
 */
import type { Server as HttpServer, IncomingMessage, ServerResponse } from "node:http";
import type { Server, Socket } from "node:net";
import { createServer } from "node:tls";
import type { Certificate } from "../http/certificate.ts";
import type { Entrance } from "../http/server.ts";

/** The socket is not read while this much of a body waits for its handler. */
const UNREAD_BYTES_MAX = 256 * 1_024;

type Deadlines = { readonly headMs: number; readonly keepAliveMs: number };

export type TlsListener = {
  readonly listener: Server;
  /** To be called for every request. */
  serving(req: IncomingMessage, res: ServerResponse): void;
};

export function tlsListener(
  http: HttpServer,
  certificate: () => Certificate,
  deadlines: Deadlines,
  renewals: Entrance["renewals"],
): TlsListener {
  const listener = createServer({
    ...certificate().pem,
    handshakeTimeout: deadlines.headMs,
    noDelay: true,
  });
  // By the time that a connection is reported, it already has its certificate.
  const renew = (): void => listener.setSecureContext(certificate().pem);
  renewals?.add(renew);
  listener.once("close", () => renewals?.delete(renew));
  listener.on("tlsClientError", (_, socket) => socket.destroy());

  const connections = new WeakMap<Socket, Connection>();
  listener.on("secureConnection", (socket) => {
    http.emit("connection", socket);
    connections.set(socket, new Connection(socket, deadlines));
  });
  return { listener, serving: (req, res) => connections.get(req.socket)?.serving(req, res) };
}

/**
 * What the HTTP server does only for connections that it accepted itself: a deadline for the head
 * of each request, and backpressure.
 */
class Connection {
  private readonly socket: Socket;
  private readonly deadlines: Deadlines;
  private timer: Timer;
  private openCount = 0;
  private newest: IncomingMessage | null = null;

  constructor(socket: Socket, deadlines: Deadlines) {
    this.socket = socket;
    this.deadlines = deadlines;
    this.timer = setTimeout(() => socket.destroy(), deadlines.headMs);
    socket.once("close", () => clearTimeout(this.timer));
    // Runs after the parser has taken the same bytes.
    socket.on("data", () => {
      if (this.openCount > 1 || (this.newest?.readableLength ?? 0) > UNREAD_BYTES_MAX)
        socket.pause();
    });
  }

  serving(req: IncomingMessage, res: ServerResponse): void {
    const { socket, deadlines } = this;
    clearTimeout(this.timer);
    this.openCount++;
    this.newest = req;
    const read = req._read.bind(req);
    req._read = (size) => {
      read(size);
      this.resume();
    };
    res.once("close", () => {
      this.openCount--;
      this.resume();
      if (this.openCount === 0 && !socket.destroyed)
        this.timer = setTimeout(() => socket.destroy(), deadlines.keepAliveMs + deadlines.headMs);
    });
  }

  /** Pipelined requests wait for the first one. */
  private resume(): void {
    if (this.openCount <= 1) this.socket.resume();
  }
}
