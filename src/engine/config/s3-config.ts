/**
 * The `[s3]` section and the `[[webhook]]` tables of `config.toml` (docs/configuration.md).
 */

import { memoryLimit } from "../os/memory-limit.ts";
import { DEFAULT_SETTINGS, type S3Settings } from "../s3/chunks/deps.ts";
import { WEBHOOKS_MAX } from "../s3/metadata/feed/schema.ts";
import { TRANSIT_BYTES_MIN } from "./settings/node-settings.ts";
import { MIB } from "./settings/schemas.ts";
import { WEBHOOK_KEY } from "./settings/table.ts";
import type { SettingValues } from "./settings/values.ts";
import type { WebhookConfig } from "./webhook-config.ts";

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

export const readS3Config = (values: SettingValues): S3Config => ({
  ...values.section("s3"),
  blockBytes: DEFAULT_SETTINGS.blockBytes,
  transitBytes: values.getOr(
    "s3.transitBytes",
    defaultTransitBytes(memoryLimit().bytes),
    "default: from this process's memory limit",
  ),
});

export function readWebhooks(values: SettingValues): WebhookConfig[] {
  const names = new Set(
    [...values.given.keys()].flatMap((key) => WEBHOOK_KEY.exec(key)?.[1] ?? []),
  );
  return [...names].map((name, at) => {
    const textOf = (field: string): string | null =>
      (values.given.get(`webhook.${name}.${field}`)?.value as string | undefined) ?? null;
    if (at === WEBHOOKS_MAX)
      values.refuse(`webhook.${name}`, `is one too many: at most ${WEBHOOKS_MAX} webhooks`);
    const endpoint =
      textOf("endpoint") ??
      values.refuse(`webhook.${name}.authToken`, `needs webhook.${name}.endpoint`);
    return { name, endpoint, authToken: textOf("authToken") };
  });
}
