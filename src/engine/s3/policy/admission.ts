/**
 * Whom a role admits, and which roles would admit strangers (docs/reference/sign-in.md). A public
 * issuer signs for all of its users, and each of them can choose the audience.
 */
import type { RoleRow } from "../metadata/issuers.ts";
import { literalOf, wildcard } from "./patterns.ts";

export type RoleRules = Pick<RoleRow, "subjects" | "groups" | "claims" | "isForEveryone">;
/** What is known of a subject. `claims` gives the values of a claim. */
export type Applicant = {
  readonly subject: string;
  readonly groups: readonly string[];
  /** The claim that the groups come from, if it is not `groups`. */
  readonly groupsClaim?: string;
  claims(name: string): readonly string[];
};

/** The well-known issuers at which anyone can get an account, without their scheme. */
const PUBLIC_ISSUERS = `token.actions.githubusercontent.com gitlab.com accounts.google.com
  login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0 appleid.apple.com
  app.terraform.io agent.buildkite.com oidc.circleci.com api.pulumi.com/oidc oidc.vercel.com
  codeberg.org codeberg.org/api/actions huggingface.co oauth2.sigstore.dev/auth slack.com
  www.facebook.com www.linkedin.com/oauth id.twitch.tv/oauth2 cognito-identity.amazonaws.com`.split(
  /\s+/,
);
/** The claims in which those issuers name an account, so that a stranger cannot choose their values. */
const OWNER_CLAIM =
  /^(sub|email|hd|repository(_owner)?(_id)?|enterprise(_id)?|(namespace|project)_(id|path)|(terraform_)?organization_(id|name|slug)|owner(_id)?)$/;
/** The patterns whose wildcards stay within one account, such as `repo:OWNER/*` and `*@DOMAIN`. */
const OWNER_PATTERN =
  /^[^*]*$|^((repo|project_path):)?[^*:/]+\/|^(organization|repository_owner(_id)?):[^*:]+:|^\*@[^*]+$/;

const SHOWN_VALUE_COUNT_MAX = 5;
const SHOWN_VALUE_LENGTH_MAX = 100;

export const NARROW_ROLE_ADVICE =
  "name your own account, such as by --subject 'repo:OWNER/*' or --claim repository_owner=OWNER at GitHub, --claim namespace_path=GROUP at GitLab, or --claim hd=DOMAIN at Google";

/** An issuer's URL, also if that of its discovery document is given. */
export const issuerUrlOf = (url: string): string => url.replace(/\/\.well-known\/.*|\/$/s, "");

export const isPublicIssuer = (url: string): boolean =>
  PUBLIC_ISSUERS.includes(issuerUrlOf(url).replace(/^https?:\/\//, ""));

/** A role's conditions `NAME=PATTERN`, as the patterns of each claim. */
export function conditionsOf({ claims }: RoleRules): Map<string, string[]> {
  const conditions = new Map<string, string[]>();
  for (const each of claims ?? []) {
    const at = each.indexOf("=");
    conditions.getOrInsert(each.slice(0, at), []).push(each.slice(at + 1));
  }
  return conditions;
}

/** Whether a value fits one of the patterns, in which only `*` is a wildcard. */
export const fitsAny = (patterns: readonly string[], value: string): boolean =>
  patterns.some((each) => wildcard(each.replaceAll("?", literalOf))(value));

/** Whether a role would let in other users of a public issuer. */
export function admitsStrangers(role: RoleRules): boolean {
  const areOwn = (patterns: readonly string[]): boolean =>
    patterns.every((each) => OWNER_PATTERN.test(each));
  const isBound = role.subjects.length + role.groups.length > 0;
  if (isBound && areOwn(role.subjects)) return false;
  return ![...conditionsOf(role)].some(([name, all]) => OWNER_CLAIM.test(name) && areOwn(all));
}

function listText(values: readonly string[], separator: string): string {
  const shown = values
    .slice(0, SHOWN_VALUE_COUNT_MAX)
    .map((each) => JSON.stringify(each.slice(0, SHOWN_VALUE_LENGTH_MAX)));
  const more = values.length - shown.length;
  return [...shown, ...(more > 0 ? [`${more} more`] : [])].join(separator);
}

/** Says what a provider has sent, since that is often not what the operator expects. */
function mismatchText(claim: string, wanted: readonly string[], found: readonly string[]): string {
  const none = ["email", "phone_number"].includes(claim) ? "none that is verified" : "none";
  return `needs ${claim} ${listText(wanted, " or ")}, and the token has ${listText(found, ", ") || none}`;
}

/**
 * Describes the first condition of a role that a subject fails, or returns null. It must meet every
 * condition on a claim, and be among the role's subjects or groups if that has any.
 */
export function unmetConditionOf(role: RoleRules, applicant: Applicant): string | null {
  const { subject, groups, groupsClaim = "groups", claims } = applicant;
  const conditions = [...conditionsOf(role)];
  for (const [name, all] of conditions)
    if (!claims(name).some((value) => fitsAny(all, value)))
      return mismatchText(name, all, claims(name));
  if (role.subjects.length + role.groups.length === 0)
    return role.isForEveryone || conditions.length > 0 ? null : "names nobody";
  if (fitsAny(role.subjects, subject) || role.groups.some((group) => groups.includes(group)))
    return null;
  return [
    ...(role.subjects.length > 0 ? [mismatchText("sub", role.subjects, [subject])] : []),
    ...(role.groups.length > 0 ? [mismatchText(groupsClaim, role.groups, groups)] : []),
  ].join(", or it ");
}

export const admits = (role: RoleRules, applicant: Applicant): boolean =>
  unmetConditionOf(role, applicant) === null;
