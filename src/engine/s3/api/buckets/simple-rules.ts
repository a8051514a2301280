/**
 * The rules that the command line and the console make for a place or a site, in the JSON of the aws
 * CLI, and how they find such rules again.
 */
import { EngineError } from "../../../base/errors.ts";
import type { XmlElement } from "../body/xml.ts";
import { allowsAnyone, isOriginPattern, listOf, type Rule } from "./rule-words.ts";

/** The actions of a statement that does nothing but publish. mc's `download` has all three. */
const PUBLISHING_ACTIONS = ["s3:GetObject", "s3:ListBucket", "s3:GetBucketLocation"];

type Place = { readonly bucket: string; readonly prefix: string };

/** How the resources in a place begin. A policy writes the characters of wildcards as variables. */
const arnStartOf = ({ bucket, prefix }: Place): string =>
  `arn:aws:s3:::${bucket}/${prefix.replace(/[*?$]/g, "$${$&}")}`;

/** Adds the statement that lets anyone read a place, unless the policy has it. */
export function withPublicReading(statements: Rule[], place: Place): Rule[] {
  const Resource = `${arnStartOf(place)}*`;
  const added = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource };
  const hasIt = statements.some((each) => JSON.stringify(each) === JSON.stringify(added));
  return hasIt ? statements : [...statements, added];
}

/** Whether a statement does nothing but let anyone read or list, and nothing outside the place. */
export const onlyPublishes = (statement: Rule, place: Place): boolean =>
  allowsAnyone(statement) &&
  statement.Condition === undefined &&
  statement.NotResource === undefined &&
  listOf(statement.Action).every((action) => PUBLISHING_ACTIONS.includes(action)) &&
  listOf(statement.Resource).every(
    (arn) => place.prefix === "" || arn.startsWith(arnStartOf(place)),
  );

/** Whether a statement may allow anyone something in the place. */
export function mayOpen(statement: Rule, place: Place): boolean {
  const start = arnStartOf(place);
  const overlaps = (arn: string): boolean =>
    arn.startsWith(start) || start.startsWith(arn.replace(/[*?$].*/s, ""));
  return allowsAnyone(statement) && listOf(statement.Resource ?? "*").some(overlaps);
}

/** Whether the document of an ACL has a grant for everyone. */
export const isPublicAcl = (acl: XmlElement): boolean =>
  (acl.child("AccessControlList")?.all("Grant") ?? []).some((grant) =>
    grant.child("Grantee")?.text("URI")?.endsWith("/AllUsers"),
  );

/** The days after which objects, old versions and unfinished uploads are deleted. Null keeps them. */
export type ExpiryDays = Readonly<Record<"current" | "old" | "uploads", number | null>>;

/** Replaces the one lifecycle rule of a prefix, or removes it if `days` has none. `sha256` answers in hex. */
export function withExpiry(
  rules: Rule[],
  prefix: string,
  { current, old, uploads }: ExpiryDays,
  sha256: (text: string) => string,
): Rule[] {
  const rule = {
    ID: `cairn-expire-${sha256(prefix).slice(0, 12)}`,
    Status: "Enabled",
    Filter: { Prefix: prefix },
    ...(current !== null && { Expiration: { Days: current } }),
    ...(old !== null && { NoncurrentVersionExpiration: { NoncurrentDays: old } }),
    ...(uploads !== null && { AbortIncompleteMultipartUpload: { DaysAfterInitiation: uploads } }),
  };
  const others = rules.filter(({ ID }) => ID !== rule.ID);
  return (current ?? old ?? uploads) === null ? others : [...others, rule];
}

/** Throws if no browser's request can match a CORS rule's site. S3's API takes any, as other stores do. */
export function checkOrigin(site: string): void {
  if (isOriginPattern(site)) return;
  const meant = /^https?:\/\/[^*]+$/i.test(site) ? URL.parse(site)?.origin : undefined;
  throw new EngineError(
    "USAGE",
    `No browser names its site ${JSON.stringify(site)}. Write ${meant ?? "it like https://app.example"}, without a path or a final slash.`,
  );
}
