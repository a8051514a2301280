/**
 * A gRPC client of another server's etcd API, with the few calls that an import needs.
 */
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from "node:http2";
import { joinBytes } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { frameResponse } from "../kv/etcd/pieces.ts";
import { ETCD_METHODS, type EtcdMessage } from "../kv/etcd/proto.ts";

const PREFIX_BYTES = 5;
const ANSWER_BYTES_MAX = 1_024 * 1_024 * 1_024;
const [INVALID, OUT_OF_RANGE, DENIED, UNAUTHENTICATED] = ["3", "11", "7", "16"];

export type SourceOptions = {
  /** The server's URL, optionally with the name and password of an etcd user. */
  readonly url: URL;
  /** The certificates and the key, in PEM. */
  readonly tls: { readonly ca?: string; readonly cert?: string; readonly key?: string };
  readonly timeoutMs: number;
};

export class EtcdSource implements Disposable {
  private readonly options: SourceOptions;
  private readonly session: ClientHttp2Session;
  private failure: Error | null = null;
  private token: Promise<string> | null = null;

  constructor(options: SourceOptions) {
    this.options = options;
    this.session = connect(options.url.origin, { ...options.tls, maxSessionMemory: 2_048 });
    this.session.on("error", (error: Error) => {
      this.failure = error;
    });
  }

  [Symbol.dispose](): void {
    this.session.destroy();
  }

  /** Makes one gRPC call. Throws UNAVAILABLE, TIMEOUT, TLS_UNTRUSTED, NOT_ALLOWED or SYNC_TRIMMED. */
  async call(name: "range" | "timeToLive" | "leases", request: object): Promise<EtcdMessage> {
    if (this.options.url.username === "") return this.send(name, request, null);
    const token = this.token ?? this.logIn();
    try {
      return await this.send(name, request, await token);
    } catch (error) {
      // The token may have expired, which by default takes five minutes.
      if (!(error instanceof EngineError) || error.code !== "NOT_ALLOWED") throw error;
      return this.send(name, request, await (this.token === token ? this.logIn() : this.token));
    }
  }

  private logIn(): Promise<string> {
    const { username, password } = this.options.url;
    const user = { name: decodeURIComponent(username), password: decodeURIComponent(password) };
    this.token = this.send("authenticate", user, null).then(({ token }) => String(token));
    return this.token;
  }

  private async send(
    name: keyof typeof ETCD_METHODS,
    request: object,
    token: string | null,
  ): Promise<EtcdMessage> {
    const { url, timeoutMs } = this.options;
    const method = ETCD_METHODS[name];
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const fail = (code: "TIMEOUT" | "FRAME_CORRUPT", why: string): void =>
      reject(new EngineError(code, `${url.host} ${why}`));
    if (this.session.destroyed || this.session.closed) throw this.lost(null);
    const stream = this.session.request({
      ":method": "POST",
      ":path": method.grpcPath,
      "content-type": "application/grpc",
      te: "trailers",
      ...(token === null ? {} : { token }),
    });
    const parts: Uint8Array[] = [];
    let bytes = 0;
    let status: IncomingHttpHeaders = {};
    const hear = (headers: IncomingHttpHeaders): void => {
      status = headers;
    };
    const silence = setTimeout(
      () => fail("TIMEOUT", `sent nothing for ${timeoutMs} ms`),
      timeoutMs,
    );
    stream.on("response", hear).on("trailers", hear).on("close", resolve);
    stream.on("error", (error: Error) => reject(this.lost(error)));
    stream.on("data", (part: Uint8Array) => {
      silence.refresh();
      parts.push(part);
      bytes += part.length;
      if (bytes > ANSWER_BYTES_MAX) fail("FRAME_CORRUPT", "sent an answer of over 1 GiB");
    });
    stream.end(joinBytes(frameResponse([method.request.encode(request).finish()], "protobuf")));
    await promise.finally(() => {
      clearTimeout(silence);
      if (!stream.closed) stream.destroy();
    });
    if (status["grpc-status"] !== "0") throw this.refusalOf(status);
    try {
      return method.response.decode(
        joinBytes(parts).subarray(PREFIX_BYTES),
      ) as unknown as EtcdMessage;
    } catch (cause) {
      throw new EngineError("FRAME_CORRUPT", `${url.host} sent a malformed answer`, { cause });
    }
  }

  private lost(error: Error | null): EngineError {
    const cause = this.failure ?? error;
    const why = cause?.message ?? "the connection is lost";
    const text = `etcd at ${this.options.url.host}: ${why}`;
    if (!/certificate|altnames/i.test(why)) return new EngineError("UNAVAILABLE", text, { cause });
    const advice = "etcd's certificates come from --etcd-cacert, --etcd-cert and --etcd-key";
    return new EngineError("TLS_UNTRUSTED", `${text}; ${advice}`, { cause });
  }

  private refusalOf(headers: IncomingHttpHeaders): EngineError {
    const status = headers["grpc-status"];
    if (status === undefined)
      return this.lost(
        new Error("it gave no answer in gRPC; check the scheme and the certificates"),
      );
    const text = `etcd at ${this.options.url.host}: ${String(headers["grpc-message"])}`;
    if (status === OUT_OF_RANGE)
      return new EngineError(
        "SYNC_TRIMMED",
        `${text}; stop the program that compacts it, and import again`,
      );
    const isDenied =
      status === DENIED ||
      status === UNAUTHENTICATED ||
      (status === INVALID && /auth|user name/.test(text));
    if (!isDenied) return new EngineError("UNAVAILABLE", text);
    const advice = "the URL or the certificate must name a user who may read every key";
    return new EngineError("NOT_ALLOWED", `${text}; ${advice}`);
  }
}
