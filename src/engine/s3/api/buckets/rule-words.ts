/**
 * Says in words what a bucket's lifecycle rules, policy statements and CORS rules do. They are in the
 * JSON of the aws CLI, as a user has written it, and the node checks them only when they are saved.
 */
import { pluralized } from "../../../base/text.ts";

// biome-ignore lint/suspicious/noExplicitAny: the caller reports whatever a wrong shape throws
export type Rule = any;
export type RuleDescription = { readonly text: string; readonly isRisky: boolean };

const ACTIONS: Readonly<Record<string, string>> = {
  "*": "do everything",
  "s3:*": "do everything",
  "s3:GetObject": "read objects",
  "s3:GetObjectVersion": "read old versions",
  "s3:PutObject": "write objects",
  "s3:DeleteObject": "delete objects",
  "s3:ListBucket": "list the names of objects",
};

export const listOf = (value: Rule): Rule[] => [value ?? []].flat();
const joined = (texts: readonly string[]): string => new Intl.ListFormat("en").format(texts);
const given = (...texts: unknown[]): string[] =>
  texts.filter((text): text is string => typeof text === "string" && text !== "");
const days = (count: Rule): string => pluralized(Number(count), "day");

/** What becomes of an expired object, by the bucket's versioning. */
const EXPIRED: Readonly<Record<string, string>> = {
  Enabled: " Expired objects stay as old versions.",
  Suspended: " Expired objects stay as old versions if they were stored while versioning was on.",
};

export function describeLifecycleRule(rule: Rule, versioning: string): RuleDescription {
  const filter = rule.Filter?.And ?? rule.Filter ?? rule;
  const { Expiration: current, NoncurrentVersionExpiration: old } = rule;
  const abortDays = rule.AbortIncompleteMultipartUpload?.DaysAfterInitiation;
  const limits = given(
    filter.Prefix && `names that begin with "${filter.Prefix}"`,
    ...listOf(filter.Tags ?? filter.Tag).map(({ Key, Value }) => `the tag ${Key}=${Value}`),
    filter.ObjectSizeGreaterThan && `more than ${filter.ObjectSizeGreaterThan} bytes`,
    filter.ObjectSizeLessThan && `less than ${filter.ObjectSizeLessThan} bytes`,
  );
  const when = old?.NoncurrentDays ? ` ${days(old.NoncurrentDays)} after they were replaced` : "";
  const kept = old?.NewerNoncurrentVersions
    ? ` (except the newest ${old.NewerNoncurrentVersions})`
    : "";
  const effects = given(
    current?.Days && `objects ${days(current.Days)} after they were stored`,
    current?.Date && `all objects from ${String(current.Date).slice(0, 10)} on`,
    current?.ExpiredObjectDeleteMarker && "delete markers that hide nothing",
    (when || kept) && `old versions${when}${kept}`,
    abortDays && `unfinished uploads after ${days(abortDays)}`,
  );
  const scope =
    limits.length === 0 ? "in the whole bucket" : `among objects with ${joined(limits)}`;
  const isRisky = rule.Status !== "Disabled";
  const verb = isRisky ? "Deletes" : "Is disabled, and would delete";
  const after = isRisky && (current?.Days || current?.Date) ? (EXPIRED[versioning] ?? "") : "";
  return { text: `${verb} ${joined(effects) || "nothing"}, ${scope}.${after}`, isRisky };
}

const principalsIn = ({ Principal }: Rule): Rule[] => listOf(Principal?.AWS ?? Principal);

export const allowsAnyone = (rule: Rule): boolean =>
  rule.Effect === "Allow" && principalsIn(rule).includes("*");

/** Describes one of a policy's statements. `isShutOut` is what `shutsOutAnonymous` says of the policy. */
export function describeStatement(rule: Rule, all: Rule[], isShutOut: boolean): RuleDescription {
  const keys = principalsIn(rule);
  const [isAllow, isForAll] = [rule.Effect === "Allow", keys.includes("*")];
  const anyone = isShutOut
    ? "Has no effect without a key, since public access is blocked. Any key may"
    : "Public: anyone, without a key, may";
  const everyone = isAllow ? anyone : "Nobody may";
  const who = isForAll ? everyone : `${joined(keys)} ${isAllow ? "may" : "may not"}`;
  const actions = listOf(rule.Action).map((action) => ACTIONS[action] ?? `use ${action}`);
  const places = listOf(rule.Resource ?? rule.NotResource).map((arn) =>
    arn.replace("arn:aws:s3:::", ""),
  );
  const where = `${rule.NotResource ? "everywhere except in" : "in"} ${joined(places)}`;
  const condition = rule.Condition ? `, if ${JSON.stringify(rule.Condition)}` : "";
  const hasDeny = isAllow && all.some(({ Effect }) => Effect === "Deny");
  const text = `${who} ${joined(actions)} ${where}${condition}${hasDeny ? ", unless another statement denies it" : ""}.`;
  return { text, isRisky: isAllow && isForAll && !isShutOut };
}

/** Whether a browser's `Origin` can match: it has a scheme and a host in lower case, and no path. */
export function isOriginPattern(site: string): boolean {
  if (site.includes("*")) return /^([^/\sA-Z]*:\/\/)?[^/\sA-Z]*$/.test(site);
  if (/^https?:/.test(site)) return URL.parse(site)?.origin === site;
  return /^(null|[a-z][a-z\d+.-]*:\/\/[^/\s]+)$/.test(site);
}

export function describeCorsRule(rule: Rule): RuleDescription {
  const all = listOf(rule.AllowedOrigins);
  const sites = all.filter(isOriginPattern).map((each) => (each === "*" ? "any site" : each));
  const idle = all.filter((each) => !isOriginPattern(each)).map((each) => `"${each}"`);
  const methods = joined(listOf(rule.AllowedMethods));
  const sentences = given(
    sites.length > 0 && `Pages of ${joined(sites)} may send ${methods} requests.`,
    idle.length > 0 && `Has no effect for ${joined(idle)}, since no browser names its site so.`,
  );
  return { text: sentences.join(" "), isRisky: false };
}
