/**
 * Verifies an ECDSA signature of a given digest. `node:crypto` verifies only whole messages, but its ECDH
 * multiplies points. So u1·G + u2·Q is computed as u2·((e/r)·G + Q), which leaves one addition to this file.
 */
import { createECDH } from "node:crypto";
import { concatBytes, equalBytes, toHex } from "../../base/bytes.ts";

/** A NIST curve y² = x³ − 3x + b over the prime `p`, whose group has the order `n`. */
export type EcdsaCurve = {
  readonly name: string;
  readonly bytes: number;
  readonly p: bigint;
  readonly n: bigint;
};
type Point = { readonly x: bigint; readonly y: bigint };

export const P256: EcdsaCurve = {
  name: "prime256v1",
  bytes: 32,
  p: 2n ** 256n - 2n ** 224n + 2n ** 192n + 2n ** 96n - 1n,
  n: 0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551n,
};
export const P384: EcdsaCurve = {
  name: "secp384r1",
  bytes: 48,
  p: 2n ** 384n - 2n ** 128n - 2n ** 96n + 2n ** 32n - 1n,
  n: 2n ** 384n - 0x389cb27e0bc8d220a7e5f24db74f58851313e695333ad68dn,
};
export const P521: EcdsaCurve = {
  name: "secp521r1",
  bytes: 66,
  p: 2n ** 521n - 1n,
  n: 2n ** 521n - 0x5ae79787c40d069948033feb708f65a2fc44a36477663b851449048e16ec79bf7n,
};

const UNCOMPRESSED = Uint8Array.of(4);
const DER_INTEGER = 2;
const DER_SEQUENCE = 0x30;
/** The first byte of a DER length from 128 to 255. */
const DER_LONG = 0x81;

const numberOf = (bytes: Uint8Array): bigint => BigInt(`0x0${toHex(bytes)}`);
const bytesOf = (value: bigint, count: number): Uint8Array =>
  Uint8Array.fromHex(value.toString(16).padStart(2 * count, "0"));
const mod = (value: bigint, modulus: bigint): bigint => ((value % modulus) + modulus) % modulus;

/** Divides modulo a prime, by the extended Euclidean algorithm. */
function divide(dividend: bigint, divisor: bigint, prime: bigint): bigint {
  let [rest, nextRest, factor, nextFactor] = [prime, mod(divisor, prime), 0n, 1n];
  while (nextRest !== 0n) {
    const quotient = rest / nextRest;
    [rest, nextRest] = [nextRest, rest - quotient * nextRest];
    [factor, nextFactor] = [nextFactor, factor - quotient * nextFactor];
  }
  return mod(dividend * factor, prime);
}

/** Adds two points. Returns null for the point at infinity. */
function addPoints({ p }: EcdsaCurve, a: Point, b: Point): Point | null {
  if (a.x === b.x && a.y !== b.y) return null;
  const slope =
    a.x === b.x ? divide(3n * a.x * a.x - 3n, 2n * a.y, p) : divide(b.y - a.y, b.x - a.x, p);
  const x = mod(slope * slope - a.x - b.x, p);
  return { x, y: mod(slope * (a.x - x) - a.y, p) };
}

/** Reads a point from the end of `bytes`, where its two coordinates are. */
const pointOf = (curve: EcdsaCurve, bytes: Uint8Array): Point => ({
  x: numberOf(bytes.subarray(-2 * curve.bytes, -curve.bytes)),
  y: numberOf(bytes.subarray(-curve.bytes)),
});

const derOf = (tag: number, content: Uint8Array): Uint8Array =>
  concatBytes(
    Uint8Array.of(tag, ...(content.length < 128 ? [] : [DER_LONG]), content.length),
    content,
  );

/** Encodes a positive integer in the fewest bytes that leave its sign bit clear. */
const derInteger = (value: bigint): Uint8Array =>
  derOf(DER_INTEGER, bytesOf(value, Math.floor(value.toString(2).length / 8) + 1));

/** Reads r and s. Returns null unless both are in range and `der` is their one valid encoding. */
function parseSignature({ n }: EcdsaCurve, der: Uint8Array): { r: bigint; s: bigint } | null {
  const rFrom = der[1] === DER_LONG ? 5 : 4;
  const rTo = rFrom + (der[rFrom - 1] ?? 0);
  const r = numberOf(der.subarray(rFrom, rTo));
  const s = numberOf(der.subarray(rTo + 2, rTo + 2 + (der[rTo + 1] ?? 0)));
  if (r === 0n || s === 0n || r >= n || s >= n) return null;
  const encoded = derOf(DER_SEQUENCE, concatBytes(derInteger(r), derInteger(s)));
  return equalBytes(encoded, der) ? { r, s } : null;
}

/** Verifies a signature. `publicKey` ends in a valid point's coordinates, and `digest` is no longer than the order. */
export function verifyEcdsaDigest(
  curve: EcdsaCurve,
  publicKey: Uint8Array,
  digest: Uint8Array,
  der: Uint8Array,
): boolean {
  const signature = parseSignature(curve, der);
  if (signature === null) return false;
  const { r, s } = signature;
  const { n, bytes } = curve;
  const multiplierBy = (factor: bigint): ReturnType<typeof createECDH> => {
    const ecdh = createECDH(curve.name);
    ecdh.setPrivateKey(bytesOf(factor, bytes));
    return ecdh;
  };
  const key = pointOf(curve, publicKey);
  const factor = divide(numberOf(digest), r, n);
  const sum =
    factor === 0n
      ? key
      : addPoints(curve, pointOf(curve, multiplierBy(factor).getPublicKey()), key);
  if (sum === null) return false;
  const encoded = concatBytes(UNCOMPRESSED, bytesOf(sum.x, bytes), bytesOf(sum.y, bytes));
  return numberOf(multiplierBy(divide(r, s, n)).computeSecret(encoded)) % n === r;
}
