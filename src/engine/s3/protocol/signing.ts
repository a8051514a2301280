/**
 * A client's side of Signature Version 4: it signs a request in its headers, or in its URL.
 */
import type { Signer } from "./plans.ts";
import { encodePath } from "./request.ts";
import {
  ALGORITHM,
  canonicalQuery,
  canonicalRequest,
  EMPTY_SHA256,
  hmacHex,
  plainSpaced,
  type SignedRequest,
  stringToSign,
  UNSIGNED_PAYLOAD,
} from "./sigv4.ts";

export type UnsignedRequest = {
  readonly method: string;
  /** `bucket` or `bucket/key`, not encoded. */
  readonly path: string;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | string;
  /** The SHA-256 of the body in hex, if the caller has it. */
  readonly payloadHash?: string;
};

/** Who signs, and for which server. */
export type Signatory = {
  readonly accessKey: string;
  readonly signer: Signer;
  readonly host: string;
  /** Whether the server verifies a signature over `plainSpaced` headers. */
  readonly collapsesSpaces: boolean;
};

/** The path and query, as in the request line, and the headers of a request. */
export type RequestHead = { readonly target: string; readonly headers: Record<string, string> };

type Covered = Pick<SignedRequest, "signedHeaders" | "payloadHash"> & Pick<RequestHead, "headers">;

export const scopeOf = (time: string, region: string, service = "s3"): string =>
  `${time.slice(0, 8)}/${region}/${service}/aws4_request`;

export function targetOf({ path, query = {} }: UnsignedRequest): string {
  const pairs = Object.entries(query);
  return `/${encodePath(path)}${pairs.length === 0 ? "" : `?${canonicalQuery(pairs)}`}`;
}

export function signInHeaders(by: Signatory, request: UnsignedRequest): RequestHead {
  const { accessKey, signer, host } = by;
  const payloadHash =
    request.payloadHash ??
    (request.body === undefined ? EMPTY_SHA256 : Bun.SHA256.hash(request.body, "hex"));
  const own = { host, "x-amz-content-sha256": payloadHash, "x-amz-date": signer.time };
  const headers = { ...request.headers, ...own };
  const signedHeaders = Object.keys(headers).sort();
  const signature = signatureOf(by, request, { headers, signedHeaders, payloadHash });
  const authorization = `${ALGORITHM} Credential=${accessKey}/${signer.scope}, SignedHeaders=${signedHeaders.join(";")}, Signature=${signature}`;
  return { target: targetOf(request), headers: { ...headers, authorization } };
}

/** Returns the path and query of a presigned URL. Of the headers it signs only the host. */
export function signInUrl(by: Signatory, request: UnsignedRequest, seconds: number): string {
  const { accessKey, signer, host } = by;
  const query = {
    ...request.query,
    "X-Amz-Algorithm": ALGORITHM,
    "X-Amz-Credential": `${accessKey}/${signer.scope}`,
    "X-Amz-Date": signer.time,
    "X-Amz-Expires": String(seconds),
    "X-Amz-SignedHeaders": "host",
  };
  const whole = { ...request, query };
  const covered = { headers: { host }, signedHeaders: ["host"], payloadHash: UNSIGNED_PAYLOAD };
  return `${targetOf(whole)}&X-Amz-Signature=${signatureOf(by, whole, covered)}`;
}

function signatureOf(by: Signatory, request: UnsignedRequest, covered: Covered): string {
  const headers = new Map(Object.entries(covered.headers));
  if (by.collapsesSpaces)
    for (const [name, value] of headers) headers.set(name, plainSpaced(value));
  const canonical = canonicalRequest({
    ...covered,
    method: request.method,
    path: `/${encodePath(request.path)}`,
    query: Object.entries(request.query ?? {}),
    headers,
  });
  return hmacHex(by.signer.key, stringToSign(by.signer, canonical));
}
