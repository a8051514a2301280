/**
 * Where the log is published as static files: `[merge] publish` and the `[publish]` section of
 * `config.toml` (docs/configuration.md).
 */
import { resolve } from "node:path";
import type { TomlSchema } from "./toml-section.ts";

/** A directory or bucket to which the log is published. `name` is its text in the config. */
export type PublishTarget = { readonly name: string } & (
  | { readonly kind: "dir"; readonly path: string }
  | { readonly kind: "s3"; readonly bucket: string; readonly prefix: string }
);

/** The S3 settings for publishing. Null fields are taken from the environment. */
export type S3Access = {
  readonly endpoint: string | null;
  readonly region: string | null;
  readonly accessKey: string | null;
  readonly secretKey: string | null;
};

export type PublishConfig = { readonly targets: readonly PublishTarget[]; readonly s3: S3Access };

export const TARGET_SYNTAX = "dir:PATH or s3:BUCKET/PREFIX";
const S3_TARGET = /^s3:(?:\/\/)?([\w.-]{3,255})((?:\/[^/\\\p{Cc}]+)*)\/?$/u;

/** Parses a publish target. A relative path starts at `base`. The resulting prefix is empty or ends in a slash. */
export function parseTarget(name: string, base: string): PublishTarget | null {
  if (/^dir:[^\0]+$/.test(name))
    return { name, kind: "dir", path: resolve(base, name.slice("dir:".length)) };
  const [, bucket, path = ""] = S3_TARGET.exec(name) ?? [];
  // URL normalisation removes `.` and `..` segments, so the files would land somewhere else.
  if (bucket === undefined || /\/\.\.?(\/|$)/.test(path)) return null;
  return { name, kind: "s3", bucket, prefix: path === "" ? "" : `${path.slice(1)}/` };
}

export const endpointUrlSchema: TomlSchema<string> = {
  what: "an http:// or https:// URL without credentials or a query",
  parse: (value) =>
    typeof value === "string" && /^https?:\/\/[^@?#\s]+$/.test(value) && URL.canParse(value)
      ? value
      : null,
  isSecret: true,
};
