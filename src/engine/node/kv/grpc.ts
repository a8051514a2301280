/**
 * The gRPC calls of one client connection. A call is a stream of HTTP/2, and its status is in its
 * trailers. The HTTP server of the etcd port accepts the connection, does TLS, and has the budgets
 * for memory.
 */
import { encodeHeaders } from "../../http/http2/hpack.ts";
import type { Http2Headers } from "../../http/http2/request.ts";
import { Http2Session } from "../../http/http2/session.ts";
import type { Http2Stream, StreamListener } from "../../http/http2/stream.ts";
import { type AnswerMemory, bytesIn } from "../../http/types.ts";
import { RENEWALS_MAX } from "../../kv/commands.ts";
import type { KvCredentials } from "../../kv/etcd/access.ts";
import { type EtcdApi, isStream } from "../../kv/etcd/api.ts";
import type { ApiStream } from "../../kv/etcd/deps.ts";
import { EtcdError, noLeader, toEtcdError, tooBusy } from "../../kv/etcd/errors.ts";
import { BY_GRPC_PATH, ETCD_METHODS, type MethodName } from "../../kv/etcd/proto.ts";
import { atTickEnd } from "../../os/tick.ts";
import type { Http2Socket } from "../http/http2-socket.ts";
import { GrpcInbox } from "./grpc-inbox.ts";

/** The limit on concurrent gRPC calls of all connections. */
const CALLS_MAX = 32_768;
const UNSENT_BYTES_MAX = 64 * 1_024;
const LARGE_REQUEST_BYTES = 512 * 1_024;
/** The most bytes of a long gRPC response that are buffered ahead of the client. */
const AHEAD_BYTES = 1_024 * 1_024;
const HEAD = { ":status": "200", "content-type": "application/grpc" };
const HEAD_BLOCK = encodeHeaders(HEAD);
const OK_BLOCK = encodeHeaders({ "grpc-status": "0" });
const [OK, CANCELED] = [0, 1];

let callCount = 0;

/**
 * Serves gRPC on a connection. Clients balance over their open connections and do not retry failed
 * writes, so a node that cannot serve closes the connection.
 */
export function serveGrpc(socket: Http2Socket, api: EtcdApi): void {
  const { canServe } = api.deps;
  if (socket.host.isClosing || !canServe()) return void socket.cut();
  const open = (stream: Http2Stream, headers: Http2Headers): void =>
    new Call(stream, socket, api).begin(headers);
  socket.serve(new Http2Session({ canServe, open }, socket.wake));
}

class Call implements StreamListener {
  private readonly stream: Http2Stream;
  private readonly socket: Http2Socket;
  private readonly api: EtcdApi;
  private readonly inbox = new GrpcInbox();
  private name: MethodName = "health";
  private isCounted = false;
  private credentials: KvCredentials = { secret: null, certificateName: null, stranger: "unknown" };
  private opened: ApiStream | null = null;
  private left: AbortController | null = null;
  private reservedBytes = 0;
  private unsentBytes = 0;
  private deadlineMs = Number.POSITIVE_INFINITY;
  /** The gRPC status, once the call has ended. */
  private status: number | null = null;
  private onSent: (() => void) | null = null;
  private hasHead = false;
  private isGzip = false;
  private isWorking = false;
  private isClosed = false;

  constructor(stream: Http2Stream, socket: Http2Socket, api: EtcdApi) {
    this.stream = stream;
    this.socket = socket;
    this.api = api;
    callCount++;
    socket.host.began();
    stream.listener = this;
  }

  begin(headers: Http2Headers): void {
    const path = headers.get(":path") ?? "";
    const name = BY_GRPC_PATH.get(path);
    if (headers.get("content-type")?.startsWith("application/grpc") !== true)
      return void this.fail(new EtcdError("invalid", "send JSON over HTTP/1.1"), "415");
    if (name === undefined)
      return void this.fail(new EtcdError("unimplemented", `Cairn does not serve ${path}`));
    this.name = name;
    this.isCounted = true;
    this.api.calls.started(name);
    if (callCount > CALLS_MAX) return void this.fail(tooBusy());
    const needsLeader = headers.get("hasleader") === "true";
    if (needsLeader && this.api.lacksLeader()) return void this.fail(noLeader());
    this.isGzip = headers.get("grpc-encoding") === "gzip";
    const secret =
      headers.get("token") ?? headers.get("authorization")?.replace(/^bearer +/i, "") ?? null;
    if (secret !== null && !this.reserve(secret.length)) return;
    const { certificateName, stranger } = this.socket;
    const origin = { port: "etcd", client: () => this.socket.sender } as const;
    this.credentials = { secret, certificateName, stranger, origin };
    if (isStream(name)) {
      const resume = (): void => void (this.isOver || this.opened?.resume());
      const outlet = {
        encoding: "protobuf" as const,
        send: (response: object) =>
          this.send(ETCD_METHODS[name].encoded(response, "protobuf").parts),
        fail: (error: EtcdError) => this.fail(error),
        isFull: () => this.isFull || this.memory.mustPause(resume),
      };
      this.opened = this.api.stream(name, this.credentials, outlet, needsLeader);
    } else this.expectMore();
  }

  take(bytes: Uint8Array, from: number, to: number): void {
    if (this.isOver || !this.reserve(to - from)) return;
    this.inbox.add(bytes, from, to);
    this.next();
  }

  inputEnded(): void {
    this.next();
  }

  sent(bytes: number): void {
    const wasFull = this.isFull;
    this.unsentBytes -= bytes;
    this.socket.sent(bytes);
    this.onSent?.();
    if (!wasFull || this.isFull) return;
    this.opened?.resume();
    this.next();
  }

  /** Ends a call whose request is overdue. Returns false if its client has stopped reading a long response. */
  check(nowMs: number): boolean {
    if (nowMs <= this.deadlineMs) return true;
    if (this.onSent !== null) return false;
    this.fail(new EtcdError("invalid", "the request took too long"));
    return true;
  }

  close(): void {
    this.isClosed = true;
    // A cancelled call counts towards `CALLS_MAX` until its work ends, since a client may reset any
    // number of streams.
    if (!this.isWorking) callCount--;
    if (this.isCounted) this.api.calls.handled(this.name, this.status ?? CANCELED);
    this.left?.abort();
    this.onSent?.();
    this.stopReading();
    this.socket.sent(this.unsentBytes);
    this.socket.host.ended();
  }

  get signal(): AbortSignal {
    this.left ??= new AbortController();
    if (this.isOver) this.left.abort();
    return this.left.signal;
  }

  get memory(): AnswerMemory {
    return this.socket.host.unread;
  }

  private get isOver(): boolean {
    return this.isClosed || this.status !== null;
  }

  private get isFull(): boolean {
    return this.isOver || this.unsentBytes > UNSENT_BYTES_MAX;
  }

  private expectMore(): void {
    this.deadlineMs = Math.min(this.deadlineMs, performance.now() + this.socket.host.limits.bodyMs);
  }

  /** Reserves memory from the port's budget, and fails the call if none is left. */
  private reserve(bytes: number): boolean {
    try {
      this.socket.host.reserve(bytes);
    } catch (error) {
      this.fail(toEtcdError(error));
      return false;
    }
    this.reservedBytes += bytes;
    return true;
  }

  /** Handles the next buffered request, unless one is in progress or the client is not reading the responses. */
  private next(): void {
    if (this.isWorking || this.isFull) return;
    const { inbox, isGzip } = this;
    const heldBytes = inbox.length;
    let messages: Uint8Array[];
    try {
      const countMax = this.name === "keepAlive" ? RENEWALS_MAX : 1;
      messages = inbox.takeMessages(countMax, this.api.deps.limits.requestBytesMax, isGzip);
    } catch (error) {
      return void this.fail(toEtcdError(error));
    }
    if (messages.length === 0) return void this.awaitInput();
    const inflatedBytes = isGzip ? messages.reduce((sum, { length }) => sum + length, 0) : 0;
    if (!this.reserve(inflatedBytes)) return;
    this.deadlineMs = Number.POSITIVE_INFINITY;
    void this.work(messages, heldBytes - inbox.length + inflatedBytes);
  }

  private awaitInput(): void {
    const isEmpty = this.inbox.length === 0;
    if (!isEmpty) this.expectMore();
    if (!this.stream.isInputOver) return void this.stream.wantMore();
    if (!isEmpty || this.opened === null)
      this.fail(new EtcdError("invalid", "the request is incomplete"));
    // A watch continues after the client has half-closed its stream.
    else if (this.name === "keepAlive") this.succeed();
  }

  private async work(messages: readonly Uint8Array[], bytes: number): Promise<void> {
    const { name, opened, socket } = this;
    this.isWorking = true;
    // The request's memory stays reserved until the work is done, even if the client disconnects.
    this.reservedBytes -= bytes;
    try {
      const requests = messages.map((message) => ETCD_METHODS[name].decode(message));
      if (opened !== null) await opened.receive(requests);
      else if (name !== "watch" && name !== "observe") {
        if (bytes > LARGE_REQUEST_BYTES) await new Promise<void>(atTickEnd); // yield to the event loop after decoding
        const response = await this.api.call(
          name,
          requests[0] ?? {},
          this.credentials,
          this,
          "protobuf",
        );
        const { parts, rest } = ETCD_METHODS[name].encoded(response, "protobuf");
        // A long response has reserved its memory, and a write has been performed.
        if (name === "range" && rest === null) socket.mustHaveRoom(bytesIn(parts));
        this.send(parts);
        if (rest !== null) await this.sendRest(rest);
        this.succeed();
      }
    } catch (error) {
      this.fail(toEtcdError(error));
    }
    socket.host.release(bytes);
    this.isWorking = false;
    if (this.isClosed) callCount--;
    if (this.inbox.length > 0) setImmediate(() => this.next());
    else this.next();
  }

  /** Sends the rest of a long response, which is produced only as fast as the client reads it. */
  private async sendRest(rest: AsyncIterable<Uint8Array>): Promise<void> {
    for await (const part of rest) {
      this.send([part]);
      while (!this.isOver && this.unsentBytes > AHEAD_BYTES) {
        this.deadlineMs = performance.now() + this.socket.host.limits.answerMs;
        await new Promise<void>((resolve) => {
          this.onSent = resolve;
        });
        this.deadlineMs = Number.POSITIVE_INFINITY;
      }
      if (this.isOver) return;
    }
  }

  private send(parts: readonly Uint8Array[]): void {
    if (this.isOver) return;
    const bytes = bytesIn(parts);
    this.respond();
    for (const part of parts) this.stream.send(part);
    this.unsentBytes += bytes;
    this.socket.queued(bytes);
  }

  private respond(): void {
    if (!this.hasHead) this.stream.respond(HEAD_BLOCK);
    this.hasHead = true;
  }

  private succeed(): void {
    if (this.isOver) return;
    this.respond();
    this.finish(OK, OK_BLOCK);
  }

  private fail({ grpc, message, detail, isRefusal }: EtcdError, httpStatus = "200"): void {
    if (this.isOver) return;
    if (isRefusal) this.socket.refused(this.name, detail, this.credentials.secret);
    // Node's gRPC client would not decode a colon or a slash.
    const text = encodeURI(message.slice(0, 1_000).toWellFormed());
    const head = this.hasHead ? {} : { ...HEAD, ":status": httpStatus };
    this.finish(
      grpc,
      encodeHeaders({ ...head, "grpc-status": String(grpc), "grpc-message": text }),
    );
  }

  private finish(status: number, trailers: Uint8Array): void {
    this.status = status;
    this.stopReading();
    this.stream.end(trailers);
  }

  private stopReading(): void {
    this.opened?.close();
    this.socket.host.release(this.reservedBytes);
    this.reservedBytes = 0;
    this.inbox.clear();
    this.deadlineMs = Number.POSITIVE_INFINITY;
  }
}
