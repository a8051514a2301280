/**
 * The cluster's settings in a running node (docs/design/settings.md). It applies the live ones to the node's
 * config in place, and knows which others wait for a restart.
 */
import type { SettingReport } from "../../admin/answers.ts";
import type { EngineError } from "../../base/errors.ts";
import type { NodeConfig } from "../../config/config.ts";
import {
  conflictAmong,
  effectiveValues,
  heeded,
  type OwnSettings,
  overlaid,
  readSharedParts,
  SHARED_DEFAULTS,
  statedIn,
  withOwnFiles,
  withReachableValues,
} from "../../config/settings/overlay.ts";
import { SETTINGS, settingOf } from "../../config/settings/table.ts";
import { type GivenValues, mixed, SettingValues } from "../../config/settings/values.ts";
import { QUORUMS } from "../../operations/members/roles.ts";
import { type Ledger, statementFor, UNSET } from "../../operations/settings/ledger.ts";

const QUORUM_KEYS = QUORUMS.map(({ setting }) => `merge.${setting}`);
/** The keys that a running node rewrites in its own file. Any other edit counts from the next start. */
const REWRITTEN_KEYS = [...QUORUM_KEYS, "cluster.trial"];

export class LiveSettings {
  own: OwnSettings;
  ledger: Ledger | null;
  private readonly node: NodeConfig;
  private running: GivenValues;
  private readonly listeners: ((changed: readonly string[]) => void)[] = [];

  constructor(node: NodeConfig) {
    this.node = node;
    this.own = node.own;
    this.ledger = node.ledger;
    this.running = heeded(effectiveValues(this.own, this.ledger));
  }

  /** Calls the listener with the keys of the live settings that have changed. */
  onChange(listener: (changed: readonly string[]) => void): void {
    this.listeners.push(listener);
  }

  adopt(ledger: Ledger): void {
    this.ledger = ledger;
    this.apply();
  }

  /** Follows the node's own edit of its file, such as after a change of members. */
  follow({ own, isTrial }: NodeConfig): void {
    const given = mixed(this.own.given, own.given, (key) => REWRITTEN_KEYS.includes(key));
    this.own = { ...own, given };
    Object.assign(this.node, { isTrial });
    this.apply();
  }

  /** The error for a ledger that this node could not run. The quorums among `commanded` must be reachable as they are. */
  conflictIn(ledger: Ledger, commanded: readonly string[]): EngineError | null {
    const given = overlaid(this.own, ledger);
    const lowered = withReachableValues(this.own, given);
    return conflictAmong(
      this.own,
      mixed(lowered, given, (key) => commanded.includes(key)),
    );
  }

  /** Reports each of the cluster's settings, without any secret. */
  report(): SettingReport[] {
    const { own, node } = this;
    const ledger = this.ledger && withOwnFiles(own, this.ledger);
    const stated = ledger === null ? own.given : withReachableValues(own, overlaid(own, ledger));
    const [wanted, named] = [statedIn(heeded(stated)), statedIn(own.given)];
    const running = statedIn(this.running);
    const { backupquorum, storagequorum } = node.merge;
    const quorums = { "merge.backupquorum": backupquorum, "merge.storagequorum": storagequorum };
    const defaults: Record<string, string> = { ...SHARED_DEFAULTS };
    const runs = { ...running };
    for (const { role, setting, usual } of QUORUMS) {
      defaults[`merge.${setting}`] = String(Math.min(usual, own.counted[role].length));
      runs[`merge.${setting}`] = String(quorums[`merge.${setting}`]);
    }
    const keys = [...SETTINGS.map(({ key }) => key), ...stated.keys(), ...Object.keys(named)];
    return [...new Set(keys)].flatMap((key) => {
      const entry = settingOf(key);
      if (entry?.owner !== "cluster") return [];
      const shown = (value: string): string => (entry.isSecret && value !== UNSET ? '"…"' : value);
      const value = wanted[key] ?? defaults[key] ?? UNSET;
      const run = runs[key] ?? defaults[key] ?? UNSET;
      const statement = ledger === null ? undefined : statementFor(ledger, key, own.name);
      const isOwn = ledger === null || ledger.settings[key]?.state === "differs";
      const ownValue = named[key];
      return {
        key,
        value: shown(value),
        source: sourceOf(statement?.members, isOwn, node.isTrial && entry.isOutward),
        members: statement?.members ?? [],
        runs: run === value ? null : shown(run),
        names: ownValue === undefined || ownValue === value ? null : shown(ownValue),
      };
    });
  }

  private apply(): void {
    const { own, node, running: before } = this;
    const isLive = (key: string): boolean =>
      settingOf(key)?.owner === "cluster" && settingOf(key)?.isLive === true;
    this.running = mixed(before, heeded(effectiveValues(own, this.ledger)), isLive);
    const changed = [...new Set([...before.keys(), ...this.running.keys()])].filter(
      (key) => !Bun.deepEquals(before.get(key)?.value, this.running.get(key)?.value),
    );
    if (changed.length === 0) return;
    const values = new SettingValues(null, withReachableValues(own, this.running));
    const parts = readSharedParts(own, values);
    // The services hold these four objects, and read them at each use.
    for (const name of ["s3", "volumes", "etcdLimits", "scrubPeriodsMs"] as const)
      Object.assign(node[name], parts[name]);
    const { proxies, webhooks, requests, historyBytes } = parts;
    Object.assign(node, { proxies, webhooks, requests, historyBytes });
    for (const listener of this.listeners) listener(changed);
  }
}

function sourceOf(
  members: readonly string[] | undefined,
  isOwn: boolean,
  isIgnored: boolean,
): SettingReport["source"] {
  if (isIgnored) return "trial";
  if (isOwn) return "node";
  if (members === undefined) return "default";
  return members.length === 0 ? "command" : "files";
}
