/**
 * Requests for the objects below a prefix of an S3-compatible bucket. They are presigned and sent with
 * `fetch`, which follows the proxy settings. `Bun.S3Client` is of no use here: it adds the environment's
 * session token to any key, and no option stops that.
 */

import { unescape as unescapePath } from "node:querystring";
import { getCACertificates } from "node:tls";
import { EngineError, withSubject } from "../../base/errors.ts";
import {
  endpointUrlSchema,
  type PublishTarget,
  type S3Access,
} from "../../node/config/publish-config.ts";
import { clientTls } from "../../node/http/client-trust.ts";
import { fetchErrorText, isLoopback } from "../../node/os/endpoint.ts";
import { readStream, type SizeLimit } from "../../node/os/read-whole.ts";
import type { S3Credentials } from "../../s3/api/auth/keys.ts";
import { S3Client } from "../s3.ts";
import { type TargetReply, targetErrorOf } from "./s3-reply.ts";

/** A presigned URL is valid for as long as the clock skew that S3 tolerates. */
const SIGNATURE_S = 15 * 60;

/** In the host name of an endpoint, this stands for the bucket, which is then not in the path. */
const BUCKET_MARK = "{bucket}";

type Query = Readonly<Record<string, string>>;

export type S3Request = {
  readonly method: "GET" | "PUT" | "DELETE";
  /** The object's path, relative to the prefix. */
  readonly path: string;
  /** Addresses the bucket itself, as a listing does. `path` then appears only in errors. */
  readonly isForBucket?: boolean;
  readonly query?: Query;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
};

export type RequestTimeouts = {
  readonly timeoutMs: number;
  /** Added to the timeout, for the bytes of a large file. */
  readonly transferMs: number;
  readonly signal: AbortSignal | undefined;
};

export class S3PrefixClient {
  private readonly name: string;
  private readonly prefix: string;
  /**
   * The URL path segments of the bucket: the endpoint's own, then the bucket's name unless that is in
   * the host name.
   */
  private readonly bucket: readonly string[];
  private readonly region: string;
  private readonly client: S3Client;
  /** The session token as a query parameter, if there is one. */
  private readonly token: Query;
  private readonly limit: SizeLimit;

  /** Throws BAD_OPTION if the endpoint or the key is missing. */
  constructor(target: PublishTarget & { kind: "s3" }, access: S3Access, limit: SizeLimit) {
    this.name = target.name;
    this.prefix = target.prefix;
    this.limit = limit;
    const { endpoint, namesBucket, sessionToken, ...key } = resolveAccess(target, access);
    const base = endpoint.pathname.split("/").filter((part) => part !== "");
    this.bucket = [...base.map(unescapePath), ...(namesBucket ? [] : [target.bucket])];
    this.region = key.region;
    // The client only signs, so it needs no timeout.
    this.client = new S3Client({ ...key, url: endpoint.origin }, 0);
    this.token = sessionToken === null ? {} : { "X-Amz-Security-Token": sessionToken };
  }

  /** Sends one request. Errors never quote its presigned URL, which grants access to the object. */
  async send(
    request: S3Request,
    { timeoutMs, transferMs, signal }: RequestTimeouts,
  ): Promise<TargetReply> {
    const { method, path, body } = request;
    const signed = [...this.bucket, ...(request.isForBucket ? [] : [this.prefix + path])].join("/");
    const query = { ...request.query, ...this.token };
    const url = new URL(this.client.presign({ method, path: signed, query }, SIGNATURE_S));
    // Every S3 service checks this digest, and one with Object Lock demands it.
    const digest = body && { "content-md5": Bun.MD5.hash(body, "base64") };
    try {
      const answer = await fetch(url, {
        method,
        headers: { ...request.headers, ...digest },
        body: body === undefined ? null : new Uint8Array(body),
        redirect: "manual",
        signal: AbortSignal.any([
          AbortSignal.timeout(Math.ceil(timeoutMs + transferMs)),
          ...(signal === undefined ? [] : [signal]),
        ]),
        ...(url.protocol === "https:" ? { tls: await targetTls() } : {}),
        ...(isLoopback(url.hostname.replace(/^\[|\]$/g, "")) ? { proxy: false } : {}),
      });
      return {
        status: answer.status,
        headers: answer.headers,
        body:
          answer.body === null
            ? new Uint8Array(0)
            : await readStream(answer.body, withSubject(this.name, path), this.limit),
      };
    } catch (cause) {
      if (cause instanceof EngineError) throw cause;
      const at = `${this.name} at ${url.origin}`;
      throw cause instanceof Error && cause.name === "TimeoutError"
        ? new EngineError("TIMEOUT", `${at}: no answer within ${Math.round(timeoutMs)} ms`)
        : new EngineError(
            "UNAVAILABLE",
            `${at}: ${fetchErrorText(cause).replaceAll(url.search, "")}`,
          );
    }
  }

  refusal({ method, path }: S3Request, reply: TargetReply): EngineError {
    return targetErrorOf(withSubject(this.name, `${method} ${path}`), reply, this.region);
  }
}

/** The value of the first of these environment variables that is set and not empty. */
const fromEnvironment = (...names: readonly string[]): string | null =>
  names.map((name) => process.env[name]).find((value) => value !== undefined && value !== "") ??
  null;

type Resolved = S3Credentials & {
  readonly endpoint: URL;
  readonly namesBucket: boolean;
  readonly region: string;
  readonly sessionToken: string | null;
};

/** Fills in the endpoint, key and region from the environment. With no default endpoint, data cannot go astray. */
export function resolveAccess(
  { name, bucket }: { readonly name: string; readonly bucket: string },
  access: S3Access,
): Resolved {
  const wrong = (what: string): EngineError =>
    new EngineError("BAD_OPTION", withSubject(name, what));
  const pattern =
    access.endpoint ??
    fromEnvironment("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT", "S3_ENDPOINT");
  if (pattern === null) throw wrong("no endpoint; set AWS_ENDPOINT_URL");
  const endpoint = pattern.replace(BUCKET_MARK, bucket);
  if (endpointUrlSchema.parse(endpoint) === null)
    throw wrong(`the endpoint must be ${endpointUrlSchema.what}`);
  const accessKey = access.accessKey ?? fromEnvironment("AWS_ACCESS_KEY_ID");
  const secretKey = access.secretKey ?? fromEnvironment("AWS_SECRET_ACCESS_KEY");
  if (accessKey === null || secretKey === null)
    throw wrong("no key; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
  // AWS_SESSION_TOKEN belongs to the access key in the environment, and must not be sent with another
  // key.
  const sessionToken = access.accessKey === null ? fromEnvironment("AWS_SESSION_TOKEN") : null;
  return {
    endpoint: new URL(endpoint),
    namesBucket: endpoint !== pattern,
    region: access.region ?? fromEnvironment("AWS_REGION", "AWS_DEFAULT_REGION") ?? "us-east-1",
    accessKey,
    secretKey,
    sessionToken,
  };
}

/** The TLS options for an S3 target, which may be a public service: trusts the public CAs and the cluster's. */
export async function targetTls(): Promise<Bun.TLSOptions> {
  const tls = await clientTls();
  return tls.ca === undefined ? tls : { ...tls, ca: [tls.ca, ...getCACertificates()] };
}
