/**
 * Takes from the restored keys, users, policies, roles and tokens what a later backup knows as ended.
 * It never adds a right, since that backup may be from after a break-in.
 */
import { equalBytes, fromUtf8 } from "../../base/bytes.ts";
import { rowKeys as kvKeys, tokenRow } from "../../kv/schema.ts";
import { policiesOf } from "../../s3/api/auth/find-key.ts";
import { DROPPED_KEY_NAME, isDroppedKey } from "../../s3/metadata/dropped-key.ts";
import { identityKeys, isKeyOff, policyRow } from "../../s3/metadata/identities.ts";
import {
  issuerKeys,
  issuerRow,
  type RoleRow,
  revocationRow,
  roleRow,
} from "../../s3/metadata/issuers.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import {
  type KeyRow,
  keyRow,
  POLICY_BYTES_MAX,
  prefixes,
  rowKeys,
} from "../../s3/metadata/schema.ts";
import type { Keyring } from "../../s3/policy/keys.ts";
import { BUILT_IN_POLICIES, compactPolicy } from "../../s3/policy/named-policy.ts";
import { openIssuer, policyTextNamed } from "../../s3/policy/web-identity.ts";
import type { RecordCodec } from "../../wire/record.ts";
import type { ReportEnded } from "./later-backups.ts";
import { mayAllowMore, narrowedGrants, narrowedPolicy } from "./narrow-rights.ts";

/** The rows of one backup. Its keyring is null if it has no cluster secret, and so no keys. */
type Side = { readonly rows: S3Rows; readonly keyring: Keyring | null };

export const IDENTITY_PREFIXES = [
  ...[prefixes.accessKey, prefixes.identity, prefixes.secret],
  kvKeys.token(""),
];
const NO_STATEMENTS = JSON.stringify({ Version: "2012-10-17", Statement: [] });

const namedIn = <T>(rows: S3Rows, prefix: Uint8Array, codec: RecordCodec<T>): [string, T][] =>
  Array.from(rows.scan(prefix), ({ key, value }) => [
    fromUtf8(key.subarray(prefix.length)),
    codec.decode(value),
  ]);

export function closeIdentities(own: Side, later: Side, report: ReportEnded): void {
  // Policies come first, so that the edit of one does not disable all who have it.
  closePolicies(own.rows, later.rows, report);
  closeKeys(own, later, report);
  closeSignIn(own, later, report);
  closeTokens(own.rows, later.rows, report);
}

function closePolicies(rows: S3Rows, later: S3Rows, report: ReportEnded): void {
  const stored = new Map(namedIn(rows, identityKeys.policy(""), policyRow));
  for (const name of new Set([...stored.keys(), ...BUILT_IN_POLICIES.keys()])) {
    const [own = null, then = null] = [rows, later].map((each) => policyTextNamed(each, name));
    const text = narrowedPolicy(own, then, (each) => compactPolicy(each, POLICY_BYTES_MAX));
    if (text === own) continue;
    const row = { createdMs: 0, updatedMs: 0, ...stored.get(name), text: text ?? NO_STATEMENTS };
    rows.put(identityKeys.policy(name), policyRow.encode(row));
    report(`policy ${name}`, "was changed or deleted, and allows only what it allowed in both");
  }
}

function closeKeys(own: Side, later: Side, report: ReportEnded): void {
  const put = (name: string, row: KeyRow): void =>
    own.rows.put(rowKeys.accessKey(name), keyRow.encode(row));
  const root = own.keyring?.root.accessKey ?? "";
  const laterRoot = later.rows.get(rowKeys.accessKey(root), keyRow);
  if (laterRoot?.isRevoked === true && !own.rows.has(rowKeys.accessKey(root))) {
    put(root, laterRoot);
    report(`root key ${root}`, "stays revoked: `cairn secret rotate` makes a new one");
  }
  for (const [name, row] of namedIn(own.rows, prefixes.accessKey, keyRow)) {
    if (row.isRevoked) continue;
    const then = later.rows.get(rowKeys.accessKey(name), keyRow);
    const kind = row.identity === null ? "key" : row.identity.parent ? "service account" : "user";
    const change = closedKey(name, { ...own, row }, then && { ...later, row: then });
    if (change === null) continue;
    put(name, change.row);
    report(`${kind} ${name}`, change.effects.join(", and "));
  }
}

type KeySide = Side & { readonly row: KeyRow };

/** The row of a key without what it has lost later, or null if it has lost nothing. */
function closedKey(
  name: string,
  own: KeySide,
  later: KeySide | null,
): { readonly row: KeyRow; readonly effects: readonly string[] } | null {
  if (later?.row.isRevoked === true && later.row.identity === null)
    return { row: later.row, effects: ["stays revoked"] };
  let { row } = own;
  const effects: string[] = [];
  const grants =
    later?.row.isRevoked === false ? narrowedGrants(row.grants, later.row.grants) : null;
  if (grants !== null) {
    row = { ...row, grants };
    effects.push(`keeps only the grants that it still had: ${grants.join(" ") || "none"}`);
  }
  const cause = isKeyOff(row) ? null : whyKeyEnded(name, own, later);
  if (cause !== null) {
    // Settings that name a dropped key bring it back, unless an administrator has limited it.
    const endsByName = row.identity === null && later?.row.limits?.isDisabled !== true;
    const isDropped = endsByName || later?.row.name === DROPPED_KEY_NAME;
    const identity = row.identity && { ...row.identity, isDisabled: true };
    row = {
      ...row,
      identity,
      limits: row.identity ? null : (later?.row.limits ?? row.limits),
      name: isDropped ? DROPPED_KEY_NAME : row.name,
    };
    effects.push(`is disabled, since ${cause}`);
  }
  return effects.length === 0 ? null : { row, effects };
}

function whyKeyEnded(name: string, own: KeySide, later: KeySide | null): string | null {
  const { identity } = own.row;
  // Only the rows of users and service accounts are ever erased.
  if (later === null) return identity === null ? null : "it was deleted";
  const then = later.row.identity;
  if (later.row.isRevoked || then?.generation !== identity?.generation) return "it was deleted";
  if (isDroppedKey(later.row) || later.row.name === DROPPED_KEY_NAME)
    return "the settings dropped it";
  if (isKeyOff(later.row)) return "an administrator disabled it";
  const [secret, laterSecret] = [own, later].map(({ keyring, row }) =>
    keyring?.open("access", name, row.sealed)?.toHex(),
  );
  if (secret !== laterSecret) return "it got another secret";
  const [endMs = 0, laterEndMs = 0] = [own.row, later.row].map(
    (row) => (row.identity ?? row.limits)?.expiresMs ?? Infinity,
  );
  if (laterEndMs < endMs) return "it got an earlier expiry";
  if (identity === null || then === null) return null;
  const [inline, laterInline] = [identity.inlinePolicy, then.inlinePolicy];
  const hasLost =
    (laterInline !== null && (inline === null || mayAllowMore([inline], [laterInline]))) ||
    mayAllowMore(policiesOf(own.rows, identity).texts, policiesOf(later.rows, then).texts);
  return hasLost ? "it lost rights" : null;
}

function closeSignIn(own: Side, later: Side, report: ReportEnded): void {
  const { rows } = own;
  for (const [name] of namedIn(rows, issuerKeys.issuer(""), issuerRow)) {
    // An issuer gets a new key whenever it trusts other tokens.
    const [key, laterKey] = [own, later].map((side) => {
      const row = side.rows.get(issuerKeys.issuer(name), issuerRow);
      return row && side.keyring && openIssuer(side.keyring, name, row)?.secretKey;
    });
    if (key === laterKey) continue;
    rows.delete(issuerKeys.issuer(name));
    report(`issuer ${name}`, "is left out, since it was deleted or trusted other tokens");
  }
  for (const [name, role] of namedIn(rows, issuerKeys.role(""), roleRow)) {
    const then = later.rows.get(issuerKeys.role(name), roleRow);
    const textsOf = (from: S3Rows, { policies }: RoleRow): string[] =>
      policies.flatMap((each) => policyTextNamed(from, each) ?? []);
    const isKept =
      then?.id === role.id &&
      rows.has(issuerKeys.issuer(role.issuer)) &&
      admitsAll(then, role) &&
      !mayAllowMore(textsOf(rows, role), textsOf(later.rows, then));
    if (isKept) continue;
    rows.delete(issuerKeys.role(name));
    report(`role ${name}`, "is left out, since it was deleted or narrowed");
  }
  for (const [id, row] of namedIn(later.rows, issuerKeys.revocation(""), revocationRow)) {
    const key = issuerKeys.revocation(id);
    if (row.revokedMs <= (rows.get(key, revocationRow)?.revokedMs ?? 0)) continue;
    rows.put(key, revocationRow.encode(row));
    report("sessions of revoked subjects", "stay ended");
  }
}

/** Whether the role `later` surely admits everyone whom `own` admits. */
function admitsAll(later: RoleRow, own: RoleRow): boolean {
  if (later.isForEveryone) return true;
  const namesOf = ({ subjects, groups }: RoleRow): Set<string> =>
    new Set([...subjects.map((each) => `s${each}`), ...groups.map((each) => `g${each}`)]);
  const [names, laterNames] = [namesOf(own), namesOf(later)];
  const hasNames = laterNames.size === 0 || (names.size > 0 && names.isSubsetOf(laterNames));
  return !own.isForEveryone && hasNames && Bun.deepEquals(own.claims, later.claims);
}

function closeTokens(rows: S3Rows, later: S3Rows, report: ReportEnded): void {
  for (const [name, token] of namedIn(rows, kvKeys.token(""), tokenRow)) {
    const key = kvKeys.token(name);
    const then = later.get(key, tokenRow);
    const [hash = null, oldHash = null] = [token.hash, token.oldHash].filter((each) =>
      [then?.hash, then?.oldHash].some((valid) => each && valid && equalBytes(each, valid)),
    );
    // The token of a certificate has no hash.
    if (then === null || (hash === null && (token.hash ?? then.hash) !== null)) {
      rows.delete(key);
      report(`token ${name}`, "is left out, since it was deleted or rotated");
      continue;
    }
    const grants = token.grants.filter((own) =>
      then.grants.some((each) => Bun.deepEquals(own, each)),
    );
    const kept = token.volumes?.filter((pattern) => then.volumes?.includes(pattern)) ?? [];
    const narrowed = { hash, oldHash, grants, volumes: kept.length === 0 ? null : kept };
    if (Bun.deepEquals(narrowed, token)) continue;
    rows.put(key, tokenRow.encode(narrowed));
    report(`token ${name}`, "keeps only the secret and the grants that it still had");
  }
}
