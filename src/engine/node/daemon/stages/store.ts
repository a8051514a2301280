/**
 * The second stage of a daemon's start. It opens and checks the databases. At a first start, it then
 * waits until the other members have admitted this disk.
 */

import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { toHex } from "../../../base/bytes.ts";
import { REAL_CLOCK } from "../../../calls/task-deps.ts";
import { markStarted } from "../../../config/not-started.ts";
import { RecentCallers } from "../../../operations/join/callers.ts";
import type { WaitReport } from "../../../operations/join/wait-report.ts";
import { pendingStep } from "../../../operations/missing.ts";
import { recoverLoneBackup } from "../../directory/recover.ts";
import { startPrepared } from "../../join/prepared.ts";
import { protectionOf } from "../../join/settings.ts";
import { IoActivity } from "../../store/activity.ts";
import { birthOf } from "../../store/birth.ts";
import { type Disk, openDisk } from "../../store/disk.ts";
import { Flusher } from "../../store/flusher.ts";
import type { DaemonState } from "../state.ts";
import { StoreGuard } from "../store-guard.ts";
import type { OpenPorts } from "./ports.ts";

export type OpenStore = { readonly disk: Disk; readonly guard: StoreGuard };

export async function openStore(daemon: DaemonState, ports: OpenPorts): Promise<OpenStore> {
  const { node, options, lifecycle, damage, events, halt } = daemon;
  await mkdir(join(node.dir, node.merge.folder), { recursive: true, mode: 0o700 });
  const guard = new StoreGuard({
    node,
    damage,
    events,
    suspicion: options.suspicion ?? { isRaised: false },
    signal: options.signal ?? AbortSignal.abort(),
    halt,
  });
  await guard.prepare();
  const flusher = new Flusher(new IoActivity(daemon.stalls.countsFor("store")));
  lifecycle.defer(() => flusher.close());
  const disk = await openDisk(node.dir, {
    flusher,
    onStoreDamage: guard.onDamage,
    create: false,
    withoutLog: true,
    paranoidBytesMax: options.paranoidBytesMax,
  });
  lifecycle.defer(() => disk.close());
  guard.readJournal(disk);
  await guard.recheck(disk);
  await awaitAdmission(daemon, disk);
  await markStarted(node.dir);
  if (ports.hasMarkedDisk) lifecycle.defer(await daemon.dataDisks.follow(node.data));
  const version = await recoverLoneBackup(node, disk);
  if (version !== null)
    events.warn("restored from a backup; the log may fork", {
      version,
      fix: "see `cairn log resume --help`",
    });
  daemon.finishStep("store");
  return { disk, guard };
}

async function awaitAdmission(daemon: DaemonState, disk: Disk): Promise<void> {
  const { node, events, options, missing } = daemon;
  const onWait = (report: WaitReport): void => {
    if (daemon.firstStart === null) options.onWait?.(daemon.ready);
    daemon.firstStart = report;
    daemon.missing = [pendingStep("cluster", "join", 0, report.reason)];
  };
  const signal = options.signal ?? new AbortController().signal;
  const callers = new RecentCallers(REAL_CLOCK);
  daemon.callers = callers;
  const protection = protectionOf(options.starting?.settings ?? {}, node);
  if (await startPrepared({ node, disk, events, callers, signal, protection, onWait }))
    events.info("admitted to the cluster", { disk: toHex(birthOf(disk, node.dir)) });
  daemon.firstStart = null;
  daemon.missing = missing;
}
