/**
 * Authentication: finds the signature of a request, of Version 4 or 2, in its Authorization header
 * or its query, and verifies it. A request is anonymous only if it has no trace of credentials.
 * Anything ambiguous is refused. `access/permissions.ts` decides whether the key may do what it asks.
 */

import { sha256 } from "../../../base/sha256.ts";
import { notImplemented, type S3Code, S3Error } from "../../protocol/errors.ts";
import type { Signer } from "../../protocol/plans.ts";
import {
  encodePath,
  type RequestTarget,
  type S3Request,
  uriDecode,
  uriEncode,
} from "../../protocol/request.ts";
import {
  ALGORITHM,
  amzTime,
  canonicalRequest,
  hmacHex,
  isSameSignature,
  parseAmzTime,
  plainSpaced,
  stringToSign,
  UNSIGNED_PAYLOAD,
} from "../../protocol/sigv4.ts";
import { signatureV2, stringToSignV2 } from "./sigv2.ts";

const EMPTY_HASH = sha256(new Uint8Array(0)).toHex();
const SKEW_MS_MAX = 15 * 60_000;
export const EXPIRES_S_MAX = 604_800;
const QUERY_NAMES = ["Algorithm", "Credential", "Date", "Expires", "SignedHeaders", "Signature"];
export const AUTH_PARAMETERS: readonly string[] = QUERY_NAMES.map((name) => `X-Amz-${name}`);

/** A well-formed signature that is not verified yet. */
export type SignatureClaim = ClaimV4 | ClaimV2;

type ClaimV2 = {
  readonly accessKey: string;
  /** The Date header or the Expires parameter, as it is signed. */
  readonly time: string;
  readonly signature: string;
};

type ClaimV4 = {
  readonly accessKey: string;
  readonly scope: string;
  readonly time: string;
  readonly signedHeaders: readonly string[];
  readonly signature: string;
  readonly payloadHash: string;
};

export const sigV2Refused = (): S3Error =>
  new S3Error("InvalidRequest", `Signature Version 2 is turned off. Please use ${ALGORITHM}.`);

/** Parses `ACCESSKEY/20260101/REGION/s3/aws4_request`, for a request signed at `time`. */
export function parseCredential(
  credential: string,
  time: string,
  code: S3Code,
  service = "s3",
): Pick<ClaimV4, "accessKey" | "scope"> {
  const [, accessKey, scope = "", day = "", signedFor] =
    /^([^/]{1,128})\/((\d{8})\/[ -.0-~]{0,128}\/(\w+)\/aws4_request)$/.exec(credential) ?? [];
  if (accessKey === undefined || signedFor !== service)
    throw new S3Error(
      code,
      `The credential must be ACCESSKEY/DATE/REGION/${service}/aws4_request.`,
    );
  if (!time.startsWith(day))
    throw new S3Error(code, "The date of the credential is not the date of the request.");
  return { accessKey, scope };
}

/** Parses a request's authentication. Returns null for an anonymous request. */
export function parseSignature(
  request: S3Request,
  { query }: RequestTarget,
  nowMs: number,
): SignatureClaim | null {
  const header = request.headers.get("authorization");
  const isPresigned = query.size > 0 && AUTH_PARAMETERS.some((name) => query.has(name));
  const isPresignedV2 = query.has("AWSAccessKeyId");
  const count = Number(header !== undefined) + Number(isPresigned) + Number(isPresignedV2);
  if (count === 0) return null;
  if (count > 1)
    throw new S3Error("InvalidArgument", "Only one authentication mechanism is allowed.");
  if (isPresignedV2) return queryClaimV2(query, nowMs);
  if (header?.startsWith("AWS ")) return headerClaimV2(request, header, nowMs);
  const claim =
    header === undefined ? queryClaim(request, query, nowMs) : headerClaim(request, header, nowMs);
  const { signedHeaders } = claim;
  if (!signedHeaders.includes("host")) throw unsigned("host");
  // The payload hash need not be a signed header: it has its own line in the canonical request.
  for (const [name, value] of request.headers)
    if (
      name.startsWith("x-amz-") &&
      name !== "x-amz-content-sha256" &&
      !signedHeaders.includes(name) &&
      !(isPresigned && [...query].some(repeats(name, value)))
    )
      throw unsigned(name);
  return claim;
}

/** Matches the parameter of a presigned URL that a header only repeats. The URL's signature covers it. */
const repeats =
  (header: string, value: string) =>
  ([name, signed]: readonly [string, string]): boolean =>
    name.toLowerCase() === header && signed === value;

/** Parses the signature of an STS request. It is in the Authorization header, and covers the body. */
export function parseStsSignature(request: S3Request, body: Uint8Array, nowMs: number): ClaimV4 {
  const header = request.headers.get("authorization");
  if (header === undefined) throw new S3Error("AccessDenied", "The request is not signed.");
  const claim = headerClaim(request, header, nowMs, { service: "sts", hash: sha256(body).toHex() });
  if (!claim.signedHeaders.includes("host")) throw unsigned("host");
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

function checkClock(time: string, timeMs: number, nowMs: number): void {
  if (!(timeMs >= 0))
    throw new S3Error("AccessDenied", "The request needs a valid Date or x-amz-date header.");
  if (Math.abs(timeMs - nowMs) > SKEW_MS_MAX)
    throw new S3Error("RequestTimeTooSkewed", undefined, {
      fields: {
        RequestTime: time,
        ServerTime: new Date(nowMs).toISOString(),
        MaxAllowedSkewMilliseconds: String(SKEW_MS_MAX),
      },
    });
}

function checkExpiry(expiresMs: number, nowMs: number): void {
  if (nowMs < expiresMs) return;
  const [Expires = "", ServerTime = ""] = [expiresMs, nowMs].map((ms) =>
    new Date(ms).toISOString(),
  );
  throw new S3Error("AccessDenied", "Request has expired", { fields: { Expires, ServerTime } });
}

function headerClaimV2({ headers }: S3Request, header: string, nowMs: number): ClaimV2 {
  const [, accessKey, signature = ""] = /^AWS (\S{1,128}):([^:\s]+)$/.exec(header) ?? [];
  if (accessKey === undefined)
    throw new S3Error("InvalidArgument", "Authorization must be AWS ACCESSKEY:SIGNATURE.");
  const date = headers.get("x-amz-date") ?? headers.get("date") ?? "";
  // Reject a bare number as the date: it could be a presigned URL's Expires, which signs the same text.
  checkClock(date, /^[a-z]{3}/i.test(date) ? Date.parse(date) : parseAmzTime(date), nowMs);
  return { accessKey, signature, time: headers.has("x-amz-date") ? "" : date };
}

function queryClaimV2(query: RequestTarget["query"], nowMs: number): ClaimV2 {
  const [accessKey = "", time = "", signature = ""] = [
    "AWSAccessKeyId",
    "Expires",
    "Signature",
  ].map((name) => query.get(name));
  if (!/^\S{1,128}$/.test(accessKey) || !/^\d{1,12}$/.test(time) || signature === "")
    throw new S3Error("AccessDenied", "The URL needs AWSAccessKeyId, Expires and Signature.");
  checkExpiry(Number(time) * 1_000, nowMs);
  // A plus sign that was not encoded arrives as a space.
  return { accessKey, time, signature: signature.replaceAll(" ", "+") };
}

function headerClaim(
  { headers }: S3Request,
  header: string,
  nowMs: number,
  other?: { readonly service: string; readonly hash: string },
): ClaimV4 {
  const code = "AuthorizationHeaderMalformed";
  if (header.startsWith("AWS4-ECDSA")) throw notImplemented("Signature Version 4A");
  const [, credential, names = "", signature = ""] =
    /^AWS4-HMAC-SHA256 +Credential=([^, ][^,]*), *SignedHeaders=([^, ]+), *Signature=([^, ]+)$/.exec(
      header,
    ) ?? [];
  if (credential === undefined) throw new S3Error(code);
  const dateMs = headers.has("x-amz-date") ? Number.NaN : Date.parse(headers.get("date") ?? "");
  const time = headers.get("x-amz-date") ?? (Number.isNaN(dateMs) ? "" : amzTime(dateMs));
  checkClock(time, parseAmzTime(time), nowMs);
  // Older versions of curl send no payload hash.
  const hasBody = headers.has("transfer-encoding") || Number(headers.get("content-length")) > 0;
  const payloadHash =
    other?.hash ?? headers.get("x-amz-content-sha256") ?? (hasBody ? undefined : EMPTY_HASH);
  if (payloadHash === undefined)
    throw new S3Error("InvalidRequest", "The header x-amz-content-sha256 is missing.");
  const { accessKey, scope } = parseCredential(credential, time, code, other?.service);
  return {
    accessKey,
    scope,
    time,
    signedHeaders: headerNames(names, code),
    signature,
    payloadHash,
  };
}

function queryClaim({ headers }: S3Request, query: RequestTarget["query"], nowMs: number): ClaimV4 {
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
  checkExpiry(timeMs + Number(expires) * 1_000, nowMs);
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

const DESCRIPTIVE_HEADER = /^(x-amz-meta-|cache-control$|content-(disposition|language|type)$)/;

/**
 * mc and boto3 sign any white space of Unicode as a plain space, as in the name of a macOS screenshot.
 * That is accepted only in headers that describe an object, and never in one that names an object.
 */
function withPlainSpaces(headers: S3Request["headers"]): S3Request["headers"] {
  const plain = new Map(headers);
  for (const [name, value] of headers)
    if (DESCRIPTIVE_HEADER.test(name)) plain.set(name, plainSpaced(value));
  return plain;
}

/** Verifies a SigV4 signature. SignatureDoesNotMatch shows the text that the server signed, never its signature. */
export function verifyV4(
  request: S3Request,
  target: RequestTarget,
  claim: ClaimV4,
  signer: Signer,
): void {
  const { method } = request;
  const { signedHeaders, payloadHash } = claim;
  const canonicalOf = (path: string, headers = request.headers): string =>
    canonicalRequest({ method, path, query: target.query, headers, signedHeaders, payloadHash });
  const matches = (canonical: string): boolean =>
    isSameSignature(claim.signature, hmacHex(signer.key, stringToSign(signer, canonical)));
  if (matches(canonicalOf(target.path))) return;
  // Some clients sign the strict encoding of a path and send a looser one. Both name the same key.
  const canonical = canonicalOf(encodePath(uriDecode(target.path)));
  if (matches(canonical)) return;
  if (matches(canonicalOf(target.path, withPlainSpaces(request.headers)))) return;
  throw new S3Error("SignatureDoesNotMatch", undefined, {
    fields: {
      AWSAccessKeyId: claim.accessKey,
      SignatureProvided: claim.signature,
      CanonicalRequest: canonical,
      StringToSign: stringToSign(signer, canonical),
    },
  });
}

/**
 * Verifies a SigV2 signature. The query's `x-amz-*` parameters are signed as headers, and must already
 * be among them.
 */
export function verifyV2(
  request: S3Request,
  target: RequestTarget,
  claim: ClaimV2,
  secret: string,
): void {
  const { bucket, key, query } = target;
  const base = bucket === "" ? "" : `/${uriEncode(bucket)}`;
  const isBucketInHost = uriDecode(target.path) === `/${key}`;
  const sentKey =
    isBucketInHost || bucket === "" ? target.path : target.path.replace(/^\/[^/]*/, "");
  // Clients differ in how they encode the key, and in whether a bucket ends with a slash.
  const paths = new Set([base + sentKey, `${base}/${encodePath(key)}`]);
  const texts = [...paths].map((path) =>
    stringToSignV2(request, { time: claim.time, path, query }),
  );
  if (texts.some((text) => isSameSignature(claim.signature, signatureV2(secret, text)))) return;
  throw new S3Error("SignatureDoesNotMatch", undefined, {
    fields: {
      AWSAccessKeyId: claim.accessKey,
      SignatureProvided: claim.signature,
      StringToSign: texts[0] ?? "",
    },
  });
}
