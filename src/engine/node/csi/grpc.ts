/**
 * Serves the unary gRPC calls of the CSI driver on a Unix socket that only its user can open.
 */
import { lstat, mkdir, unlink } from "node:fs/promises";
import { createServer, type Socket } from "node:net";
import { dirname } from "node:path";
import { concatBytes, u32be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { CsiError, GRPC_STATUS, toCsiError } from "../../csi/errors.ts";
import { answerCsiCall, type CsiHandlers } from "../../csi/messages.ts";
import { encodeHeaders } from "../../http/http2/hpack.ts";
import type { Http2Headers } from "../../http/http2/request.ts";
import { Http2Session } from "../../http/http2/session.ts";
import type { Http2Stream, StreamListener } from "../../http/http2/stream.ts";
import { fileError } from "../../os/write-file.ts";
import { GrpcInbox } from "../kv/grpc-inbox.ts";

/** The limit on a request. The specification allows 4 KiB for each map, and less for a string. */
const REQUEST_BYTES_MAX = 64 * 1_024;
const MESSAGE_CHARS_MAX = 1_000;
/** The kubelet opens a connection for each call, and each sidecar keeps one. */
const CONNECTIONS_MAX = 1_024;
const OWNER_ONLY = 0o177;
const HEAD = { ":status": "200", "content-type": "application/grpc" };

type Service = { readonly handlers: CsiHandlers; logLine(text: string): void };

class UnaryCall implements StreamListener {
  private readonly inbox = new GrpcInbox();
  private readonly stream: Http2Stream;
  private readonly headers: Http2Headers;
  private readonly service: Service;
  private isTaken = false;
  private isClosed = false;

  constructor(stream: Http2Stream, headers: Http2Headers, service: Service) {
    this.stream = stream;
    this.headers = headers;
    this.service = service;
  }

  take(bytes: Uint8Array, from: number, to: number): void {
    if (this.isTaken) return;
    this.inbox.add(bytes, from, to);
    if (this.inbox.length > REQUEST_BYTES_MAX) this.inputEnded();
  }

  inputEnded(): void {
    if (!this.isTaken) void this.answer();
    this.isTaken = true;
  }

  sent(): void {}

  check(): boolean {
    return true;
  }

  close(): void {
    this.isClosed = true;
  }

  private takeRequest(): Uint8Array {
    try {
      const isGzip = this.headers.get("grpc-encoding") === "gzip";
      const [request] = this.inbox.takeMessages(1, REQUEST_BYTES_MAX, isGzip);
      if (request !== undefined && this.inbox.length === 0) return request;
    } catch {
      // The error below covers each reason.
    }
    const text = `expected one whole gRPC message of at most ${REQUEST_BYTES_MAX} bytes`;
    throw new CsiError("INVALID_ARGUMENT", text);
  }

  private async answer(): Promise<void> {
    const { stream, service } = this;
    const path = this.headers.get(":path") ?? "";
    try {
      const response = await answerCsiCall(service.handlers, path, this.takeRequest());
      if (this.isClosed) return;
      stream.respond(encodeHeaders(HEAD));
      stream.send(concatBytes(Uint8Array.of(0), u32be(response.length), response));
      stream.end(encodeHeaders({ "grpc-status": "0" }));
    } catch (error) {
      const { code, message } = toCsiError(error);
      const text = message.slice(0, MESSAGE_CHARS_MAX).toWellFormed();
      service.logLine(`${path}: ${code}: ${text}`);
      const status = { "grpc-status": String(GRPC_STATUS[code]), "grpc-message": encodeURI(text) };
      if (!this.isClosed) stream.end(encodeHeaders({ ...HEAD, ...status }));
    }
  }
}

/** Drives a session. A client that does not read is not heard, so no answers pile up. */
function serveConnection(socket: Socket, service: Service): void {
  const open = (stream: Http2Stream, headers: Http2Headers): void => {
    stream.listener = new UnaryCall(stream, headers, service);
  };
  const wake = (): void => void setImmediate(turn);
  const session = new Http2Session({ canServe: () => true, open }, wake);
  function turn(): void {
    if (!socket.writable || socket.writableNeedDrain) return;
    const wantsMore = session.process();
    session.flush((bytes) => socket.write(Buffer.from(bytes)));
    if (session.isOver) socket.end();
    else if (wantsMore && !socket.writableNeedDrain) socket.resume();
    else if (!wantsMore) wake();
  }
  socket.on("data", (bytes: Buffer) => {
    socket.pause();
    session.receive(bytes);
    turn();
  });
  socket.on("drain", turn);
  socket.on("error", () => socket.destroy());
  socket.on("close", () => session.close());
}

/** Listens at `path`, in the place of a socket that an earlier process has left. Disposal removes the socket. */
export async function serveCsiSocket(path: string, service: Service): Promise<Disposable> {
  const found = await lstat(path).catch(() => null);
  if (found?.isSocket() === false)
    throw new EngineError("BAD_OPTION", `${path} exists, and is no socket`);
  const server = createServer((socket) => serveConnection(socket, service));
  server.maxConnections = CONNECTIONS_MAX;
  try {
    await mkdir(dirname(path), { recursive: true });
    if (found !== null) await unlink(path);
    const umask = process.umask(OWNER_ONLY);
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject).listen(path, resolve);
    }).finally(() => process.umask(umask));
  } catch (cause) {
    throw fileError(path, cause);
  }
  return { [Symbol.dispose]: () => void server.close() };
}
