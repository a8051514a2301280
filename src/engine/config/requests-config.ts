/**
 * The `[requests]` section of `config.toml`, and `listen.proxies` (docs/reference/requests.md).
 */
import { type AddressRange, addressRange } from "../base/address-range.ts";
import type { RecordSettings } from "../requests/record.ts";
import { MIB } from "./settings/schemas.ts";
import type { SettingValues } from "./settings/values.ts";
import type { WebhookConfig } from "./webhook-config.ts";

const RECORD_BYTES = 128 * MIB;

export type RequestsConfig = {
  /** Null leaves it to the size of the disk. */
  readonly bytesMax: number | null;
  readonly reads: boolean;
  readonly webhook: WebhookConfig | null;
};

/** By default the record takes at most a hundredth of its disk, so that a small one is left to the data. */
export const recordSettingsOf = (
  { bytesMax, reads }: RequestsConfig,
  diskBytes: number,
): RecordSettings => ({
  bytesMax: bytesMax ?? Math.min(RECORD_BYTES, Math.max(MIB, Math.floor(diskBytes / 100))),
  reads,
});

export function readRequestsConfig(values: SettingValues): RequestsConfig {
  const {
    bytesMax,
    reads,
    webhook: endpoint,
    webhookToken: authToken,
  } = values.section("requests");
  if (bytesMax !== null && bytesMax > 0 && bytesMax < MIB)
    values.refuse("requests.bytesMax", `is ${bytesMax}: expected at least 1M, or 0 for no record`);
  if (authToken !== null && endpoint === null)
    values.refuse("requests.webhookToken", "needs requests.webhook");
  const webhook = endpoint === null ? null : { name: "requests", endpoint, authToken };
  return { bytesMax, reads, webhook };
}

/** The ranges of each list of proxies. Every request needs them, and the setting can change. */
const PROXY_RANGES = new WeakMap<readonly string[], AddressRange[]>();
const parseRanges = (proxies: readonly string[]): AddressRange[] =>
  proxies.flatMap((each) => addressRange(each) ?? []);

export const proxyRangesOf = (proxies: readonly string[]): AddressRange[] =>
  PROXY_RANGES.getOrInsertComputed(proxies, parseRanges);
