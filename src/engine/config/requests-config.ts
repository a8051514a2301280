/**
 * The `[requests]` section of `config.toml`, and `listen.proxies` (docs/reference/requests.md).
 */
import { type AddressRange, addressRange } from "../base/address-range.ts";
import type { RecordSettings } from "../requests/record.ts";
import { flagSchema, sizeSchema, type TomlSchema, type TomlSection } from "./toml-section.ts";
import { endpointSchema, tokenSchema, type WebhookConfig } from "./webhook-config.ts";

const MIB = 1_024 * 1_024;
const RECORD_BYTES = 128 * MIB;
const RECORD_BYTES_MAX = 16 * 1_024 * MIB;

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

export function readRequestsConfig(section: TomlSection): RequestsConfig {
  const bytesMax = section.maybe("bytesMax", sizeSchema(0, RECORD_BYTES_MAX));
  if (bytesMax !== null && bytesMax > 0 && bytesMax < MIB)
    section.refuse("bytesMax", `is ${bytesMax}: expected at least 1M, or 0 for no record`);
  const reads = section.takeOr("reads", flagSchema, false);
  const endpoint = section.maybe("webhook", endpointSchema);
  const authToken = section.maybe("webhookToken", tokenSchema);
  if (authToken !== null && endpoint === null)
    section.refuse("webhookToken", "needs requests.webhook");
  section.end();
  const webhook = endpoint === null ? null : { name: "requests", endpoint, authToken };
  return { bytesMax, reads, webhook };
}

/** A range of every address is refused, since any client could then name its own. */
export const proxySchema: TomlSchema<string> = {
  what: "a proxy's IP address, or a range such as 10.1.0.0/16 that is not every address",
  parse: (value) =>
    typeof value === "string" && (addressRange(value)?.prefixLength ?? 0) > 0 ? value : null,
};

export const proxyRangesOf = (proxies: readonly string[]): AddressRange[] =>
  proxies.flatMap((each) => addressRange(each) ?? []);
