/**
 * A small client of the etcd API for tests, over gRPC or JSON. Either way, requests and responses are in the JSON form,
 * and an error is `{ code, message }`. It works with etcd too, which checks our message definitions.
 */
import { type ClientHttp2Session, type ClientHttp2Stream, connect } from "node:http2";
import { ETCD_METHODS, type MethodName } from "../../../src/engine/kv/etcd/proto.ts";

// biome-ignore lint/suspicious/noExplicitAny: tests look into responses of every shape
export type Json = Record<string, any>;

export const b64 = (text: string): string => Buffer.from(text, "latin1").toString("base64");
export const text = (base64 = ""): string => Buffer.from(base64, "base64").toString("latin1");
export const prefix = (name: string): Json => ({
  key: b64(name),
  range_end: b64(name.slice(0, -1) + String.fromCharCode(name.charCodeAt(name.length - 1) + 1)),
});

export function framed(name: MethodName, request: Json): Buffer {
  const method = ETCD_METHODS[name];
  const message = method.request.encode(method.fromJson(JSON.stringify(request), false)).finish();
  const head = Buffer.alloc(5);
  head.writeUInt32BE(message.length, 1);
  return Buffer.concat([head, message]);
}

export class Stream {
  /** Every response so far. */
  readonly got: Json[] = [];
  readonly ended: Promise<{ code: number; message: string }>;
  readonly raw: ClientHttp2Stream;
  private readonly name: MethodName;
  private wake = (): void => {};
  private isOver = false;

  constructor(raw: ClientHttp2Stream, name: MethodName) {
    this.raw = raw;
    this.name = name;
    const method = ETCD_METHODS[name];
    let [parts, length, wanted] = [[] as Buffer[], 0, 5];
    raw.on("data", (bytes: Buffer) => {
      parts.push(bytes);
      for (length += bytes.length; length >= wanted;) {
        const all = parts.length === 1 ? parts[0]! : Buffer.concat(parts);
        [parts, wanted] = [[all], 5 + all.readUInt32BE(1)];
        if (length < wanted) break;
        this.got.push(method.toJson(method.response.decode(all.subarray(5, wanted))) as Json);
        [parts, length, wanted] = [[all.subarray(wanted)], length - wanted, 5];
      }
      this.wake();
    });
    let status = { code: 14, message: "the connection is lost" };
    const hear = (headers: Json): void => {
      const message = decodeURIComponent(headers["grpc-message"] ?? "");
      if ("grpc-status" in headers) status = { code: Number(headers["grpc-status"]), message };
    };
    raw.on("response", hear).on("trailers", hear);
    raw.on("error", () => {});
    this.ended = new Promise((resolve) =>
      raw.on("close", () => {
        this.isOver = true;
        this.wake();
        resolve(status);
      }),
    );
  }

  send(request: Json): this {
    this.raw.write(framed(this.name, request));
    return this;
  }

  /** Waits for such a response among those from index `from` on. */
  async until(isIt: (response: Json) => unknown, from = 0): Promise<Json> {
    for (let at = from; ;) {
      for (; at < this.got.length; at++) if (isIt(this.got[at]!)) return this.got[at]!;
      if (this.isOver) throw new Error(`the stream ended: ${JSON.stringify(await this.ended)}`);
      await new Promise<void>((resolve) => {
        this.wake = resolve;
      });
    }
  }

  /** Sends a request, and waits for the next such response. */
  ask(request: Json, isIt: (response: Json) => unknown = () => true): Promise<Json> {
    const from = this.got.length;
    return this.send(request).until(isIt, from);
  }

  get events(): Json[] {
    return this.got.flatMap((response) => response["events"] ?? []);
  }
}

type Options = { readonly token?: string; readonly tls?: Json; readonly headers?: Json };

export class Client implements Disposable {
  readonly url: string;
  /** A server pings a connection that has been silent for long. */
  pingCount = 0;
  private readonly options: Options;
  private session: ClientHttp2Session | null = null;

  constructor(url: string, options: Options = {}) {
    this.url = url;
    this.options = options;
  }

  stream(name: MethodName, path = ETCD_METHODS[name].grpcPath): Stream {
    const { token, tls, headers } = this.options;
    if (this.session === null || this.session.closed || this.session.destroyed)
      this.session = connect(this.url, { ...tls, maxSessionMemory: 1_024 })
        .on("error", () => {})
        .on("ping", () => this.pingCount++);
    const head = { ":method": "POST", ":path": path, "content-type": "application/grpc" };
    const more = { te: "trailers", ...(token === undefined ? {} : { token }), ...headers };
    return new Stream(this.session.request({ ...head, ...more }), name);
  }

  async call(name: MethodName, request: Json = {}): Promise<Json> {
    const stream = this.stream(name);
    stream.raw.end(framed(name, request));
    const status = await stream.ended;
    return status.code === 0 ? stream.got[0]! : status;
  }

  async json(name: MethodName, request: Json = {}): Promise<Json> {
    const { token, tls } = this.options;
    const response = await fetch(`${this.url}${ETCD_METHODS[name].jsonPaths[0]}`, {
      method: "POST",
      body: JSON.stringify(request),
      headers: token === undefined ? {} : { authorization: token },
      ...(tls === undefined ? {} : { tls }),
    });
    const body = (await response.json()) as Json;
    if (response.ok) return body["result"] ?? body;
    return { code: body["code"], message: body["message"], http: response.status };
  }

  put(key: string, value = "", more: Json = {}): Promise<Json> {
    return this.call("put", { key: b64(key), value: b64(value), ...more });
  }

  /** The key's value, or null. Throws if the request fails. */
  async get(key: string, more: Json = {}): Promise<string | null> {
    const answer = await this.call("range", { key: b64(key), ...more });
    if ("code" in answer) throw new Error(answer["message"]);
    return answer["kvs"] === undefined ? null : text(answer["kvs"][0].value);
  }

  async watch(request: Json): Promise<Stream> {
    const stream = this.stream("watch");
    await stream.ask({ create_request: request });
    return stream;
  }

  [Symbol.dispose](): void {
    this.session?.destroy();
  }
}
