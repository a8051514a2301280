/**
 * Who a client of the store is (docs/security.md): the administrator, or the holder of an
 * application's token or certificate.
 */
import { equalBytes, utf8 } from "../../base/bytes.ts";
import { type AdminAccess, isToken } from "../../http/access.ts";
import { hashOf } from "../../store/versions.ts";
import { ADMINISTRATOR, type Caller, createdAt, tokenOf } from "../tokens.ts";
import type { RevisionStore } from "./store.ts";

export const TOKEN_NAME = /^[A-Za-z0-9][A-Za-z0-9.-]{0,62}$/;
const APPLICATION_TOKEN = /^cairn_([A-Za-z0-9.-]{1,63})_[0-9a-f]{64}$/;

export const tokenText = (name: string, secret: Uint8Array): string =>
  `cairn_${name}_${secret.toHex()}`;
export const tokenHash = (text: string): Uint8Array => hashOf(utf8(text));
export const isApplicationToken = (text: string): boolean => APPLICATION_TOKEN.test(text);

export type Credentials = {
  readonly secret: string | null;
  /** The common name of a verified client certificate. */
  readonly certificateName: string | null;
};

/** Null if this node does not know the credentials. A secret counts before a certificate. */
function callerNow(
  { secret, certificateName }: Credentials,
  access: AdminAccess,
  store: RevisionStore,
): Caller | null {
  if (isToken(secret, access.token, access.old?.token)) return ADMINISTRATOR;
  const name = secret === null ? certificateName : APPLICATION_TOKEN.exec(secret)?.[1];
  if (name != null && TOKEN_NAME.test(name)) {
    const [token, since] = store.view((view) => [tokenOf(view, name), createdAt(view, name) ?? 0]);
    const { hash, grants } = token ?? { hash: null, grants: null };
    const caller = { name, grants, since };
    if (secret !== null)
      return hash !== null && equalBytes(hash, tokenHash(secret)) ? caller : null;
    if (grants !== null && hash === null) return caller;
  }
  return access.token === null ? ADMINISTRATOR : null;
}

/** The same, but it also knows a token that was created a moment ago on another node. */
export async function callerOf(
  credentials: Credentials,
  access: AdminAccess,
  store: RevisionStore,
): Promise<Caller | null> {
  const known = callerNow(credentials, access, store);
  const { secret, certificateName } = credentials;
  const mayBeNew = secret === null ? certificateName !== null : isApplicationToken(secret);
  if (known !== null || !mayBeNew) return known;
  await store.catchUp();
  return callerNow(credentials, access, store);
}
