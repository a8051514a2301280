/**
 * The signature types of C2SP signed-note that this build verifies. Cairn itself signs only with
 * Ed25519 (types 1 and 4); the others are for verifying other logs and their witnesses.
 */
import { createPublicKey, type KeyObject, verify } from "node:crypto";
import { concatBytes } from "../../base/bytes.ts";
import { ED25519_PUBLIC_KEY_BYTES, verifyEd25519 } from "../../base/ed25519.ts";

const ED25519 = 1;
export const ECDSA = 2;
const ED25519_COSIGNATURE = 4;
export const ML_DSA_COSIGNATURE = 6;
export type KeyType = 1 | 2 | 4 | 6;

const ML_DSA_44_PUBLIC_KEY_BYTES = 1_312;
/** The DER that precedes a raw ML-DSA-44 key in a SubjectPublicKeyInfo (RFC 9881). */
const ML_DSA_44_PREFIX = Uint8Array.fromHex("30820532300b06096086480165030403110382052100");
const CURVES: readonly unknown[] = ["prime256v1", "secp384r1", "secp521r1"];

export const isKeyType = (type: number): type is KeyType =>
  type === ED25519 || type === ECDSA || isCosignerType(type);

/** Whether keys of this type sign a checkpoint together with a time. Other types sign a note's text. */
export const isCosignerType = (type: number): boolean =>
  type === ED25519_COSIGNATURE || type === ML_DSA_COSIGNATURE;

export function isPublicKey(type: KeyType, key: Uint8Array): boolean {
  if (type === ECDSA) return CURVES.includes(parseSpki(key)?.asymmetricKeyDetails?.namedCurve);
  return (
    key.length ===
    (type === ML_DSA_COSIGNATURE ? ML_DSA_44_PUBLIC_KEY_BYTES : ED25519_PUBLIC_KEY_BYTES)
  );
}

/** Verifies a signature of any supported key type. A malformed key or signature gives false, not an error. */
export function verifySignature(
  { type, publicKey }: { readonly type: KeyType; readonly publicKey: Uint8Array },
  message: Uint8Array,
  signature: Uint8Array,
): boolean {
  if (type === ED25519 || type === ED25519_COSIGNATURE)
    return verifyEd25519(publicKey, message, signature);
  const key = parseSpki(type === ECDSA ? publicKey : concatBytes(ML_DSA_44_PREFIX, publicKey));
  try {
    return key !== null && verify(type === ECDSA ? "sha256" : null, message, key, signature);
  } catch {
    return false;
  }
}

function parseSpki(der: Uint8Array): KeyObject | null {
  try {
    return createPublicKey({ key: der as never, format: "der", type: "spki" }); // any byte array works, despite the declared type
  } catch {
    return null;
  }
}
