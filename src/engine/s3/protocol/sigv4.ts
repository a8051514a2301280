/**
 * The computations of AWS Signature Version 4. The gateway verifies requests with them, and the
 * `cairn s3` commands sign with them. Nothing here decides whether a request is accepted.
 */

import { timingSafeEqual } from "node:crypto";
import { utf8 } from "../../base/bytes.ts";
import type { Signer } from "./plans.ts";
import { REPEAT_SEPARATOR, REPEATED_PARAMETERS, uriEncode } from "./request.ts";

export const ALGORITHM = "AWS4-HMAC-SHA256";
export const UNSIGNED_PAYLOAD = "UNSIGNED-PAYLOAD";
export const EMPTY_SHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

export function signingKey(secret: string, scope: string): Uint8Array {
  let key = utf8(`AWS4${secret}`);
  for (const part of scope.split("/"))
    key = new Bun.CryptoHasher("sha256", key).update(part).digest();
  return key;
}

export const hmacHex = (key: Uint8Array, text: string): string =>
  new Bun.CryptoHasher("sha256", key).update(text).digest("hex");

/** Hashes text whose characters are bytes, as in header values. */
export function sha256Hex(text: string): string {
  const input = /[\x80-\xff]/.test(text) ? Uint8Array.from(text, (c) => c.charCodeAt(0)) : text;
  return Bun.SHA256.hash(input, "hex");
}

export function canonicalQuery(query: Iterable<readonly [string, string]>): string {
  const pairs: [string, string][] = [];
  for (const [name, value] of query)
    if (REPEATED_PARAMETERS.includes(name))
      for (const each of value.split(REPEAT_SEPARATOR)) pairs.push([name, uriEncode(each)]);
    else if (name !== "X-Amz-Signature") pairs.push([uriEncode(name), uriEncode(value)]);
  // MinIO's clients sign repeated values in the order in which they send them.
  pairs.sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0));
  return pairs.map(([name, value]) => `${name}=${value}`).join("&");
}

export type SignedRequest = {
  readonly method: string;
  readonly path: string;
  readonly query: Iterable<readonly [string, string]>;
  readonly headers: ReadonlyMap<string, string>;
  readonly signedHeaders: readonly string[];
  readonly payloadHash: string;
};

export function canonicalRequest(request: SignedRequest): string {
  const { method, path, query, headers, signedHeaders, payloadHash } = request;
  let lines = "";
  for (const name of signedHeaders) lines += `${name}:${canonicalValue(headers.get(name) ?? "")}\n`;
  const names = signedHeaders.join(";");
  return `${method}\n${path}\n${canonicalQuery(query)}\n${lines}\n${names}\n${payloadHash}`;
}

/** Normalises a header's white space. Each character is a byte, so `trim` would also cut the last byte of "à". */
const canonicalValue = (value: string): string =>
  value.replace(/[ \t]+/g, " ").replace(/^ | $/g, "");

/** Unicode's white space beyond ASCII, as the bytes of its UTF-8. */
const OTHER_SPACE =
  /\xc2[\x85\xa0]|\xe1\x9a\x80|\xe2\x80[\x80-\x8a\xa8\xa9\xaf]|\xe2\x81\x9f|\xe3\x80\x80/g;

/** A header's value as MinIO and its clients sign it: they take all of Unicode's white space for spaces. */
export const plainSpaced = (value: string): string => value.replace(OTHER_SPACE, " ");

export const stringToSign = ({ time, scope }: Signer, canonical: string): string =>
  `${ALGORITHM}\n${time}\n${scope}\n${sha256Hex(canonical)}`;

/** Signs one chunk or trailer of an aws-chunked body. Each signature covers the one before it. */
export function chainedSignature(
  { key, time, scope }: Signer,
  kind: "PAYLOAD" | "TRAILER",
  previous: string,
  hash: string,
): string {
  const hashes = kind === "PAYLOAD" ? `${EMPTY_SHA256}\n${hash}` : hash;
  return hmacHex(key, `${ALGORITHM}-${kind}\n${time}\n${scope}\n${previous}\n${hashes}`);
}

export function isSameSignature(given: string, wanted: string): boolean {
  const [a, b] = [utf8(given), utf8(wanted)];
  return a.length === b.length && timingSafeEqual(a, b);
}

export const amzTime = (ms: number): string =>
  new Date(ms).toISOString().replace(/[-:]|\.\d{3}/g, "");

/** Parses a time such as `20260101T000000Z`. Returns NaN for anything else. */
export function parseAmzTime(text: string): number {
  const [, y, mo, d, h, mi, s] = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/.exec(text) ?? [];
  return y === undefined ? Number.NaN : Date.parse(`${y}-${mo}-${d}T${h}:${mi}:${s}Z`);
}
