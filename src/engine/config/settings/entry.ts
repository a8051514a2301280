/**
 * What the table of settings says about each setting (docs/design/settings.md).
 */
import type { TomlSchema } from "../toml-section.ts";

/**
 * Whose a setting is. Cairn writes a node's `identity`. A `machine` setting may differ between nodes. A
 * `cluster` setting has one value for all. So has a `token`, but a node needs it before it has a cluster.
 */
export type SettingOwner = "identity" | "machine" | "cluster" | "token";

/** The five answers that every setting must give. */
export type SettingKind = readonly [
  owner: SettingOwner,
  /** A secret is never printed, and is sealed in files and encrypted in the store. */
  secrecy: "secret" | "public",
  /** A live setting changes without a restart. */
  change: "live" | "restart",
  /** What it names outside the cluster: an `address` at which clients reach the cluster, or a `destination` that the cluster sends to. */
  reach: "inward" | "address" | "destination",
  /** A protection keeps somebody out, so losing it by accident would let them in. */
  role: "protection" | "ordinary",
];

/** The option of `node run` that gives a setting. Each has a variable too. */
export type SettingOption = {
  readonly name: string;
  readonly value: string;
  readonly description: string;
  /** Turns the typed text into the setting's value. Without it, the option has rules of its own. */
  read?(text: string): unknown;
  /** The other keys of the section that an empty option removes. */
  readonly dependents?: readonly string[];
};

export type SettingSpec = {
  readonly kind: SettingKind;
  readonly schema: TomlSchema<unknown>;
  readonly default?: unknown;
  readonly isRequired?: true;
  /** The manual's words for a default that depends on something else. */
  readonly defaultText?: string;
  /** A node that joins starts with the admitting member's value of this machine's setting. */
  readonly isInherited?: true;
  /** The cluster keeps a member's value of this machine's setting, and gives it back to that member's next disk. */
  readonly isRemembered?: true;
  readonly option?: SettingOption;
  /** The setting's meaning in docs/configuration.md, as Markdown. */
  readonly help: string;
};

/** A setting of the table, with its kind spelled out. */
export type SettingEntry = SettingSpec & {
  /** The whole key, such as `s3.domain`. A webhook's keys have `*` in place of its name. */
  readonly key: string;
  readonly section: string;
  readonly name: string;
  readonly owner: SettingOwner;
  readonly isSecret: boolean;
  readonly isLive: boolean;
  /** Whether it is an address or a destination. A trial ignores both. */
  readonly isOutward: boolean;
  readonly isDestination: boolean;
  readonly isProtection: boolean;
};

export function entryOf(key: string, spec: SettingSpec): SettingEntry {
  const [owner, secrecy, change, reach, role] = spec.kind;
  const dot = key.indexOf(".");
  const isSecret = secrecy === "secret";
  return {
    ...spec,
    schema: { ...spec.schema, isSecret: isSecret || spec.schema.isSecret === true },
    key,
    section: key.slice(0, dot),
    name: key.slice(dot + 1),
    owner,
    isSecret,
    isLive: change === "live",
    isOutward: reach !== "inward",
    isDestination: reach === "destination",
    isProtection: role === "protection",
  };
}
