/**
 * `cairn s3 cp`: copies objects inside the cluster. No data passes through the command.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { encode, encodePath } from "../../engine/gateway/s3/request.ts";
import { type Context, command } from "../cli/spec.ts";
import type { S3Client } from "../client/s3.ts";
import {
  clientOf,
  nodeOption,
  objectPath,
  S3_ERRORS,
  shown,
  sizeText,
  splitPath,
} from "./address.ts";
import { versionOption, versionQuery } from "./transfer.ts";
import { folderOf, forEachName, namesIn, pathIn, recursiveOption, refuseVersion } from "./tree.ts";

const ENCRYPTION = "x-amz-server-side-encryption";

type Copy = {
  readonly source: string;
  readonly path: string;
  readonly versionId?: string | undefined;
};

async function copy(
  ctx: Pick<Context, "answer"> & { readonly options: { readonly "if-none-match": boolean } },
  client: S3Client,
  { source, path, versionId }: Copy,
): Promise<void> {
  const head = await client.headersOf({
    method: "HEAD",
    path: source,
    query: versionQuery(versionId),
  });
  const version = versionId === undefined ? "" : `?versionId=${encode(versionId)}`;
  const headers = {
    "x-amz-copy-source": encodePath(source) + version,
    "x-amz-copy-source-if-match": head.etag ?? "",
    // Without it, S3 stores the copy of an encrypted object in the clear.
    ...(head[ENCRYPTION] === undefined ? {} : { [ENCRYPTION]: String(head[ENCRYPTION]) }),
    ...(ctx.options["if-none-match"] ? { "if-none-match": "*" } : {}),
  };
  const result = await client.xml({ method: "PUT", path, headers }, "CopyObjectResult");
  const [size, etag] = [Number(head["content-length"]), result.required("ETag")];
  await ctx.answer(
    { object: path, source, size, etag },
    `${shown(path)}: ${sizeText(size)}, ETag ${etag}`,
  );
}

export const s3Cp = command({
  name: "s3 cp",
  summary: "Copy objects inside the cluster",
  details:
    "A copy keeps the metadata, tags and encryption of its source, but not its ACL. For local files, use `s3 put` and `s3 get`.",
  args: [
    { name: "source", means: "BUCKET/KEY, with or without s3://" },
    { name: "target", means: "BUCKET/KEY; BUCKET or BUCKET/PREFIX/ keeps the source's name" },
  ],
  options: [
    recursiveOption("copy every object below the source prefix"),
    { name: "if-none-match", form: "flag", means: "fail if the key already exists" },
    versionOption,
    nodeOption,
  ],
  errors: [...S3_ERRORS, "S3_CONFLICT", "S3_QUOTA", "CHUNK_FULL"],
  examples: [
    "cairn s3 cp docs/readme docs/readme.old",
    "cairn s3 cp docs/site backups/site --recursive",
  ],
  async run(ctx) {
    const { source, target } = ctx.args;
    const versionId = ctx.options["version-id"];
    const local = [source, target].find((text) => /^[./~-]/.test(text));
    if (local !== undefined)
      throw new EngineError(
        "USAGE",
        `${shown(local)} is a local path: use \`s3 put\` or \`s3 get\``,
      );
    if (!ctx.options.recursive) {
      const { bucket, key } = splitPath(target);
      const from = objectPath(source);
      const name = key === "" || key.endsWith("/") ? from.slice(from.lastIndexOf("/") + 1) : "";
      const path = objectPath(`${bucket}/${key}${name}`);
      return copy(ctx, await clientOf(ctx), { source: from, path, versionId });
    }
    refuseVersion(versionId);
    const [from, to] = [folderOf(source), folderOf(target)];
    if (pathIn(from).startsWith(pathIn(to)) || pathIn(to).startsWith(pathIn(from)))
      throw new EngineError("USAGE", `${shown(pathIn(from))} and ${shown(pathIn(to))} overlap`);
    const client = await clientOf(ctx);
    await client.headersOf({ method: "HEAD", path: to.bucket });
    await forEachName(ctx, namesIn(client, from), async (name) => {
      // The folder's own marker has no counterpart at the top of a bucket.
      if (to.prefix + name !== "")
        await copy(ctx, client, { source: pathIn(from, name), path: pathIn(to, name) });
    });
  },
});
