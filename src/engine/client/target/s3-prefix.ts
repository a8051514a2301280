/**
 * Requests for the objects below a prefix of an S3-compatible bucket. They are presigned and sent with
 * `fetch`, which follows the proxy settings. `Bun.S3Client` is of no use here: it adds the environment's
 * session token to any key, and no option stops that.
 */

import { unescape as unescapePath } from "node:querystring";
import { getCACertificates } from "node:tls";
import { EngineError } from "../../base/errors.ts";
import {
  endpointUrlForm,
  type PublishTarget,
  type S3Access,
} from "../../node/config/publish-config.ts";
import { clientTls } from "../../node/http/fetch-node.ts";
import { fetchReason, isLoopback } from "../../node/os/endpoint.ts";
import { readStream, type SizeLimit } from "../../node/os/read-whole.ts";
import type { Credentials } from "../../s3/api/keys.ts";
import { S3Client } from "../s3.ts";
import type { Patience } from "./target.ts";

/** As long as the difference between clocks that S3 tolerates. */
const SIGNATURE_S = 15 * 60;

type Method = "GET" | "PUT" | "DELETE";
type Query = Readonly<Record<string, string>>;
export type Reply = {
  readonly status: number;
  readonly body: Uint8Array;
  readonly etag: string | null;
};

export class S3Prefix {
  private readonly name: string;
  private readonly prefix: string;
  /** The path of the bucket, after any path of the endpoint. */
  private readonly bucket: string;
  private readonly client: S3Client;
  /** The session token as a query parameter, if there is one. */
  private readonly token: Query;
  private readonly patience: Patience;
  private readonly limit: SizeLimit;

  /** Throws BAD_OPTION if the endpoint or the key is missing. */
  constructor(
    target: PublishTarget & { kind: "s3" },
    access: S3Access,
    patience: Patience,
    limit: SizeLimit,
  ) {
    this.name = target.name;
    this.prefix = target.prefix;
    this.patience = patience;
    this.limit = limit;
    const { endpoint, sessionToken, ...key } = resolveAccess(target.name, access);
    const base = endpoint.pathname.split("/").filter((part) => part !== "");
    this.bucket = [...base.map(unescapePath), target.bucket].join("/");
    this.client = new S3Client({ ...key, url: endpoint.origin }, patience.timeoutMs);
    this.token = sessionToken === null ? {} : { "X-Amz-Security-Token": sessionToken };
  }

  private deadline(extraMs: number): AbortSignal {
    const { timeoutMs, signal } = this.patience;
    return AbortSignal.any([
      AbortSignal.timeout(Math.ceil(timeoutMs + extraMs)),
      ...(signal === undefined ? [] : [signal]),
    ]);
  }

  /**
   * A request with a query goes to the bucket, and any other to the object at `path`. Errors never
   * quote the URL, which is as good as the key for this object.
   */
  async send(
    method: Method,
    path: string,
    init: {
      readonly body?: Uint8Array;
      readonly headers?: Record<string, string>;
      readonly query?: Query;
      /** Added to the timeout. */
      readonly extraMs?: number;
    } = {},
  ): Promise<Reply> {
    const signed = init.query === undefined ? `${this.bucket}/${this.prefix}${path}` : this.bucket;
    const query = { ...init.query, ...this.token };
    const url = new URL(this.client.presign({ method, path: signed, query }, SIGNATURE_S));
    try {
      const answer = await fetch(url, {
        method,
        headers: init.headers ?? {},
        body: init.body === undefined ? null : new Uint8Array(init.body),
        redirect: "manual",
        signal: this.deadline(init.extraMs ?? 0),
        ...(url.protocol === "https:" ? { tls: await targetTls() } : {}),
        ...(isLoopback(url.hostname.replace(/^\[|\]$/g, "")) ? { proxy: false } : {}),
      });
      const body =
        answer.body === null
          ? new Uint8Array(0)
          : await readStream(answer.body, `${this.name}: ${path}`, this.limit);
      return { status: answer.status, body, etag: answer.headers.get("etag") };
    } catch (cause) {
      if (cause instanceof EngineError) throw cause;
      const at = `${this.name} at ${url.origin}`;
      throw cause instanceof Error && cause.name === "TimeoutError"
        ? new EngineError("TIMEOUT", `${at}: no answer within ${this.patience.timeoutMs} ms`)
        : new EngineError("UNAVAILABLE", `${at}: ${fetchReason(cause).replaceAll(url.search, "")}`);
    }
  }

  refusal(method: Method, path: string, reply: Reply): EngineError {
    const { status } = reply;
    const detail = `${this.name}: ${method} ${path}: HTTP ${status} ${s3CodeOf(reply)}`.trim();
    if (status === 401 || status === 403) return new EngineError("S3_DENIED", detail);
    if (status === 404) return new EngineError("NOT_FOUND", detail);
    return new EngineError(status === 429 || status >= 500 ? "UNAVAILABLE" : "FAILED", detail);
  }
}

export const s3CodeOf = ({ body }: Reply): string =>
  /<Code>(\w{1,64})<\/Code>/.exec(new TextDecoder().decode(body.subarray(0, 1_024)))?.[1] ?? "";

/** An empty variable counts as unset. */
const fromEnvironment = (...names: readonly string[]): string | null =>
  names.map((name) => process.env[name]).find((value) => value !== undefined && value !== "") ??
  null;

type Resolved = Credentials & {
  readonly endpoint: URL;
  readonly region: string;
  readonly sessionToken: string | null;
};

/** There is no default endpoint, so that data never goes to a provider that nobody named. */
function resolveAccess(name: string, access: S3Access): Resolved {
  const wrong = (what: string): EngineError => new EngineError("BAD_OPTION", `${name}: ${what}`);
  const endpoint =
    access.endpoint ??
    fromEnvironment("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT", "S3_ENDPOINT");
  if (endpoint === null) throw wrong("no endpoint; set AWS_ENDPOINT_URL");
  if (endpointUrlForm.parse(endpoint) === null)
    throw wrong(`the endpoint must be ${endpointUrlForm.what}`);
  const accessKey = access.accessKey ?? fromEnvironment("AWS_ACCESS_KEY_ID");
  const secretKey = access.secretKey ?? fromEnvironment("AWS_SECRET_ACCESS_KEY");
  if (accessKey === null || secretKey === null)
    throw wrong("no key; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
  // The token belongs to the key in the environment, and must not go out with another.
  const sessionToken = access.accessKey === null ? fromEnvironment("AWS_SESSION_TOKEN") : null;
  return {
    endpoint: new URL(endpoint),
    region: access.region ?? fromEnvironment("AWS_REGION", "AWS_DEFAULT_REGION") ?? "us-east-1",
    accessKey,
    secretKey,
    sessionToken,
  };
}

/** The target may be a public service, so the cluster's authority is trusted beside the public ones. */
async function targetTls(): Promise<Bun.TLSOptions> {
  const tls = await clientTls();
  return tls.ca === undefined ? tls : { ...tls, ca: [tls.ca, ...getCACertificates()] };
}
