/**
 * Lays the cluster's settings over those of a node's own files, and reads the result
 * (docs/design/settings.md). A stored value never keeps a node from starting.
 */
import { resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { QUORUMS } from "../../operations/members/roles.ts";
import {
  type Ledger,
  type MemberFiles,
  type StatedValues,
  statementFor,
  withFiles,
} from "../../operations/settings/ledger.ts";
import { readKnobs, readPublishConfig } from "../merge-config.ts";
import { readRequestsConfig } from "../requests-config.ts";
import { readS3Config, readWebhooks } from "../s3-config.ts";
import { SETTINGS, settingOf } from "./table.ts";
import { type GivenValue, type GivenValues, mixed, SettingValues } from "./values.ts";

/** What a node's config says before the cluster's settings are laid over it. */
export type OwnSettings = Pick<MemberFiles, "name" | "identity"> & {
  readonly dir: string;
  readonly given: GivenValues;
  /** The members with each role that a quorum counts. */
  readonly counted: Readonly<Record<"secondary" | "storage", readonly NodeId[]>>;
};

const isShared = (key: string): boolean => settingOf(key)?.owner === "cluster";
const sectionOf = (key: string): string => key.slice(0, key.indexOf("."));

export const SHARED_DEFAULTS: StatedValues = Object.fromEntries(
  SETTINGS.flatMap(({ key, owner, default: value }) =>
    owner === "cluster" && value !== undefined ? [[key, JSON.stringify(value)]] : [],
  ),
);

/** The cluster's settings among these values. */
export const statedIn = (given: GivenValues): StatedValues =>
  Object.fromEntries(
    [...given].flatMap(([key, { value }]) => (isShared(key) ? [[key, JSON.stringify(value)]] : [])),
  );

export const filesOf = ({ name, identity, given }: OwnSettings): MemberFiles => ({
  name,
  identity,
  values: statedIn(given),
});

/** The ledger with what this node's files say now, which counts here before the cluster has taken it. */
export const withOwnFiles = (own: OwnSettings, ledger: Ledger): Ledger =>
  withFiles(ledger, filesOf(own), SHARED_DEFAULTS);

/** The node's values, with the ledger's in the place of the cluster's settings. */
export function overlaid(own: OwnSettings, ledger: Ledger): Map<string, GivenValue> {
  const given = new Map([...own.given].filter(([key]) => !isShared(key)));
  for (const key of Object.keys(ledger.settings).filter(isShared)) {
    const statement = statementFor(ledger, key, own.name);
    const value = statement && settingOf(key)?.schema.parse(JSON.parse(statement.value));
    if (statement === undefined || value == null) continue;
    const { members } = statement;
    const origin = members.length === 0 ? "cairn config set" : `the files of ${members.join(", ")}`;
    const isOwn = members.includes(own.name);
    given.set(
      key,
      (isOwn && own.given.get(key)) || { value, line: 0, shown: { key, value, origin } },
    );
  }
  return given;
}

/** Lowers the quorums that the cluster's settings ask for to what the members can reach, as a removal does in a file. */
export function withReachableValues(
  { counted }: OwnSettings,
  given: GivenValues,
): Map<string, GivenValue> {
  const lowered = new Map(given);
  for (const { role, setting } of QUORUMS) {
    const [key, value] = [`merge.${setting}`, counted[role].length];
    const found = given.get(key);
    if (found !== undefined && Number(found.value) > value)
      lowered.set(key, { ...found, value, shown: { ...found.shown, value } });
  }
  return lowered;
}

/** A trial heeds no outward setting, wherever that comes from. */
export function heeded(given: GivenValues): Map<string, GivenValue> {
  const isTrial = given.get("cluster.trial")?.value === true;
  return new Map([...given].filter(([key]) => !(isTrial && settingOf(key)?.isOutward)));
}

/** Reads the parts of a node's config that have the cluster's settings. Throws BAD_CONFIG or MERGE_QUORUM_IMPOSSIBLE. */
export function readSharedParts({ dir, counted }: OwnSettings, values: SettingValues) {
  const witnessFile = values.get("merge.witnessPolicy");
  const { historyBytes, scrubPeriodMs: store, ...etcdLimits } = values.section("store");
  const { scrubPeriodMs, ...volumes } = values.section("volumes");
  return {
    knobs: readKnobs(values, counted.secondary, counted.storage),
    witnessPolicy: witnessFile === null ? null : resolve(dir, witnessFile),
    wantsRekor: values.get("log.rekor"),
    publish: readPublishConfig(values, dir),
    proxies: values.get("listen.proxies") ?? [],
    s3: readS3Config(values),
    volumes,
    webhooks: readWebhooks(values),
    requests: readRequestsConfig(values),
    historyBytes,
    etcdLimits,
    scrubPeriodsMs: { store, log: values.get("merge.scrubPeriodMs"), volumes: scrubPeriodMs },
  };
}

/** The error for values that contradict each other or the members, or null. */
export function conflictAmong(own: OwnSettings, given: GivenValues): EngineError | null {
  try {
    readSharedParts(own, new SettingValues(null, given));
    return null;
  } catch (error) {
    if (error instanceof EngineError) return error;
    throw error;
  }
}

/**
 * The values that a node should run, also the outward ones. A section whose values contradict each other
 * stays as the node's own files have it.
 */
export function effectiveValues(own: OwnSettings, ledger: Ledger | null): GivenValues {
  if (ledger === null) return own.given;
  const wanted = withReachableValues(own, overlaid(own, withOwnFiles(own, ledger)));
  if (conflictAmong(own, wanted) === null) return wanted;
  let given = own.given;
  for (const section of new Set([...own.given.keys(), ...wanted.keys()].map(sectionOf))) {
    const tried = mixed(given, wanted, (key) => sectionOf(key) === section);
    if (conflictAmong(own, tried) === null) given = tried;
  }
  return given;
}
