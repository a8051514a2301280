/**
 * Authenticates a KV client (docs/security.md) as the administrator, or the holder of an application's
 * token or certificate.
 */

import { utf8 } from "../../base/bytes.ts";
import { type AdminAccess, isValidToken } from "../../http/access.ts";
import type { Stranger } from "../../http/local-users.ts";
import { batchHash } from "../../store/versions.ts";
import { ADMINISTRATOR, type KvCaller, matchesToken, tokenOf } from "../tokens.ts";
import type { RevisionStore } from "./store.ts";

export const TOKEN_NAME = /^[A-Za-z0-9][A-Za-z0-9.-]{0,62}$/;
const NAME_BYTES_MAX = 64;
const APPLICATION_TOKEN = /^cairn_([A-Za-z0-9.-]{1,63})_[0-9a-f]{64}$/;

export const formatAppToken = (name: string, secret: Uint8Array): string =>
  `cairn_${name}_${secret.toHex()}`;
export const tokenHash = (text: string): Uint8Array => batchHash(utf8(text));

/** Maps a certificate's common name to a token name. A long name is truncated, and its hash is appended. */
export function certTokenName(commonName: string): string {
  const bytes = utf8(commonName);
  if (bytes.length <= NAME_BYTES_MAX) return commonName;
  return `${commonName.replace(/[^ -~]/g, "?").slice(0, 30)}~${batchHash(bytes).toHex().slice(0, 32)}`;
}

/** The name in an application's token, or null for any other text. */
export const appTokenName = (text: string): string | null =>
  APPLICATION_TOKEN.exec(text)?.[1] ?? null;
export const isApplicationToken = (text: string): boolean => APPLICATION_TOKEN.test(text);

export type KvCredentials = {
  readonly secret: string | null;
  /** The common name of a verified client certificate, which is empty if it has none. */
  readonly certificateName: string | null;
  readonly stranger: Stranger | null;
  /** Where the request has come from, for the record of requests. */
  readonly origin?: { readonly port: "admin" | "etcd"; client(): string | undefined };
};

/** Authenticates a caller, or returns null. A secret takes precedence over a certificate. */
export function callerNow(
  { secret, certificateName, stranger }: KvCredentials,
  access: AdminAccess,
  store: RevisionStore,
): KvCaller | null {
  if (isValidToken(secret, access.token, access.old?.token)) return ADMINISTRATOR;
  if (secret === null && certificateName !== null) {
    if (access.trustsCertificates === true) return ADMINISTRATOR;
    const name = certTokenName(certificateName);
    const token = store.view((view) => tokenOf(view, name));
    if (token !== null && matchesToken(token.version, token))
      return { name, grants: token.grants, proof: token.version };
  }
  const name = secret === null ? undefined : APPLICATION_TOKEN.exec(secret)?.[1];
  if (secret !== null && name !== undefined) {
    const token = store.view((view) => tokenOf(view, name));
    const proof = tokenHash(secret);
    return token !== null && matchesToken(proof, token)
      ? { name, grants: token.grants, volumes: token.volumes, proof }
      : null;
  }
  return access.token === null && stranger === null ? ADMINISTRATOR : null;
}

/** Authenticates a caller, or returns null. For an unknown token, this node first catches up with the leader. */
export async function authenticateKv(
  credentials: KvCredentials,
  access: AdminAccess,
  store: RevisionStore,
): Promise<KvCaller | null> {
  const known = callerNow(credentials, access, store);
  const { secret, certificateName } = credentials;
  const mayBeNew = secret === null ? certificateName !== null : isApplicationToken(secret);
  if (known !== null || !mayBeNew) return known;
  await store.catchUp();
  return callerNow(credentials, access, store);
}
