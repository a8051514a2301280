/**
 * `cairn s3 bucket versioning`, `policy`, `lifecycle` and `cors`. Rules are shown in the JSON of the
 * aws CLI, and taken in that or in S3's XML.
 */

import { utf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { hasDuplicateKey, jsonErrorLine } from "../../engine/base/json-text.ts";
import { decodeText } from "../../engine/base/text.ts";
import type { S3ClientRequest } from "../../engine/client/s3.ts";
import { readBytes, readStream, type SizeLimit } from "../../engine/os/read-whole.ts";
import { parseXml, type XmlElement } from "../../engine/s3/api/body/xml.ts";
import { SCHEMAS } from "../../engine/s3/api/body/xml-schemas.ts";
import { jsonToXml, xmlToJson } from "../../engine/s3/api/buckets/setting-json.ts";
import { checkOrigin } from "../../engine/s3/api/buckets/simple-rules.ts";
import { S3Error } from "../../engine/s3/protocol/errors.ts";
import { type CommandSpec, command } from "../cli/spec.ts";
import {
  accessOptions,
  openS3Client,
  parseBucketArg,
  quoteIfUnsafe,
  S3_ERRORS,
} from "./address.ts";

const SETTING_LIMIT: SizeLimit = { of: "a bucket's setting", bytesMax: 1_024 * 1_024 };
const bucketArg = { name: "bucket", description: "the bucket's name" } as const;

function parsedJson(text: string, from: string): unknown {
  try {
    return JSON.parse(text);
  } catch (cause) {
    throw new EngineError(
      "USAGE",
      `${from} is not valid JSON in line ${jsonErrorLine(text)}: ${(cause as Error).message}`,
    );
  }
}

/** Converts a file of rules to S3's XML, unless it is XML already. */
export function rulesToXml(root: string, text: string, from: string): string {
  if (text.trimStart().startsWith("<")) return text.trim();
  const rules = parsedJson(text, from);
  if (hasDuplicateKey(text, rules))
    throw new EngineError("USAGE", `an object in ${from} has two members with the same name`);
  // The console of AWS shows CORS rules as a bare list.
  if (Array.isArray(rules) && root === "CORSConfiguration")
    return jsonToXml(root, { CORSRules: rules });
  return jsonToXml(root, rules);
}

/** Parses a setting's XML. Elements of another server that Cairn lacks are reported, not silently dropped. */
export function documentIn(body: Uint8Array, root: string, bucket: string): XmlElement {
  try {
    return parseXml(body, root);
  } catch (error) {
    if (!(error instanceof S3Error)) throw error;
    throw new EngineError("FAILED", `${quoteIfUnsafe(bucket)}: ${error.message}`);
  }
}

export async function textOf(file: string): Promise<string> {
  const reading =
    file === "-"
      ? readStream(process.stdin, "stdin", SETTING_LIMIT)
      : readBytes(file, SETTING_LIMIT);
  const bytes = await reading.catch((cause: unknown) => {
    if (cause instanceof EngineError) throw cause;
    throw new EngineError("NOT_FOUND", `cannot read ${quoteIfUnsafe(file)}`, { cause });
  });
  return decodeText(bytes);
}

export function putOf(bucket: string, setting: string, body: string): S3ClientRequest {
  const headers = { "content-md5": Bun.MD5.hash(body, "base64") };
  return { method: "PUT", path: bucket, query: { [setting]: "" }, headers, body };
}

/** The sites of CORS rules. A malformed document has none, and is left for the node to refuse. */
function originsIn(xml: string): string[] {
  try {
    const rules = parseXml(utf8(xml), "CORSConfiguration").all("CORSRule");
    return rules.flatMap((rule) => rule.all("AllowedOrigin").map(({ content }) => content.trim()));
  } catch {
    return [];
  }
}

type Setting = {
  readonly name: "policy" | "lifecycle" | "cors";
  readonly title: string;
  /** The root element of the setting's XML, or null if the server takes JSON. */
  readonly root: string | null;
  readonly details: string;
};

const settingCommand = ({ name, title, root, details }: Setting): CommandSpec =>
  command({
    name: `s3 bucket ${name}`,
    summary: `Show, set or delete a bucket's ${title}`,
    details: `${details} A file replaces the whole setting. To show one that is not set is the error NOT_FOUND.`,
    args: [
      bucketArg,
      { name: "file", description: "the new setting, or - for stdin", optional: true },
    ],
    options: [
      { name: "delete", type: "flag", description: "remove the setting" },
      ...accessOptions,
    ],
    errors: [...S3_ERRORS, "INPUT_TOO_LARGE"],
    examples: [`cairn s3 bucket ${name} docs`, `cairn s3 bucket ${name} docs ${name}.json`],
    onlyReads: ({ args, options }) => args["file"] === undefined && options["delete"] !== true,
    async run(ctx) {
      const { file } = ctx.args;
      const bucket = parseBucketArg(ctx.args.bucket);
      const target = { path: bucket, query: { [name]: "" } };
      if (file !== undefined && ctx.options.delete)
        throw new EngineError("USAGE", "give a file or --delete, not both");
      const client = await openS3Client(ctx);
      if (ctx.options.delete) {
        await client.headersOf({ method: "DELETE", ...target });
        return ctx.answer({ bucket, deleted: name }, `${bucket}: ${title} deleted`);
      }
      if (file !== undefined) {
        const text = (await textOf(file)).trimEnd();
        const from = file === "-" ? "stdin" : quoteIfUnsafe(file);
        if (text === "") throw new EngineError("USAGE", `${from} is empty`);
        const body = root === null ? text : rulesToXml(root, text, from);
        if (name === "cors") originsIn(body).forEach(checkOrigin);
        await client.headersOf(putOf(bucket, name, body));
        return ctx.answer({ bucket, set: name }, `${bucket}: ${title} set`);
      }
      const body = await client.bytes({ method: "GET", ...target });
      const value =
        root === null
          ? parsedJson(decodeText(body), `the ${title}`)
          : xmlToJson(documentIn(body, root, bucket), root, SCHEMAS[root] ?? {});
      await ctx.answer({ bucket, [name]: value }, JSON.stringify(value, null, 2));
    },
  });

export const bucketPolicy = settingCommand({
  name: "policy",
  title: "policy",
  root: null,
  details:
    "The policy is JSON, as docs/s3-access.md describes. `cairn s3 bucket public BUCKET` needs none.",
});

export const bucketLifecycle = settingCommand({
  name: "lifecycle",
  title: "lifecycle rules",
  root: "LifecycleConfiguration",
  details:
    "The rules are in the JSON of the aws CLI and of `mc ilm rule export`, or in S3's XML. `cairn s3 bucket expire BUCKET 30d` needs neither.",
});

export const bucketCors = settingCommand({
  name: "cors",
  title: "CORS rules",
  root: "CORSConfiguration",
  details: "The rules are in the JSON of the aws CLI, or in S3's XML.",
});

const VERSIONING_ROOT = "VersioningConfiguration";
const STATUSES = ["Enabled", "Suspended"];
/** The status that a word such as `enabled` or `suspend` names. */
const statusOf = (word: string): string | undefined =>
  STATUSES.find((each) =>
    [each, each.replace(/d$/, ""), each.replace(/ed$/, "")].some(
      (form) => form.toLowerCase() === word.toLowerCase(),
    ),
  );

export const bucketVersioning = command({
  name: "s3 bucket versioning",
  summary: "Show, enable or suspend a bucket's versioning",
  details: "A new bucket's versioning is off. Suspending it keeps the versions that exist.",
  args: [bucketArg, { name: "state", description: "enabled or suspended", optional: true }],
  options: accessOptions,
  errors: [...S3_ERRORS, "S3_CONFLICT"],
  examples: ["cairn s3 bucket versioning docs", "cairn s3 bucket versioning docs enabled"],
  onlyReads: ({ args }) => args["state"] === undefined,
  async run(ctx) {
    const { bucket: first, state: second } = ctx.args;
    // mc names the state first.
    const isSwapped =
      second !== undefined && statusOf(first) !== undefined && statusOf(second) === undefined;
    const bucket = parseBucketArg(isSwapped ? second : first);
    const state = isSwapped ? first : second;
    const wanted = statusOf(state ?? "");
    if (state !== undefined && wanted === undefined)
      throw new EngineError("USAGE", `${quoteIfUnsafe(state)}: expected enabled or suspended`);
    const client = await openS3Client(ctx);
    if (wanted !== undefined)
      await client.headersOf(
        putOf(bucket, "versioning", jsonToXml(VERSIONING_ROOT, { Status: wanted })),
      );
    const request = { method: "GET", path: bucket, query: { versioning: "" } };
    const status =
      wanted ?? documentIn(await client.bytes(request), VERSIONING_ROOT, bucket).text("Status");
    const versioning = status?.toLowerCase() || "off";
    await ctx.answer({ bucket, versioning }, `${bucket}: versioning ${versioning}`);
  },
});
