/**
 * Says in words what a bucket's lifecycle rules, policy statements and CORS rules do. They are in the
 * JSON of the aws CLI, as a user has written it, and the node checks them only when they are saved.
 */
import { pluralized } from "../../base/text.ts";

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

const listOf = (value: Rule): Rule[] => [value ?? []].flat();
const joined = (texts: readonly string[]): string => new Intl.ListFormat("en").format(texts);
const given = (...texts: unknown[]): string[] =>
  texts.filter((text): text is string => typeof text === "string" && text !== "");
const days = (count: Rule): string => pluralized(Number(count), "day");

export function describeLifecycleRule(rule: Rule): RuleDescription {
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
  return { text: `${verb} ${joined(effects) || "nothing"}, ${scope}.`, isRisky };
}

export function describeStatement(rule: Rule): RuleDescription {
  const keys = listOf(rule.Principal?.AWS ?? rule.Principal);
  const [isAllow, isForAll] = [rule.Effect === "Allow", keys.includes("*")];
  const everyone = isAllow ? "Public: anyone, without a key, may" : "Nobody may";
  const who = isForAll ? everyone : `${joined(keys)} ${isAllow ? "may" : "may not"}`;
  const actions = listOf(rule.Action).map((action) => ACTIONS[action] ?? `use ${action}`);
  const places = listOf(rule.Resource ?? rule.NotResource).map((arn) =>
    arn.replace("arn:aws:s3:::", ""),
  );
  const where = `${rule.NotResource ? "everywhere except in" : "in"} ${joined(places)}`;
  const condition = rule.Condition ? `, if ${JSON.stringify(rule.Condition)}` : "";
  return { text: `${who} ${joined(actions)} ${where}${condition}.`, isRisky: isAllow && isForAll };
}

export function describeCorsRule(rule: Rule): RuleDescription {
  const origins = listOf(rule.AllowedOrigins).map((each) => (each === "*" ? "any site" : each));
  const methods = joined(listOf(rule.AllowedMethods));
  return { text: `Pages of ${joined(origins)} may send ${methods} requests.`, isRisky: false };
}
