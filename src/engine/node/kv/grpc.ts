/**
 * The gRPC calls of one client connection, on the runtime's HTTP/2 server. A message is one flag
 * byte, a length of four bytes and its protobuf, and a call's status is in its trailers. The HTTP
 * server of the etcd port accepts the connection, does TLS, and has the budgets for memory.
 */
import {
  constants,
  createServer,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
  type ServerOptions,
} from "node:http2";
import { Duplex } from "node:stream";
import { gunzipSync } from "node:zlib";
import { RENEWALS_MAX } from "../../kv/commands.ts";
import type { KvCredentials } from "../../kv/etcd/access.ts";
import { type EtcdApi, isStream } from "../../kv/etcd/api.ts";
import type { ApiStream } from "../../kv/etcd/deps.ts";
import { EtcdError, noLeader, toEtcdError, tooBusy, tooLarge } from "../../kv/etcd/errors.ts";
import type { EncodedResponse } from "../../kv/etcd/pieces.ts";
import { BY_GRPC_PATH, ETCD_METHODS, type MethodName } from "../../kv/etcd/proto.ts";
import type { Http2Socket } from "../http/http2-socket.ts";
import { atTickEnd } from "../os/tick.ts";
import { SendWindows } from "./send-windows.ts";

const PREFIX_BYTES = 5;
/** The limits on concurrent gRPC calls, for one connection and for all connections. */
const STREAMS_MAX = 4_096;
const CALLS_MAX = 32_768;
const UNSENT_BYTES_MAX = 64 * 1_024;
const WRITE_BYTES = 512 * 1_024;
/** The most bytes of a long gRPC response that are buffered ahead of the client. */
const AHEAD_BYTES = 2 * 1_024 * 1_024;
/**
 * The HTTP/2 receive window of a stream and of its connection, enough for 50 MB/s at 20 ms. The two
 * must be equal, or the runtime never renews a stream's window.
 */
const WINDOW_BYTES = 2 * 1_024 * 1_024;
const UNLIMITED = 2 ** 32 - 1;
const OPTIONS: ServerOptions & Record<`streamReset${"Burst" | "Rate"}`, number> = {
  settings: { maxConcurrentStreams: STREAMS_MAX, initialWindowSize: WINDOW_BYTES },
  // The runtime's limits are lifted, since exceeding one closes the connection. The port has its own
  // budgets, and gRPC clients routinely reset streams.
  maxSessionMemory: 4_096,
  maxSessionRejectedStreams: UNLIMITED,
  streamResetBurst: UNLIMITED,
  streamResetRate: UNLIMITED,
};
const HEAD = { ":status": 200, "content-type": "application/grpc" };
const CANCELED = 1;
const OK = { "grpc-status": "0" };

let callCount = 0;

/**
 * Serves gRPC on a connection. Clients balance over their open connections and do not retry failed
 * writes, so a node that cannot serve closes the connection.
 */
export function serveGrpc(socket: Http2Socket, api: EtcdApi): void {
  if (socket.host.isClosing || !api.deps.canServe()) return void socket.cut();
  const server = createServer(OPTIONS);
  const calls = new Set<Call>();
  const windows = new SendWindows(2 * STREAMS_MAX);
  let session: ServerHttp2Session | null = null;
  let isLeaving = false;
  const sendAway = (): void => {
    if (!isLeaving && session?.destroyed === false) session.goaway();
    isLeaving = true;
  };
  server.on("session", (opened) => {
    session = opened;
    opened.setLocalWindowSize(WINDOW_BYTES);
    opened.on("error", () => socket.cut());
  });
  server.on("sessionError", () => socket.cut());
  server.on("stream", (stream: ServerHttp2Stream, headers) => {
    stream.on("error", () => {}); // a `close` event follows
    const { id = 0 } = stream;
    stream.once("close", () => windows.forget(id));
    if (isLeaving || !api.deps.canServe()) {
      sendAway();
      return void refuse(stream);
    }
    const call = new Call(stream, socket, api);
    calls.add(call);
    stream.once("close", () => calls.delete(call));
    call.begin(headers);
  });
  const duplex = new Duplex({
    read: () => socket.resume(),
    writev: (chunks, done) =>
      socket.write(
        chunks.map(({ chunk }) => chunk),
        done,
      ),
    final: (done) => {
      socket.end();
      done();
    },
    destroy: (_, done) => {
      socket.end();
      done(null);
    },
  });
  server.emit("connection", duplex);
  socket.serve({
    take: (bytes) => {
      const corrected = windows.correct(bytes);
      if (corrected === null) socket.cut();
      return corrected !== null && (corrected.length === 0 || duplex.push(corrected));
    },
    // While one stream waits for its window, the runtime queues what the others write, and sends it
    // only when the client next sends a frame, or on this event.
    flush: () => void duplex.emit("drain"),
    ping: () => {
      if (session?.destroyed === false && !session.closed) session.ping(() => {});
    },
    check: (nowMs) => {
      if (!api.deps.canServe()) sendAway();
      for (const call of calls) call.check(nowMs);
    },
    stop: sendAway,
    over: () => {
      for (const call of calls) call.close();
      duplex.destroy();
    },
  });
}

/** Resets a stream with REFUSED_STREAM, so that the client retries on another node (RFC 9113 section 8.7). */
function refuse(stream: ServerHttp2Stream): void {
  // The runtime would first end the stream in the normal way, which a client takes for a failed call.
  stream._final = (done) => done();
  stream.close(constants.NGHTTP2_REFUSED_STREAM);
}

class Call {
  private readonly stream: ServerHttp2Stream;
  private readonly socket: Http2Socket;
  private readonly api: EtcdApi;
  private name: MethodName = "health";
  private isCounted = false;
  private credentials: KvCredentials = { secret: null, certificateName: null };
  private opened: ApiStream | null = null;
  private left: AbortController | null = null;
  private inbox: Buffer[] = [];
  private inboxBytes = 0;
  /** The length of the message that is arriving, with its prefix, once that is known. */
  private wantedBytes = PREFIX_BYTES;
  private reservedBytes = 0;
  /** The memory reserved for input that the runtime buffers while the stream is paused. */
  private pausedBytes = 0;
  private unsentBytes = 0;
  /** Responses that are counted as unsent, and not yet written to the stream. */
  private readonly outbox: Uint8Array[] = [];
  private deadlineMs = Number.POSITIVE_INFINITY;
  private trailers: Record<string, string> | null = null;
  /** Whether a large write to the stream is in flight, which delays the next write. */
  private isPacing = false;
  private onSent: (() => void) | null = null;
  private isGzip = false;
  private isWorking = false;
  private isInputOver = false;
  private isClosed = false;

  constructor(stream: ServerHttp2Stream, socket: Http2Socket, api: EtcdApi) {
    this.stream = stream;
    this.socket = socket;
    this.api = api;
    callCount++;
    socket.host.began();
    stream.on("close", () => this.close());
  }

  begin(headers: IncomingHttpHeaders): void {
    const { stream } = this;
    const name = BY_GRPC_PATH.get(headers[":path"] ?? "");
    if (headers["content-type"]?.startsWith("application/grpc") !== true)
      return void this.fail(new EtcdError("invalid", "send JSON over HTTP/1.1"), 415);
    if (name === undefined)
      return void this.fail(
        new EtcdError("unimplemented", `Cairn does not serve ${headers[":path"]}`),
      );
    this.name = name;
    this.isCounted = true;
    this.api.calls.started(name);
    if (callCount > CALLS_MAX) return void this.fail(tooBusy());
    const needsLeader = headers["hasleader"] === "true";
    if (needsLeader && this.api.lacksLeader()) return void this.fail(noLeader());
    this.isGzip = headers["grpc-encoding"] === "gzip";
    const secret = headers["token"] ?? headers.authorization?.replace(/^bearer +/i, "");
    this.credentials = {
      secret: typeof secret === "string" ? secret : null,
      certificateName: this.socket.certificateName(),
    };
    if (isStream(name)) {
      const outlet = {
        encoding: "protobuf" as const,
        send: (response: object) =>
          this.send(ETCD_METHODS[name].encoded(response, "protobuf").parts),
        fail: (error: EtcdError) => this.fail(error),
        isFull: () => this.isFull,
      };
      this.opened = this.api.stream(name, this.credentials, outlet, needsLeader);
    } else this.expectMore();
    stream.on("data", (bytes: Buffer) => this.take(bytes));
    stream.on("end", () => {
      this.isInputOver = true;
      this.next();
    });
  }

  /** Ends a call whose request is overdue, or whose client has stopped reading a long response. */
  check(nowMs: number): void {
    if (nowMs <= this.deadlineMs) return;
    if (this.onSent === null) this.fail(new EtcdError("invalid", "the request took too long"));
    else this.stream.destroy(new Error("the client does not read"));
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    // A cancelled call counts towards `CALLS_MAX` until its work ends, since stream resets are not
    // rate-limited.
    if (!this.isWorking) callCount--;
    if (this.isCounted)
      this.api.calls.handled(this.name, Number(this.trailers?.["grpc-status"] ?? CANCELED));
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

  private get isOver(): boolean {
    return this.isClosed || this.trailers !== null || this.stream.destroyed;
  }

  private get isFull(): boolean {
    return this.isOver || this.unsentBytes > UNSENT_BYTES_MAX;
  }

  private expectMore(): void {
    this.deadlineMs = Math.min(this.deadlineMs, performance.now() + this.socket.host.limits.bodyMs);
  }

  private take(bytes: Buffer): void {
    if (this.isOver) return;
    if (!this.reserve(bytes.length)) return;
    this.inbox.push(bytes);
    this.inboxBytes += bytes.length;
    if (this.inboxBytes > UNSENT_BYTES_MAX && (this.isWorking || this.isFull)) {
      if (!this.reserve(WINDOW_BYTES - this.pausedBytes)) return;
      this.pausedBytes = WINDOW_BYTES;
      this.stream.pause();
    }
    this.next();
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

  private resume(): void {
    this.socket.host.release(this.pausedBytes);
    this.reservedBytes -= this.pausedBytes;
    this.pausedBytes = 0;
    this.stream.resume();
  }

  /** Handles the next buffered request, unless one is in progress or the client is not reading the responses. */
  private next(): void {
    if (this.isWorking || this.isFull) return;
    if (this.inboxBytes < this.wantedBytes) {
      if (this.inboxBytes > 0) this.expectMore();
      if (this.pausedBytes > 0) this.resume();
      // A watch continues after the client has half-closed its stream.
      const isEndless = this.name === "watch" || this.name === "observe";
      if (!this.isInputOver || (isEndless && this.inboxBytes === 0)) return;
      if (this.opened !== null && this.inboxBytes === 0) return void this.finish(OK);
      return void this.fail(new EtcdError("invalid", "the request is incomplete"));
    }
    const bytes = this.inbox.length === 1 ? (this.inbox[0] as Buffer) : Buffer.concat(this.inbox);
    const end = PREFIX_BYTES + bytes.readUInt32BE(1);
    if (end > PREFIX_BYTES + this.api.deps.limits.requestBytesMax)
      return void this.fail(tooLarge());
    if (end > bytes.length) {
      this.inbox = [bytes];
      this.wantedBytes = end;
      return void this.next();
    }
    let messages: Uint8Array[];
    let taken: number;
    try {
      ({ messages, taken } = messagesIn(
        bytes,
        this.name === "keepAlive" ? RENEWALS_MAX : 1,
        this.isGzip ? this.api.deps.limits.requestBytesMax : null,
      ));
    } catch (error) {
      return void this.fail(toEtcdError(error));
    }
    const inflatedBytes = this.isGzip ? messages.reduce((sum, { length }) => sum + length, 0) : 0;
    if (!this.reserve(inflatedBytes)) return;
    this.inbox = taken === bytes.length ? [] : [bytes.subarray(taken)];
    this.inboxBytes -= taken;
    this.wantedBytes = PREFIX_BYTES;
    this.deadlineMs = Number.POSITIVE_INFINITY;
    void this.work(messages, taken + inflatedBytes);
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
        if (bytes > WRITE_BYTES) await new Promise<void>(atTickEnd); // yield to the event loop after decoding a large request
        const response = await this.api.call(
          name,
          requests[0] ?? {},
          this.credentials,
          this,
          "protobuf",
        );
        await this.answer(ETCD_METHODS[name].encoded(response, "protobuf"));
      }
    } catch (error) {
      this.fail(toEtcdError(error));
    }
    socket.host.release(bytes);
    this.isWorking = false;
    if (this.isClosed) callCount--;
    if (this.inboxBytes > 0 && !this.isOver) setImmediate(() => this.next());
    else this.next();
  }

  /** Sends the response of a unary call. A long one is produced only as fast as the client reads it. */
  private async answer({ parts, rest }: EncodedResponse): Promise<void> {
    this.send(parts, rest === null ? OK : null);
    if (rest === null) return;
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
    this.finish(OK);
  }

  /** Queues response bytes, and ends the call after them if `trailers` is given. */
  private send(parts: readonly Uint8Array[], trailers: typeof OK | null = null): void {
    if (this.isOver) return;
    const bytes = parts.reduce((sum, { length }) => sum + length, 0);
    this.socket.mustHaveRoom(bytes, this.name === "range" && !this.stream.headersSent);
    if (this.isOver) return;
    // One revision may trigger all watches of a stream, so their responses are batched into one write.
    if (this.outbox.length === 0 && trailers === null) queueMicrotask(() => this.flush());
    for (const part of parts) this.outbox.push(part);
    this.respond();
    this.unsentBytes += bytes;
    this.socket.queued(bytes);
    if (trailers !== null) this.finish(trailers);
  }

  /** Writes queued responses. The runtime copies each write at once, so a long one is spread over loop iterations. */
  private flush(): void {
    const { stream, socket, outbox } = this;
    if (this.isPacing || this.isClosed || stream.destroyed || stream.writableEnded) return;
    if (outbox.length === 0 && this.trailers === null) return;
    let bytes = 0;
    let count = 0;
    while (count < outbox.length && bytes < WRITE_BYTES) bytes += outbox[count++]?.length ?? 0;
    const taken = outbox.splice(0, count);
    const joined = count > 1 ? Buffer.concat(taken) : taken[0];
    socket.queued(0);
    if (outbox.length === 0 && this.trailers !== null) return void stream.end(joined);
    const isLong = bytes >= WRITE_BYTES;
    this.isPacing = isLong;
    stream.write(joined, () => {
      if (this.isClosed) return;
      const wasFull = this.isFull;
      this.unsentBytes -= bytes;
      socket.sent(bytes);
      this.onSent?.();
      if (isLong)
        atTickEnd(() => {
          this.isPacing = false;
          this.flush();
        });
      if (!wasFull || this.isFull) return;
      this.opened?.resume();
      this.next();
    });
  }

  private respond(): void {
    const { stream } = this;
    if (stream.headersSent) return;
    stream.respond(HEAD, { waitForTrailers: true });
    stream.once("wantTrailers", () => {
      if (!stream.destroyed) stream.sendTrailers(this.trailers ?? OK);
      this.hangUp();
    });
  }

  private fail({ grpc, message }: EtcdError, status = 200): void {
    const text = encodeURIComponent(message.slice(0, 1_000).toWellFormed());
    const trailers = { "grpc-status": String(grpc), "grpc-message": text };
    if (this.isOver) return;
    if (this.stream.headersSent) return void this.finish(trailers);
    this.trailers = trailers;
    this.stopReading();
    this.stream.respond({ ...HEAD, ":status": status, ...trailers }, { endStream: true });
    this.hangUp();
  }

  private finish(trailers: Record<string, string>): void {
    if (this.isOver) return;
    this.trailers = trailers;
    this.stopReading();
    this.respond();
    this.flush();
  }

  /** Closes a finished call's stream, which the client could otherwise keep open indefinitely. */
  private hangUp(): void {
    if (!this.isInputOver) setImmediate(() => this.stream.destroyed || this.stream.close());
  }

  private stopReading(): void {
    this.opened?.close();
    this.socket.host.release(this.reservedBytes);
    [this.inbox, this.inboxBytes, this.reservedBytes] = [[], 0, 0];
    this.pausedBytes = 0;
    this.deadlineMs = Number.POSITIVE_INFINITY;
    if (!this.isClosed) this.stream.resume();
  }
}

/**
 * Splits up to `countMax` complete gRPC messages off `bytes`, and returns them with the bytes consumed.
 * This lets lease keep-alives be batched. `inflatedBytesMax` is null unless the call uses gzip.
 */
function messagesIn(
  bytes: Buffer,
  countMax: number,
  inflatedBytesMax: number | null,
): { messages: Uint8Array[]; taken: number } {
  const messages: Uint8Array[] = [];
  let taken = 0;
  for (let size = 0; messages.length < countMax && size < WRITE_BYTES; ) {
    const from = taken + PREFIX_BYTES;
    if (from > bytes.length) break;
    const to = from + bytes.readUInt32BE(taken + 1);
    if (to > bytes.length) break;
    if (bytes[taken] !== 0 && inflatedBytesMax === null)
      throw new EtcdError("unimplemented", "the only compression that is served is gzip");
    const message =
      bytes[taken] === 0
        ? bytes.subarray(from, to)
        : inflated(bytes.subarray(from, to), inflatedBytesMax ?? 0);
    messages.push(message);
    size += message.length;
    taken = to;
  }
  return { messages, taken };
}

function inflated(message: Uint8Array, bytesMax: number): Uint8Array {
  try {
    // The output buffer is sized to the message, since the result keeps all of it alive and most
    // requests are short.
    const chunkSize = Math.max(256, 2 * message.length);
    return gunzipSync(message, {
      maxOutputLength: bytesMax,
      chunkSize,
    });
  } catch (error) {
    if (error instanceof RangeError) throw tooLarge();
    throw new EtcdError("invalid", "malformed request: it is not gzip");
  }
}
