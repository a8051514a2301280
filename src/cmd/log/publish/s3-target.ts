/**
 * A prefix in an S3-compatible bucket as the target of publishing. Requests are presigned and sent
 * with `fetch`, which follows the proxy settings. Conditional writes keep a second publisher from
 * undoing the first. `Bun.S3Client` is of no use here: it adds the environment's session token to
 * any key, and no option stops that.
 */

import { unescape as unescapePath } from "node:querystring";
import { getCACertificates } from "node:tls";
import { EngineError } from "../../../engine/base/errors.ts";
import type { Credentials } from "../../../engine/gateway/s3/keys.ts";
import { parseXml } from "../../../engine/gateway/s3/xml.ts";
import {
  endpointUrlForm,
  type PublishTarget,
  type S3Access,
} from "../../../engine/node/config/publish-config.ts";
import { clientTls } from "../../../engine/node/http/fetch-node.ts";
import { fetchReason, isLoopback } from "../../../engine/node/os/endpoint.ts";
import { readStream } from "../../../engine/node/os/read-whole.ts";
import { S3Client } from "../../client/s3.ts";
import type { StoredFile, Target } from "./copy.ts";
import { type Patience, PUBLISHED_LIMIT } from "./dir-target.ts";

const CHECKPOINT_HEADERS = {
  "content-type": "text/plain; charset=utf-8",
  "cache-control": "no-cache",
};
const TILE_HEADERS = {
  "content-type": "application/octet-stream",
  "cache-control": "public, max-age=31536000, immutable",
};
/** As long as the difference between clocks that S3 tolerates. */
const SIGNATURE_S = 15 * 60;

type Method = "GET" | "PUT" | "DELETE";
type Query = Readonly<Record<string, string>>;
type Reply = { readonly status: number; readonly body: Uint8Array; readonly etag: string | null };

export class S3Target implements Target {
  readonly name: string;
  private readonly prefix: string;
  /** The path of the bucket, after any path of the endpoint. */
  private readonly bucket: string;
  private readonly client: S3Client;
  /** The session token as a query parameter, if there is one. */
  private readonly token: Query;
  private readonly patience: Patience;

  /** Throws BAD_OPTION if the endpoint or the key is missing. */
  constructor(target: PublishTarget & { kind: "s3" }, access: S3Access, patience: Patience) {
    this.name = target.name;
    this.prefix = target.prefix;
    this.patience = patience;
    const { endpoint, sessionToken, ...key } = resolveAccess(target.name, access);
    const base = endpoint.pathname.split("/").filter((part) => part !== "");
    this.bucket = [...base.map(unescapePath), target.bucket].join("/");
    this.client = new S3Client({ ...key, url: endpoint.origin }, patience.timeoutMs);
    this.token = sessionToken === null ? {} : { "X-Amz-Security-Token": sessionToken };
  }

  async lock(): Promise<null> {
    return null;
  }

  async read(path: string): Promise<StoredFile | null> {
    const reply = await this.send("GET", path);
    if (reply.status === 200) return { bytes: reply.body, version: reply.etag };
    if (reply.status === 404 && s3CodeOf(reply) !== "NoSuchBucket") return null;
    throw this.refusal("GET", path, reply);
  }

  async replace(path: string, body: Uint8Array, old: StoredFile | null): Promise<boolean> {
    const headers = path === "checkpoint" ? CHECKPOINT_HEADERS : TILE_HEADERS;
    const condition =
      old === null
        ? { "if-none-match": "*" }
        : old.version === null
          ? {}
          : { "if-match": old.version };
    let reply = await this.send("PUT", path, { body, headers: { ...headers, ...condition } });
    // This store has no conditional writes. The caller has just read the file.
    if (reply.status === 501) reply = await this.send("PUT", path, { body, headers });
    if (reply.status === 412 || s3CodeOf(reply) === "ConditionalRequestConflict") return false;
    if (reply.status !== 200) throw this.refusal("PUT", path, reply);
    return true;
  }

  /** A folder has at most 255 partial tiles, which is less than one page of a listing. */
  async removeFolder(path: string): Promise<void> {
    const query = { "list-type": "2", prefix: `${this.prefix}${path}/` };
    const listing = await this.send("GET", path, { query });
    if (listing.status !== 200) throw this.refusal("GET", path, listing);
    for (const key of this.keysIn(listing, path)) {
      const width = key.slice(key.lastIndexOf("/") + 1);
      if (!/^[0-9]{1,3}$/.test(width)) continue;
      const reply = await this.send("DELETE", `${path}/${width}`);
      if (reply.status >= 300 && reply.status !== 404) throw this.refusal("DELETE", path, reply);
    }
  }

  private keysIn({ body }: Reply, path: string): string[] {
    try {
      return parseXml(body, "ListBucketResult")
        .all("Contents")
        .map((each) => each.required("Key"));
    } catch (cause) {
      throw new EngineError("UNAVAILABLE", `${this.name}: cannot list ${path}`, { cause });
    }
  }

  private deadline(): AbortSignal {
    const { timeoutMs, signal } = this.patience;
    return AbortSignal.any([
      AbortSignal.timeout(timeoutMs),
      ...(signal === undefined ? [] : [signal]),
    ]);
  }

  /**
   * A request with a query goes to the bucket, and any other to the object at `path`. Errors never
   * quote the URL, which is as good as the key for this object.
   */
  private async send(
    method: Method,
    path: string,
    init: {
      readonly body?: Uint8Array;
      readonly headers?: Record<string, string>;
      readonly query?: Query;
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
        signal: this.deadline(),
        ...(url.protocol === "https:" ? { tls: await targetTls() } : {}),
        ...(isLoopback(url.hostname.replace(/^\[|\]$/g, "")) ? { proxy: false } : {}),
      });
      const body =
        answer.body === null
          ? new Uint8Array(0)
          : await readStream(answer.body, `${this.name}: ${path}`, PUBLISHED_LIMIT);
      return { status: answer.status, body, etag: answer.headers.get("etag") };
    } catch (cause) {
      if (cause instanceof EngineError) throw cause;
      const at = `${this.name} at ${url.origin}`;
      throw cause instanceof Error && cause.name === "TimeoutError"
        ? new EngineError("TIMEOUT", `${at}: no answer within ${this.patience.timeoutMs} ms`)
        : new EngineError("UNAVAILABLE", `${at}: ${fetchReason(cause).replaceAll(url.search, "")}`);
    }
  }

  private refusal(method: Method, path: string, reply: Reply): EngineError {
    const { status } = reply;
    const detail = `${this.name}: ${method} ${path}: HTTP ${status} ${s3CodeOf(reply)}`.trim();
    if (status === 401 || status === 403) return new EngineError("S3_DENIED", detail);
    if (status === 404) return new EngineError("NOT_FOUND", detail);
    return new EngineError(status === 429 || status >= 500 ? "UNAVAILABLE" : "FAILED", detail);
  }
}

const s3CodeOf = ({ body }: Reply): string =>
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

/** There is no default endpoint, so that a log never goes to a provider that nobody named. */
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
