/**
 * The conditions of a bucket policy: their keys and operators, and what each operator makes of a key
 * that the request lacks or has several values for.
 */

import { addressRange } from "../../base/address-range.ts";
import { S3Error } from "../protocol/errors.ts";
import { type Matcher, plainTextOf } from "./patterns.ts";

/** As in S3, a policy that admits a wider range of addresses counts as public. */
const PRIVATE_PREFIX_LENGTH_MIN = { v4: 8, v6: 32 };

type Kind = "address" | "flag" | "text" | "number" | "date";

/** The claims of a token that a policy may name, as in MinIO. */
export const CLAIM_NAMES: readonly string[] =
  `sub iss aud jti upn name groups given_name family_name
  middle_name nickname preferred_username profile picture website email gender birthdate
  phone_number address scope client_id`.split(/\s+/);

/** The condition keys that only the policies of users have. `jwt:` is followed by a claim's name. */
const USER_KEYS = {
  "aws:username": "text",
  "aws:userid": "text",
  "aws:groups": "text",
  "jwt:": "text",
} as const;
export const isUserKey = (key: string): boolean => Object.hasOwn(USER_KEYS, key);

/** All condition keys, in lower case, with the kind of operator that each takes. A key that ends in a slash is followed by a tag name. */
const KEYS = {
  "aws:sourceip": "address",
  "aws:securetransport": "flag",
  "s3:prefix": "text",
  "s3:delimiter": "text",
  "s3:x-amz-acl": "text",
  "s3:x-amz-storage-class": "text",
  "s3:x-amz-server-side-encryption": "text",
  "s3:x-amz-server-side-encryption-customer-algorithm": "text",
  "s3:if-match": "text",
  "s3:if-none-match": "text",
  "s3:objectcreationoperation": "flag",
  "s3:x-amz-copy-source": "text",
  "s3:versionid": "text",
  "s3:tlsversion": "number",
  ...USER_KEYS,
  "aws:referer": "text",
  "aws:useragent": "text",
  "aws:currenttime": "date",
  "s3:max-keys": "number",
  "s3:authtype": "text",
  "s3:signatureversion": "text",
  "s3:signatureage": "number",
  "s3:existingobjecttag/": "text",
  "s3:requestobjecttag/": "text",
  "s3:requestobjecttagkeys": "text",
  "s3:object-lock-mode": "text",
  "s3:object-lock-legal-hold": "text",
  "s3:object-lock-retain-until-date": "date",
  "s3:object-lock-remaining-retention-days": "number",
} as const satisfies Record<string, Kind>;
export type ConditionKey = keyof typeof KEYS;

const TIMED_KEYS: readonly ConditionKey[] = [
  "aws:currenttime",
  "s3:signatureage",
  "s3:object-lock-remaining-retention-days",
];

export type Condition = {
  readonly key: ConditionKey;
  /** The tag or the claim that the condition key names, or empty. */
  readonly tag: string;
  /** Tests the request's values for the key, which are empty if it lacks the key. A date is in milliseconds. */
  holds(values: readonly string[]): boolean;
  /** Whether the condition admits only a narrow range of addresses. */
  readonly isNarrow: boolean;
  readonly needsTime: boolean;
  /** The values that it compares with. */
  readonly texts: readonly string[];
};

export const malformedPolicy = (detail: string): S3Error => new S3Error("MalformedPolicy", detail);
export const unsupportedInPolicy = (what: string, name: string): S3Error =>
  malformedPolicy(`The ${what} ${JSON.stringify(name.slice(0, 200))} is not supported.`);

function flagOf(text: string): string {
  if (!/^(true|false)$/i.test(text)) throw malformedPolicy(`${text} is neither true nor false.`);
  return text.toLowerCase();
}

function numberOf(text: string): number {
  if (!/^-?\d{1,15}(\.\d+)?$/.test(text)) throw malformedPolicy(`${text} is not a number.`);
  return Number(text);
}

function dateOf(text: string): number {
  if (/^\d{5,12}$/.test(text)) return Number(text) * 1_000;
  const [, day] =
    /^(\d{4}-\d\d-\d\d)(T\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d))?$/.exec(text) ?? [];
  // `Date.parse` accepts 30 February as a day in March.
  if (
    day === undefined ||
    Number.isNaN(Date.parse(text)) ||
    !new Date(day).toJSON().startsWith(day)
  )
    throw malformedPolicy(`${text} is not a date with a time zone, such as 2030-01-31T00:00:00Z.`);
  return Date.parse(text);
}

const COMPARISONS = new Map<string, (value: number, bound: number) => boolean>([
  ["Equals", (value, bound) => value === bound],
  ["LessThan", (value, bound) => value < bound],
  ["LessThanEquals", (value, bound) => value <= bound],
  ["GreaterThan", (value, bound) => value > bound],
  ["GreaterThanEquals", (value, bound) => value >= bound],
]);

/** Makes the matcher of a text with wildcards. */
type Compile = (pattern: string) => Matcher;

/** Compiles one value of a condition. Returns null if the operator is not for this kind of key. */
function matcherOf(kind: Kind, operator: string, text: string, compile: Compile): Matcher | null {
  if (kind === "number" || kind === "date") {
    const family = kind === "number" ? "Numeric" : "Date";
    const compare = COMPARISONS.get(operator.slice(family.length));
    if (compare === undefined || !operator.startsWith(family)) return null;
    const bound = kind === "number" ? numberOf(text) : dateOf(text);
    return (value) => compare(Number(value), bound);
  }
  const plain = plainTextOf(text);
  switch (`${kind} ${operator}`) {
    case "text StringEquals":
      return (value) => value === plain;
    case "text StringEqualsIgnoreCase":
      return (value) => value.toLowerCase() === plain.toLowerCase();
    case "text StringLike":
      return compile(text);
    case "flag Bool":
      return compile(flagOf(text));
    case "address IpAddress": {
      const range = addressRange(text);
      if (range === null) throw malformedPolicy(`${text} is not an IP address or a CIDR range.`);
      return range.includes;
    }
    default:
      return null;
  }
}

const isNarrowRange = (text: string): boolean =>
  (addressRange(text)?.prefixLength ?? 0) >=
  PRIVATE_PREFIX_LENGTH_MIN[text.includes(":") ? "v6" : "v4"];

/** Parses one condition of a policy. Throws MalformedPolicy. */
export function parseCondition(
  operator: string,
  name: string,
  texts: readonly string[],
  compile: Compile,
): Condition {
  const tag = name.replace(/^jwt:|^[^/]*\/?/, "");
  const key = name.slice(0, name.length - tag.length).toLowerCase() as ConditionKey;
  const isTagMissing = key === "jwt:" ? !CLAIM_NAMES.includes(tag) : key.endsWith("/") && !tag;
  if (!Object.hasOwn(KEYS, key) || isTagMissing || tag.includes("${"))
    throw unsupportedInPolicy("condition key", name);
  const [, set, base = "", ifExists] =
    /^(?:(ForAnyValue|ForAllValues):)?(.*?)(IfExists)?$/s.exec(operator) ?? [];
  const about = {
    key,
    tag,
    isNarrow: base === "IpAddress" && texts.every(isNarrowRange),
    needsTime: TIMED_KEYS.includes(key),
    texts,
  };
  if (operator === "Null") {
    const flags = texts.map(flagOf);
    return { ...about, holds: (values) => flags.includes(String(values.length === 0)) };
  }
  const positive = base.replace(/^(String)Not|^(Numeric|Date)Not(?=Equals)|^Not(?=Ip)/, "$1$2");
  const isNegated = positive !== base;
  // MinIO negates the whole set where AWS negates each value, so either reading would let someone in.
  if (isNegated && set !== undefined && key === "jwt:")
    throw malformedPolicy(`${operator} is ambiguous for ${name}. Use ${base} without ${set}.`);
  // A copy source is compared without its optional leading slash.
  const plain = key === "s3:x-amz-copy-source" ? texts.map((it) => it.replace(/^\//, "")) : texts;
  const matchers = plain.map((text) => matcherOf(KEYS[key], positive, text, compile));
  if (matchers.includes(null)) throw unsupportedInPolicy(`operator for ${name},`, operator);
  const fits = (value: string): boolean =>
    matchers.some((matches) => matches?.(value)) !== isNegated;
  // If the request lacks the key, ForAllValues holds and ForAnyValue fails. A negated operator is a
  // ForAllValues.
  const isForAll = set === undefined ? isNegated : set === "ForAllValues";
  return {
    ...about,
    holds: (values) =>
      (values.length === 0 && ifExists !== undefined) ||
      (isForAll ? values.every(fits) : values.some(fits)),
  };
}
