/**
 * Finds the key that a request names, with the rights that it has now. Every request reads the key's
 * row and its parent's, so that a change holds on each node as soon as it is committed.
 */
import {
  groupRow,
  identityKeys,
  identityRevisionOf,
  isParentGone,
  policyRow,
} from "../../metadata/identities.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import { type Identity, keyRow, rowKeys } from "../../metadata/schema.ts";
import { BUILT_IN_POLICIES, parseNamedPolicy } from "../access/named-policy.ts";
import type { Policy } from "../access/statement.ts";
import { S3Error } from "../errors.ts";
import type { AccessKey, KeyIdentity, Keyring } from "./keys.ts";
import { openSession, sessionSecretOf } from "./session.ts";

/** The cache is emptied when the names and the policies of its entries reach this length. */
const CACHED_LENGTH_MAX = 4 * 1_024 * 1_024;
const ENTRY_LENGTH = 512;

/** The facts of a key that has the rights of `parent`, which for a user is the user itself. */
type Derivation = Pick<KeyIdentity, "kind" | "expiresMs" | "token"> & {
  readonly parent: string;
  readonly generation: number;
  readonly policy: string | null;
  secretOf(parent: AccessKey): string;
};
type Cached = {
  readonly derivation: Derivation;
  /** The keyring's entries for the key and its parent. It replaces one when its secret or grants change. */
  readonly sources: readonly (AccessKey | null)[];
  readonly revision: number;
  readonly key: AccessKey;
};

const caches = new WeakMap<Keyring, { entries: Map<string, Cached>; length: number }>();

/** Returns null if the key is unknown or has ended, other than by time. Throws InvalidToken. */
export function findKey(
  keyring: Keyring,
  rows: S3Rows,
  accessKey: string,
  token: string | undefined,
): AccessKey | null {
  const row = token ? null : rows.get(rowKeys.accessKey(accessKey), keyRow);
  const own = token ? null : keyring.find(rows, accessKey, row);
  if (!token && (own === null || !row?.identity)) return own;
  if (row?.identity?.isDisabled === true) return null;
  const cache = caches.get(keyring) ?? { entries: new Map<string, Cached>(), length: 0 };
  const name = token ? `${accessKey} ${token}` : accessKey;
  const known = cache.entries.get(name);
  const derivation =
    own && row?.identity
      ? storedDerivation(own, row.identity)
      : (known?.derivation ?? sessionDerivation(keyring, accessKey, token ?? ""));
  const isUser = derivation.kind === "user";
  const parentRow = isUser ? row : rows.get(rowKeys.accessKey(derivation.parent), keyRow);
  const parent = isUser ? own : keyring.find(rows, derivation.parent, parentRow);
  const user = parentRow?.identity ?? null;
  if (parent === null || user?.isDisabled || isParentGone(parentRow, derivation.generation))
    return null;
  const revision = identityRevisionOf(rows);
  if (known?.revision === revision && known.sources[0] === own && known.sources[1] === parent)
    return known.key;
  const { groups, texts } = policiesOf(rows, user);
  const secretKey = derivation.secretOf(parent);
  const identity = identityOf(derivation, groups, texts);
  const key = { accessKey, secretKey, grants: parent.grants, identity };
  const length = [name, derivation.policy ?? "", ...texts].join("").length + ENTRY_LENGTH;
  if (cache.length + length > CACHED_LENGTH_MAX)
    Object.assign(cache, { entries: new Map(), length: 0 });
  cache.length += length;
  cache.entries.set(name, { derivation, sources: [own, parent], revision, key });
  caches.set(keyring, cache);
  return key;
}

const storedDerivation = (own: AccessKey, identity: Identity): Derivation => ({
  kind: identity.parent === null ? "user" : "service account",
  parent: identity.parent ?? own.accessKey,
  generation: identity.generation,
  policy: identity.inlinePolicy,
  expiresMs: identity.expiresMs,
  token: null,
  secretOf: () => own.secretKey,
});

function sessionDerivation(keyring: Keyring, accessKey: string, token: string): Derivation {
  const session = openSession(keyring, accessKey, token);
  const secretOf = (parent: AccessKey): string => sessionSecretOf(parent, session);
  return { ...session, kind: "temporary key", token, secretOf };
}

/** A user's enabled groups, and the text of each policy that it has itself or by one of them. */
export function policiesOf(
  rows: S3Rows,
  user: Identity | null,
): { groups: string[]; texts: string[] } {
  const names = new Set(user?.policies);
  const groups = (user?.groups ?? []).filter((name) => {
    const group = rows.get(identityKeys.group(name), groupRow);
    if (group?.isDisabled !== false) return false;
    for (const policy of group.policies) names.add(policy);
    return true;
  });
  const texts = [...names].flatMap(
    (name) =>
      rows.get(identityKeys.policy(name), policyRow)?.text ?? BUILT_IN_POLICIES.get(name) ?? [],
  );
  return { groups, texts };
}

function identityOf(
  { kind, parent, policy, expiresMs, token }: Derivation,
  groups: readonly string[],
  texts: readonly string[],
): KeyIdentity {
  const named = texts.flatMap((text) => parseNamedPolicy(text, parent));
  const inline = policy === null ? null : parseNamedPolicy(policy, parent);
  const all: Policy = [...named, ...(inline ?? [])];
  return {
    ...{ kind, holder: parent, groups, inline, expiresMs, token },
    allows: named.filter(({ isAllow }) => isAllow),
    denies: all.filter(({ isAllow }) => !isAllow),
    needsTime: all.some(({ conditions }) => conditions.some(({ needsTime }) => needsTime)),
  };
}

/** Throws if a key has expired. `nowMs` is the time on which the voters agree. */
export function checkKeyExpiry({ accessKey, identity }: AccessKey, nowMs: number): void {
  if (identity?.expiresMs == null || nowMs < identity.expiresMs) return;
  if (identity.kind === "temporary key") throw new S3Error("ExpiredToken");
  throw new S3Error("InvalidAccessKeyId", "The access key has expired.", {
    fields: { AWSAccessKeyId: accessKey },
  });
}
