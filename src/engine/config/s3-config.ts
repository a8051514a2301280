/**
 * The `[s3]` section of `config.toml` (docs/configuration.md). Every setting is optional. All nodes
 * of a cluster should have the same values.
 */

import { memoryLimit } from "../os/memory-limit.ts";
import { DEFAULT_SITE_NAMES } from "../s3/api/website/hosts.ts";
import { DEFAULT_SETTINGS, type S3Settings } from "../s3/chunks/deps.ts";
import { INLINE_BYTES_MAX } from "../s3/metadata/schema.ts";
import {
  choiceSchema,
  durationSchema,
  flagSchema,
  integerSchema,
  sizeSchema,
  type TomlSchema,
  type TomlSection,
  textSchema,
} from "./toml-section.ts";

const YEAR_MS = 365 * 86_400_000;
const MIB = 1_024 * 1_024;
const TRANSIT_BYTES_MIN = 16 * MIB;
const DEFAULT_TRANSIT_BYTES_MAX = 640 * MIB;

/** The default budget for data in transit: a third of the memory that the node may use. */
export const defaultTransitBytes = (memoryBytes: number): number =>
  Math.max(TRANSIT_BYTES_MIN, Math.min(DEFAULT_TRANSIT_BYTES_MAX, Math.floor(memoryBytes / 3)));

export type S3Config = S3Settings & {
  readonly reads: "linearizable" | "local";
  readonly domain: string | null;
  /** Each website is also `BUCKET.websiteDomain`. */
  readonly websiteDomain: string;
  /** The origin at which people outside the cluster reach S3, if it is not a node's own. */
  readonly publicUrl: string | null;
  readonly signatureV2: boolean;
  /** The memory for the uploads and downloads of this node's clients. */
  readonly transitBytes: number;
};

const domainSchema = textSchema("a lower-case host name", /^[a-z0-9.-]{1,190}$/);
/** A signature covers the path, so a proxy cannot put S3 below one. */
const originSchema: TomlSchema<string> = {
  what: "a URL such as https://s3.example.com, without a path",
  parse: (value) =>
    typeof value === "string" && /^https?:\/\/[\w.:[\]-]{1,260}\/?$/.test(value)
      ? (URL.parse(value)?.origin ?? null)
      : null,
};

export function readS3Config(section: TomlSection): S3Config {
  const duration = (name: keyof S3Settings & `${string}Ms`, min: number): number =>
    section.takeOr(name, durationSchema(min, YEAR_MS), DEFAULT_SETTINGS[name]);
  const config: S3Config = {
    blockBytes: DEFAULT_SETTINGS.blockBytes,
    gateway: section.takeOr("gateway", choiceSchema("all", "slaves-only"), "all"),
    reads: section.takeOr("reads", choiceSchema("linearizable", "local"), "linearizable"),
    domain: section.maybe("domain", domainSchema),
    websiteDomain: section.takeOr("websiteDomain", domainSchema, DEFAULT_SITE_NAMES.domain),
    publicUrl: section.maybe("publicUrl", originSchema),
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
    transitBytes: section.takeOr(
      "transitBytes",
      sizeSchema(TRANSIT_BYTES_MIN, Number.MAX_SAFE_INTEGER),
      defaultTransitBytes(memoryLimit().bytes),
      "default: from this process's memory limit",
    ),
    changesKept: section.takeOr(
      "changesKept",
      integerSchema(1, Number.MAX_SAFE_INTEGER),
      DEFAULT_SETTINGS.changesKept,
    ),
    gcGraceMs: duration("gcGraceMs", 0),
    goneAfterMs: duration("goneAfterMs", 1_000),
    uploadExpiryMs: duration("uploadExpiryMs", 1_000),
    scrubPeriodMs: duration("scrubPeriodMs", 1_000),
  };
  section.end();
  return config;
}
