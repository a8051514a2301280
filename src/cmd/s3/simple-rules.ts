/**
 * `cairn s3 bucket expire`, `public` and `private`. Each reads a bucket's setting, changes the rules for
 * one place in it, and writes the others back as they were, unless the setting has changed meanwhile.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { decodeText, pluralized, shellQuote } from "../../engine/base/text.ts";
import { parseCount, parseDuration } from "../../engine/base/units.ts";
import type { BucketPrefix } from "../../engine/client/copier/bucket.ts";
import { HttpRefusal } from "../../engine/client/retry.ts";
import type { S3Client, S3ClientRequest } from "../../engine/client/s3.ts";
import { UNKNOWN_KEYS_HEADER } from "../../engine/s3/api/access/policy-operations.ts";
import { SCHEMAS } from "../../engine/s3/api/body/xml-schemas.ts";
import { settingDigestOf } from "../../engine/s3/api/buckets/if-setting.ts";
import { placePrefixOf } from "../../engine/s3/api/buckets/place.ts";
import {
  describeLifecycleRule,
  describeStatement,
  listOf,
  type Rule,
} from "../../engine/s3/api/buckets/rule-words.ts";
import {
  IF_SETTING_HEADER,
  jsonToXml,
  xmlToJson,
} from "../../engine/s3/api/buckets/setting-json.ts";
import {
  isPublicAcl,
  mayOpen,
  onlyPublishes,
  withExpiry,
  withPublicReading,
} from "../../engine/s3/api/buckets/simple-rules.ts";
import { DAY_MS } from "../../engine/s3/metadata/lifecycle.ts";
import { command } from "../cli/spec.ts";
import {
  accessOptions,
  escapeLine,
  openS3Client,
  quoteIfUnsafe,
  S3_ERRORS,
  splitObjectPath,
} from "./address.ts";
import { documentIn, putOf } from "./settings.ts";

const EDIT_ATTEMPTS_MAX = 8;
const LIFECYCLE_ROOT = "LifecycleConfiguration";

const placeArg = {
  name: "place",
  description: "BUCKET, BUCKET/FOLDER, or BUCKET/PREFIX* for every key that begins like this",
} as const;

function placeIn(text: string): BucketPrefix {
  const { bucket, key } = splitObjectPath(text);
  return { bucket, prefix: placePrefixOf(key) };
}

const placeText = ({ bucket, prefix }: BucketPrefix): string =>
  quoteIfUnsafe(prefix === "" ? bucket : `${bucket}/${prefix}*`);

/** Reads a bucket's setting, or null if it is not set. A bucket that does not exist is NOT_FOUND. */
async function storedSetting(
  client: S3Client,
  bucket: string,
  name: string,
): Promise<Uint8Array | null> {
  try {
    return await client.bytes({ method: "GET", path: bucket, query: { [name]: "" } });
  } catch (error) {
    if (!(error instanceof EngineError) || error.code !== "NOT_FOUND") throw error;
    await client.headersOf({ method: "HEAD", path: bucket });
    return null;
  }
}

/** A `catch` handler for a setting that only adds to what a command says. */
const nullIfDenied = (error: unknown): Promise<null> =>
  error instanceof EngineError && error.code === "S3_DENIED"
    ? Promise.resolve(null)
    : Promise.reject(error);

/** The rules after an edit, and the request that stores them, or null if they are stored already. */
type Edit = { readonly rules: Rule[]; readonly request: S3ClientRequest | null };

/** Edits a setting, and begins again if somebody else changes it meanwhile. Returns the new rules. */
async function editSetting(
  client: S3Client,
  bucket: string,
  name: string,
  edit: (stored: Uint8Array | null) => Edit,
): Promise<Rule[]> {
  for (let attempt = 1; ; attempt++) {
    const stored = await storedSetting(client, bucket, name);
    const { rules, request } = edit(stored);
    if (request === null) return rules;
    const headers = { ...request.headers, [IF_SETTING_HEADER]: settingDigestOf(stored) };
    try {
      await client.headersOf({ ...request, headers });
      return rules;
    } catch (error) {
      if (!(error instanceof HttpRefusal) || error.answer.status !== 412) throw error;
      if (attempt === EDIT_ATTEMPTS_MAX)
        throw new EngineError("S3_CONFLICT", `others keep changing the ${name} of ${bucket}`, {
          hint: "this command has not changed it; run it again",
        });
    }
  }
}

function lifecycleRulesIn(body: Uint8Array | null, bucket: string): Rule[] {
  const xml = body && documentIn(body, LIFECYCLE_ROOT, bucket);
  const stored: Rule = xml && xmlToJson(xml, LIFECYCLE_ROOT, SCHEMAS[LIFECYCLE_ROOT] ?? {});
  return listOf(stored?.Rules);
}

/** Reads a number of days, or `never` as null. */
function daysIn(text: string): number | null {
  if (["never", "none", "off"].includes(text)) return null;
  const days = parseCount(text) ?? (parseDuration(text) ?? 0) / DAY_MS;
  if (days >= 1 && Number.isInteger(days)) return days;
  throw new EngineError(
    "USAGE",
    `${quoteIfUnsafe(text)}: expected whole days, such as 30d or 2w, or never`,
  );
}

export const bucketExpire = command({
  name: "s3 bucket expire",
  summary: "Delete objects some days after they were stored",
  details:
    "It keeps one lifecycle rule for each place, and leaves all other rules as they are. Objects that exist count too. If several rules fit an object, the earliest deletes it.",
  args: [placeArg, { name: "days", description: "such as 30d, or never to remove the rule" }],
  options: [
    {
      name: "versions",
      type: "flag",
      description: "also delete old versions, as many days after they were replaced or deleted",
    },
    ...accessOptions,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT", "NEEDS_ANSWER"],
  examples: ["cairn s3 bucket expire docs/tmp 30d", "cairn s3 bucket expire docs/tmp never"],
  async run(ctx) {
    const place = placeIn(ctx.args.place);
    const { bucket, prefix } = place;
    const days = daysIn(ctx.args.days);
    const { versions } = ctx.options;
    const client = await openS3Client(ctx);
    const kept = { current: days, old: versions ? days : null, uploads: null };
    const versioning = await storedSetting(client, bucket, "versioning").catch(nullIfDenied);
    const status =
      (versioning && documentIn(versioning, "VersioningConfiguration", bucket).text("Status")) ??
      "";
    const age = pluralized(days ?? 0, "day");
    const plan = `Objects in ${placeText(place)} that are older than ${age} will be deleted, from now on.`;
    if (days !== null && !(await ctx.confirm(plan))) return;
    const rules = await editSetting(client, bucket, "lifecycle", (stored) => {
      const rules = withExpiry(lifecycleRulesIn(stored, bucket), prefix, kept, settingDigestOf);
      const request =
        rules.length === 0
          ? { method: "DELETE", path: bucket, query: { lifecycle: "" } }
          : putOf(bucket, "lifecycle", jsonToXml(LIFECYCLE_ROOT, { Rules: rules }));
      return { rules, request };
    });
    const lines = rules.map((each) => `  ${escapeLine(describeLifecycleRule(each, status).text)}`);
    await ctx.answer(
      { bucket, prefix, days, lifecycle: { Rules: rules } },
      [`${bucket} has ${pluralized(rules.length, "lifecycle rule")}`, ...lines].join("\n"),
    );
    if (days !== null && !versions && status !== "")
      ctx.logLine("--versions deletes the old versions too");
  },
});

/** Replaces a policy's statements by what `change` makes of them, and returns those. */
function changeStatements(
  client: S3Client,
  bucket: string,
  change: (statements: Rule[]) => Rule[],
): Promise<Rule[]> {
  return editSetting(client, bucket, "policy", (body) => {
    const policy = body === null ? { Version: "2012-10-17" } : JSON.parse(decodeText(body));
    const rules = change(listOf(policy.Statement));
    if (Bun.deepEquals(rules, listOf(policy.Statement))) return { rules, request: null };
    const put = putOf(bucket, "policy", JSON.stringify({ ...policy, Statement: rules }));
    const request =
      rules.length === 0
        ? { method: "DELETE", path: bucket, query: { policy: "" } }
        : // The statements that stay may name keys that have been deleted since.
          { ...put, headers: { ...put.headers, [UNKNOWN_KEYS_HEADER]: "true" } };
    return { rules, request };
  });
}

export const bucketPublic = command({
  name: "s3 bucket public",
  summary: "Let anyone read the objects of a bucket or folder, without a key",
  details:
    "It adds one statement to the bucket's policy, which also covers objects with the ACL private. Nobody gets to list the names, or to read old versions. `cairn s3 bucket private BUCKET` undoes it.",
  args: [placeArg],
  options: accessOptions,
  errors: [...S3_ERRORS, "S3_CONFLICT"],
  examples: ["cairn s3 bucket public site", "cairn s3 bucket public docs/downloads"],
  async run(ctx) {
    const place = placeIn(ctx.args.place);
    const { bucket } = place;
    const client = await openS3Client(ctx);
    const blocks = await storedSetting(client, bucket, "publicAccessBlock");
    const root = "PublicAccessBlockConfiguration";
    if (blocks !== null && documentIn(blocks, root, bucket).flag("RestrictPublicBuckets"))
      throw new EngineError("S3_DENIED", `${bucket} blocks public access`, {
        hint: `to lift that, run: aws s3api delete-public-access-block --bucket ${shellQuote(bucket)}`,
      });
    const statements = await changeStatements(client, bucket, (old) =>
      withPublicReading(old, place),
    );
    await ctx.answer({ ...place, isPublic: true }, `anyone can read ${placeText(place)}`);
    for (const each of statements.filter(({ Effect }) => Effect === "Deny"))
      ctx.logLine(
        `this still holds: ${escapeLine(describeStatement(each, statements, false).text)}`,
      );
  },
});

export const bucketPrivate = command({
  name: "s3 bucket private",
  summary: "End the public reading of a bucket or folder",
  details:
    "It removes the statements of the policy that only publish this place, and a whole bucket's public ACL. If anything else still opens the place, it names that and exits with 8. An object with a public ACL of its own stays public.",
  args: [placeArg],
  options: accessOptions,
  errors: [...S3_ERRORS, "S3_CONFLICT", "DIFFERENCES"],
  examples: ["cairn s3 bucket private site"],
  async run(ctx) {
    const place = placeIn(ctx.args.place);
    const { bucket, prefix } = place;
    const client = await openS3Client(ctx);
    const statements = await changeStatements(client, bucket, (old) =>
      old.filter((each) => !onlyPublishes(each, place)),
    );
    const open = statements
      .filter((each) => mayOpen(each, place))
      .map((each) => escapeLine(describeStatement(each, statements, false).text));
    const acl = { path: bucket, query: { acl: "" } };
    if (isPublicAcl(await client.xml({ method: "GET", ...acl }, "AccessControlPolicy"))) {
      if (prefix !== "") open.push("The whole bucket has a public ACL.");
      else await client.headersOf({ method: "PUT", ...acl, headers: { "x-amz-acl": "private" } });
    }
    if (open.length > 0)
      throw new EngineError("DIFFERENCES", `${placeText(place)} is still open. ${open.join(" ")}`, {
        hint: `${prefix === "" ? "" : "make the whole bucket private, or "}edit the policy that \`cairn s3 bucket policy ${bucket}\` prints`,
      });
    await ctx.answer(
      { ...place, isPublic: false },
      `${placeText(place)} is private, except for objects with a public ACL of their own`,
    );
  },
});
