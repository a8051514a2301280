/**
 * The S3 port, on `node:http`, which keeps the raw request target and gives backpressure in both
 * directions. It adds the deadlines and connection limits, and sends `100 Continue` only when the
 * gateway first reads the body. If a download fails midway, the connection is destroyed, so a
 * short body never looks complete.
 */

import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { Server, Socket } from "node:net";
import { setImmediate as nextTurn } from "node:timers/promises";
import { letGo } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { S3Error } from "../../s3/api/errors.ts";
import type { S3Request, S3Response } from "../../s3/api/request.ts";
import { type Entrance, OPEN_ENTRANCE } from "../http/server.ts";
import { type Endpoint, listenError } from "../os/endpoint.ts";
import { tlsListener } from "./tls-listener.ts";

const TURN_BYTES_MAX = 2 * 1_024 * 1_024;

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
  connectionCount: 4_096,
};

export type S3Server = {
  readonly port: number;
  /** Stops listening at once. Requests in progress get `graceMs` to finish. */
  close(graceMs: number): Promise<void>;
};

export type S3Handler = {
  answer(request: S3Request): Promise<S3Response>;
  /** A download ended in a reset, or a bug. */
  failed(error: unknown): void;
};

export async function listenS3(
  endpoint: Endpoint,
  handler: S3Handler,
  limits: S3Limits = S3_LIMITS,
  { slots, certificate, renewals }: Entrance = OPEN_ENTRANCE,
): Promise<S3Server> {
  const sockets = new Set<Socket>();
  let [activeCount, isClosing] = [0, false];
  const idle = Promise.withResolvers<void>();
  const serve = async (req: IncomingMessage, res: ServerResponse, waits: boolean) => {
    activeCount++;
    tls?.serving(req, res);
    try {
      const body = new Body(req, waits ? res : null, limits);
      const response = await handler.answer(requestOf(req, body, tls !== null));
      if (isClosing || body.isWithheld) response.headers["connection"] = "close";
      await respond(req, res, response, limits);
      body.discard();
    } catch (error) {
      handler.failed(error);
      req.socket.destroy();
    } finally {
      if (--activeCount === 0 && isClosing) idle.resolve();
    }
  };
  const server = createServer({
    maxHeaderSize: limits.headBytes,
    headersTimeout: limits.headMs,
    connectionsCheckingInterval: limits.headMs / 4,
    requestTimeout: 0,
    keepAliveTimeout: limits.keepAliveMs,
    noDelay: true,
  });
  server.on("request", (req, res) => void serve(req, res, false));
  server.on("checkExpectation", (req, res) => void serve(req, res, false));
  server.on("checkContinue", (req, res) => void serve(req, res, true));
  const first = certificate();
  const tls = first && tlsListener(server, () => certificate() ?? first, limits, renewals);
  const listener: Server = tls?.listener ?? server;
  listener.on("connection", (socket) => {
    if (sockets.size >= limits.connectionCount || !slots.take()) return void socket.destroy();
    sockets.add(socket);
    socket.once("close", () => {
      sockets.delete(socket);
      slots.giveBack();
    });
  });
  await new Promise<void>((resolve, reject) => {
    listener.once("error", (cause) => reject(listenError(endpoint, cause)));
    listener.listen(endpoint.port, endpoint.host, resolve);
  });
  const address = listener.address();
  return {
    port: typeof address === "object" && address !== null ? address.port : endpoint.port,
    async close(graceMs) {
      isClosing = true;
      listener.close();
      server.closeIdleConnections();
      const timer = setTimeout(idle.resolve, activeCount === 0 ? 0 : graceMs);
      await idle.promise;
      clearTimeout(timer);
      for (const socket of sockets) socket.destroy();
    },
  };
}

function requestOf(req: IncomingMessage, body: Body, isSecure: boolean): S3Request {
  const headers = new Map<string, string>();
  const raw = req.rawHeaders;
  for (let at = 0; at < raw.length; at += 2) {
    // The parser has removed outer spaces. `trim` would also remove 0xA0, the last byte of "à".
    const [name, value] = [(raw[at] as string).toLowerCase(), raw[at + 1] as string];
    const before = headers.get(name);
    headers.set(name, before === undefined ? value : `${before},${value}`);
  }
  const { socket } = req;
  return {
    method: req.method ?? "",
    target: req.url ?? "",
    headers,
    get address() {
      // A socket that listens on `::` shows an IPv4 client as `::ffff:1.2.3.4`.
      return (socket.remoteAddress ?? "").replace(/^::ffff:(?=\d+\.)/, "");
    },
    isSecure,
    isGone: () => socket.destroyed,
    read: () => body.read(),
  };
}

/**
 * Limits the uploaded bytes that one turn of the event loop hashes and encrypts, to a few
 * milliseconds of work. Paxos runs on the same loop, and must renew its leases in between.
 */
class TurnBudget {
  renewed: Promise<void> = Promise.resolve();
  private usedBytes = 0;

  take(bytes: number): boolean {
    if (this.usedBytes >= TURN_BYTES_MAX) return false;
    if (this.usedBytes === 0)
      this.renewed = nextTurn().then(() => {
        this.usedBytes = 0;
      });
    this.usedBytes += Math.max(1, bytes);
    return true;
  }
}

const turnBudget = new TurnBudget();

/** The request body as a pull stream: the socket is read only while somebody waits for data. */
class Body {
  private readonly req: IncomingMessage;
  private readonly limits: S3Limits;
  /** The response on which `100 Continue` is still to be sent. */
  private waiting: ServerResponse | null;
  private readonly pieces: Uint8Array[] = [];
  private state: "unread" | "open" | "ended" | "broken" | "late" = "unread";
  private wake: (() => void) | null = null;

  constructor(req: IncomingMessage, waiting: ServerResponse | null, limits: S3Limits) {
    this.req = req;
    this.waiting = waiting;
    this.limits = limits;
  }

  /** The client will not send the rest of the body, so the connection cannot be used again. */
  get isWithheld(): boolean {
    return this.waiting !== null || this.state === "late";
  }

  async read(): Promise<Uint8Array | null> {
    if (this.state === "unread") this.open();
    while (this.pieces.length === 0 && this.state === "open") await this.wait();
    const piece = this.pieces.shift();
    if (piece !== undefined) {
      while (!turnBudget.take(piece.length)) await turnBudget.renewed;
      return piece;
    }
    if (this.state === "ended") return null;
    throw new S3Error(this.state === "late" ? "RequestTimeout" : "IncompleteBody");
  }

  discard(): void {
    const { req } = this;
    if (this.state === "ended" || req.complete) return;
    const { socket } = req;
    const timer = setTimeout(() => req.complete || socket.destroy(), this.limits.lingerMs).unref();
    req
      .removeAllListeners("data")
      .once("end", () => clearTimeout(timer))
      .resume();
  }

  private open(): void {
    const { req } = this;
    this.state = req.destroyed ? "broken" : "open";
    this.waiting?.writeContinue();
    this.waiting = null;
    req.on("data", (piece: Buffer) => {
      this.pieces.push(new Uint8Array(piece.buffer, piece.byteOffset, piece.length));
      if (this.wake === null) req.pause();
      this.notify();
    });
    req.on("end", () => this.end("ended"));
    req.on("error", () => this.end("broken"));
    req.on("close", () => this.end("broken"));
  }

  private end(state: "ended" | "broken" | "late"): void {
    if (this.state === "open") this.state = state;
    this.notify();
  }

  private notify(): void {
    const { wake } = this;
    this.wake = null;
    wake?.();
  }

  private async wait(): Promise<void> {
    const timer = setTimeout(() => this.end("late"), this.limits.progressMs);
    await new Promise<void>((resolve) => {
      this.wake = resolve;
      this.req.resume();
    });
    clearTimeout(timer);
  }
}

async function respond(
  req: IncomingMessage,
  res: ServerResponse,
  { status, headers, body, rest }: S3Response,
  limits: S3Limits,
): Promise<void> {
  try {
    const first = typeof body === "string" ? Buffer.from(body) : body;
    const hasBody = status !== 204 && status !== 304;
    if (hasBody) headers["content-length"] ??= String(first?.length ?? 0);
    res.writeHead(status, headers);
    if (rest === undefined || first === undefined) {
      res.end(req.method === "HEAD" ? undefined : first);
      return;
    }
    for (let piece: Uint8Array | null = first; piece !== null; piece = await rest.next()) {
      if (!(await send(req.socket, res, piece, limits.stallMs))) return;
      letGo(piece);
    }
    res.end();
  } finally {
    rest?.close();
  }
}

/** Resolves when the socket has taken the piece: false if the client went away. */
function send(
  socket: Socket,
  res: ServerResponse,
  piece: Uint8Array,
  stallMs: number,
): Promise<boolean> {
  if (res.destroyed || socket.destroyed) return Promise.resolve(false);
  return new Promise((resolve, reject) => {
    const done = (isOpen: boolean): void => {
      clearTimeout(timer);
      res.off("close", closed);
      resolve(isOpen);
    };
    const closed = (): void => done(false);
    const timer = setTimeout(
      () => reject(new EngineError("TIMEOUT", `the client read nothing for ${stallMs} ms`)),
      stallMs,
    );
    res.once("close", closed);
    if (res.write(piece)) done(true);
    else res.once("drain", () => done(true));
  });
}
