/**
 * Finds the key that a request names, with the rights that it has now. Every request looks whether
 * the rows behind them have changed, so that a change holds on each node as soon as it is committed.
 */

import { groupRow, identityKeys, isParentGone } from "../../metadata/identities.ts";
import {
  authorOf,
  issuerKeys,
  issuerRow,
  revocationRow,
  signOutIdOf,
} from "../../metadata/issuers.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import { type Identity, keyRow, rowKeys } from "../../metadata/schema.ts";
import type { AccessKey, KeyIdentity, Keyring } from "../../policy/keys.ts";
import { AttachedPolicies, parseNamedPolicy } from "../../policy/named-policy.ts";
import type { Policy, PolicyUser } from "../../policy/statement.ts";
import {
  issuerIdOf,
  openIssuer,
  policyTextNamed,
  presentPoliciesOf,
  type WebIdentity,
} from "../../policy/web-identity.ts";
import { S3Error } from "../../protocol/errors.ts";
import { openSession, sessionSecretOf } from "./session.ts";

/** The cache is emptied when the names and the policies of its entries reach this length. */
const CACHED_LENGTH_MAX = 4 * 1_024 * 1_024;
const ENTRY_LENGTH = 512;

/** The facts of a key that has the rights of `parent`, which for a user is the user itself. */
type Derivation = Pick<KeyIdentity, "kind" | "expiresMs" | "token"> & {
  readonly parent: string;
  readonly generation: number;
  readonly policy: string | null;
  readonly web?: WebIdentity;
  secretOf(parent: Pick<AccessKey, "secretKey">): string;
};
/** A key, with the access keys whose rows it was made from, and the texts of its policies. */
type Derived = { key: AccessKey; owners: readonly string[]; texts: readonly string[] };
export type NamedTexts = readonly (readonly [name: string, text: string])[];
type Cached = {
  readonly key: AccessKey;
  /** The rows that the key was made from, each with the version that had last written it. */
  readonly sources: readonly (readonly [rowKey: Uint8Array, version: number | null])[];
};

const caches = new WeakMap<Keyring, { entries: Map<string, Cached>; length: number }>();
const parsers = new WeakMap<Keyring, AttachedPolicies>();

/** Returns null if the key is unknown or has ended, other than by time. Throws InvalidToken. */
export function findKey(
  keyring: Keyring,
  rows: S3Rows,
  accessKey: string,
  token: string | undefined,
): AccessKey | null {
  const name = `${accessKey}/${token ?? ""}`;
  const cache = caches.get(keyring);
  const known = cache?.entries.get(name);
  if (known?.sources.every(([rowKey, version]) => rows.writtenAt(rowKey) === version))
    return known.key;
  const found = deriveKey(keyring, rows, accessKey, token);
  if (found?.key.identity === undefined) return found?.key ?? null;
  const { key, texts, owners } = found;
  const sources = [identityKeys.revision(), ...[...new Set(owners)].map(rowKeys.accessKey)].map(
    (rowKey) => [rowKey, rows.writtenAt(rowKey)] as const,
  );
  const length = [name, ...texts].join("").length + ENTRY_LENGTH;
  const hasRoom = cache !== undefined && cache.length + length <= CACHED_LENGTH_MAX;
  const { entries, length: before } = hasRoom ? cache : { entries: new Map(), length: 0 };
  caches.set(keyring, { entries: entries.set(name, { key, sources }), length: before + length });
  return key;
}

/** Makes a key from the rows alone, without the cache, which a draft of a change must never reach. */
export function deriveKey(
  keyring: Keyring,
  rows: S3Rows,
  accessKey: string,
  token?: string,
): Derived | null {
  const row = token ? null : rows.get(rowKeys.accessKey(accessKey), keyRow);
  const own = token ? null : keyring.find(rows, accessKey, row);
  if (!token && (own === null || !row?.identity)) return own && { key: own, owners: [], texts: [] };
  if (row?.identity?.isDisabled === true) return null;
  const derivation =
    own && row?.identity
      ? storedDerivation(own, row.identity)
      : sessionDerivation(keyring, accessKey, token ?? "");
  const derived =
    derivation.web === undefined
      ? derivedFromParent(keyring, rows, accessKey, derivation)
      : derivedFromIssuer(keyring, rows, accessKey, derivation, derivation.web);
  if (derived === null) return null;
  const owners = [...derived.owners, ...(own ? [accessKey] : [])];
  return { key: derived.key, owners, texts: [derivation.policy ?? "", ...derived.texts] };
}

/** The key of somebody who has signed in at a provider as `user`, and has these policies by name. */
export function supposedSessionKey(
  keyring: Keyring,
  user: PolicyUser,
  policies: NamedTexts,
): AccessKey {
  const session = { kind: "temporary key", policy: null, expiresMs: null, token: null } as const;
  const rights = identityOf(
    keyring,
    { ...session, parent: authorOf("", user.name) },
    user,
    policies,
  );
  const identity = { ...rights, webPolicies: policies.map(([name]) => name) };
  return { accessKey: "", secretKey: "", grants: [], identity };
}

function derivedFromParent(
  keyring: Keyring,
  rows: S3Rows,
  accessKey: string,
  derivation: Derivation,
): Derived | null {
  const parentRow = rows.get(rowKeys.accessKey(derivation.parent), keyRow);
  const parent = keyring.find(rows, derivation.parent, parentRow);
  const user = parentRow?.identity ?? null;
  if (parent === null || user?.isDisabled || isParentGone(parentRow, derivation.generation))
    return null;
  const { groups, texts, named } = policiesOf(rows, user);
  const holder = { name: derivation.parent, claims: { groups }, allGroups: user?.groups };
  const identity = identityOf(keyring, derivation, holder, named);
  const secretKey = derivation.secretOf(parent);
  const key = { ...parent, accessKey, secretKey, identity };
  return { key, owners: [derivation.parent], texts };
}

function derivedFromIssuer(
  keyring: Keyring,
  rows: S3Rows,
  accessKey: string,
  derivation: Derivation,
  web: WebIdentity,
): Derived | null {
  const signOut = rows.get(issuerKeys.revocation(signOutIdOf(accessKey)), revocationRow);
  if (signOut?.graceUntilMs === null) return null;
  const row = rows.get(issuerKeys.issuer(web.issuer), issuerRow);
  const issuer = row && openIssuer(keyring, web.issuer, row);
  const policies = presentPoliciesOf(rows, web);
  if (issuer === null || issuerIdOf(issuer) !== web.issuerId || policies === null) return null;
  const texts = [...policies.values()];
  const rights = identityOf(keyring, derivation, { name: web.username, claims: web.claims }, [
    ...policies,
  ]);
  const expiresMs = Math.min(rights.expiresMs ?? Infinity, signOut?.graceUntilMs ?? Infinity);
  const identity = { ...rights, expiresMs, webPolicies: [...policies.keys()] };
  const key = { accessKey, secretKey: derivation.secretOf(issuer), grants: [], identity };
  return { key, owners: [], texts };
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
  const secretOf: Derivation["secretOf"] = (parent) => sessionSecretOf(parent, session);
  return { ...session, kind: "temporary key", token, secretOf };
}

/** The text of a policy without its Allow statements, or nothing if it has no others. */
function denyingPartOf(text: string): string[] {
  const document: { Statement?: { Effect: string } | { Effect: string }[] } = JSON.parse(text);
  const Statement = [document.Statement ?? []].flat().filter(({ Effect }) => Effect !== "Allow");
  return Statement.length === 0 ? [] : [JSON.stringify({ ...document, Statement })];
}

/**
 * A user's enabled groups, and the text of each policy that it has itself or by a group. Of a disabled
 * group's policies it has only the Deny statements, so that disabling gives nobody more.
 */
export function policiesOf(
  rows: S3Rows,
  user: Identity | null,
): { groups: string[]; texts: string[]; named: NamedTexts } {
  const [names, ofDisabled] = [new Set(user?.policies), new Set<string>()];
  const groups: string[] = [];
  for (const name of user?.groups ?? []) {
    const group = rows.get(identityKeys.group(name), groupRow);
    if (group === null) continue;
    if (!group.isDisabled) groups.push(name);
    for (const policy of group.policies) (group.isDisabled ? ofDisabled : names).add(policy);
  }
  const named = [...names, ...ofDisabled.difference(names)].flatMap((name) => {
    const text = policyTextNamed(rows, name);
    const parts = text === undefined ? [] : names.has(name) ? [text] : denyingPartOf(text);
    return parts.map((part) => [name, part] as const);
  });
  return { groups, texts: named.map(([, text]) => text), named };
}

function identityOf(
  keyring: Keyring,
  { kind, parent, policy, expiresMs, token }: Omit<Derivation, "generation" | "secretOf">,
  user: PolicyUser,
  policies: NamedTexts,
): KeyIdentity {
  const attached = parsers.getOrInsertComputed(keyring, () => new AttachedPolicies());
  const named = policies.flatMap(([name, text]) => attached.parse(name, text, user));
  const inline = policy === null ? null : parseNamedPolicy(policy, user.name, user.claims);
  const all: Policy = [...named, ...(inline ?? [])];
  return {
    ...{ kind, holder: parent, user, inline, expiresMs, token },
    allows: named.filter(({ isAllow }) => isAllow),
    denies: all.filter(({ isAllow }) => !isAllow),
    needsTime: all.some(({ conditions }) => conditions.some(({ needsTime }) => needsTime)),
  };
}

export const expiryMsOf = ({ identity, ownerExpiresMs = Infinity }: AccessKey): number =>
  Math.min(identity?.expiresMs ?? Infinity, ownerExpiresMs);

/** Throws if a key has expired. `nowMs` is the time on which the voters agree. */
export function checkKeyExpiry(key: AccessKey, nowMs: number): void {
  const { accessKey, identity } = key;
  if (nowMs < expiryMsOf(key)) return;
  if (identity?.kind === "temporary key") throw new S3Error("ExpiredToken");
  throw new S3Error("InvalidAccessKeyId", "The access key has expired.", {
    fields: { AWSAccessKeyId: accessKey },
  });
}
