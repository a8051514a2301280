/**
 * `cairn s3 bucket website`. It publishes nothing by itself, and reports the node's answer to what
 * strangers can read.
 */
import { EngineError } from "../../../engine/base/errors.ts";
import type { S3Client } from "../../../engine/client/s3.ts";
import { SCHEMAS } from "../../../engine/s3/api/body/xml-schemas.ts";
import { jsonToXml, xmlToJson } from "../../../engine/s3/api/buckets/setting-json.ts";
import { publicExtentOf, type SiteAddresses } from "../../../engine/s3/api/survey/answer.ts";
import { editedWebsite, WEBSITE_ROOT, websiteFacts } from "../../../engine/s3/api/website/edit.ts";
import type { Website } from "../../../engine/s3/metadata/website.ts";
import { command } from "../../cli/spec.ts";
import { askAccess } from "../access.ts";
import {
  accessOptions,
  escapeLine,
  openS3Client,
  parseBucketArg,
  quoteIfUnsafe,
  S3_ERRORS,
} from "../address.ts";
import { editSetting, nullIfDenied, storedSetting } from "../place-rules.ts";
import { documentIn, putOf, rulesToXml, textOf } from "../settings.ts";

const EDITS = ["index", "error", "host", "redirect-to"] as const;

const websiteIn = (body: Uint8Array | null, bucket: string): Website | null =>
  body &&
  (xmlToJson(
    documentIn(body, WEBSITE_ROOT, bucket),
    WEBSITE_ROOT,
    SCHEMAS[WEBSITE_ROOT] ?? {},
  ) as Website);

const isEdit = (options: Readonly<Record<string, unknown>>): boolean =>
  EDITS.some((name) => [options[name] ?? []].flat().length > 0);

type Findings = { readonly addresses: SiteAddresses | undefined; readonly notes: string[] };

/** Asks the node where the site is, and what keeps visitors from its pages. */
async function findingsOf(client: S3Client, bucket: string, website: Website): Promise<Findings> {
  const objects = [website.IndexDocument?.Suffix ?? [], website.ErrorDocument?.Key ?? []].flat();
  const question = { bucket, places: ["*"], objects, as: "", isQuick: true };
  const [whole, ...pages] = (await askAccess(client, question).catch(nullIfDenied))?.places ?? [];
  const notes: string[] = [];
  const publish = `\`cairn s3 bucket public ${bucket}\``;
  const extent = whole === undefined || objects.length === 0 ? null : publicExtentOf(whole);
  if (extent === "none")
    notes.push(
      `nothing in ${bucket} is public yet, so every page gets 403; ${publish} publishes all of it, and \`cairn s3 bucket public ${bucket}/FOLDER\` a folder`,
    );
  if (extent === "some") {
    notes.push(
      `only a part of ${bucket} is public, and the rest gets 403; \`cairn s3 access ${bucket}\` says which, and ${publish} publishes all that no Deny covers`,
    );
    for (const page of pages)
      if (publicExtentOf(page) === "none") notes.push(`visitors cannot read ${page.place}`);
  }
  if (whole?.website?.urls.length === 0)
    notes.push(
      "this node has no website port; add --website-port 7108 to the command that starts it, on each machine",
    );
  return { addresses: whole?.website, notes };
}

export const bucketWebsite = command({
  name: "s3 bucket website",
  summary: "Show, set or delete a bucket's website",
  details:
    "An option turns the site on or changes one part of it. A file, in the JSON of the aws CLI or in S3's XML, replaces the pages and the routing rules. A site serves only what strangers may read, on the port of `node run --website-port`. See docs/s3.md#websites.",
  args: [
    { name: "bucket", description: "the bucket's name" },
    { name: "file", description: "the new setting, or - for stdin", optional: true },
  ],
  options: [
    {
      name: "index",
      spellings: ["index-document"],
      type: "string",
      value: "NAME",
      description: "the page of each folder (default: index.html)",
    },
    {
      name: "error",
      spellings: ["error-document"],
      type: "string",
      value: "KEY",
      description: "the page for 403 and 404; an empty one removes it",
    },
    {
      name: "host",
      type: "string",
      value: "NAME",
      many: true,
      description: "the site's host names, in place of the present ones; an empty one removes all",
    },
    {
      name: "redirect-to",
      type: "string",
      value: "URL",
      description: "send every request to the same path there, instead of serving pages",
    },
    { name: "delete", type: "flag", description: "turn the site off, and free its hosts" },
    ...accessOptions,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT", "INPUT_TOO_LARGE"],
  examples: [
    "cairn s3 bucket website docs --index index.html --error 404.html",
    "cairn s3 bucket website docs --host docs.example.com",
    "cairn s3 bucket website docs website.json",
  ],
  onlyReads: ({ args, options }) =>
    args["file"] === undefined && options["delete"] !== true && !isEdit(options),
  async run(ctx) {
    const { args, options } = ctx;
    const { file } = args;
    const bucket = parseBucketArg(args.bucket);
    if ([file !== undefined, options.delete, isEdit(options)].filter(Boolean).length > 1)
      throw new EngineError(
        "USAGE",
        "give a file, --delete or the other options, and only one of these",
      );
    const client = await openS3Client(ctx);
    if (options.delete) {
      await client.headersOf({ method: "DELETE", path: bucket, query: { website: "" } });
      return ctx.answer({ bucket, deleted: "website" }, `${bucket}: website deleted`);
    }
    if (file !== undefined) {
      const from = file === "-" ? "stdin" : quoteIfUnsafe(file);
      const text = (await textOf(file)).trimEnd();
      if (text === "") throw new EngineError("USAGE", `${from} is empty`);
      await client.headersOf(putOf(bucket, "website", rulesToXml(WEBSITE_ROOT, text, from)));
    } else if (isEdit(options)) {
      const { index, error, host, "redirect-to": redirectTo } = options;
      const edit = { index, error, redirectTo, hosts: host.length === 0 ? undefined : host.join() };
      await editSetting(client, bucket, "website", (stored) => {
        const body = jsonToXml(WEBSITE_ROOT, editedWebsite(websiteIn(stored, bucket), edit));
        return { rules: [], request: putOf(bucket, "website", body) };
      });
    }
    const website = websiteIn(await storedSetting(client, bucket, "website"), bucket);
    if (website === null)
      throw new EngineError("NOT_FOUND", `${bucket} is no website`, {
        hint: `to make it one, run \`cairn s3 bucket website ${bucket} --index index.html\``,
      });
    const { addresses, notes } = await findingsOf(client, bucket, website);
    const lines = websiteFacts(website, addresses).map(([name, value]) =>
      escapeLine(`${name.padEnd("Redirects to".length)}  ${value}`),
    );
    await ctx.answer({ bucket, website, ...addresses }, lines.join("\n"));
    for (const note of notes) ctx.logLine(escapeLine(note));
  },
});
