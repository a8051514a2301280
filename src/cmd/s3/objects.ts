/**
 * `cairn s3 bucket list`, `ls`, `head`, `rm` and `presign`. They speak S3 to a gateway, like any other
 * client.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { pluralized, sizeText } from "../../engine/base/text.ts";
import { parseCount, parseDuration } from "../../engine/base/units.ts";
import { type BucketPrefix, BucketSide } from "../../engine/client/copier/bucket.ts";
import type { Entry } from "../../engine/client/copier/side.ts";
import { type S3Client, versionQuery } from "../../engine/client/s3.ts";
import type { XmlElement } from "../../engine/s3/api/body/xml.ts";
import { BYPASS_HEADER } from "../../engine/s3/api/lock/headers.ts";
import { type AnyContext, type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import {
  accessOptions,
  objectArg,
  openPresigner,
  openS3Client,
  parseObjectArg,
  quoteIfUnsafe,
  S3_ERRORS,
  splitObjectPath,
} from "./address.ts";
import {
  filterIn,
  folderFilterIn,
  recursiveOption,
  rejectVersionId,
  selectionOptions,
  versionOption,
} from "./copy-options.ts";
import { displayOf, runCopier } from "./copy-output.ts";
import { folderOf, hasKeysBelow, lastStep } from "./places.ts";

const EXPIRES_MS_MAX = 7 * 86_400_000;
const SIZE_WIDTH = 12;

async function listBuckets(ctx: Pick<Context, "answer">, client: S3Client): Promise<void> {
  for (let query = {}; ;) {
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
  options: accessOptions,
  errors: S3_ERRORS,
  examples: ["cairn s3 bucket list"],
  run: async (ctx) => listBuckets(ctx, await openS3Client(ctx)),
});

const timeText = (iso: string): string => iso.slice(0, 19).replace("T", " ");
const keyIn = (xml: XmlElement, name: string): string => decodeURIComponent(xml.text(name) ?? "");

type Line = {
  readonly name: string;
  readonly row: object;
  readonly text: string;
  readonly size?: number;
};

function linesOf(page: XmlElement, formatSize: (bytes: number) => string): Line[] {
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
      const shown = size === null ? "deleted" : formatSize(row.size);
      const cells = [timeText(modified), shown.padStart(SIZE_WIDTH), versionId];
      const text = [...cells.filter((cell) => cell !== null), quoteIfUnsafe(key)].join("  ");
      return { name: key, row, text, size: row.size, modified, isLatest };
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
    recursiveOption("list every key below the prefix, which is the default"),
    { name: "human-readable", type: "flag", description: "print sizes with units" },
    { name: "summarize", type: "flag", description: "end with the count and the total size" },
    ...accessOptions,
  ],
  errors: S3_ERRORS,
  examples: ["cairn s3 list docs", "cairn s3 list docs/2026/ --delimiter / --json"],
  async run(ctx) {
    const client = await openS3Client(ctx);
    const { prefix: place = "s3://" } = ctx.args;
    if (place === "s3://") return listBuckets(ctx, client);
    const { bucket, key: prefix } = splitObjectPath(place);
    const formatSize = ctx.options["human-readable"] ? sizeText : String;
    const total = { objects: 0, bytes: 0 };
    const { versions, delimiter = "" } = ctx.options;
    const kind = versions ? { versions: "" } : { "list-type": "2" };
    for (let next = {}; ;) {
      const query = { ...kind, ...next, prefix, delimiter, "encoding-type": "url" };
      const root = versions ? "ListVersionsResult" : "ListBucketResult";
      const page = await client.xml({ method: "GET", path: bucket, query }, root);
      for (const { row, text, size } of linesOf(page, formatSize)) {
        total.objects += size === undefined ? 0 : 1;
        total.bytes += size ?? 0;
        await ctx.answer(row, text);
      }
      if (page.text("IsTruncated") !== "true") break;
      next = versions
        ? {
            "key-marker": keyIn(page, "NextKeyMarker"),
            "version-id-marker": page.text("NextVersionIdMarker") ?? "",
          }
        : { "continuation-token": page.required("NextContinuationToken") };
    }
    if (ctx.options.summarize)
      await ctx.answer(total, `${pluralized(total.objects, "object")}, ${sizeText(total.bytes)}`);
  },
});

export const s3Head = command({
  name: "s3 head",
  summary: "Show an object's size, ETag, checksum and metadata",
  args: [objectArg],
  options: [versionOption, ...accessOptions],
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

/** Deletes the objects below the folders, as far as --exclude and --include take them. */
export async function deleteFolders(
  ctx: AnyContext,
  client: S3Client,
  folders: readonly BucketPrefix[],
): Promise<void> {
  const { signal } = ctx;
  const failures: EngineError[] = [];
  const display = displayOf(ctx);
  for (const folder of folders) {
    const filter = folderFilterIn(ctx, folder, folders);
    const side = new BucketSide(client, folder, {
      signal,
      mayBeMissing: true,
      retry: display.retry,
    });
    async function* whateverTheyHold(): AsyncGenerator<Entry> {
      for await (const entry of side.list(filter)) yield { ...entry, stamp: "" };
    }
    const plan = { source: side, target: side, filter, moves: false, deletesExtra: false };
    await runCopier(ctx, { ...plan, keeps: "none" }, { display, hasSummary: false }, (copier) =>
      copier.removeAll(side, whateverTheyHold()),
    ).catch((error: unknown) => {
      if (!(error instanceof EngineError) || error.code !== "FAILED") throw error;
      failures.push(error);
    });
  }
  if (failures.length > 0) throw failures[0];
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
      spellings: ["bypass", "bypass-governance-retention"],
      type: "flag",
      description: "even if that version has a governance retention",
    },
    ...selectionOptions,
    ...accessOptions,
  ],
  errors: [...S3_ERRORS, "S3_LOCKED", "NEEDS_ANSWER"],
  examples: ["cairn s3 delete docs/readme", "cairn s3 delete docs/site --recursive --yes"],
  async run(ctx) {
    const isDryRun = ctx.options["dry-run"];
    if (ctx.options.recursive) {
      rejectVersionId(ctx.options["version-id"]);
      const folders = ctx.args.object.map((text) => folderOf(splitObjectPath(text)));
      // Wrong patterns are refused before the question.
      for (const folder of folders) folderFilterIn(ctx, folder, folders);
      const client = await openS3Client(ctx);
      const named = folders.map(({ bucket, prefix }) => quoteIfUnsafe(`${bucket}/${prefix}`));
      const which = ctx.options.exclude.length > 0 ? " that is not excluded" : "";
      if (isDryRun || (await ctx.confirm(`Delete every object below ${named.join(", ")}${which}.`)))
        await deleteFolders(ctx, client, folders);
      return;
    }
    const { accepts } = filterIn(ctx);
    const paths = ctx.args.object.map(parseObjectArg).filter((path) => accepts(lastStep(path)));
    const client = await openS3Client(ctx);
    const query = versionQuery(ctx.options["version-id"]);
    const headers = ctx.options["bypass-governance"] ? { [BYPASS_HEADER]: "true" } : {};
    for (const path of paths) {
      if (!isDryRun) await client.headersOf({ method: "DELETE", path, query, headers });
      if (ctx.options.quiet) continue;
      const folder = splitObjectPath(path.replace(/\*$/, ""));
      if (paths.length === 1 && (await hasKeysBelow(client, folder)))
        ctx.logLine(
          `warning: the objects below ${quoteIfUnsafe(`${folder.bucket}/${folderOf(folder).prefix}`)} stay; only --recursive deletes a folder`,
        );
      await ctx.answer(
        { object: path, deleted: true, ...(isDryRun && { dryRun: true }) },
        `${isDryRun ? "would delete" : "deleted"} ${quoteIfUnsafe(path)}`,
      );
    }
  },
});

export const s3Presign = command({
  name: "s3 presign",
  summary: "Print a URL that lets anyone download or upload one object for a while",
  args: [objectArg],
  options: [
    { name: "method", type: ["GET", "PUT"], default: "GET", description: "what the URL allows" },
    {
      name: "expires",
      spellings: ["expires-in", "expire"],
      type: "string",
      value: "TIME",
      default: "1h",
      description: "a duration or a number of seconds, at most 7d",
    },
    ...accessOptions,
  ],
  errors: [...S3_ERRORS, "BAD_OPTION"],
  examples: ["cairn s3 presign docs/readme --expires 10m"],
  async run(ctx) {
    const { method, expires: span } = ctx.options;
    const expires = parseDuration(parseCount(span) === null ? span : `${span}s`) ?? 0;
    const path = parseObjectArg(ctx.args.object);
    if (expires < 1_000 || expires > EXPIRES_MS_MAX)
      throw new EngineError("BAD_OPTION", "--expires must be a duration between 1s and 7d");
    const url = (await openPresigner(ctx)).presign({ method, path }, Math.floor(expires / 1_000));
    await ctx.answer({ url, method }, url);
  },
});
