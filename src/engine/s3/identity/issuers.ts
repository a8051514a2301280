/**
 * The rules for changing issuers and roles, and for revoking a subject (docs/reference/sign-in.md).
 */
import { X509Certificate } from "node:crypto";
import { utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import {
  AUTHORITY_BYTES_MAX,
  BOUND_COUNT_MAX,
  CLAIM_BYTES_MAX,
  ISSUER_SECRET_BYTES_MAX,
  type IssuerRow,
  type RoleRow,
  revocationIdOf,
  SCOPE_COUNT_MAX,
  SESSION_SECONDS,
  signOutIdOf,
  URL_BYTES_MAX,
} from "../metadata/issuers.ts";
import { ATTACHED_COUNT_MAX } from "../metadata/schema.ts";
import {
  admitsStrangers,
  isPublicIssuer,
  issuerUrlOf,
  NARROW_ROLE_ADVICE,
} from "../policy/admission.ts";
import { type IssuerSecrets, openIssuer } from "../policy/web-identity.ts";
import { seal } from "../protocol/cipher.ts";
import { isLine } from "./credentials.ts";
import { type Change, checkCount, type Directory } from "./directory.ts";

export const ISSUER_COUNT_MAX = 32;
export const ROLE_COUNT_MAX = 1_000;
const REVOCATION_COUNT_MAX = 10_000;
/** The most outlived revocations that one change removes. */
const PRUNED_COUNT_MAX = 100;
/** How long the key of a closed tab goes on working. */
const TAB_GRACE_MS = 10_000;
const REVOCATION_KEPT_MS = SESSION_SECONDS.max * 1_000;

type IssuerFields = Omit<IssuerRow, "sealed" | "nameSpace"> & Omit<IssuerSecrets, "secretKey">;
export type IssuerChange = Change<IssuerFields & { isKubernetes: boolean }>;
export type RoleChange = Change<Omit<RoleRow, "id">>;

export const NEW_ISSUER: IssuerFields = {
  url: null,
  keysUrl: null,
  authority: null,
  clientSecret: null,
  bearerToken: null,
  audience: "",
  acceptsAzp: false,
  policyClaim: null,
  usesUserinfo: false,
  sessionSecondsMax: 12 * 3_600,
  label: "",
  isHidden: false,
  scopes: [],
  groupsClaim: null,
  isFromSettings: false,
};
export const NEW_ROLE: Omit<RoleRow, "id"> = {
  issuer: "",
  policies: [],
  subjects: [],
  groups: [],
  claims: null,
  isForEveryone: false,
  isFromSettings: false,
};

const usage = (text: string): EngineError => new EngineError("USAGE", text);

/** The old fields, with those that a change defines in their place. */
const changed = <T extends object>(old: T, change: Change<T>): T => ({
  ...old,
  ...Object.fromEntries(Object.entries(change).filter(([, value]) => value !== undefined)),
});

export const isIssuerOrRoleName = (name: string): boolean => /^[\w+=.@-]{1,64}$/.test(name);

function checkName(what: string, name: string): void {
  if (!isIssuerOrRoleName(name))
    throw usage(`the name of ${what} has at most 64 letters, digits and any of _+=.@-`);
}

function checkLines(what: string, texts: readonly (string | null)[], bytesMax: number): void {
  if (texts.some((text) => text !== null && !isLine(text, 1, bytesMax)))
    throw usage(`${what} is one line of 1 to ${bytesMax} bytes`);
}

function checkUrl(text: string | null): void {
  if (text === null) return;
  checkLines("a provider's URL", [text], URL_BYTES_MAX);
  const url = URL.parse(text);
  if (url === null || !/^https?:$/.test(url.protocol) || url.username || url.password)
    throw usage("a provider's URL begins with https:// or http://, and has no user or password");
}

function checkAuthority(pem: string | null): void {
  if (pem === null) return;
  if (utf8(pem).length > AUTHORITY_BYTES_MAX || pem.includes("PRIVATE KEY"))
    throw usage(`an authority has only certificates, of up to ${AUTHORITY_BYTES_MAX} bytes in all`);
  try {
    new X509Certificate(pem);
  } catch {
    throw usage("the authority is not a certificate in PEM");
  }
}

function checkIssuer(fields: IssuerFields): void {
  const { audience, policyClaim, scopes, sessionSecondsMax: seconds } = fields;
  checkUrl(fields.url);
  checkUrl(fields.keysUrl);
  checkAuthority(fields.authority);
  if (audience === "") throw usage("an issuer needs an audience, which is Cairn's client ID there");
  checkLines(
    "an audience, a claim or a scope",
    [audience, policyClaim, fields.groupsClaim, ...scopes],
    CLAIM_BYTES_MAX,
  );
  checkCount("scopes", scopes.length, SCOPE_COUNT_MAX);
  checkLines("a label", [fields.label], 128);
  checkLines("a secret", [fields.clientSecret, fields.bearerToken], ISSUER_SECRET_BYTES_MAX);
  const { min, max } = SESSION_SECONDS;
  if (!(Number.isInteger(seconds) && seconds >= min && seconds <= max))
    throw usage("the longest session lasts from 15 minutes to 365 days");
}

function existing<T>(what: string, name: string, row: T | null): T {
  if (row !== null) return row;
  throw new EngineError("NOT_FOUND", `there is no ${what} ${JSON.stringify(name.slice(0, 200))}`);
}

export const issuerNamed = (directory: Directory, name: string): IssuerRow =>
  existing("issuer", name, directory.issuers.get(name));
export const roleNamed = (directory: Directory, name: string): RoleRow =>
  existing("role", name, directory.roles.get(name));

const addressOf = ({ url, keysUrl }: Pick<IssuerRow, "url" | "keysUrl">): string =>
  [url === null ? "kubernetes" : issuerUrlOf(url), keysUrl].filter(Boolean).join(" ");

/**
 * The name space of a new issuer. Two providers can call themselves the same, which only their tokens
 * show. So one provider has none, and each further one has its address.
 */
function nameSpaceFor({ issuers }: Directory, fields: IssuerFields): string | null {
  const others = issuers.entries().map(([, row]) => row);
  const twin = others.find((other) => addressOf(other) === addressOf(fields));
  if (twin !== undefined) return twin.nameSpace;
  return others.some(({ nameSpace }) => nameSpace === null) ? addressOf(fields) : null;
}

/** Creates or changes an issuer. Its sessions end if it now trusts other tokens, or another claim. */
export function setIssuer(
  directory: Directory,
  name: string,
  { isKubernetes, ...change }: IssuerChange,
): void {
  checkName("an issuer", name);
  const { keyring, random, issuers } = directory;
  const row = issuers.get(name);
  if (row === null) checkCount("issuers", issuers.size + 1, ISSUER_COUNT_MAX);
  const old = row && openIssuer(keyring, name, row);
  const given = changed<IssuerFields>(old ?? { ...NEW_ISSUER, ...row }, change);
  const fields = { ...given, label: given.label || name };
  if ((fields.url === null) !== (isKubernetes ?? (row?.url === null && fields.url === null)))
    throw usage("an issuer has either a URL, or is the Kubernetes that the nodes run in");
  checkIssuer(fields);
  if (change.policyClaim && !fields.isFromSettings && isPublicIssuer(fields.url ?? ""))
    throw usage(`${fields.url} signs tokens for anyone, so only roles can give them policies`);
  if (Bun.deepEquals(fields, old)) return;
  const trusted = ["url", "keysUrl", "audience", "policyClaim", "groupsClaim"] as const;
  const isSame = old !== null && trusted.every((each) => old[each] === fields[each]);
  const { clientSecret, bearerToken } = fields;
  const secretKey = isSame ? old.secretKey : random(32).toHex();
  const plain = utf8(JSON.stringify({ secretKey, clientSecret, bearerToken }));
  const sealed = seal(keyring.sealingKey("issuer"), name, plain, random);
  const nameSpace = row === null ? nameSpaceFor(directory, fields) : row.nameSpace;
  issuers.set(name, { ...fields, sealed, nameSpace });
}

/** Deletes an issuer with its roles. */
export function deleteIssuer(directory: Directory, name: string): void {
  directory.issuers.set(name, null);
  for (const [role, { issuer }] of directory.roles.entries())
    if (issuer === name) directory.roles.set(role, null);
}

/** Seals the issuers' secrets with the present cluster secret. */
export function resealIssuers({ issuers, keyring, random }: Directory): void {
  for (const [name, row] of issuers.entries()) {
    const sealed = keyring.resealed("issuer", name, row.sealed, random);
    if (sealed !== null) issuers.set(name, { ...row, sealed });
  }
}

export function setRole(directory: Directory, name: string, change: RoleChange): void {
  checkName("a role", name);
  const old = directory.roles.get(name);
  if (old === null) checkCount("roles", directory.roles.size + 1, ROLE_COUNT_MAX);
  const role = changed<Omit<RoleRow, "id">>(old ?? NEW_ROLE, change);
  const { issuer, policies, subjects, groups } = role;
  if (issuer === "" || policies.length === 0) throw usage("a role needs an issuer and a policy");
  const { url } = issuerNamed(directory, issuer);
  checkCount("policies for a role", policies.length, ATTACHED_COUNT_MAX);
  checkLines("the name of a policy", policies, 128);
  // Settings are applied at the start, before a script has created their policies.
  if (!role.isFromSettings) for (const policy of policies) directory.policyText(policy);
  const claims = role.claims ?? [];
  const bound = [...subjects, ...groups, ...claims];
  checkLines("a subject, a group or a condition", bound, CLAIM_BYTES_MAX);
  checkCount("subjects, groups and conditions for a role", bound.length, BOUND_COUNT_MAX);
  if (groups.some((each) => each.includes("*")))
    throw usage("a role names exact groups, without wildcards");
  if (!claims.every((each) => /^[^=\s]+=./.test(each)))
    throw usage("a condition is CLAIM=VALUE, such as repository_owner=our-org");
  if (bound.length > 0 === role.isForEveryone)
    throw usage(
      "a role is either for some subjects, groups or claims, or for everyone of its issuer",
    );
  // Such a role of the settings must not stop the node. It admits nobody.
  if (!role.isFromSettings && isPublicIssuer(url ?? "") && admitsStrangers(role))
    throw usage(
      `${url} signs tokens for anyone, so this role would admit strangers: ${NARROW_ROLE_ADVICE}`,
    );
  const id = old?.issuer === issuer ? old.id : directory.random(8).toHex();
  directory.roles.set(name, { ...role, id, claims: claims.length > 0 ? claims : null });
}

/** Removes revocations that have outlived every session. Returns the agreed time. */
function pruneRevocations({ revocations, agreedMs }: Directory): number {
  if (agreedMs === null)
    throw new EngineError("NOT_READY", "a revocation needs a time on which most nodes agree");
  const outlived = revocations
    .entries()
    .filter(([, { revokedMs }]) => revokedMs + REVOCATION_KEPT_MS < agreedMs);
  for (const [id] of outlived.slice(0, PRUNED_COUNT_MAX)) revocations.set(id, null);
  return agreedMs;
}

export type SessionKey = Readonly<Record<"accessKey" | "issuer" | "subject", string>> & {
  readonly expiresMs: number;
};

const hasRoomForSignOut = ({ revocations }: Directory): boolean =>
  revocations.size < REVOCATION_COUNT_MAX / 2;

/** The row is dated back, so that it is removed once the key has expired. */
const signOutRow = ({ expiresMs }: SessionKey, graceUntilMs: number | null) => ({
  revokedMs: Math.max(1, expiresMs - REVOCATION_KEPT_MS),
  graceUntilMs,
});

/**
 * Ends one temporary key of a subject. Sign-outs leave half of the revocations to the operator, and
 * beyond that end all of the subject's sessions, which takes one row for each subject.
 */
export function revokeSession(directory: Directory, key: SessionKey): void {
  const [{ revocations }, id] = [directory, signOutIdOf(key.accessKey)];
  if (key.expiresMs <= pruneRevocations(directory)) return;
  if (revocations.get(id) !== null || hasRoomForSignOut(directory))
    revocations.set(id, signOutRow(key, null));
  else revokeSubject(directory, key.issuer, key.subject);
}

/** Ends the key of a tab that has gone in `TAB_GRACE_MS`, which leaves a reloaded tab the time to take it back. */
export function leaveSession(directory: Directory, key: SessionKey): void {
  const [{ revocations }, id] = [directory, signOutIdOf(key.accessKey)];
  const agreedMs = pruneRevocations(directory);
  if (agreedMs < key.expiresMs && revocations.get(id) === null && hasRoomForSignOut(directory))
    revocations.set(id, signOutRow(key, agreedMs + TAB_GRACE_MS));
}

/** Undoes `leaveSession`, unless the key has ended by now. */
export function reclaimSession(directory: Directory, { accessKey }: SessionKey): void {
  const [{ revocations }, id] = [directory, signOutIdOf(accessKey)];
  const graceUntilMs = revocations.get(id)?.graceUntilMs ?? null;
  if (graceUntilMs !== null && pruneRevocations(directory) < graceUntilMs)
    revocations.set(id, null);
}

/** Ends the sessions of whoever has this subject or name, and refuses the tokens that they have got so far. */
export function revokeSubject(directory: Directory, issuer: string, subject: string): void {
  issuerNamed(directory, issuer);
  checkLines("a subject", [subject], CLAIM_BYTES_MAX);
  const [{ revocations }, agreedMs] = [directory, pruneRevocations(directory)];
  // A subject is compared as it is, and a name in lower case.
  for (const text of new Set([subject, subject.toLowerCase()])) {
    const id = revocationIdOf(issuer, text);
    const old = revocations.get(id);
    if (old === null) checkCount("revoked subjects", revocations.size + 1, REVOCATION_COUNT_MAX);
    revocations.set(id, {
      revokedMs: Math.max(agreedMs, (old?.revokedMs ?? 0) + 1),
      graceUntilMs: null,
    });
  }
}
