/**
 * What a provider's subject may do (docs/design/identities.md): which rights a verified token gives, and
 * which of them its session still has. Nobody has any rights by default.
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { sha256 } from "../../base/sha256.ts";
import { identityKeys, policyRow } from "../metadata/identities.ts";
import {
  authorOf,
  CLAIM_BYTES_MAX,
  type IssuerRow,
  issuerKeys,
  type RoleRow,
  revocationIdOf,
  revocationRow,
  roleRow,
} from "../metadata/issuers.ts";
import type { S3Rows } from "../metadata/rows.ts";
import { ATTACHED_COUNT_MAX } from "../metadata/schema.ts";
import { S3Error } from "../protocol/errors.ts";
import {
  type Applicant,
  admits,
  admitsStrangers,
  conditionsOf,
  fitsAny,
  isPublicIssuer,
  issuerUrlOf,
  NARROW_ROLE_ADVICE,
  unmetConditionOf,
} from "./admission.ts";
import { CLAIM_NAMES } from "./conditions.ts";
import type { Keyring } from "./keys.ts";
import { BUILT_IN_POLICIES } from "./named-policy.ts";
import type { Claims } from "./statement.ts";

/** Claims of up to this length all travel in the session. Of longer ones, only those that a policy names. */
const ALL_CLAIMS_LENGTH_MAX = 1_024;
const CLAIM_VALUES_MAX = 1_000;
/** How far a provider's clock may be ahead of the cluster's. */
export const AHEAD_SECONDS_MAX = 30;
const SHOWN_ROLE_COUNT_MAX = 5;

/** The claims by which people know a subject, the best one first. */
export const NAME_CLAIMS = ["preferred_username", "email", "name"];

export type IssuerSecrets = {
  /** The secret from which the secrets of the issuer's sessions derive. */
  readonly secretKey: string;
  readonly clientSecret: string | null;
  /** The token that the provider wants before it shows its keys. */
  readonly bearerToken: string | null;
};
export type Issuer = IssuerRow & IssuerSecrets & { readonly name: string };

/** The claims of a token whose signature, issuer, audience and times were checked. */
export type VerifiedClaims = Readonly<Record<string, unknown>> & {
  readonly iss: string;
  readonly sub: string;
  readonly exp: number;
  readonly iat?: number;
};

/** What a session remembers of the token that it was issued for. */
export type WebIdentity = {
  readonly issuer: string;
  /** Distinguishes the issuer from one of the same name that trusted other tokens. */
  readonly issuerId: string;
  readonly subject: string;
  /** The value of `aws:username`. */
  readonly username: string;
  /** The policies that the token's claim named. */
  readonly policies: readonly string[];
  /** Its roles, each with the token's groups that the role named, and the values that met its conditions. */
  readonly roles: readonly {
    readonly name: string;
    readonly id: string;
    readonly groups: readonly string[];
    readonly met?: readonly (readonly [claim: string, value: string])[];
  }[];
  readonly claims: Claims;
  /** The names of the claims that were too long to keep. */
  readonly omitted: readonly string[];
  /** When the subject had last been revoked, or 0. */
  readonly revokedMs: number;
  /** The values of the token's `NAME_CLAIMS`, and when one of them had last been revoked. A session of 0.9.0 lacks them. */
  readonly names?: readonly string[];
  readonly namesRevokedMs?: number;
};

/** Adds an issuer's secrets to its row. Returns null if the cluster secret that sealed them is lost. */
export function openIssuer(keyring: Keyring, name: string, row: IssuerRow): Issuer | null {
  const plain = keyring.open("issuer", name, row.sealed);
  return plain && { ...row, name, ...JSON.parse(fromUtf8(plain)) };
}

export const issuerIdOf = ({ secretKey }: IssuerSecrets): string =>
  sha256(utf8(secretKey)).toHex().slice(0, 12);

export const policyTextNamed = (rows: S3Rows, name: string): string | undefined =>
  rows.get(identityKeys.policy(name), policyRow)?.text ?? BUILT_IN_POLICIES.get(name);

const revokedMsOf = (rows: S3Rows, issuer: string, subject: string): number =>
  rows.get(issuerKeys.revocation(revocationIdOf(issuer, subject)), revocationRow)?.revokedMs ?? 0;

/** The names in a token by which its subject can be revoked. An address counts even if it is not verified. */
export const namesIn = (claims: Readonly<Record<string, unknown>>): string[] =>
  NAME_CLAIMS.flatMap((claim) => claims[claim]).filter(
    (name): name is string =>
      typeof name === "string" && name.isWellFormed() && name.length <= CLAIM_BYTES_MAX,
  );

/** When a session's subject was last revoked by a name, by its author's name in records, or by its folder's name. */
function namesRevokedMsOf(
  rows: S3Rows,
  { issuer, subject, username }: Pick<WebIdentity, "issuer" | "subject" | "username">,
  names: readonly string[],
): number {
  const all = [...names, authorOf(issuer, subject), username];
  return Math.max(...all.map((name) => revokedMsOf(rows, issuer, name.toLowerCase())));
}

const namesClaim = (texts: readonly string[], name: string): boolean =>
  texts.some((text) => new RegExp(`(jwt|aws):${name}\\b`, "i").test(text));

/** Looks up a claim. A name with dots also leads into objects, as `realm_access.roles` does. */
function claimIn(claims: unknown, name: string): unknown {
  if (typeof claims !== "object" || claims === null) return undefined;
  const entries = Object.entries(claims);
  const [key, value] = entries.find(([each]) => each === name) ??
    entries.find(([each]) => name.startsWith(`${each}.`)) ?? [name];
  return key === name ? value : claimIn(value, name.slice(key.length + 1));
}

/** The values of a claim that may be a list, as text. */
function valuesOf(token: VerifiedClaims, name: string): string[] {
  const values = [claimIn(token, name) ?? []].flat();
  if (values.length > CLAIM_VALUES_MAX)
    throw new S3Error("InvalidIdentityToken", `A claim has over ${CLAIM_VALUES_MAX} values.`);
  return values.flatMap((each) => (typeof each === "object" ? [] : String(each).toWellFormed()));
}

/**
 * Leaves out an email address or a phone number unless the provider says that it is verified. Microsoft
 * Entra ID has no `email_verified`, and says so in the optional claim `xms_edov`.
 */
export function withoutUnverified<T extends Readonly<Record<string, unknown>>>(token: T): T {
  const marks = new Map([
    ["email", token["email_verified"] ?? token["xms_edov"]],
    ["phone_number", token["phone_number_verified"]],
  ]);
  const counts = (name: string): boolean => !marks.has(name) || String(marks.get(name)) === "true";
  return Object.fromEntries(Object.entries(token).filter(([name]) => counts(name))) as T;
}

/** A subject's `aws:username`. Unless it needs a name space, that is MinIO's name, so its folders stay its own. */
function usernameOf({ nameSpace }: Issuer, { sub, iss }: VerifiedClaims): string {
  // No other provider has the address that this one calls itself by, unless each Kubernetes has it.
  const isUnique = nameSpace === issuerUrlOf(iss) && !/\.svc\b/.test(iss);
  const name =
    nameSpace === null || isUnique ? `openid:${sub}:${iss}` : JSON.stringify([nameSpace, sub, iss]);
  return sha256(utf8(name)).toBase64({ alphabet: "base64url", omitPadding: true });
}

/** As in MinIO, a claim may list policies with commas, and names that are no policy are passed over. */
function policiesNamedBy(rows: S3Rows, token: VerifiedClaims, claim: string): string[] {
  const listed = valuesOf(token, claim).flatMap((each) => each.split(","));
  const names = [...new Set(listed.map((name) => name.trim()))];
  const found = names.filter((name) => name.length <= 128 && policyTextNamed(rows, name));
  if (found.length <= ATTACHED_COUNT_MAX) return found;
  throw new S3Error("InvalidIdentityToken", `The token names over ${ATTACHED_COUNT_MAX} policies.`);
}

/** A refusal that tells the client nothing of the roles and their conditions. Only the node's log has `reason`. */
export class NotAdmitted extends S3Error {
  readonly reason: string;

  constructor(subject: string, reason: string) {
    super(
      "AccessDenied",
      `The subject ${JSON.stringify(subject)} is not admitted. The node's log tells the operator why.`,
    );
    this.reason = reason;
  }
}

/** Says why each of the first roles gives a token nothing. */
function faultsOfRoles(roles: WantedRights["roles"], applicant: Applicant): string[] {
  const shown = roles.slice(0, SHOWN_ROLE_COUNT_MAX).map(([name, role]) => {
    const unmet = unmetConditionOf(role, applicant);
    if (unmet !== null) return `the role ${name} ${unmet}`;
    if (role.policies.length === 0) return `the role ${name} has no policy`;
    return `the role ${name} would admit strangers, for whom its issuer signs too: ${NARROW_ROLE_ADVICE}`;
  });
  const more = roles.length - shown.length;
  return more > 0 ? [...shown, `${more} more roles give it nothing`] : shown;
}

function faultOfClaim(token: VerifiedClaims, claim: string): string {
  const name = JSON.stringify(claim);
  if (isPublicIssuer(token.iss)) return `the claim ${name} gives nothing at a public issuer`;
  return claimIn(token, claim) === undefined
    ? `the token has no claim ${name}, which should name its policies`
    : `the token has no existing policy in its claim ${name}`;
}

/** The rights that a sign-in asks for: those of the issuer's claim, and of these roles if they admit it. */
export type WantedRights = {
  readonly usesClaim: boolean;
  readonly roles: readonly (readonly [name: string, role: RoleRow])[];
  readonly inlinePolicy: string | null;
  /** The names by which the subject can be revoked. */
  readonly names: readonly string[];
};

/** Decides what a verified token gets. Throws AccessDenied if that is nothing. */
export function admit(
  rows: S3Rows,
  from: Issuer,
  token: VerifiedClaims,
  wanted: WantedRights,
): WebIdentity {
  const { name: issuer, policyClaim } = from;
  const refuse = (why: string): never => {
    throw new S3Error("AccessDenied", `The subject ${JSON.stringify(token.sub)} ${why}.`);
  };
  const { sub: subject, iat = 0 } = token;
  const revokedMs = revokedMsOf(rows, issuer, subject);
  const username = usernameOf(from, token);
  const namesRevokedMs = namesRevokedMsOf(rows, { issuer, subject, username }, wanted.names);
  const lastMs = Math.max(revokedMs, namesRevokedMs);
  // A provider whose clock is ahead dates an earlier token after the revocation.
  if (lastMs > 0 && (iat - AHEAD_SECONDS_MAX) * 1_000 <= lastMs)
    refuse(`was revoked, and needs a token from over ${AHEAD_SECONDS_MAX} s after that`);
  const groupsClaim = from.groupsClaim ?? "groups";
  const claimed = (name: string): string[] =>
    valuesOf(token, name === "groups" ? groupsClaim : name);
  const groups = claimed("groups");
  const isPublic = isPublicIssuer(token.iss);
  const applicant = { subject, groups, groupsClaim, claims: claimed };
  const fitting = wanted.roles.filter(([, role]) => admits(role, applicant));
  const roles = fitting.filter(([, role]) => !(isPublic && admitsStrangers(role)));
  const claim = wanted.usesClaim && !isPublic ? policyClaim : null;
  const policies = claim === null ? [] : policiesNamedBy(rows, token, claim);
  const names = [...policies, ...roles.flatMap(([, role]) => role.policies)];
  if (names.length === 0) {
    const faults = faultsOfRoles(wanted.roles, applicant);
    if (wanted.usesClaim && wanted.roles.length === 0) faults.push("no existing role is named");
    if (wanted.usesClaim && policyClaim !== null) faults.push(faultOfClaim(token, policyClaim));
    throw new NotAdmitted(subject, faults.join("; "));
  }
  const texts = names.map(
    (name) => policyTextNamed(rows, name) ?? refuse(`has a role with the missing policy ${name}`),
  );
  texts.push(wanted.inlinePolicy ?? "");
  const all = CLAIM_NAMES.filter(
    (name) => name === "groups" || typeof token[name] === "string",
  ).map((name) => [name, claimed(name)] as const);
  const areShort = JSON.stringify(all).length <= ALL_CLAIMS_LENGTH_MAX;
  const omitted = all.flatMap(([name]) => (areShort || namesClaim(texts, name) ? [] : name));
  return {
    issuer,
    issuerId: issuerIdOf(from),
    subject,
    policies,
    omitted,
    revokedMs,
    username,
    names: wanted.names,
    namesRevokedMs,
    roles: roles.map(([name, role]) => ({
      name,
      id: role.id,
      groups: role.groups.filter((group) => groups.includes(group)),
      met: [...conditionsOf(role)].map(
        ([each, patterns]) =>
          [each, claimed(each).find((value) => fitsAny(patterns, value)) ?? ""] as const,
      ),
    })),
    claims: Object.fromEntries(all.filter(([name]) => !omitted.includes(name))),
  };
}

/**
 * The policies that a session has now, by name, or null if it has ended. It ends with any part of its
 * rights, since that part may have had a Deny. It also ends once a policy names a claim that it lacks.
 */
export function presentPoliciesOf(rows: S3Rows, web: WebIdentity): Map<string, string> | null {
  const revokedMs = revokedMsOf(rows, web.issuer, web.subject);
  if (revokedMs !== 0 && revokedMs !== web.revokedMs) return null;
  if (namesRevokedMsOf(rows, web, web.names ?? namesIn(web.claims)) > (web.namesRevokedMs ?? 0))
    return null;
  const names = [...web.policies];
  const isPublic = isPublicIssuer(web.claims["iss"]?.[0] ?? "");
  if (isPublic && names.length > 0) return null;
  for (const { name, id, groups, met = [] } of web.roles) {
    const role = rows.get(issuerKeys.role(name), roleRow);
    const claims = (claim: string): string[] =>
      met.flatMap(([each, value]) => (each === claim ? value : []));
    if (role?.id !== id || !admits(role, { subject: web.subject, groups, claims })) return null;
    if (isPublic && admitsStrangers(role)) return null;
    names.push(...role.policies);
  }
  const found = new Map(names.map((name) => [name, policyTextNamed(rows, name) ?? ""]));
  const texts = [...found.values()];
  return texts.includes("") || web.omitted.some((name) => namesClaim(texts, name)) ? null : found;
}
