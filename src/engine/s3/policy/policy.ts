/**
 * The language of bucket policies (docs/s3-access.md). A policy is understood completely or refused:
 * an element, action, operator or condition key that is not known here is never skipped.
 */
import { hasDuplicateKey, jsonErrorLine } from "../../base/json-text.ts";
import { S3Error } from "../protocol/errors.ts";
import {
  BUCKET_ACTIONS,
  isObjectAction,
  NO_WILDCARD_ACTIONS,
  OBJECT_ACTIONS,
  UNCHECKED_ACTIONS,
} from "./actions.ts";
import {
  CLAIM_NAMES,
  type Condition,
  isUserKey,
  malformedPolicy,
  parseCondition,
  unsupportedInPolicy,
} from "./conditions.ts";
import { isAccessKey } from "./keys.ts";
import { lengthAfterStar, literalOf, type Matcher, NO_MATCH, wildcard } from "./patterns.ts";
import type { PolicyUser, Statement } from "./statement.ts";

/** The limit on the text after a wildcard. It bounds one match, which a DeleteObjects repeats for 1,000 keys. */
const SEARCHED_LENGTH_MAX = 1_024;
const NO_RESOURCE = "Action does not apply to any resource(s) in statement";
/** The element and the condition keys whose values have the key of an object. */
const PATH_ELEMENTS = /^(Resource|s3:prefix|s3:x-amz-copy-source)$/i;
const STATEMENT_ELEMENTS = "Sid Effect Principal Action Resource NotResource Condition";

type BucketStatement = Statement & {
  /** Each entry of the statement's `Action`: its text, and the actions that it matches and that can take effect. */
  readonly entries: readonly { readonly text: string; readonly met: readonly string[] }[];
};
export type BucketPolicy = readonly BucketStatement[];

export function fieldsOf(what: string, value: unknown, known?: string): Record<string, unknown> {
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw malformedPolicy(`${what} must be a JSON object.`);
  const other = Object.keys(value).find((name) => known?.split(" ").includes(name) === false);
  if (other !== undefined) throw unsupportedInPolicy("element", other);
  return value as Record<string, unknown>;
}

/** A variable's value in a pattern, or null if there is no such variable. Wildcards in a claim stay text. */
function variableIn(name: string, user: PolicyUser, isInPath: boolean): string | null {
  if (name === "aws:username" || name === "aws:userid") return user.name;
  const claim = CLAIM_NAMES.find((each) => name === `jwt:${each}`);
  if (claim === undefined) return null;
  const value = user.claims[claim]?.[0] ?? "";
  // To match nothing instead would lift a Deny, and widen a NotResource.
  if (isInPath && claim !== "iss" && value.includes("/"))
    throw new S3Error(
      "AccessDenied",
      `A policy names a folder after the claim ${claim}, whose slash would lead into another folder. The variable aws:username has none.`,
    );
  return value.replace(/[*?]/g, literalOf) || NO_MATCH;
}

/** Reads a string or a list of strings, and fills in its escapes. With a `user`, it fills in the variables too. */
export function textsOf(what: string, value: unknown, user?: PolicyUser): string[] {
  const texts = [value].flat().map((each) => (typeof each === "boolean" ? String(each) : each));
  if (texts.length === 0 || !texts.every((text) => typeof text === "string"))
    throw malformedPolicy(`${what} must be a string or a list of strings.`);
  return texts.map((text) =>
    text.replace(/\$\{(?:([*?$])\}|([\w:]+)\})?/g, (_, escaped, variable = "") => {
      if (escaped !== undefined) return literalOf(escaped);
      const value =
        user === undefined ? null : variableIn(variable, user, PATH_ELEMENTS.test(what));
      if (value === null) throw unsupportedInPolicy("variable in", text);
      return value;
    }),
  );
}

export function principalsOf(value: unknown): string[] {
  if (value === "*") return ["*"];
  return textsOf("Principal.AWS", fieldsOf("Principal", value, "AWS")["AWS"]).map((text) => {
    const name = text.replace(/^arn:aws:iam::\w*:user\//, "");
    if (text !== "*" && !isAccessKey(name)) throw unsupportedInPolicy("principal", text);
    return name;
  });
}

/** The principals of a stored policy's Allow statements. It compiles no pattern, so it is cheap. */
export const allowedNamesIn = (text: string): string[] =>
  [JSON.parse(text).Statement]
    .flat()
    .flatMap(({ Effect, Principal }) => (Effect === "Allow" ? principalsOf(Principal) : []));

function actionsIn(text: string): string[] {
  const pattern = text.toLowerCase();
  const matches = wildcard(pattern);
  const nameOf = (action: string): string => `s3:${action.toLowerCase()}`;
  const named = [
    ...[...OBJECT_ACTIONS, ...BUCKET_ACTIONS].filter((action) => matches(nameOf(action))),
    ...NO_WILDCARD_ACTIONS.filter((action) => nameOf(action) === pattern),
  ];
  if (named.length === 0) throw unsupportedInPolicy("action", text);
  return named;
}

/** Pairs each attribute read with its object read. */
const ATTRIBUTE_READS = [
  ["GetObjectAttributes", "GetObject"],
  ["GetObjectVersionAttributes", "GetObjectVersion"],
] as const;

/** Compiles the patterns and conditions of one policy, and bounds their total cost. */
export class PatternCompiler {
  private searchedLength = 0;

  readonly pattern = (text: string): Matcher => {
    this.searchedLength += lengthAfterStar(text);
    if (this.searchedLength > SEARCHED_LENGTH_MAX)
      throw malformedPolicy(
        `At most ${SEARCHED_LENGTH_MAX} characters of all patterns may follow a *.`,
      );
    return wildcard(text);
  };

  conditions(value: unknown, user?: PolicyUser): Condition[] {
    return Object.entries(fieldsOf("Condition", value)).flatMap(([operator, tests]) => {
      const named = Object.entries(fieldsOf(operator, tests));
      if (named.length === 0) throw malformedPolicy("A condition names no key.");
      return named.map(([key, given]) => {
        const values = [given].flat();
        const isNumber = (each: unknown): boolean => typeof each === "number";
        const texts = textsOf(
          key,
          values.map((each) => (isNumber(each) ? String(each) : each)),
          user,
        );
        const condition = parseCondition(operator, key, texts, this.pattern);
        if (user === undefined && isUserKey(condition.key))
          throw unsupportedInPolicy("condition key", key);
        return condition;
      });
    });
  }
}

class Parser extends PatternCompiler {
  private readonly bucket: string;

  constructor(bucket: string) {
    super();
    this.bucket = bucket;
  }

  statement(value: unknown): BucketStatement {
    const fields = fieldsOf("A statement", value, STATEMENT_ELEMENTS);
    const { Effect, Principal, Action, Resource, NotResource, Condition = {} } = fields;
    if (Effect !== "Allow" && Effect !== "Deny")
      throw malformedPolicy("Effect must be Allow or Deny.");
    const isInverted = NotResource !== undefined;
    if (isInverted && Resource !== undefined)
      throw malformedPolicy("A statement has either Resource or NotResource.");
    const paths = textsOf("Resource", Resource ?? NotResource).map((text) => this.path(text));
    const patterns = paths.map(this.pattern);
    const hasObjects = isInverted || paths.some((path) => /[/*]/.test(path));
    const hasBucket = paths.some((path) => !path.includes("/")) !== isInverted;
    const applies = (action: string): boolean =>
      OBJECT_ACTIONS.includes(action) || isObjectAction(action) ? hasObjects : hasBucket;
    const isMet = (action: string): boolean =>
      applies(action) && !UNCHECKED_ACTIONS.includes(action);
    const named = textsOf("Action", Action).map((text) => ({ text, all: actionsIn(text) }));
    const actions = new Set(named.flatMap(({ all }) => all));
    if (![...actions].some(applies)) throw malformedPolicy(NO_RESOURCE);
    const principals = principalsOf(Principal);
    const conditions = this.conditions(Condition);
    // ListBuckets does not fetch the cluster's time, so it could not evaluate such a condition.
    if (actions.has("ListAllMyBuckets") && conditions.some(({ needsTime }) => needsTime))
      throw malformedPolicy("s3:ListAllMyBuckets cannot have a condition on time.");
    return {
      isAllow: Effect === "Allow",
      principals,
      actions,
      covers: (resource) => patterns.some((matches) => matches(resource)) !== isInverted,
      conditions,
      patterns: paths,
      source: value,
      entries: named.map(({ text, all }) => ({ text, met: all.filter(isMet) })),
    };
  }

  private path(resource: string): string {
    const path = resource === "*" ? "*" : (/^arn:aws:s3:::(.+)$/s.exec(resource)?.[1] ?? "");
    if (!wildcard(path.split("/")[0] ?? "")(this.bucket))
      throw malformedPolicy(
        `A resource must be arn:aws:s3:::${this.bucket}, or keys in that bucket.`,
      );
    return path;
  }
}

/** Parses the JSON of any policy, and passes each statement to `parse`. Throws MalformedPolicy. */
export function parseDocument<T>(text: string, parse: (statement: unknown) => T): T[] {
  let document: unknown;
  try {
    document = JSON.parse(text);
  } catch {
    throw malformedPolicy(`The policy is not valid JSON in line ${jsonErrorLine(text)}.`);
  }
  // MinIO spells the policy's `Id` element as `ID`.
  const { Version, Statement } = fieldsOf("The policy", document, "Version Id ID Statement");
  if (Version !== undefined && Version !== "2012-10-17" && Version !== "2008-10-17")
    throw malformedPolicy("Version must be 2012-10-17.");
  const statements = [Statement ?? []].flat().map(parse);
  if (hasDuplicateKey(text, document))
    throw malformedPolicy("An object of the policy has two members with the same name.");
  return statements;
}

/** Parses a bucket policy. Throws MalformedPolicy. */
export function parsePolicy(text: string, bucket: string): BucketPolicy {
  const parser = new Parser(bucket);
  const statements = parseDocument(text, (each) => parser.statement(each));
  if (statements.length === 0) throw malformedPolicy("The policy has no statement.");
  return statements;
}

/** Throws MalformedPolicy if an action would have no effect. Stored policies are exempt. */
export function rejectNoOpActions(policy: BucketPolicy): void {
  const isAllowed = (action: string): boolean =>
    policy.some(({ isAllow, actions }) => isAllow && actions.has(action));
  // Reading attributes needs only an Allow to read the object.
  const isIdleAllow = (action: string): boolean =>
    ATTRIBUTE_READS.some(([own]) => own === action) &&
    !ATTRIBUTE_READS.some(([, read]) => isAllowed(read));
  for (const { isAllow, entries } of policy)
    for (const { text, met } of entries) {
      const name = JSON.stringify(text.slice(0, 200));
      if (actionsIn(text).every((action) => UNCHECKED_ACTIONS.includes(action)))
        throw malformedPolicy(`The action ${name} has no effect in a bucket's policy.`);
      if (met.length === 0) throw malformedPolicy(`${NO_RESOURCE}: ${name}`);
      if (isAllow && met.every(isIdleAllow))
        throw malformedPolicy(`An Allow of ${name} has no effect without one of s3:GetObject.`);
    }
}

/** Whether the policy allows any action to everyone, from any address. */
export const isPublicPolicy = (policy: BucketPolicy): boolean =>
  policy.some(
    ({ isAllow, principals, conditions }) =>
      isAllow && principals.includes("*") && !conditions.some(({ isNarrow }) => isNarrow),
  );

/** Whether no Allow counts for a request without a key. `isRestricted` is the block `RestrictPublicBuckets`. */
export const shutsOutAnonymous = (policy: BucketPolicy, isRestricted: boolean): boolean =>
  isRestricted && isPublicPolicy(policy);
