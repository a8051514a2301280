/**
 * X25519 (RFC 7748) on the built-in crypto library. In JavaScript, a handshake's curve arithmetic
 * would stall a fresh process for tens of milliseconds. Raw 32-byte keys are wrapped in the fixed
 * DER prefixes of RFC 8410.
 */
import { createPrivateKey, createPublicKey, diffieHellman, type KeyObject } from "node:crypto";
import { concatBytes } from "../base/bytes.ts";

const PRIVATE_DER = Uint8Array.fromHex("302e020100300506032b656e04220420");
const PUBLIC_DER = Uint8Array.fromHex("302a300506032b656e032100");

const privateKeyOf = (secret: Uint8Array): KeyObject =>
  createPrivateKey({ key: concatBytes(PRIVATE_DER, secret), format: "der", type: "pkcs8" });

export function x25519PublicKey(secret: Uint8Array): Uint8Array {
  const der = createPublicKey(privateKeyOf(secret)).export({ format: "der", type: "spki" });
  return new Uint8Array(der.subarray(PUBLIC_DER.length));
}

/** The shared secret, or null if the other key is a point of small order, which gives all zeros. */
export function x25519(secret: Uint8Array, otherKey: Uint8Array): Uint8Array | null {
  const privateKey = privateKeyOf(secret);
  const key = concatBytes(PUBLIC_DER, otherKey);
  try {
    const publicKey = createPublicKey({ key, format: "der", type: "spki" });
    const shared = new Uint8Array(diffieHellman({ privateKey, publicKey }));
    return shared.some((byte) => byte !== 0) ? shared : null;
  } catch {
    return null; // the library rejects such a point itself
  }
}
