/**
 * Runs a daemon's scrubs of the store and the volumes, and reports the ages of all four scrubs.
 */

import type { NodeConfig } from "../../config/config.ts";
import type { ScrubAges } from "../../health/overview.ts";
import type { ScrubSchedule } from "../../host/scrub-schedule.ts";
import { spawn, TaskScope, taskOf, toPromise } from "../../host/task.ts";
import { type Metric, metric } from "../../http/metrics.ts";
import type { NodeParts } from "../../operations/deps.ts";
import { attempt } from "../../operations/tasks.ts";
import { VolumeScrub } from "../../operations/volume-scrub.ts";
import { pause } from "../../os/pause.ts";
import { allMaps } from "../../volume/service.ts";
import type { Disk } from "../store/disk.ts";
import { scrubStoreRows } from "../store/recheck.ts";
import { scrubScheduleOn } from "../store/service-rows.ts";
import type { Volumes } from "../volume/volumes.ts";

/** The interval for checking whether a scrub is due, unless the scrub period is shorter. */
const LOOK_MS = 60_000;

export type ScrubParts = NodeParts & {
  readonly node: NodeConfig;
  readonly disk: Disk;
  readonly volumes: Volumes;
  /** The schedules of the services that scrub by themselves. */
  readonly others: Readonly<Record<"log" | "s3", ScrubSchedule>>;
  mark(name: string, text: string): void;
  fail(error: unknown): void;
};

export class Scrubs {
  private readonly schedules: Readonly<Record<string, ScrubSchedule>>;
  private readonly stop = new AbortController();
  private readonly tasks = new TaskScope();

  constructor(parts: ScrubParts) {
    const { node, disk, others, fail } = parts;
    const { signal } = this.stop;
    const periodsMs = node.scrubPeriodsMs;
    const store = scrubScheduleOn(disk, "store", () => periodsMs.store, fail);
    const volumes = scrubScheduleOn(disk, "volumes", () => periodsMs.volumes, fail);
    this.schedules = { store, log: others.log, volumes, s3: others.s3 };
    const volumeScrub = new VolumeScrub(volumes, {
      ...parts,
      maps: () => parts.replica.chosen(allMaps),
      verify: (name, first) => taskOf(parts.volumes.verify(name, first)),
      rest: (ms) => taskOf(pause(ms, signal)),
    });
    const lookAtStore = async (): Promise<void> => {
      const rows = await scrubStoreRows(node.dir, disk, store, signal);
      if (rows !== null) parts.mark("store.read-whole", `${rows} rows`);
      await pause(Math.min(LOOK_MS, periodsMs.store), signal);
    };
    const lookAtVolumes = async (): Promise<void> => {
      // The pause comes first, since the mirrors of a node that has just started are stale.
      await pause(Math.min(LOOK_MS, periodsMs.volumes), signal);
      await toPromise(spawn(attempt(volumeScrub.look()), this.tasks));
    };
    for (const look of [lookAtStore, lookAtVolumes]) this.repeat(look).catch(fail);
  }

  agesMs(): ScrubAges {
    const used = Object.entries(this.schedules).filter(([, { hasData }]) => hasData);
    return Object.fromEntries(used.map(([part, { ageMs }]) => [part, ageMs]));
  }

  metrics(): Metric[] {
    const ages = Object.entries(this.agesMs());
    const samples = ages.flatMap(([part, ageMs]) =>
      ageMs === null ? [] : { labels: { part }, value: Math.floor(ageMs / 1_000) },
    );
    const help = "Time since the last complete scrub of this part ended.";
    return [
      metric("gauge", "cairn_scrub_age_seconds", help, samples),
      metric(
        "gauge",
        "cairn_scrub_completed",
        "0 until the first complete scrub of this part has ended.",
        ages.map(([part, ageMs]) => ({ labels: { part }, value: Number(ageMs !== null) })),
      ),
    ];
  }

  close(): void {
    this.stop.abort();
    this.tasks.stop();
  }

  private async repeat(look: () => Promise<void>): Promise<void> {
    while (!this.stop.signal.aborted) await look();
  }
}
