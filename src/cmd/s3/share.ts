/**
 * `cairn s3 bucket share`: makes a key for one bucket, and prints a shell script with which its holder's
 * clients reach that bucket. The script needs no token, and no file but itself.
 */

import { randomBytes } from "node:crypto";
import type { ReceivedKey } from "../../engine/admin/key-state.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { requestCluster } from "../../engine/client/ask-in-turn.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { findGateway } from "../../engine/client/find-gateway.ts";
import { S3Client } from "../../engine/client/s3.ts";
import { isLoopback } from "../../engine/os/endpoint.ts";
import {
  type ClientSettings,
  exportLines,
  settingsScript,
} from "../../engine/s3/api/client-settings.ts";
import { sharedKeyIdOf } from "../../engine/s3/metadata/bucket-shares.ts";
import { KEY_RANDOM_BYTES, makeCredentials } from "../../engine/s3/policy/keys.ts";
import { credentialCreator } from "../cli/ignore-existing.ts";
import { type AnyContext, command } from "../cli/spec.ts";
import { nodeOption, parseHttpUrl, S3_ERRORS, splitObjectPath } from "./address.ts";
import { fetchLastingKeys, missingKeyName, secondKeyError } from "./identity-options.ts";

function scriptOf(bucket: string, settings: ClientSettings): string {
  const { url, accessKey, secretKey, authority } = settings;
  const own = exportLines({ CAIRN_S3_ENDPOINT: url, CAIRN_S3_KEY: `${accessKey}:${secretKey}` });
  return `# Access to the bucket ${bucket}. This file holds a secret key.
# Load it into bash or zsh with \`. ./FILE\`. These then work in that shell:
#   aws s3 ls s3://${bucket}
#   rclone ls cairn:${bucket}
#   restic -r "s3:$S3_ENDPOINT/${bucket}/restic" init
#   mc alias set cairn "$S3_ENDPOINT" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
#   cairn s3 list ${bucket}
# Any other S3 client needs the endpoint and the key${authority === null ? "" : ", and must trust the certificate below"}.
unset CAIRN_CLUSTER
${own.join("\n")}
${settingsScript(settings)}`;
}

type ShareContext = Pick<AnyContext, "cluster" | "timeoutMs" | "options">;

const grantOf = (bucket: string, { options }: ShareContext): string =>
  `${bucket}:${options["read-only"] ? "rl" : "rwld"}`;

/** The key with which the same person has the same access already. */
async function findShare(bucket: string, ctx: ShareContext): Promise<ReceivedKey | undefined> {
  const { name } = ctx.options;
  return (name ? await fetchLastingKeys(ctx) : []).find(
    (key) => key.name === name && key.grants.join() === grantOf(bucket, ctx),
  );
}

const sharer = command({
  name: "s3 bucket share",
  printsSecret: true,
  summary: "Give someone a key for one bucket, with the endpoint and the authority",
  details:
    "It prints a file for the shell, with which aws, boto3, mc, rclone, restic and cairn itself work without a token. The key may read, write, list and delete objects, but not configure or delete the bucket. It ends when the bucket is deleted. A name gets one such key, which `cairn s3 key delete KEY` revokes.",
  args: [{ name: "bucket", description: "the bucket's name" }],
  options: [
    { name: "name", type: "string", value: "TEXT", description: "who gets the key" },
    { name: "read-only", type: "flag", description: "allow only reading and listing" },
    {
      name: "endpoint",
      type: "string",
      value: "URL",
      description:
        "the S3 address that they use, such as a proxy's (default: s3.publicUrl, or a node's)",
    },
    nodeOption,
  ],
  errors: [...S3_ERRORS, "NOT_ALLOWED", "S3_CONFLICT"],
  examples: [
    "cairn s3 bucket share docs --name alice > alice.sh",
    "cairn s3 bucket share docs --read-only --json",
  ],
  async run(ctx) {
    const { bucket, key } = splitObjectPath(ctx.args.bucket);
    if (key !== "")
      throw new EngineError("USAGE", "only a whole bucket is shared this way", {
        hint: "`cairn s3 presign BUCKET/KEY` shares one object, and `cairn s3 key create --grant 'BUCKET/PREFIX*:rl'` a prefix",
      });
    const { endpoint, name, node } = ctx.options;
    const given = endpoint === undefined ? null : parseHttpUrl("--endpoint", endpoint).origin;
    const cluster = await discoverCluster(ctx.cluster);
    const gateway = await findGateway(cluster, node, ctx.timeoutMs);
    await new S3Client(gateway, ctx.timeoutMs).headersOf({ method: "HEAD", path: bucket });
    const url = given ?? gateway.publicUrl ?? (await gateway.usableUrl()) ?? gateway.innerUrl;
    await cluster.trust.lookUpAuthority();
    const authority = (url.startsWith("https:") && (await cluster.trust.clientTls()).ca) || null;
    const grants = [grantOf(bucket, ctx)];
    const namesake = await findShare(bucket, ctx);
    if (namesake !== undefined) throw secondKeyError(namesake);
    const made = makeCredentials(new Uint8Array(randomBytes(KEY_RANDOM_BYTES)));
    const credentials = { ...made, accessKey: sharedKeyIdOf(made.accessKey) };
    const { accessKey, secretKey } = await requestCluster(
      cluster,
      "POST /s3/add-key",
      ctx.timeoutMs,
      { body: { ...credentials, grants, name } },
    );
    const share = { bucket, region: gateway.region, accessKey, secretKey, authority };
    await ctx.answer({ ...share, endpoint: url, grants }, scriptOf(bucket, { ...share, url }));
    ctx.logLine(
      `made the key ${accessKey} for ${grants.join()} at ${url}; send the output in private, and revoke it with \`cairn s3 key delete ${accessKey}\``,
    );
    if (isLoopback(new URL(url).hostname.replace(/^\[|\]$/g, "")))
      ctx.logLine("that address works only on this machine; --endpoint names another");
  },
});

export const bucketShare = credentialCreator(sharer, {
  async findExisting(ctx) {
    const { bucket } = splitObjectPath(String(ctx.args["bucket"]));
    return (await findShare(bucket, ctx))?.accessKey ?? null;
  },
  makesSecret: () => true,
  missingName: missingKeyName,
  renewal: (key) => `revoke the key with \`cairn s3 key delete ${key}\` and run this again`,
});
