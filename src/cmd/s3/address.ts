/**
 * What the `cairn s3` commands share: the `BUCKET/KEY` argument, the choice of node and key, and
 * how keys and sizes are printed.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { findGateway } from "../../engine/client/find-gateway.ts";
import { type S3Access, S3Client } from "../../engine/client/s3.ts";
import { isAccessKey, REGION, type S3Credentials } from "../../engine/s3/policy/keys.ts";
import type { AnyContext, Context } from "../cli/spec.ts";

export const S3_ERRORS = ["NOT_FOUND", "S3_DENIED", "UNAVAILABLE", "UNKNOWN_NODE"] as const;
export const objectArg = {
  name: "object",
  description: "BUCKET/KEY, with or without s3://",
} as const;
export const nodeOption = {
  name: "node",
  type: "string",
  value: "ID",
  description: "send the request to this node (default: the first that serves)",
} as const;

export const endpointOption = {
  name: "endpoint",
  type: "string",
  value: "URL",
  description:
    "an S3 address to use with a key, instead of asking the cluster (default: CAIRN_S3_ENDPOINT)",
} as const;

/** The options of every command that needs only S3's port. */
export const accessOptions = [nodeOption, endpointOption] as const;

type S3Context = Pick<Context, "cluster" | "timeoutMs"> & {
  readonly options: { readonly node: string | undefined; readonly endpoint?: string | undefined };
};

/** Picks the options of `accessOptions` from a context whose options are only known by name. */
export function s3ContextOf({ cluster, timeoutMs, options }: AnyContext): S3Context {
  const [node, endpoint] = accessOptions.map(({ name }) => options[name]?.toString());
  return { cluster, timeoutMs, options: { node, endpoint } };
}

export function parseHttpUrl(option: string, text: string): URL {
  const url = URL.parse(text);
  if (url?.protocol === "http:" || url?.protocol === "https:") return url;
  throw new EngineError(
    "BAD_OPTION",
    `${option} ${quoteIfUnsafe(text)}: expected an http or https URL`,
  );
}

export function givenKey(): S3Credentials | null {
  const given = process.env["CAIRN_S3_KEY"]?.trim();
  if (given === undefined || given === "") return null;
  const [, accessKey, secretKey = ""] = /^([^:]+):(.+)$/.exec(given) ?? [];
  if (accessKey !== undefined && isAccessKey(accessKey)) return { accessKey, secretKey };
  throw new EngineError("USAGE", "CAIRN_S3_KEY must be ACCESSKEY:SECRETKEY");
}

/** The key in the variables of the aws CLI, or null. */
function awsKey(): S3Credentials | null {
  const { AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: secretKey } = process.env;
  return accessKey && secretKey
    ? { accessKey: accessKey.trim(), secretKey: secretKey.trim() }
    : null;
}

/** The endpoint and key of someone who does not ask the cluster, or null. A named cluster goes before the variable. */
export function directAccess({ cluster, options }: Omit<S3Context, "timeoutMs">): S3Access | null {
  const fallback = cluster === undefined ? process.env["CAIRN_S3_ENDPOINT"] : undefined;
  const endpoint = options.endpoint ?? (fallback || undefined);
  if (endpoint === undefined) return null;
  const source = options.endpoint === undefined ? "CAIRN_S3_ENDPOINT" : "--endpoint";
  const { origin: url } = parseHttpUrl(source, endpoint);
  const key = givenKey() ?? awsKey();
  if (key !== null) return { url, region: REGION, ...key };
  throw new EngineError(
    "USAGE",
    `${source} needs CAIRN_S3_KEY=ACCESSKEY:SECRETKEY, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
  );
}

export async function findS3Access(ctx: S3Context): Promise<S3Access> {
  const direct = directAccess(ctx);
  if (direct !== null) return direct;
  const { cluster, options, timeoutMs } = ctx;
  const found = await discoverCluster(cluster).catch((error: unknown) => {
    throw cluster === undefined ? withAdviceForKey(error) : error;
  });
  return { ...(await findGateway(found, options.node, timeoutMs)), ...givenKey() };
}

/** Someone who has a key and no cluster needs an endpoint, and has no token to log in with. */
function withAdviceForKey(error: unknown): unknown {
  const lacksCluster = error instanceof EngineError && error.code === "NOT_FOUND";
  if (!lacksCluster || (givenKey() ?? awsKey()) === null) return error;
  return new EngineError(error.code, error.message, {
    hint: "to use the access key of this shell, set CAIRN_S3_ENDPOINT, such as https://HOST:7105, and CAIRN_CA to the file of the cluster's authority; with a token, run `cairn login HOST`",
  });
}

/** Opens an S3 client. It signs with the root key, or with CAIRN_S3_KEY (`ACCESSKEY:SECRETKEY`) if that is set. */
export const openS3Client = async (ctx: S3Context): Promise<S3Client> =>
  new S3Client(await findS3Access(ctx), ctx.timeoutMs);

/** Opens a client for presigned URLs. Other programs use those, so they cannot go through a relay. */
export async function openPresigner(ctx: S3Context & Pick<Context, "logLine">): Promise<S3Client> {
  const { cluster, timeoutMs, options } = ctx;
  if (directAccess(ctx) !== null) return openS3Client(ctx);
  const gateway = await findGateway(await discoverCluster(cluster), options.node, timeoutMs);
  const usable = gateway.publicUrl ?? (await gateway.usableUrl());
  if (usable === null)
    ctx.logLine(`${gateway.innerUrl} cannot be reached from here; see --endpoint`);
  return new S3Client({ ...gateway, url: usable ?? gateway.innerUrl, ...givenKey() }, timeoutMs);
}

export function splitObjectPath(text: string): { readonly bucket: string; readonly key: string } {
  const [, bucket, key = ""] = /^(?:s3:\/\/)?([^/:]+)(?:\/(.*))?$/s.exec(text) ?? [];
  if (bucket === undefined)
    throw new EngineError("USAGE", `${quoteIfUnsafe(text)} names no bucket`);
  return { bucket, key };
}

export function parseObjectArg(text: string): string {
  const { bucket, key } = splitObjectPath(text);
  if (key === "") throw new EngineError("USAGE", `${quoteIfUnsafe(text)}: expected BUCKET/KEY`);
  return `${bucket}/${key}`;
}

export function parseBucketArg(text: string): string {
  const { bucket, key } = splitObjectPath(text);
  if (key !== "")
    throw new EngineError("USAGE", `${quoteIfUnsafe(text)}: expected a bucket without a key`);
  return bucket;
}

/** Text that is safe on a terminal: quoted and escaped if it has control characters. */
export function quoteIfUnsafe(text: string): string {
  if (!/^$|^"|[\p{Cc}\p{Bidi_Control}]/u.test(text)) return text;
  return escapeLine(JSON.stringify(text));
}

/** Escapes a message so that it stays on one line, even in a file. */
export function escapeLine(text: string): string {
  return text.replace(
    /[\p{Cc}\p{Bidi_Control}]/gu,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}
