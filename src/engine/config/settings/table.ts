/**
 * The table of settings (docs/design/settings.md). Parsing, the options of `node run`, `config show`, the
 * manual's tables, joins, backups and `doctor` follow from it.
 */
import type { TomlSchema } from "../toml-section.ts";
import { CLUSTER_SETTINGS } from "./cluster-settings.ts";
import { entryOf, type SettingEntry, type SettingSpec } from "./entry.ts";
import { NODE_SETTINGS } from "./node-settings.ts";

const SPECS = { ...NODE_SETTINGS, ...CLUSTER_SETTINGS };
type Specs = typeof SPECS;

export type SettingKey = keyof Specs;
/** A setting's value. It is null if nothing sets it and the table has no default. */
export type SettingValue<Key extends SettingKey> =
  | (Specs[Key]["schema"] extends TomlSchema<infer Value> ? Value : never)
  | (Specs[Key] extends { default: unknown } | { isRequired: true } ? never : null);
export type SettingOptionName = Extract<Specs[SettingKey], { option: object }>["option"]["name"];

export const SETTINGS: readonly SettingEntry[] = Object.entries<SettingSpec>(SPECS).map(
  ([key, spec]) => entryOf(key, spec),
);
const BY_KEY = new Map(SETTINGS.map((entry) => [entry.key, entry]));

/** Matches the key of one webhook's setting, such as `webhook.orders.endpoint`. */
export const WEBHOOK_KEY = /^webhook\.([\w.-]{1,64})\.(\w+)$/;

/** Returns the entry of a key, or null if there is no such setting. */
export function settingOf(key: string): SettingEntry | null {
  if (key.includes("*")) return null;
  return BY_KEY.get(key.replace(WEBHOOK_KEY, "webhook.*.$2")) ?? null;
}

/** Changes to a config, by section and name, that remove the chosen settings. Webhooks have no such section. */
export function removalOf(
  isChosen: (entry: SettingEntry) => boolean,
): Record<string, Record<string, undefined>> {
  const removal: Record<string, Record<string, undefined>> = {};
  for (const { section, name } of SETTINGS.filter(isChosen))
    if (section !== "webhook") removal[section] = { ...removal[section], [name]: undefined };
  return removal;
}
