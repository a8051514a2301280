/**
 * The session token of a temporary key. It is sealed with the cluster secret and bound to its access
 * key, so issuing one stores nothing. The key's secret is derived from the token and the parent's
 * secret, or its issuer's: a new secret of that ends it, and an earlier cluster secret alone cannot forge one.
 */

import { createHmac } from "node:crypto";
import { fromUtf8, utf8 } from "../../../base/bytes.ts";
import type { Keyring, S3Credentials } from "../../policy/keys.ts";
import type { WebIdentity } from "../../policy/web-identity.ts";
import { type Random, seal } from "../../protocol/cipher.ts";
import { S3Error } from "../../protocol/errors.ts";

const TOKEN_LENGTH_MAX = 12 * 1_024;
const BASE64URL = { alphabet: "base64url", omitPadding: true } as const;

export type Session = {
  readonly parent: string;
  /** The parent's generation, or 0 if it is no user. */
  readonly generation: number;
  readonly expiresMs: number;
  readonly policy: string | null;
  /** Present if a provider's token was exchanged for the session. `parent` is then `ISSUER/SUBJECT`. */
  readonly web?: WebIdentity;
};
export type TemporaryKey = S3Credentials & { readonly token: string; readonly expiresMs: number };
type ParentSecret = Pick<S3Credentials, "secretKey">;
/** `salt` never leaves the token, so the holder of a temporary key cannot test guesses at the parent's secret. */
type SealedSession = Session & { readonly salt: string };

export const sessionSecretOf = (parent: ParentSecret, { salt }: SealedSession): string =>
  createHmac("sha256", parent.secretKey).update(salt).digest("hex").slice(0, 40);

/** Shows that a sign-out comes from the key's holder, since every shared link has the token. It signs nothing. */
export const signOutProofOf = ({ salt }: SealedSession): string =>
  createHmac("sha256", salt).update("sign out").digest("hex");

export function issueSession(
  { keyring, random }: { readonly keyring: Keyring; readonly random: Random },
  parent: ParentSecret,
  session: Session,
): TemporaryKey {
  const accessKey = `CT${random(9).toHex().toUpperCase()}`;
  const salted = { ...session, salt: random(24).toBase64() };
  const plain = utf8(JSON.stringify(salted));
  const token = seal(keyring.sealingKey("session"), accessKey, plain, random).toBase64(BASE64URL);
  if (token.length > TOKEN_LENGTH_MAX) throw new S3Error("PackedPolicyTooLarge");
  const { expiresMs } = session;
  return { accessKey, secretKey: sessionSecretOf(parent, salted), token, expiresMs };
}

/** Opens a token. Throws InvalidToken unless this cluster has issued it, for this access key. */
export function openSession(keyring: Keyring, accessKey: string, token: string): SealedSession {
  const isWellFormed =
    token.length <= TOKEN_LENGTH_MAX && token.length % 4 !== 1 && /^[\w-]+$/.test(token);
  const plain =
    isWellFormed && keyring.open("session", accessKey, Uint8Array.fromBase64(token, BASE64URL));
  if (!plain) throw new S3Error("InvalidToken");
  return JSON.parse(fromUtf8(plain));
}
