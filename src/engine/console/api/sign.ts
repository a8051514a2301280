/**
 * Signs S3 requests for the console's port with Signature Version 4. The URLs are relative, so they
 * also work below a proxy's prefix.
 */
import { createSHA256, type IHasher } from "hash-wasm";
import { joinBytes, utf8 } from "../../base/bytes.ts";
import { SIGNED_HOST } from "../../node/console/about.ts";
import { IF_SETTING_HEADER, NO_SETTING } from "../../s3/api/buckets/setting-json.ts";
import { REGION, type S3Credentials } from "../../s3/policy/keys.ts";
import { encodePath, uriEncode } from "../../s3/protocol/request.ts";
import { ALGORITHM, amzTime, canonicalRequest, UNSIGNED_PAYLOAD } from "../../s3/protocol/sigv4.ts";

export type StringMap = Readonly<Record<string, string>>;
export type SigningKeys = S3Credentials & { readonly sessionToken?: string | undefined };
export type UnsignedRequest = {
  readonly method?: string;
  /** `BUCKET/KEY`, not encoded. */
  readonly path: string;
  readonly query?: StringMap;
  readonly headers?: StringMap;
  /** A text is signed, and a file is not. */
  readonly body?: Blob | string;
};

const BLOCK_BYTES = 64;
const hasher: IHasher = await createSHA256();

const sha256 = (bytes: Uint8Array): Uint8Array => hasher.init().update(bytes).digest("binary");

export const sha256Hex = (text: string): string => hex(sha256(utf8(text)));

/** The header that lets a write succeed only while its setting is still `document`, or still absent. */
export const ifSettingIs = (document: string | null): StringMap => ({
  [IF_SETTING_HEADER]: document === null ? NO_SETTING : sha256Hex(document),
});
const hex = (bytes: Uint8Array): string =>
  Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

/** HMAC (RFC 2104). The library's version is asynchronous, but a link must be signed during its click. */
function hmac(key: Uint8Array, text: string): Uint8Array {
  const block = new Uint8Array(BLOCK_BYTES);
  block.set(key.length > BLOCK_BYTES ? sha256(key) : key);
  const inner = sha256(joinBytes([block.map((byte) => byte ^ 0x36), utf8(text)]));
  return sha256(joinBytes([block.map((byte) => byte ^ 0x5c), inner]));
}

const scopeOf = (time: string): string => `${time.slice(0, 8)}/${REGION}/s3/aws4_request`;

function signatureOf(
  { secretKey }: S3Credentials,
  ask: UnsignedRequest,
  time: string,
  host = SIGNED_HOST,
): string {
  const headers = new Map(Object.entries({ ...ask.headers, host }));
  const canonical = canonicalRequest({
    method: ask.method ?? "GET",
    path: encodePath(`/${ask.path}`),
    query: Object.entries(ask.query ?? {}),
    headers,
    signedHeaders: [...headers.keys()].sort(),
    payloadHash: ask.headers?.["x-amz-content-sha256"] ?? UNSIGNED_PAYLOAD,
  });
  const scope = scopeOf(time);
  const key = scope.split("/").reduce(hmac, utf8(`AWS4${secretKey}`));
  return hex(hmac(key, [ALGORITHM, time, scope, hex(sha256(utf8(canonical)))].join("\n")));
}

/** The URL of a request on the console's port, or at the S3 address `origin`. */
export function urlOf({ path, query = {} }: UnsignedRequest, origin?: string): string {
  const parameters = Object.entries(query).map((pair) => pair.map(uriEncode).join("="));
  if (origin !== undefined) return `${origin}/${encodePath(path)}?${parameters.join("&")}`;
  return [`s3?path=${encodePath(`/${path}`)}`, ...parameters].join("&");
}

export function signedHeaders(keys: SigningKeys, ask: UnsignedRequest, nowMs: number): StringMap {
  const time = amzTime(nowMs);
  const headers = {
    ...ask.headers,
    ...(keys.sessionToken && { "x-amz-security-token": keys.sessionToken }),
    "x-amz-content-sha256":
      typeof ask.body === "string" ? hex(sha256(utf8(ask.body))) : UNSIGNED_PAYLOAD,
    "x-amz-date": time,
  };
  const fields = [
    `Credential=${keys.accessKey}/${scopeOf(time)}`,
    `SignedHeaders=${[...Object.keys(headers), "host"].sort().join(";")}`,
    `Signature=${signatureOf(keys, { ...ask, headers }, time)}`,
  ];
  return { ...headers, authorization: `${ALGORITHM} ${fields.join(", ")}` };
}

export function signedUrl(
  keys: SigningKeys,
  ask: UnsignedRequest,
  nowMs: number,
  lastsS: number,
  origin?: string,
): string {
  const time = amzTime(nowMs);
  const query = {
    ...ask.query,
    "X-Amz-Algorithm": ALGORITHM,
    "X-Amz-Credential": `${keys.accessKey}/${scopeOf(time)}`,
    "X-Amz-Date": time,
    "X-Amz-Expires": String(lastsS),
    ...(keys.sessionToken && { "X-Amz-Security-Token": keys.sessionToken }),
    "X-Amz-SignedHeaders": "host",
  };
  const signature = signatureOf(keys, { ...ask, query }, time, origin && new URL(origin).host);
  return `${urlOf({ ...ask, query }, origin)}&X-Amz-Signature=${signature}`;
}
