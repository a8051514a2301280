/**
 * `cairn s3 bucket public`, `private` and `acls`. What they report is the node's answer after the change.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { decodeText, shellQuote } from "../../engine/base/text.ts";
import type { BucketPrefix } from "../../engine/client/copier/bucket.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import { UNKNOWN_KEYS_HEADER } from "../../engine/s3/api/access/policy-operations.ts";
import { element, leaf } from "../../engine/s3/api/body/xml.ts";
import { listOf, type Rule, statementText } from "../../engine/s3/api/buckets/rule-words.ts";
import {
  isPublicAcl,
  mayOpen,
  publishedAround,
  withoutPublishing,
  withPublicReading,
} from "../../engine/s3/api/buckets/simple-rules.ts";
import { type AccessAnswer, reasonText, rowsOf } from "../../engine/s3/api/survey/answer.ts";
import { ACLS_ON, asksForAcls } from "../../engine/s3/policy/settings.ts";
import { command } from "../cli/spec.ts";
import { askAccess } from "./access.ts";
import {
  accessOptions,
  escapeLine,
  openS3Client,
  parseBucketArg,
  quoteIfUnsafe,
  S3_ERRORS,
} from "./address.ts";
import {
  editSetting,
  mustCoverSomething,
  noteIfEmpty,
  nullIfDenied,
  placeArg,
  placeIn,
  placeText,
  storedSetting,
} from "./place-rules.ts";
import { documentIn, putOf } from "./settings.ts";

const OWNERSHIP = "ownershipControls";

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

const askOfStrangers = (
  client: S3Client,
  { bucket, prefix }: BucketPrefix,
  isQuick = false,
): Promise<AccessAnswer> => askAccess(client, { bucket, places: [`${prefix}*`], as: "", isQuick });

/** Whether a bucket has asked for ACLs. */
export async function hasAclsOn(client: S3Client, bucket: string): Promise<boolean> {
  const stored = await storedSetting(client, bucket, OWNERSHIP);
  const rule = stored && documentIn(stored, "OwnershipControls", bucket).child("Rule");
  return asksForAcls(rule?.text("ObjectOwnership") ?? null);
}

async function turnAclsOff(client: S3Client, bucket: string): Promise<void> {
  const acl = { path: bucket, query: { acl: "" } };
  const isPublic = isPublicAcl(await client.xml({ method: "GET", ...acl }, "AccessControlPolicy"));
  const isOn = await hasAclsOn(client, bucket);
  if (isOn) await client.headersOf({ method: "DELETE", path: bucket, query: { [OWNERSHIP]: "" } });
  // A block may hide the ACL that it would otherwise have.
  if (isOn || isPublic)
    await client.headersOf({ method: "PUT", ...acl, headers: { "x-amz-acl": "private" } });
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
    await mustCoverSomething(client, ctx.args.place);
    const statements = await changeStatements(client, bucket, (old) =>
      withPublicReading(old, place),
    );
    await ctx.answer({ ...place, isPublic: true }, `anyone can read ${placeText(place)}`);
    if (statements.every(({ Effect }) => Effect !== "Deny")) return;
    const { read } = (await askOfStrangers(client, place, true)).places[0]?.holders[0]?.may ?? {};
    for (const reason of read?.reasons.filter(({ verdict }) => verdict !== "allowed") ?? [])
      ctx.logLine(`this still holds: ${escapeLine(reasonText(reason))}`);
  },
});

/** Says what strangers may still do, by the node's answer. */
function openingsIn({ places, isComplete, gaps }: AccessAnswer): string[] {
  const open = (places[0]?.holders ?? [])
    .flatMap(rowsOf)
    .flatMap(({ operations, reasons }) =>
      reasons
        .filter(({ verdict }) => verdict !== "refused")
        .map((reason) => `Anyone can ${operations}: ${reasonText(reason)}.`),
    );
  return isComplete ? open : [...open, ...gaps];
}

/**
 * mc publishes the folder `a` as `a*`. Returns that wider place for a folder, unless it has other objects
 * too, which must stay as they are.
 */
async function withBareName(client: S3Client, place: BucketPrefix): Promise<BucketPrefix> {
  const bare = place.prefix.slice(0, -1);
  if (bare === "" || !place.prefix.endsWith("/")) return place;
  const query = { "list-type": "2", prefix: bare, delimiter: "/", "max-keys": "2" };
  const listing = await client
    .xml({ method: "GET", path: place.bucket, query }, "ListBucketResult")
    .catch(nullIfDenied);
  const isAlone =
    listing?.all("Contents").length === 0 &&
    listing.all("CommonPrefixes").every((each) => each.text("Prefix") === place.prefix);
  return isAlone ? { ...place, prefix: bare } : place;
}

function waysToClose(statements: Rule[], place: BucketPrefix): string {
  const { bucket, prefix } = place;
  const edit = `edit the policy that \`cairn s3 bucket policy ${bucket}\` prints`;
  if (prefix === "") return edit;
  const around = publishedAround(statements, place);
  const wider = around === undefined || around === `${bucket}/*` ? bucket : around;
  const acls = around === undefined ? ", give those objects the ACL private" : "";
  return `close the wider place with \`cairn s3 bucket private ${escapeLine(shellQuote(wider))}\`${acls}, or ${edit}`;
}

export const bucketPrivate = command({
  name: "s3 bucket private",
  summary: "Close a bucket or folder to everyone without a key",
  details:
    "It takes this place out of the statements of the policy that only publish, also those of `mc anonymous`. For a whole bucket it also turns ACLs off. If anything still opens the place, it names that and exits with 8.",
  args: [placeArg],
  options: accessOptions,
  errors: [...S3_ERRORS, "S3_CONFLICT", "DIFFERENCES"],
  examples: ["cairn s3 bucket private site"],
  async run(ctx) {
    const place = placeIn(ctx.args.place);
    const { bucket, prefix } = place;
    const client = await openS3Client(ctx);
    const closed = await withBareName(client, place);
    let hasRemoved = false;
    const statements = await changeStatements(client, bucket, (old) => {
      const kept = withoutPublishing(old, closed);
      hasRemoved = !Bun.deepEquals(kept, old);
      return kept;
    });
    if (!hasRemoved) await mustCoverSomething(client, ctx.args.place);
    if (prefix === "") await turnAclsOff(client, bucket);
    const open = openingsIn(await askOfStrangers(client, place));
    // A statement may give anyone other actions, such as changing the policy.
    if (open.length === 0)
      for (const each of statements.filter((statement) => mayOpen(statement, place)))
        open.push(`The policy has: ${statementText(each)}.`);
    if (open.length > 0)
      throw new EngineError(
        "DIFFERENCES",
        `${placeText(place)} is still open. ${escapeLine(open.join(" "))}`,
        { hint: waysToClose(statements, place) },
      );
    await ctx.answer({ ...place, isPublic: false }, `${placeText(place)} is private`);
    if (!hasRemoved) await noteIfEmpty(client, place, ctx.logLine);
  },
});

export const bucketAcls = command({
  name: "s3 bucket acls",
  summary: "Show or set whether a bucket honours ACLs",
  details:
    "A new bucket honours none: an upload with an ACL succeeds, and stays private. `on` sets S3's object ownership to ObjectWriter, which also puts the ACLs that are still stored back in force. `off` also ends --public-read.",
  args: [
    { name: "bucket", description: "the bucket's name" },
    { name: "state", description: "on or off", optional: true },
  ],
  options: accessOptions,
  errors: S3_ERRORS,
  examples: ["cairn s3 bucket acls docs", "cairn s3 bucket acls docs on"],
  onlyReads: ({ args }) => args["state"] === undefined,
  async run(ctx) {
    const { state } = ctx.args;
    const bucket = parseBucketArg(ctx.args.bucket);
    if (state !== undefined && state !== "on" && state !== "off")
      throw new EngineError("USAGE", `${quoteIfUnsafe(state)}: expected on or off`);
    const client = await openS3Client(ctx);
    const controls = element(
      "OwnershipControls",
      element("Rule", leaf("ObjectOwnership", ACLS_ON)),
    );
    if (state === "on") await client.headersOf(putOf(bucket, OWNERSHIP, controls));
    if (state === "off") await turnAclsOff(client, bucket);
    const acls = state ?? ((await hasAclsOn(client, bucket)) ? "on" : "off");
    await ctx.answer({ bucket, acls }, `${bucket}: ACLs ${acls}`);
    if (state !== "on") return;
    const answer = await askOfStrangers(client, { bucket, prefix: "" }, true);
    for (const line of openingsIn(answer)) ctx.logLine(escapeLine(line));
  },
});
