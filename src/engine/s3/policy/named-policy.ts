/**
 * The language of the policies that users and groups have, and of inline policies
 * (docs/reference/identities.md). They are written for MinIO, so its rules for actions and resources
 * apply. They are translated here into statements for the one evaluator.
 */

import { utf8 } from "../../base/bytes.ts";
import { ACCOUNT_ACTIONS, REQUIRED_RIGHT, versionedAction } from "./actions.ts";
import { CLAIM_NAMES, malformedPolicy, unsupportedInPolicy } from "./conditions.ts";
import { type Matcher, wildcard } from "./patterns.ts";
import { fieldsOf, PatternCompiler, parseDocument, principalsOf, textsOf } from "./policy.ts";
import type { Claims, Policy, PolicyUser, Statement } from "./statement.ts";

const ELEMENTS = "Sid Effect Principal Action NotAction Resource NotResource Condition";

const wordsOf = (prefix: string, words: string): string[] =>
  words.split(/\s+/).map((word) => `${prefix}:${word}`);

/** MinIO's actions for operations that Cairn lacks. Nobody can do these, so a policy may name them. */
const ABSENT_ACTIONS = [
  ...wordsOf(
    "s3",
    `GetObjectVersionForReplication PutObjectFanOut PutReplicationConfiguration ReplicateDelete
    ReplicateObject ReplicateTags ResetBucketReplicationState RestoreObject`,
  ),
  ...wordsOf(
    "admin",
    `BandwidthMonitor CancelBatchJob ConfigUpdate ConsoleLog DataUsageInfo Decommission
    DescribeBatchJob ExportBucketMetadata ExportIAM ForceUnlock GetBucketTarget Heal
    ImportBucketMetadata ImportIAM InspectData KMSCreateKey KMSKeyStatus ListBatchJobs
    ListTemporaryAccounts ListTier OBDInfo Profiling Prometheus Rebalance ReplicationDiff
    ServerTrace ServerUpdate ServiceFreeze ServiceRestart ServiceStop SetBucketTarget SetTier
    SiteReplicationAdd SiteReplicationDisable SiteReplicationInfo SiteReplicationOperation
    SiteReplicationRemove SiteReplicationResync StartBatchJob StorageInfo TopLocksInfo`,
  ),
  ...wordsOf(
    "kms",
    `API AssignPolicy AuditLog CreateKey DeleteIdentity DeleteKey DeletePolicy DescribeIdentity
    DescribePolicy DescribeSelfIdentity ErrorLog GetPolicy ImportKey KeyStatus ListIdentities
    ListKeys ListPolicies Metrics SetPolicy Status Version`,
  ),
];

/**
 * The actions that decide who else may use the data. MinIO has only a bucket's policy for that, so
 * they go with the action on that policy, unless they are written out.
 */
const GOVERNED_BY: Readonly<Record<string, readonly string[]>> = {
  PutBucketPolicy: [
    "PutObjectAcl",
    "PutBucketAcl",
    "PutBucketPublicAccessBlock",
    "PutBucketOwnershipControls",
    "PutBucketAudit",
  ],
  GetBucketPolicy: [
    "GetObjectAcl",
    "GetBucketAcl",
    "GetBucketPublicAccessBlock",
    "GetBucketOwnershipControls",
  ],
};
const GOVERNED = Object.values(GOVERNED_BY).flat();

const PLAIN_ACTIONS = [...Object.keys(REQUIRED_RIGHT), "ForceDeleteBucket", "DeleteBucketCors"];
const S3_ACTIONS = [...new Set([...PLAIN_ACTIONS, ...PLAIN_ACTIONS.map(versionedAction)])];
/** Each action in lower case, with the name by which the evaluator knows it. */
const KNOWN = [
  ...S3_ACTIONS.map((name) => [`s3:${name.toLowerCase()}`, name] as const),
  ...[...ACCOUNT_ACTIONS, ...ABSENT_ACTIONS].map((name) => [name.toLowerCase(), name] as const),
];
const isOfS3 = (action: string): boolean => !/^(admin|kms|sts):/.test(action);

function actionsIn(text: string, isAllow: boolean): string[] {
  const pattern = text.toLowerCase();
  const matches = wildcard(pattern);
  const found = KNOWN.filter(([spelled]) => matches(spelled));
  if (found.length === 0) throw unsupportedInPolicy("action", text);
  // An Allow by a wildcard does not open the data to others, and gives no right to administer.
  const isMeant = ([spelled, name]: (typeof KNOWN)[number]): boolean =>
    GOVERNED.includes(name) ? spelled === pattern : isOfS3(name) || !isOfS3(pattern);
  return (isAllow ? found.filter(isMeant) : found).map(([, name]) => name);
}

/** The actions that a `NotAction` covers. */
function otherActions(texts: readonly string[], isAllow: boolean): string[] {
  const listed = texts.flatMap((text) => actionsIn(text, false));
  const implied = withImplied(listed, true);
  // MinIO looks for a Deny of this action, though it needs no Allow.
  if (!isAllow) implied.delete("DeleteObjectVersion");
  return actionsIn("*", isAllow).filter((each) => !listed.includes(each) && !implied.has(each));
}

/** Adds what the actions imply in MinIO, where the plain action decides on versions too. */
function withImplied(named: readonly string[], isAllow: boolean): Set<string> {
  const actions = new Set(named);
  if (actions.has("GetObjectVersion")) actions.add("GetObject");
  // Cairn has one action for putting and deleting CORS rules.
  if (!isAllow) return actions.has("DeleteBucketCors") ? actions.add("PutBucketCORS") : actions;
  if (actions.has("ListBucket")) actions.add("ListBucketVersions").add("HeadBucket");
  else actions.delete("HeadBucket");
  const plain = [...actions].filter((action) => !action.includes("ObjectVersion"));
  return new Set([...plain, ...plain.map(versionedAction)]);
}

class NamedParser extends PatternCompiler {
  private readonly user: PolicyUser;
  private readonly policyName: string | undefined;

  constructor(user: PolicyUser, policyName?: string) {
    super();
    this.policyName = policyName;
    this.user = user;
  }

  parse(text: string): Policy {
    return parseDocument(text, (each) => this.statementsUnlessIdle(each)).flat();
  }

  /** An Allow of only `kms:` actions allows nothing here, so what Cairn does not know in it is harmless. */
  private statementsUnlessIdle(value: unknown): Statement[] {
    try {
      return this.statements(value);
    } catch (error) {
      const { Effect, Action, NotAction } = fieldsOf("A statement", value);
      if (Effect !== "Allow" || NotAction !== undefined) throw error;
      if (!textsOf("Action", Action).every((action) => /^kms:/i.test(action))) throw error;
      return [];
    }
  }

  private statements(value: unknown): Statement[] {
    const fields = fieldsOf("A statement", value, ELEMENTS);
    const { Effect, Principal = "*", Action, NotAction, Resource, NotResource } = fields;
    if (Effect !== "Allow" && Effect !== "Deny")
      throw malformedPolicy("Effect must be Allow or Deny.");
    if (!principalsOf(Principal).includes("*"))
      throw malformedPolicy("A user's policy applies to whoever has it, and has no Principal.");
    if (Action !== undefined && NotAction !== undefined)
      throw malformedPolicy("A statement has either Action or NotAction.");
    if (Resource !== undefined && NotResource !== undefined)
      throw malformedPolicy("A statement has either Resource or NotResource.");
    const isAllow = Effect === "Allow";
    const texts = textsOf("Action", Action ?? NotAction);
    const named =
      Action === undefined
        ? otherActions(texts, isAllow)
        : texts.flatMap((text) => actionsIn(text, isAllow));
    const hasResources = Action === undefined || texts.some((text) => isOfS3(text.toLowerCase()));
    const paths = hasResources ? this.paths(Resource ?? NotResource) : [];
    const isInverted = NotResource !== undefined;
    const covers = hasResources ? this.resources(paths, isInverted, isAllow) : (): boolean => true;
    const conditions = this.conditions(fields["Condition"] ?? {}, this.user);
    const { policyName } = this;
    const common = {
      isAllow,
      principals: [],
      conditions,
      patterns: paths,
      source: value,
      policyName,
    };
    const own = {
      ...common,
      actions: Action === undefined ? new Set(named) : withImplied(named, isAllow),
      covers,
      ...(!isInverted && { paths }),
      impliesVersionList: isAllow && !named.includes("ListBucketVersions"),
    };
    const governed = named.flatMap((action) => GOVERNED_BY[action] ?? []);
    if (governed.length === 0) return [own];
    const coversBucket = (resource: string): boolean => covers(resource.replace(/\/.*/s, ""));
    return [own, { ...common, actions: withImplied(governed, isAllow), covers: coversBucket }];
  }

  private paths(value: unknown): string[] {
    return textsOf("Resource", value, this.user).map((text) => {
      const path = text === "*" ? "*" : /^arn:aws:s3:::([^/].*)$/s.exec(text)?.[1];
      if (path === undefined) throw unsupportedInPolicy("resource", text);
      return path;
    });
  }

  /** Compiles resources. As in MinIO, a bucket is matched as `BUCKET/`, so `BUCKET/*` covers it too. */
  private resources(paths: readonly string[], isInverted: boolean, isAllow: boolean): Matcher {
    const patterns = paths.map(this.pattern);
    const fits = (text: string): boolean => patterns.some((matches) => matches(text));
    return (resource) => {
      const slashed = resource.includes("/") ? resource : `${resource}/`;
      const isNamed =
        fits(slashed) || (slashed.endsWith("/") && paths.includes(slashed.slice(0, -1)));
      // A Deny also holds for a bucket that it matches as in AWS, such as by `*-archive`.
      return isInverted ? !isNamed : isNamed || (!isAllow && fits(resource));
    };
  }
}

/** Parses a named or inline policy for one user. Throws MalformedPolicy. */
export const parseNamedPolicy = (text: string, name: string, claims: Claims = {}): Policy =>
  new NamedParser({ name, claims }).parse(text);

const SHARED_LENGTH_MAX = 4 * 1_024 * 1_024;

/** Parses the stored policies that users have. One without a variable is the same for all, and is parsed once. */
export class AttachedPolicies {
  private readonly shared = new Map<string, Policy>();
  private length = 0;

  parse(policyName: string, text: string, user: PolicyUser): Policy {
    const parse = (): Policy => new NamedParser(user, policyName).parse(text);
    if (text.includes("${")) return parse();
    if (this.length > SHARED_LENGTH_MAX) {
      this.shared.clear();
      this.length = 0;
    }
    return this.shared.getOrInsertComputed(`${policyName}\n${text}`, (id) => {
      this.length += id.length;
      return parse();
    });
  }
}

/** With the longest names, the patterns are as costly as they usually become. */
const LONG_NAME = "u".repeat(128);
const ANY_USER: PolicyUser = {
  name: LONG_NAME,
  claims: Object.fromEntries(CLAIM_NAMES.map((name) => [name, [LONG_NAME]])),
};

/** Parses a policy for a question that does not depend on who has it. Throws MalformedPolicy. */
export const parseForAnyUser = (text: string): Policy => new NamedParser(ANY_USER).parse(text);

/** Checks a policy for any user, and returns it without white space. Throws MalformedPolicy. */
export function compactPolicy(text: string, bytesMax: number): string {
  parseForAnyUser(text);
  const compact = JSON.stringify(JSON.parse(text));
  if (utf8(compact).length > bytesMax)
    throw malformedPolicy(`The policy has more than ${bytesMax} bytes, without its white space.`);
  return compact;
}

const allowing = (...actions: readonly string[][]): string =>
  JSON.stringify({
    Version: "2012-10-17",
    Statement: actions.map((Action) => ({
      Effect: "Allow",
      Action,
      Resource: Action.some(isOfS3) ? ["arn:aws:s3:::*"] : undefined,
    })),
  });

/** MinIO's built-in policies. A stored policy of the same name replaces one. */
export const BUILT_IN_POLICIES: ReadonlyMap<string, string> = new Map([
  ["consoleAdmin", allowing(["admin:*"], ["kms:*"], ["s3:*"])],
  ["diagnostics", allowing(["admin:ServerInfo"])],
  ["readonly", allowing(["s3:GetBucketLocation", "s3:GetObject"])],
  ["readwrite", allowing(["s3:*"])],
  ["writeonly", allowing(["s3:PutObject"])],
]);
