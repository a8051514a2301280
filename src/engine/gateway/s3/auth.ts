/**
 * Authentication: finds the SigV4 signature of a request in its Authorization header or its query,
 * and verifies it. A request is anonymous only if it has no trace of credentials. Anything
 * ambiguous is refused. Whether the key may do what it asks is decided in `gateway.ts`.
 */
import { notImplemented, type S3Code, S3Error } from "./errors.ts";
import { decode, encodePath, type S3Request, type Target } from "./request.ts";
import {
  ALGORITHM,
  amzTime,
  canonicalRequest,
  hmacHex,
  isSameSignature,
  parseAmzTime,
  type Signer,
  stringToSign,
  UNSIGNED_PAYLOAD,
} from "./sigv4.ts";

const SKEW_MS_MAX = 15 * 60_000;
export const EXPIRES_S_MAX = 604_800;
const QUERY_NAMES = ["Algorithm", "Credential", "Date", "Expires", "SignedHeaders", "Signature"];
export const AUTH_PARAMETERS: readonly string[] = QUERY_NAMES.map((name) => `X-Amz-${name}`);

/** A well-formed signature that is not verified yet. */
export type Claim = {
  readonly accessKey: string;
  readonly scope: string;
  readonly time: string;
  readonly signedHeaders: readonly string[];
  readonly signature: string;
  readonly payloadHash: string;
};

export const sigV2Refused = (): S3Error =>
  notImplemented("Signature Version 2 (configure the client for Signature Version 4, s3v4)");

/** `ACCESSKEY/20260101/REGION/s3/aws4_request`, for a request signed at `time`. */
export function parseCredential(
  credential: string,
  time: string,
  code: S3Code,
): Pick<Claim, "accessKey" | "scope"> {
  const [, accessKey, scope = "", day = ""] =
    /^([^/]{1,128})\/((\d{8})\/[\w-]{0,64}\/s3\/aws4_request)$/.exec(credential) ?? [];
  if (accessKey === undefined)
    throw new S3Error(code, "The credential must be ACCESSKEY/DATE/REGION/s3/aws4_request.");
  if (!time.startsWith(day))
    throw new S3Error(code, "The date of the credential is not the date of the request.");
  return { accessKey, scope };
}

/** Null for an anonymous request. */
export function claimOf(request: S3Request, { query }: Target, nowMs: number): Claim | null {
  const header = request.headers.get("authorization");
  const isPresigned = query.size > 0 && AUTH_PARAMETERS.some((name) => query.has(name));
  if (query.has("AWSAccessKeyId") || header?.startsWith("AWS ")) throw sigV2Refused();
  if (header === undefined && !isPresigned) return null;
  if (header !== undefined && isPresigned)
    throw new S3Error("InvalidArgument", "Only one authentication mechanism is allowed.");
  const claim =
    header === undefined ? queryClaim(request, query, nowMs) : headerClaim(request, header, nowMs);
  const { signedHeaders } = claim;
  if (!signedHeaders.includes("host")) throw unsigned("host");
  for (const name of request.headers.keys())
    if (name.startsWith("x-amz-") && !signedHeaders.includes(name)) throw unsigned(name);
  return claim;
}

const unsigned = (name: string): S3Error =>
  new S3Error("AccessDenied", "The request has headers that are not signed.", {
    fields: { HeadersNotSigned: name },
  });

function headerNames(text: string, code: S3Code): string[] {
  const names = text.split(";");
  if (names.some((name, at) => name === "" || name <= (names[at - 1] ?? "")))
    throw new S3Error(code, "SignedHeaders must be sorted, and name each header once.");
  return names;
}

function headerClaim({ headers }: S3Request, header: string, nowMs: number): Claim {
  const code = "AuthorizationHeaderMalformed";
  if (header.startsWith("AWS4-ECDSA")) throw notImplemented("Signature Version 4A");
  const [, credential, names = "", signature = ""] =
    /^AWS4-HMAC-SHA256 +Credential=([^, ]+), *SignedHeaders=([^, ]+), *Signature=([^, ]+)$/.exec(
      header,
    ) ?? [];
  if (credential === undefined) throw new S3Error(code);
  const dateMs = headers.has("x-amz-date") ? Number.NaN : Date.parse(headers.get("date") ?? "");
  const time = headers.get("x-amz-date") ?? (Number.isNaN(dateMs) ? "" : amzTime(dateMs));
  const timeMs = parseAmzTime(time);
  if (Number.isNaN(timeMs))
    throw new S3Error("AccessDenied", "The request needs a valid Date or x-amz-date header.");
  if (Math.abs(timeMs - nowMs) > SKEW_MS_MAX)
    throw new S3Error("RequestTimeTooSkewed", undefined, {
      fields: { RequestTime: time, ServerTime: new Date(nowMs).toISOString() },
    });
  const payloadHash = headers.get("x-amz-content-sha256");
  if (payloadHash === undefined)
    throw new S3Error("InvalidRequest", "The header x-amz-content-sha256 is missing.");
  const { accessKey, scope } = parseCredential(credential, time, code);
  return {
    accessKey,
    scope,
    time,
    signedHeaders: headerNames(names, code),
    signature,
    payloadHash,
  };
}

function queryClaim({ headers }: S3Request, query: Target["query"], nowMs: number): Claim {
  const code = "AuthorizationQueryParametersError";
  const [algorithm, credential = "", time = "", expires = "", names = "", signature = ""] =
    AUTH_PARAMETERS.map((name) => {
      const value = query.get(name);
      if (value === undefined) throw new S3Error(code, `The parameter ${name} is missing.`);
      return value;
    });
  if (algorithm?.startsWith("AWS4-ECDSA")) throw notImplemented("Signature Version 4A");
  if (algorithm !== ALGORITHM) throw new S3Error(code, `X-Amz-Algorithm must be ${ALGORITHM}.`);
  const timeMs = parseAmzTime(time);
  if (Number.isNaN(timeMs)) throw new S3Error(code, "X-Amz-Date is not a valid time.");
  if (!/^-?\d{1,6}$/.test(expires) || Number(expires) > EXPIRES_S_MAX)
    throw new S3Error(code, `X-Amz-Expires must be 1 to ${EXPIRES_S_MAX} seconds.`);
  if (nowMs >= timeMs + Number(expires) * 1_000)
    throw new S3Error("AccessDenied", "Request has expired");
  if (timeMs - nowMs > SKEW_MS_MAX) throw new S3Error("AccessDenied", "Request is not valid yet");
  return {
    ...parseCredential(credential, time, code),
    time,
    signedHeaders: headerNames(names, code),
    signature,
    payloadHash:
      query.get("X-Amz-Content-Sha256") ?? headers.get("x-amz-content-sha256") ?? UNSIGNED_PAYLOAD,
  };
}

/** Throws SignatureDoesNotMatch, with what the server signed but never its signature. */
export function verify(request: S3Request, target: Target, claim: Claim, signer: Signer): void {
  const { method, headers } = request;
  const { signedHeaders, payloadHash } = claim;
  const canonicalOf = (path: string): string =>
    canonicalRequest({ method, path, query: target.query, headers, signedHeaders, payloadHash });
  const matches = (canonical: string): boolean =>
    isSameSignature(claim.signature, hmacHex(signer.key, stringToSign(signer, canonical)));
  if (matches(canonicalOf(target.path))) return;
  // Some clients sign the strict encoding of a path and send a looser one. Both name the same key.
  const canonical = canonicalOf(encodePath(decode(target.path)));
  if (matches(canonical)) return;
  throw new S3Error("SignatureDoesNotMatch", undefined, {
    fields: { CanonicalRequest: canonical, StringToSign: stringToSign(signer, canonical) },
  });
}
