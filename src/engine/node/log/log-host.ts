/**
 * The log's part of a node's daemon: the core with the storage role and the copy, the merge loop on
 * the primary, and the scrubber of `log/` (docs/design/log.md). Damage there never ends the node. The
 * core and the loop are stopped for a repair and started again, which to them is a restart.
 */

import { join } from "node:path";
import { assembleDaemon, type DaemonAnswer, type DaemonRequest } from "../../assembly/assemble.ts";
import { toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { CLIENT, type NodeId } from "../../base/ids.ts";
import type { ListedWait } from "../../base/waits.ts";
import { REAL_CLOCK } from "../../calls/task-deps.ts";
import type { NodeConfig } from "../../config/config.ts";
import type { ScrubSchedule } from "../../host/scrub-schedule.ts";
import { type Task, taskOf, toPromise } from "../../host/task.ts";
import { type LogStatus, logStatus } from "../../log/api/status.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { isUnreadable } from "../../log/merge/repair/findings.ts";
import { mergeRoundSteps, stepKey } from "../../operations/log/merge-loop.ts";
import { LogScrubber, type ScrubberDeps } from "../../operations/log/scrubber.ts";
import { LogUseWatch } from "../../operations/log/use-watch.ts";
import { type FileLock, lockFile } from "../../os/lock.ts";
import { Sleepers } from "../../os/pause.ts";
import { random } from "../../os/random.ts";
import { isDamage } from "../../store/lmdb/audit.ts";
import { refused } from "../../wire/messages.ts";
import type { DamageRegistry } from "../damage.ts";
import { CORE_TICK_BUDGET_MS, type Driver, describeFailure, openDriver } from "../driver.ts";
import type { EventLog } from "../events/event-log.ts";
import type { MarkRecorder } from "../events/marks.ts";
import { MemberCalls } from "../host/member-calls.ts";
import { MemberLinks } from "../link/member-links.ts";
import type { Disk } from "../store/disk.ts";
import { scrubScheduleOn } from "../store/service-rows.ts";
import { type MergeChild, startMergeChild } from "./child.ts";
import { isRebuilding, markCleanShutdown, openLog } from "./log-files.ts";
import { logFilesOf, withRepairRun } from "./scrubber-deps.ts";

/** How long a log repair waits for a manually started merge step to release its lock. */
const STEP_WAIT_MS = 30_000;
/** The longest that new log entries are delayed while this node switches between primary and secondary. */
const HOLD_MS = 5_000;

export type LogHostOptions = {
  readonly node: NodeConfig;
  /** The random ID of this run of the daemon. */
  readonly boot: string;
  /** The node's disk, with the log's database not yet open. */
  readonly disk: Disk;
  readonly damage: DamageRegistry;
  readonly events: EventLog;
  readonly marks: MarkRecorder;
  halt(error: EngineError): void;
};

export class LogHost {
  readonly scrubber: LogScrubber;
  readonly schedule: ScrubSchedule;
  readonly connect: MemberLinks["connect"];
  /** The requests that wait for this node's copy of the log to grow. */
  readonly growth = new Sleepers();
  /** The reachable members in other zones than this node's. */
  elsewhere: readonly NodeId[] = [];
  private readonly options: LogHostOptions;
  private readonly links: MemberLinks;
  private readonly calls: MemberCalls;
  private readonly use: LogUseWatch;
  private readonly stop = new AbortController();
  private core: Driver<DaemonRequest, DaemonAnswer> | null = null;
  private loop: MergeChild | null = null;
  /** Resolves when the previous merge loop's process has ended. */
  private loopEnded: Promise<void> = Promise.resolve();
  /** Resolves when the latest round of the scrubber has ended. */
  private roundEnded: Promise<void> = Promise.resolve();
  private roleTaken: Promise<void> | null = null;
  /** The members' log roles, as JSON, at the time when the merge loop was started. */
  private loopRoles = "";
  private isLoopWanted = false;
  private isStopped = true;
  private isSpaceLow = false;

  /** Opens the log's database. Damage starts a repair; any other failure is thrown. */
  constructor(options: LogHostOptions) {
    const { node, disk, marks, halt } = options;
    this.options = options;
    this.links = new MemberLinks(node, marks.linkLost);
    this.connect = this.links.connect;
    this.calls = new MemberCalls(node);
    this.use = new LogUseWatch(this.calls, () => this.status());
    this.scrubber = new LogScrubber(this.scrubberDeps());
    this.schedule = scrubScheduleOn(disk, "log", () => node.scrubPeriodsMs.log, halt);
    try {
      if (isRebuilding(node.dir))
        throw new EngineError("STORE_CORRUPT", "its rebuild is unfinished");
      this.scrubber.startupCheck = openLog(node.dir, disk);
      this.resume();
    } catch (error) {
      if (!isDamage(error)) throw error;
      void disk.closeLog();
      this.scrubber.closedBy(error.message);
    }
  }

  /** Answers a request of a member, or of this node's own log port. */
  async request(from: NodeId, body: DaemonRequest): Promise<DaemonAnswer> {
    const mayWait = from === CLIENT || body.kind === "storage.put" || body.kind === "storage.spare";
    if (mayWait && this.core === null && this.roleTaken !== null) await this.roleTaken;
    try {
      return await this.answer(from, body);
    } catch (error) {
      if (!mayWait || this.roleTaken === null) throw error;
      // The core was stopped during the request, so retry. Duplicate entries are stored only once.
      await this.roleTaken;
      return this.answer(from, body);
    }
  }

  /** Delays new log entries, instead of rejecting them, until the result is disposed. Used for a role change. */
  holdEntries(): Disposable {
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, HOLD_MS);
    this.roleTaken = promise;
    return {
      [Symbol.dispose]: () => {
        this.roleTaken = null;
        clearTimeout(timer);
        resolve();
      },
    };
  }

  private async answer(from: NodeId, body: DaemonRequest): Promise<DaemonAnswer> {
    const { core, scrubber } = this;
    if (body.kind === "storage.ready") {
      this.use.isUsed = true;
      this.adjustLoop();
      this.loop?.ready(from);
    }
    const refusal = scrubber.refusalOf(from, body);
    if (refusal !== null) return refusal;
    if (core === null) return refused("NOT_READY", this.whyStopped(), { retry: true });
    const answer = await core.request(from, body);
    scrubber.answered(answer);
    if (answer.kind === "backup.verified" || answer.kind === "dist.published") this.growth.wake();
    return answer;
  }

  /** Runs a direct read of the log's database, and reports corruption to the scrubber. Throws during a rebuild. */
  readonly guard = <T>(read: () => T): T => {
    if (this.scrubber.isClosed) throw new EngineError("NOT_READY", this.whyStopped());
    try {
      return read();
    } catch (error) {
      if (error instanceof EngineError && error.code === "STORE_CORRUPT")
        this.scrubber.found(error.message);
      throw error;
    }
  };

  /** Returns the log's status, or null while the rows that it needs cannot be read. */
  status(): LogStatus | null {
    const { disk, node, boot } = this.options;
    if (this.scrubber.isClosed) return null;
    try {
      using snap = disk.snapshot();
      return logStatus(snap, { ...node.merge, boot });
    } catch (error) {
      if (!isUnreadable(error)) throw error;
      this.scrubber.found(error.message);
      return null;
    }
  }

  /** Tells the storage role whether the disk is too full to accept entries. */
  setSpaceLow(low: boolean): void {
    this.isSpaceLow = low;
    // This request fails only if the core is stopping.
    void this.core?.request(CLIENT, { kind: "space", low }).catch(() => {});
  }

  /** From now on, the merge loop runs whenever this node is the primary and needs it. */
  startLoop(): void {
    this.isLoopWanted = true;
    this.adjustLoop();
  }

  /** Starts the merge loop on the primary. With `mayRest`, the loop does not run while the log is unused. */
  adjustLoop({ mayRest = false } = {}): void {
    const { node, events } = this.options;
    if (!this.isLoopWanted || this.isStopped || node.merge.self !== node.merge.primary) return;
    const hasOutsiders = node.witnessPolicy !== null || node.publish.targets.length > 0;
    if (mayRest && !this.use.needsLoop(node.merge, hasOutsiders)) return void this.endLoop();
    if (this.loop !== null) return;
    this.loopRoles = this.roles();
    this.loop = startMergeChild(node.dir, events, this.loopEnded);
  }

  /** Drops the links to changed members, and restarts the merge loop, which reads the config only at startup. */
  cutLinks(changed: readonly NodeId[]): void {
    this.links.cut(changed);
    this.calls.cut(changed);
    if (changed.length === 0 && this.loopRoles === this.roles()) return;
    void this.endLoop();
    this.adjustLoop();
  }

  /** Stops the merge loop. Call it before closing the peer port, which the loop still needs. */
  stopLoop(): Promise<void> {
    this.isLoopWanted = false;
    return this.endLoop();
  }

  /** Runs the work while nothing else writes `log/`. The core and the loop stay stopped until `resume`. */
  async exclusively<T>(work: Task<T>): Promise<T> {
    await this.suspend();
    await using _ = await this.lockSteps();
    return await toPromise(work);
  }

  private async suspend(): Promise<void> {
    this.isStopped = true;
    await this.endLoop();
    const { core } = this;
    this.core = null;
    await core?.close();
  }

  /** What the open adds wait for. */
  waits(): ListedWait[] {
    return this.core?.waits() ?? [];
  }

  /** Starts whichever of the core and the merge loop is not running. */
  resume(): void {
    if (this.stop.signal.aborted) return;
    this.isStopped = false;
    this.core ??= this.openCore();
    if (this.isSpaceLow) this.setSpaceLow(true);
    this.adjustLoop();
  }

  /** Takes the locks of the merge steps, to exclude steps that were started by hand. */
  private async lockSteps(): Promise<AsyncDisposable> {
    const { dir, merge } = this.options.node;
    const locks: FileLock[] = [];
    const release = async (): Promise<void> => {
      for (const lock of locks) await lock.release();
    };
    const names = mergeRoundSteps(merge).flat().map(stepKey);
    const wait = { wait: true, waitMs: STEP_WAIT_MS, signal: this.stop.signal };
    try {
      for (const name of merge.self === merge.primary ? names : [])
        locks.push(
          await lockFile(join(dir, merge.folder, `lock.${name}`), {
            ...wait,
            busy: "MERGE_STEP_BUSY",
          }),
        );
    } catch (error) {
      await release();
      throw error;
    }
    return { [Symbol.asyncDispose]: release };
  }

  async close(): Promise<void> {
    this.stop.abort();
    this.scrubber.stop();
    await this.roundEnded;
    this.calls.close();
    this.links.close();
    await this.suspend();
    const { node, damage } = this.options;
    if (this.scrubber.startupCheck === "none" && !damage.has("log")) markCleanShutdown(node.dir);
  }

  private roles(): string {
    const { secondaries, storages, frontends } = this.options.node.merge;
    return JSON.stringify([secondaries, storages, frontends]);
  }

  private endLoop(): Promise<void> {
    if (this.loop !== null) this.loopEnded = this.loop.close();
    this.loop = null;
    return this.loopEnded;
  }

  private scrubberDeps(): ScrubberDeps {
    const { node, disk, damage, events, halt } = this.options;
    const { signal } = this.stop;
    const run = { node, disk, signal, halt, isUnthrottled: () => this.scrubber.isUnthrottled };
    return {
      ...REAL_CLOCK,
      config: () => node.merge,
      files: logFilesOf(node, disk),
      damage,
      events,
      exclusively: (work) => taskOf(this.exclusively(work)),
      resume: () => this.resume(),
      startRound: (round) => {
        this.roundEnded = toPromise(withRepairRun(run, round)).catch((error: unknown) => {
          const { code, detail } = describeFailure(error);
          if (!signal.aborted) halt(new EngineError(code, detail));
        });
      },
    };
  }

  private whyStopped(): string {
    return `${this.options.node.self.name} is repairing its log, or taking a new role in it`;
  }

  private openCore(): Driver<DaemonRequest, DaemonAnswer> {
    const { node, disk, events, marks, halt } = this.options;
    const elsewhere = (): readonly NodeId[] => this.elsewhere;
    const config: MergeConfig = {
      ...node.merge,
      // A fresh ID for each core: it identifies a new log database, and a daemon may rebuild that
      // several times.
      boot: toHex(random(16)),
      get storages() {
        return node.merge.storages; // the current ones: a removed node stores nothing for others
      },
      get secondaries() {
        return node.merge.secondaries;
      },
      get elsewhere() {
        return elsewhere();
      },
      get storagequorum() {
        return node.merge.storagequorum;
      },
    };
    const core = openDriver({
      core: assembleDaemon(config),
      disk,
      connect: this.links.connect,
      turnMs: CORE_TICK_BUDGET_MS,
      mark: (name, text) => {
        marks.mark(name);
        this.scrubber.marked(name);
        // The primary resends the entries at once, and a repair would only interrupt that.
        if (name === "copy.entries-again")
          events.warn("missing or damaged log entries are copied again", { detail: text ?? "" });
      },
    });
    void core.ended.then(async (end) => {
      if (end.kind !== "halt") return;
      if (end.code !== "STORE_CORRUPT") return halt(new EngineError(end.code, end.detail));
      await core.close(); // waits for the core's writes in flight
      if (this.core === core) this.core = null;
      this.scrubber.found(end.detail);
    });
    core.start();
    return core;
  }
}
