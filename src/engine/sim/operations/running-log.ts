/**
 * The log's part of one run of a simulated daemon. It drives what `operations/log` decides: the merge
 * loop, promotion, the zones and repairs. Its background tasks run from one timer, and only while
 * `LogAutomation` wants them to.
 */
import type { StepName } from "../../assembly/assemble.ts";
import { equalBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { Future, immediateTask, spawn, type Task } from "../../host/task.ts";
import { ScrubRoute } from "../../log/api/scrub.ts";
import type { MergeConfig, StepResult } from "../../log/merge/config.ts";
import { mergeFilePath, OTHER_ZONES_FILE, otherZonesLine } from "../../log/merge/files.ts";
import type { AdminDeps } from "../../operations/deps.ts";
import {
  MemberProbe,
  type ProbeHooks,
  type ProbeLinks,
} from "../../operations/log/member-probe.ts";
import { MergeLoop, stepKey } from "../../operations/log/merge-loop.ts";
import { RemoteZoneWatch } from "../../operations/log/other-zones.ts";
import { type LogFiles, REBUILD_FILE } from "../../operations/log/rebuild.ts";
import { LogScrubber, type ScrubberDeps } from "../../operations/log/scrubber.ts";
import {
  TERM_CHECK_MS,
  TERM_RETRY_MS,
  type TermDeps,
  TermWatch,
} from "../../operations/log/term-watch.ts";
import { LogUseWatch } from "../../operations/log/use-watch.ts";
import { attempt } from "../../operations/tasks.ts";
import { intactRowsOf, isRebuilding, withEmptyLog } from "../log/log-files.ts";
import { startRepair } from "../log/repair.ts";
import {
  type LogRoster,
  type MergeCluster,
  type MergeProcess,
  stepResultOf,
} from "../log/world.ts";
import { readDiskFile, setFile } from "../world/disk.ts";
import { adminNodeOf } from "./admin-transport.ts";
import type { RunningNode } from "./running-node.ts";

/**
 * Which background tasks run. `all` is as on a real node. `terms` only follows a new primary and
 * notices a missing log.
 */
export type LogTaskLevel = "all" | "terms" | "none";

export class RunningLog {
  readonly node: RunningNode;
  readonly scrubber: LogScrubber;
  readonly terms: TermWatch;
  readonly scrubs: ScrubRoute;
  private readonly cluster: MergeCluster;
  private readonly chores: () => LogTaskLevel;
  private readonly probe: MemberProbe;
  private readonly zones: RemoteZoneWatch;
  private readonly use: LogUseWatch;
  private loop: { epoch: number; roster: LogRoster | undefined; schedule: MergeLoop } | null = null;
  private isLookPlanned = false;

  constructor(node: RunningNode, admin: AdminDeps, chores: () => LogTaskLevel) {
    this.node = node;
    this.cluster = node.services.log;
    this.chores = chores;
    this.probe = new MemberProbe((hooks) => probeLinksOf(node, hooks));
    this.scrubber = new LogScrubber(this.scrubberDeps());
    node.isLogClosed = () => this.scrubber.isClosed;
    this.terms = new TermWatch(this.termDeps(admin));
    this.scrubs = new ScrubRoute(node.run);
    this.zones = new RemoteZoneWatch({
      config: () => this.config,
      monotonicMs: node.monotonicMs,
      probe: this.probe,
      status: () => this.cluster.statusOf(node.self),
    });
    this.use = new LogUseWatch({ call: node.callLog }, () => this.cluster.statusOf(node.self));
    if (isRebuilding(node.world.diskOf(node.self)))
      this.scrubber.closedBy("its rebuild is unfinished");
    this.scrubber.start("on-demand");
  }

  /** Starts the background tasks, unless they run already. They stop once none is wanted. */
  wake(afterMs: number): void {
    if (this.isLookPlanned) return;
    this.isLookPlanned = true;
    this.node.timer(afterMs, "log", () => this.look());
  }

  /** Handles a storage node's notification that it has new entries. */
  hint(storage: NodeId): void {
    this.use.isUsed = true;
    if (this.loop !== null) this.node.timer(0, "hint", () => this.loop?.schedule.hint(storage));
  }

  /** Starts or stops the merge loop and the wait for other zones, as automation and the role require. */
  adjust(): void {
    const { node, cluster, scrubber, config } = this;
    const isAll = this.chores() === "all";
    const mayMerge = isAll && !scrubber.isClosed && !cluster.stoppedLogs.has(node.self);
    const isOutdated =
      this.loop?.epoch !== cluster.epochOf(node.self) ||
      this.loop.roster !== cluster.rosters.get(node.self);
    const isPrimary = mayMerge && config.primary === node.self;
    const isNeeded = isPrimary && this.use.needsLoop(config, config.witnessPolicy !== undefined);
    if (!isNeeded || isOutdated) this.endLoop();
    if (isNeeded && this.loop === null) this.startLoop();
    if (isAll) this.zones.look(node.replica.map());
    cluster.elsewhere.set(node.self, isAll ? this.zones.answering : []);
    this.notifySigner(isAll ? this.zones.awaitedBySigner() : []);
  }

  private get config(): MergeConfig {
    return this.cluster.config(this.node.self);
  }

  private look(): void {
    const chores = this.chores();
    this.isLookPlanned = false;
    if (chores === "none") return;
    const looking = this.terms.look(chores === "all" ? this.probe : null);
    const failure = spawn(attempt(looking)).result();
    if (failure instanceof EngineError) this.terms.failed(failure);
    this.adjust();
    this.wake(failure instanceof EngineError ? TERM_RETRY_MS : TERM_CHECK_MS);
  }

  private notifySigner(awaited: readonly NodeId[]): void {
    const { world, self } = this.node;
    const path = mergeFilePath(this.cluster.common, OTHER_ZONES_FILE);
    const line = awaited.length === 0 ? null : utf8(otherZonesLine(awaited));
    const old = readDiskFile(world.diskOf(self), path) ?? null;
    const isSame = line === null || old === null ? line === old : equalBytes(line, old);
    if (!isSame) world.changeDisk(self, (disk) => setFile(disk, path, line));
  }

  private startLoop(): void {
    const { config } = this;
    const { timer, monotonicMs } = this.node;
    const schedule: MergeLoop = new MergeLoop(config, {
      timer,
      monotonicMs,
      start: (name) => this.startLoopStep(schedule, name),
    });
    this.loop = { epoch: config.epoch, roster: this.cluster.rosters.get(config.self), schedule };
    schedule.start();
  }

  private endLoop(): void {
    this.loop?.schedule.stop();
    this.loop = null;
  }

  private startLoopStep(schedule: MergeLoop, name: StepName): void {
    const { node, cluster, scrubber } = this;
    // A scenario command may be running the same step, or may have made the node follow a new term.
    const isBusy = node.world.running(node.self, stepKey(name)) !== null;
    if (isBusy || this.loop?.epoch !== cluster.epochOf(node.self))
      node.timer(0, "busy", () => schedule.ended(name, null));
    else
      this.startStep(name, (process) => {
        const { end } = process;
        if (end?.kind === "halted" && end.code === "STORE_CORRUPT") scrubber.found(end.detail);
        schedule.ended(name, stepResultOf(process));
      });
  }

  private *runPromoteStep(backupquorum: number): Task<StepResult> {
    const ended = new Future<MergeProcess>();
    const name = { step: "promote", node: this.node.self, backupquorum } as const;
    this.startStep(name, (process) => ended.resolve(process));
    const result = stepResultOf(yield* ended);
    if (result === null) throw new EngineError("NOT_READY", "the promote step was stopped");
    return result;
  }

  private startStep(name: StepName, onEnd: (process: MergeProcess) => void): void {
    const { node, cluster } = this;
    const process = cluster.startStep(name, node.self);
    cluster.ownSteps.set(process.id, () =>
      node.after(0, `${node.self}: ${process.name} has ended`, () => onEnd(process)),
    );
  }

  private termDeps(admin: AdminDeps): TermDeps {
    const { node, cluster } = this;
    const { self } = node;
    return {
      ...admin,
      ...cluster.followDepsOf(self),
      replica: node.replica,
      events: node.events,
      scrubber: this.scrubber,
      dir: self,
      // A world reads no key file, so any key that it is given is the log's.
      key: {
        isHeld: () => cluster.keyHolders.has(self),
        check: () => {
          const refusal = node.takeoverRefusal();
          if (refusal !== null) throw refusal;
        },
        give: () => cluster.keyHolders.add(self),
      },
      members: () => cluster.nodeIds.map(adminNodeOf),
      // The nodes of a world share their witnesses.
      witnesses: () => immediateTask(() => null),
      raiseFormat: () => immediateTask(() => cluster.raiseFormat(self)),
      runPromoteStep: (backupquorum) => this.runPromoteStep(backupquorum),
      background: (name, task) => node.start(name, this.haltingOnError(task)),
      isStopping: () => !node.isAlive,
      halt: (error) => this.fail(error),
    };
  }

  private scrubberDeps(): ScrubberDeps {
    const { node, cluster } = this;
    const { self, timer, monotonicMs, events } = node;
    return {
      timer,
      monotonicMs,
      events,
      config: () => this.config,
      files: this.logFiles(),
      damage: {
        report: (found) => {
          const foundAt = node.logDamage?.foundAt ?? new Date(node.timeMs()).toISOString();
          node.logDamage = { ...found, foundAt };
        },
        clear: () => {
          node.logDamage = null;
        },
        has: () => node.logDamage !== null,
      },
      exclusively: (work) => {
        this.endLoop();
        cluster.stopLog(self);
        return work;
      },
      resume: () => cluster.resumeLog(self),
      startRound: (round) => {
        const isUnthrottled = (): boolean => this.scrubber.isUnthrottled;
        startRepair(cluster, self, (run) => this.haltingOnError(round(run)), isUnthrottled);
      },
    };
  }

  /** The log's files for repair. Simulated databases have no pages to damage, and steps report failures as they end. */
  private logFiles(): LogFiles {
    const { cluster } = this;
    const { world, self } = this.node;
    return {
      auditPages: () => immediateTask(() => null),
      takeSuspect: () => null,
      close: () => immediateTask(() => {}),
      isRebuilding: () => isRebuilding(world.diskOf(self)),
      beginRebuild: () =>
        immediateTask(() => {
          const disk = world.diskOf(self);
          if (!isRebuilding(disk)) cluster.setAsideLogs.set(self, disk.dbs.log);
          cluster.onRebuild?.(self);
          world.changeDisk(self, () => withEmptyLog(disk, cluster.common.folder));
        }),
      setAsideRows: (from) => intactRowsOf(cluster.setAsideLogs.get(self) ?? null, from),
      endRebuild: () =>
        immediateTask(() => world.changeDisk(self, (disk) => setFile(disk, REBUILD_FILE, null))),
    };
  }

  private *haltingOnError(task: Task): Task {
    try {
      yield* task;
    } catch (error) {
      this.fail(error);
    }
  }

  /** Ends the daemon. Anything but an EngineError also counts as a violation. */
  fail(error: unknown): void {
    const { world, process } = this.node;
    const daemon = world.alive(process ?? 0);
    if (daemon !== null) world.fail(daemon, error);
  }
}

/** A daemon answers a probe whatever state its log is in, so only the machines and their links count. */
function probeLinksOf(node: RunningNode, hooks: ProbeHooks): ProbeLinks {
  return {
    send(to) {
      const reach = node.reachOf(to);
      node.timer(reach === "silent" ? TERM_CHECK_MS : 1, "probe", () =>
        reach === "answers" ? hooks.message(to) : hooks.lost(to),
      );
    },
    close: () => {},
  };
}
