/**
 * The `[s3]` section of `config.toml` (docs/configuration.md). Every setting is optional. All nodes
 * of a cluster should have the same values.
 */

import { DEFAULT_SETTINGS, type S3Settings } from "../../s3/chunks/deps.ts";
import { INLINE_BYTES_MAX } from "../../s3/metadata/schema.ts";
import {
  choiceSchema,
  durationSchema,
  flagSchema,
  sizeSchema,
  type TomlSection,
  textSchema,
} from "./toml-section.ts";

const YEAR_MS = 365 * 86_400_000;

export type S3Config = S3Settings & {
  readonly reads: "linearizable" | "local";
  readonly domain: string | null;
  readonly signatureV2: boolean;
};

export function readS3Config(section: TomlSection): S3Config {
  const duration = (name: keyof S3Settings & `${string}Ms`, min: number): number =>
    section.takeOr(name, durationSchema(min, YEAR_MS), DEFAULT_SETTINGS[name]);
  const config: S3Config = {
    blockBytes: DEFAULT_SETTINGS.blockBytes,
    gateway: section.takeOr("gateway", choiceSchema("all", "slaves-only"), "all"),
    reads: section.takeOr("reads", choiceSchema("linearizable", "local"), "linearizable"),
    domain: section.maybe("domain", textSchema("a lower-case host name", /^[a-z0-9.-]{1,190}$/)),
    signatureV2: section.takeOr("signatureV2", flagSchema, true),
    inlineBytes: section.takeOr(
      "inlineBytes",
      sizeSchema(0, INLINE_BYTES_MAX),
      DEFAULT_SETTINGS.inlineBytes,
    ),
    rebalanceBytesPerSecond: section.takeOr(
      "rebalanceBytesPerSecond",
      sizeSchema(0, Number.MAX_SAFE_INTEGER),
      DEFAULT_SETTINGS.rebalanceBytesPerSecond,
    ),
    gcGraceMs: duration("gcGraceMs", 0),
    goneAfterMs: duration("goneAfterMs", 1_000),
    uploadExpiryMs: duration("uploadExpiryMs", 1_000),
    scrubPeriodMs: duration("scrubPeriodMs", 1_000),
  };
  section.end();
  return config;
}
