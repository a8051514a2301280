/**
 * Connects a daemon to the cluster's settings (docs/design/settings.md): the keeper, its periodic job and
 * its two routes.
 */

import { resolve } from "node:path";
import type { AdminHandlers } from "../../admin/admin.ts";
import type { AnswerTo } from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeConfig } from "../../config/config.ts";
import { statedValueOf } from "../../config/settings/commanded.ts";
import { writeSettingsCopy } from "../../config/settings/copy.ts";
import { filesOf, SHARED_DEFAULTS } from "../../config/settings/overlay.ts";
import { settingOf } from "../../config/settings/table.ts";
import { requireWitnessPolicy } from "../../config/witness-config.ts";
import { futureOf, toPromise } from "../../host/task.ts";
import type { ClusterSecret } from "../../operations/cluster-secret.ts";
import type { NodeParts } from "../../operations/deps.ts";
import { SettingsKeeper } from "../../operations/settings/keeper.ts";
import { attempt } from "../../operations/tasks.ts";
import { BEAT_MS } from "../../os/beat.ts";
import { random } from "../../os/random.ts";
import { PeriodicJobs } from "../daemon/chores.ts";
import type { EventLog } from "../events/event-log.ts";
import type { LiveSettings } from "./live-settings.ts";

/** A node without a majority reports its own copy after this long. */
const CATCH_UP_MS = 1_500;

export type SettingsParts = Pick<NodeParts, "ask" | "replica"> & {
  readonly node: NodeConfig;
  readonly live: LiveSettings;
  readonly secret: ClusterSecret;
  readonly events: EventLog;
  /** The node's own certificate names the domains of S3 and of the websites. */
  renewCertificate(): Promise<void>;
};

export class SettingsService {
  readonly keeper: SettingsKeeper;
  private readonly parts: SettingsParts;
  private readonly jobs: PeriodicJobs;
  /** The ledger that the node's copy has, as JSON. */
  private saved: string;
  private saving: Promise<unknown> = Promise.resolve();

  constructor(parts: SettingsParts) {
    const { live, secret, events } = parts;
    this.parts = parts;
    this.saved = JSON.stringify(live.ledger);
    const save = (): Promise<void> => this.save();
    this.keeper = new SettingsKeeper({
      ask: parts.ask,
      replica: parts.replica,
      defaults: SHARED_DEFAULTS,
      random,
      isSecret: (key) => settingOf(key)?.isSecret === true,
      keyring: () => secret.require(),
      agreedSecretId: () => (secret.status().isAgreed ? (secret.keyring()?.id ?? null) : null),
      files: () => filesOf(live.own),
      conflictIn: (ledger, commanded) => live.conflictIn(ledger, commanded),
      adopted: () => live.ledger,
      adopt: (ledger) => live.adopt(ledger),
      *save() {
        yield* futureOf(save());
      },
    });
    live.onChange((changed) => {
      events.info("settings applied", { keys: changed.join() });
      // The periodic renewal tries again, and reports a failure.
      this.saving = this.saving.then(parts.renewCertificate).catch(() => {});
    });
    const overruled = live.report().flatMap(({ key, names }) => (names === null ? [] : key));
    if (overruled.length > 0)
      events.warn("the cluster has other values than this node's files", {
        keys: overruled.join(),
        fix: "`cairn config get` shows which value counts, and who has stated it",
      });
    // Failures are not logged, since a cluster may lack its majority for a long time.
    this.jobs = new PeriodicJobs(events);
    this.jobs.repeat(BEAT_MS, "settings not shared", () =>
      toPromise(attempt(this.keeper.follow())),
    );
  }

  /** Catches up with the cluster if it can, and reports the settings as this node knows them. */
  async report(): Promise<AnswerTo<"GET /config">> {
    const caughtUp = await toPromise(attempt(this.keeper.catchUp(CATCH_UP_MS)));
    return {
      id: this.parts.node.self.name,
      isShared: this.parts.live.ledger !== null,
      failure: caughtUp instanceof EngineError ? caughtUp.message : this.keeper.conflict,
      settings: this.parts.live.report(),
    };
  }

  /** What `doctor` reports. Before the upgrade is finalized, each node is meant to have its own settings. */
  problems(): AnswerTo<"GET /doctor">["settings"] {
    const { live } = this.parts;
    const reports = live.ledger === null ? [] : live.report();
    return {
      conflict: this.keeper.conflict,
      stale: reports.flatMap(({ key, runs }) => (runs === null ? [] : key)),
      differing: reports.flatMap(({ key, source }) => (source === "node" ? key : [])),
    };
  }

  /** Sets each key to its value, which is JSON, or resets it if that is null. Throws BAD_CONFIG or USAGE. */
  async change(values: Readonly<Record<string, string | null>>): Promise<void> {
    const { node, events } = this.parts;
    const stated = Object.fromEntries(
      Object.entries(values).map(([key, json]) => [key, statedValueOf(key, json)]),
    );
    const ignored = Object.keys(stated).find((key) => stated[key] && settingOf(key)?.isOutward);
    if (node.isTrial && ignored !== undefined)
      throw new EngineError("NOT_ALLOWED", `this cluster is a trial, which ignores ${ignored}`, {
        hint: "`cairn backup take-over` ends a trial, once the cluster that it was restored from is gone",
      });
    const policy: unknown = JSON.parse(stated["merge.witnessPolicy"] ?? "null");
    if (typeof policy === "string")
      requireWitnessPolicy({ ...node, witnessPolicy: resolve(node.dir, policy) }, false);
    await toPromise(this.keeper.command(stated));
    events.info("settings changed by a command", { keys: Object.keys(stated).join() });
  }

  async close(): Promise<void> {
    this.jobs.close();
    await this.saving;
  }

  /** Writes the node's copy. Writes take turns, and each takes the newest ledger. */
  private save(): Promise<void> {
    const written = this.saving.then(async () => {
      const { live, node } = this.parts;
      const text = JSON.stringify(live.ledger);
      if (live.ledger === null || text === this.saved) return;
      await writeSettingsCopy(node.dir, live.ledger).catch((cause: Error) => {
        throw new EngineError("UNAVAILABLE", `its copy is not saved: ${cause.message}`, { cause });
      });
      this.saved = text;
    });
    this.saving = written.catch(() => {});
    return written;
  }
}

export const settingsHandlers = (
  open: () => SettingsService,
): AdminHandlers<"GET /config" | "POST /config"> => ({
  "GET /config": () => open().report(),
  "POST /config": ({ body }) =>
    open()
      .change(body.values)
      .then(() => ({})),
});
