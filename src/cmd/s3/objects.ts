/**
 * `cairn s3 bucket`, `ls`, `head`, `rm` and `presign`. They speak S3 to a gateway, like any other
 * client.
 */
import { EngineError } from "../../engine/base/errors.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import { element, leaf, type XmlElement } from "../../engine/s3/api/body/xml.ts";
import { BYPASS_HEADER, LOCK_ENABLED_HEADER } from "../../engine/s3/api/lock/headers.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import {
  endpointOption,
  nodeOption,
  objectArg,
  openPresigner,
  openS3Client,
  parseBucketArg,
  parseObjectArg,
  quoteIfUnsafe,
  S3_ERRORS,
  splitObjectPath,
} from "./address.ts";
import { beginAudit } from "./audit/bucket.ts";
import { versionOption, versionQuery } from "./transfer.ts";
import {
  type BucketPrefix,
  joinS3Path,
  listKeyPages,
  parseBucketPrefix,
  recursiveOption,
  rejectVersionId,
} from "./tree.ts";

const EXPIRES_MS_MAX = 7 * 86_400_000;
const SIZE_WIDTH = 12;
const bucketArg = {
  name: "bucket",
  description: "3 to 63 lower-case letters, digits, dots, dashes",
} as const;

export const bucketCreate = command({
  name: "s3 bucket create",
  summary: "Create a bucket",
  args: [bucketArg],
  options: [
    {
      name: "public-read",
      type: "flag",
      description: "let anyone list and read it, without a key",
    },
    { name: "audit", type: "flag", description: "commit every change to the log" },
    { name: "lock", type: "flag", description: "turn on Object Lock and versioning, for good" },
    nodeOption,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT"],
  examples: ["cairn s3 bucket create docs"],
  async run(ctx) {
    const bucket = parseBucketArg(ctx.args.bucket);
    const headers = {
      ...(ctx.options["public-read"] && {
        "x-amz-acl": "public-read",
        "x-cairn-public-objects": "true",
      }),
      ...(ctx.options.lock && { [LOCK_ENABLED_HEADER]: "true" }),
    };
    const body = "<CreateBucketConfiguration/>"; // without a body, an existing bucket is no error
    const client = await openS3Client(ctx);
    await client.headersOf({ method: "PUT", path: bucket, headers, body });
    if (!ctx.options.audit) return ctx.answer({ bucket, created: true }, `created ${bucket}`);
    const { id } = await beginAudit(ctx, client, bucket).catch((error: unknown) => {
      ctx.logLine(`${bucket} exists but is not audited; run \`cairn s3 bucket audit ${bucket}\``);
      throw error;
    });
    await ctx.answer(
      { bucket, created: true, auditId: id },
      `created ${bucket}, audited with the ID ${id}`,
    );
  },
});

async function listBuckets(ctx: Pick<Context, "answer">, client: S3Client): Promise<void> {
  for (let query = {}; ; ) {
    const page = await client.xml({ method: "GET", path: "", query }, "ListAllMyBucketsResult");
    for (const each of page.child("Buckets")?.all("Bucket") ?? []) {
      const [bucket, created] = [each.required("Name"), each.required("CreationDate")];
      await ctx.answer({ bucket, created }, `${timeText(created)}  ${bucket}`);
    }
    const token = page.text("ContinuationToken");
    if (token === null) return;
    query = { "continuation-token": token };
  }
}

export const bucketList = command({
  name: "s3 bucket list",
  summary: "List the buckets",
  args: [],
  options: [nodeOption],
  errors: S3_ERRORS,
  examples: ["cairn s3 bucket list"],
  run: async (ctx) => listBuckets(ctx, await openS3Client(ctx)),
});

export const bucketDelete = command({
  name: "s3 bucket delete",
  summary: "Delete an empty bucket",
  args: [bucketArg],
  options: [nodeOption],
  errors: [...S3_ERRORS, "S3_CONFLICT"],
  examples: ["cairn s3 bucket delete docs"],
  async run(ctx) {
    const bucket = parseBucketArg(ctx.args.bucket);
    await (await openS3Client(ctx)).headersOf({ method: "DELETE", path: bucket });
    await ctx.answer({ bucket, deleted: true }, `deleted ${bucket}`);
  },
});

const timeText = (iso: string): string => iso.slice(0, 19).replace("T", " ");
const keyIn = (xml: XmlElement, name: string): string => decodeURIComponent(xml.text(name) ?? "");

type Line = { readonly name: string; readonly row: object; readonly text: string };

function linesOf(page: XmlElement): Line[] {
  const prefixes = page.all("CommonPrefixes").map((each) => {
    const prefix = keyIn(each, "Prefix");
    const text = `${"PREFIX".padStart(SIZE_WIDTH + 21)}  ${quoteIfUnsafe(prefix)}`;
    return { name: prefix, row: { prefix }, text };
  });
  const entries = ["Contents", "Version", "DeleteMarker"].flatMap((kind) =>
    page.all(kind).map((each) => {
      const [key, modified] = [keyIn(each, "Key"), each.required("LastModified")];
      const [size, versionId] = [each.text("Size"), each.text("VersionId")];
      const isLatest = each.text("IsLatest") === "true";
      const version = versionId === null ? {} : { versionId, isLatest, isMarker: size === null };
      const row = { key, size: Number(size), modified, etag: each.text("ETag"), ...version };
      const cells = [timeText(modified), (size ?? "deleted").padStart(SIZE_WIDTH), versionId];
      const text = [...cells.filter((cell) => cell !== null), quoteIfUnsafe(key)].join("  ");
      return { name: key, row, text, modified, isLatest };
    }),
  );
  entries.sort(
    (a, b) => Number(b.isLatest) - Number(a.isLatest) || b.modified.localeCompare(a.modified),
  );
  return [...prefixes, ...entries].sort(
    (a, b) => Number(a.name > b.name) - Number(a.name < b.name),
  );
}

export const s3Ls = command({
  name: "s3 list",
  spellings: ["s3 ls"],
  summary: "List the objects of a bucket, or the buckets",
  args: [{ name: "prefix", optional: true, description: "BUCKET or BUCKET/PREFIX" }],
  options: [
    { name: "delimiter", type: "string", value: "TEXT", description: "group keys, like folders" },
    { name: "versions", type: "flag", description: "list all versions and delete markers" },
    nodeOption,
  ],
  errors: S3_ERRORS,
  examples: ["cairn s3 list docs", "cairn s3 list docs/2026/ --delimiter / --json"],
  async run(ctx) {
    const client = await openS3Client(ctx);
    if (ctx.args.prefix === undefined) return listBuckets(ctx, client);
    const { bucket, key: prefix } = splitObjectPath(ctx.args.prefix);
    const { versions, delimiter = "" } = ctx.options;
    const kind = versions ? { versions: "" } : { "list-type": "2" };
    for (let next = {}; ; ) {
      const query = { ...kind, ...next, prefix, delimiter, "encoding-type": "url" };
      const root = versions ? "ListVersionsResult" : "ListBucketResult";
      const page = await client.xml({ method: "GET", path: bucket, query }, root);
      for (const { row, text } of linesOf(page)) await ctx.answer(row, text);
      if (page.text("IsTruncated") !== "true") return;
      next = versions
        ? {
            "key-marker": keyIn(page, "NextKeyMarker"),
            "version-id-marker": page.text("NextVersionIdMarker") ?? "",
          }
        : { "continuation-token": page.required("NextContinuationToken") };
    }
  },
});

export const s3Head = command({
  name: "s3 head",
  summary: "Show an object's size, ETag, checksum and metadata",
  args: [objectArg],
  options: [versionOption, nodeOption],
  errors: S3_ERRORS,
  examples: ["cairn s3 head docs/readme"],
  async run(ctx) {
    const all = await (await openS3Client(ctx)).headersOf({
      method: "HEAD",
      path: parseObjectArg(ctx.args.object),
      query: versionQuery(ctx.options["version-id"]),
      headers: { "x-amz-checksum-mode": "ENABLED" },
    });
    const transport = /^(date|connection|keep-alive|accept-ranges|x-amz-request-id)$/;
    const headers = Object.entries(all)
      .filter(([name]) => !transport.test(name))
      .map(([name, value]) => {
        const bytes = Uint8Array.from(String(value), (char) => char.charCodeAt(0));
        return [name, new TextDecoder().decode(bytes)] as const;
      })
      .sort();
    const rows = headers.map(([name, value]) => [
      name,
      name === "etag" ? value : quoteIfUnsafe(value),
    ]);
    await ctx.answer(Object.fromEntries(headers), formatTable(rows));
  },
});

/** Deletes all objects below a prefix, and returns how many could not be deleted. */
async function deleteFolder(
  ctx: Pick<Context, "answer" | "logLine">,
  client: S3Client,
  folder: BucketPrefix,
): Promise<number> {
  const { bucket, prefix } = folder;
  let failedCount = 0;
  for await (const names of listKeyPages(client, folder)) {
    const objects = names.map((name) => element("Object", leaf("Key", prefix + name)));
    const body = element("Delete", ...objects);
    const request = { method: "POST", path: bucket, query: { delete: "" }, body };
    const result = await client.xml(request, "DeleteResult");
    const pathOf = (each: XmlElement): string => `${bucket}/${each.required("Key")}`;
    for (const path of result.all("Deleted").map(pathOf))
      await ctx.answer({ object: path, deleted: true }, `deleted ${quoteIfUnsafe(path)}`);
    for (const each of result.all("Error")) {
      ctx.logLine(`failed: ${quoteIfUnsafe(pathOf(each))}: ${each.text("Code")}`);
      failedCount++;
    }
  }
  return failedCount;
}

export const s3Rm = command({
  name: "s3 delete",
  spellings: ["s3 rm"],
  summary: "Delete objects",
  details:
    "As in S3, deleting a key that does not exist succeeds. In a bucket with versioning, older versions stay.",
  args: [{ ...objectArg, many: true }],
  options: [
    recursiveOption("delete every object below BUCKET[/PREFIX], after a confirmation"),
    { ...versionOption, description: "delete this version for good" },
    {
      name: "bypass-governance",
      type: "flag",
      description: "even if that version has a governance retention",
    },
    nodeOption,
  ],
  errors: [...S3_ERRORS, "S3_LOCKED", "NEEDS_ANSWER"],
  examples: ["cairn s3 delete docs/readme", "cairn s3 delete docs/site --recursive --yes"],
  async run(ctx) {
    if (ctx.options.recursive) {
      rejectVersionId(ctx.options["version-id"]);
      const folders = ctx.args.object.map(parseBucketPrefix);
      const client = await openS3Client(ctx);
      const named = folders.map((folder) => quoteIfUnsafe(joinS3Path(folder))).join(", ");
      if (!(await ctx.confirm(`Delete every object below ${named}.`))) return;
      let failedCount = 0;
      for (const folder of folders) failedCount += await deleteFolder(ctx, client, folder);
      if (failedCount > 0)
        throw new EngineError("FAILED", `${failedCount} objects were not deleted`);
      return;
    }
    const paths = ctx.args.object.map(parseObjectArg);
    const client = await openS3Client(ctx);
    const query = versionQuery(ctx.options["version-id"]);
    const headers = ctx.options["bypass-governance"] ? { [BYPASS_HEADER]: "true" } : {};
    for (const path of paths) {
      await client.headersOf({ method: "DELETE", path, query, headers });
      await ctx.answer({ object: path, deleted: true }, `deleted ${quoteIfUnsafe(path)}`);
    }
  },
});

export const s3Presign = command({
  name: "s3 presign",
  summary: "Print a URL that lets anyone download or upload one object for a while",
  args: [objectArg],
  options: [
    { name: "method", type: ["GET", "PUT"], default: "GET", description: "what the URL allows" },
    { name: "expires", type: "duration", value: "TIME", default: "1h", description: "at most 7d" },
    nodeOption,
    endpointOption,
  ],
  errors: [...S3_ERRORS, "BAD_OPTION"],
  examples: ["cairn s3 presign docs/readme --expires 10m"],
  async run(ctx) {
    const { method, expires } = ctx.options;
    const path = parseObjectArg(ctx.args.object);
    if (expires < 1_000 || expires > EXPIRES_MS_MAX)
      throw new EngineError("BAD_OPTION", "--expires must be between 1s and 7d");
    const url = (await openPresigner(ctx)).presign({ method, path }, Math.floor(expires / 1_000));
    await ctx.answer({ url, method }, url);
  },
});
