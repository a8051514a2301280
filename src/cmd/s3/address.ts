/**
 * What the `cairn s3` commands share: the `BUCKET/KEY` argument, the choice of node and key, and
 * how keys and sizes are printed.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { findGateway } from "../../engine/client/find-gateway.ts";
import { type S3Access, S3Client } from "../../engine/client/s3.ts";
import { isAccessKey, REGION, type S3Credentials } from "../../engine/s3/api/auth/keys.ts";
import type { Context } from "../cli/spec.ts";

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
  description: "an S3 address to use with CAIRN_S3_KEY, instead of asking the cluster",
} as const;

type S3Context = Pick<Context, "cluster" | "timeoutMs"> & {
  readonly options: { readonly node: string | undefined; readonly endpoint?: string | undefined };
};

export function parseHttpUrl(option: string, text: string): URL {
  const url = URL.parse(text);
  if (url?.protocol === "http:" || url?.protocol === "https:") return url;
  throw new EngineError(
    "BAD_OPTION",
    `${option} ${quoteIfUnsafe(text)}: expected an http or https URL`,
  );
}

function givenKey(): S3Credentials | null {
  const given = process.env["CAIRN_S3_KEY"];
  if (given === undefined || given === "") return null;
  const [, accessKey, secretKey = ""] = /^([^:]+):(.+)$/.exec(given) ?? [];
  if (accessKey !== undefined && isAccessKey(accessKey)) return { accessKey, secretKey };
  throw new EngineError("USAGE", "CAIRN_S3_KEY must be ACCESSKEY:SECRETKEY");
}

export async function findS3Access({ cluster, timeoutMs, options }: S3Context): Promise<S3Access> {
  const gateway = await findGateway(await discoverCluster(cluster), options.node, timeoutMs);
  return { ...gateway, ...givenKey() };
}

/** Opens an S3 client. It signs with the root key, or with CAIRN_S3_KEY (`ACCESSKEY:SECRETKEY`) if that is set. */
export async function openS3Client({ cluster, timeoutMs, options }: S3Context): Promise<S3Client> {
  if (options.endpoint === undefined)
    return new S3Client(await findS3Access({ cluster, timeoutMs, options }), timeoutMs);
  const { origin: url } = parseHttpUrl("--endpoint", options.endpoint);
  const key = givenKey();
  if (key === null)
    throw new EngineError("USAGE", "--endpoint needs CAIRN_S3_KEY=ACCESSKEY:SECRETKEY");
  return new S3Client({ url, region: REGION, ...key }, timeoutMs);
}

/** Opens a client for presigned URLs. Other programs use those, so they cannot go through a relay. */
export async function openPresigner(ctx: S3Context & Pick<Context, "logLine">): Promise<S3Client> {
  const { cluster, timeoutMs, options } = ctx;
  if (options.endpoint !== undefined) return openS3Client(ctx);
  const gateway = await findGateway(await discoverCluster(cluster), options.node, timeoutMs);
  const usable = await gateway.usableUrl();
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
