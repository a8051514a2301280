/**
 * Keeps a node's log intact (docs/design/log.md). It scrubs on a schedule that outlasts a restart,
 * after a failed read and on request. What it finds is reported and repaired in place, or else the log
 * is rebuilt from the other members. A repair that cannot finish is tried again. One round runs at a
 * time, and a request is answered by the next round that begins.
 */
import type { DaemonAnswer, DaemonRequest } from "../../assembly/assemble.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import type { ScrubSchedule } from "../../host/scrub-schedule.ts";
import { Future, type Task } from "../../host/task.ts";
import type { Damage } from "../../http/health.ts";
import type { ScrubMode, ScrubResult } from "../../log/api/scrub.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import { PIECE_KIND } from "../../log/merge/copy/pieces.ts";
import {
  isTreeFinding,
  isUnreadable,
  type LogFinding,
  otherLogReplicas,
} from "../../log/merge/repair/findings.ts";
import { type RunExclusive, repairLog } from "../../log/merge/repair/in-place.ts";
import type { RepairRun } from "../../log/merge/repair/run.ts";
import {
  isTreeRow,
  keyTagOf,
  type LogScrubReport,
  scrubLog,
} from "../../log/merge/repair/scrub.ts";
import { type Answer, refused } from "../../wire/messages.ts";
import type { Clock, Events } from "../deps.ts";
import {
  DAMAGED_LOG_DIR,
  type LogFiles,
  planRebuild,
  type RebuildPolicy,
  rebuildLog,
} from "./rebuild.ts";

/** How often the scrubber checks whether a merge step has reported a failed read. */
const LOOK_MS = 1_000;
/** A repair that must wait is tried again after this time, which doubles up to the limit. */
const RETRY_MS = 500;
const RETRY_MS_MAX = 10_000;
/** The retry delay is also at least this multiple of the last round's duration, which matters for a large log. */
const RETRY_SHARE = 4;
/** The minimum interval between scrubs that are triggered only by suspected damage. */
const SUSPECT_EVERY_MS = 60_000;
/** The limit on in-place repair attempts. Damage that survives them has some other cause. */
const MEND_COUNT_MAX = 3;
const DETAIL_COUNT_MAX = 32;
/** The transient errors, after which a repair is retried. Any other error stops the node. */
const REPAIR_RETRY_CODES = [
  "UNAVAILABLE",
  "NOT_ALLOWED",
  "MERGE_STEP_BUSY",
  "STORE_FULL",
  "LOG_ROOT_MISMATCH",
];

/** The trace events that show that the log's core has worked around an unreadable row. */
const DAMAGE_MARKS = ["copy.index-anew", "copy.mended", "storage.unreadable"];

export type ScrubberDeps = Pick<Clock, "timer" | "monotonicMs"> & {
  config(): MergeConfig;
  readonly files: LogFiles;
  /** The node's list of damage. */
  readonly damage: {
    report(damage: Omit<Damage, "foundAt">): void;
    clear(part: "log"): void;
    has(part: "log"): boolean;
  };
  readonly events: Events;
  /** Stops the log's core and the merge steps, and runs the work. They stay stopped until `resume`. */
  readonly exclusively: RunExclusive;
  /** Starts whichever of the core and the merge loop is not running. */
  resume(): void;
  /** Starts a scrub round with a `RepairRun` that lasts as long as the round. An error from it stops the node. */
  startRound(round: (run: RepairRun) => Task): void;
};

/** The check required at startup, regardless of the schedule: the whole log, only LMDB's pages, or none. */
export type StartupCheck = "all" | "pages" | "none";

type Job = { readonly mode: ScrubMode; readonly result: Future<ScrubResult> };
/** Why a repair cannot finish now, and the command that an operator can run. */
type Stuck = { readonly why: string; readonly repair: string };

export class LogScrubber {
  /** Whether the current round runs unthrottled. */
  isUnthrottled = false;
  /** The damage that keeps this node's copy of the log from counting as verified, or null. */
  copyDamage: string | null = null;
  /** The check still required from startup. The driver sets it, and it becomes "none" when the first scrub begins. */
  startupCheck: StartupCheck = "all";
  private readonly deps: ScrubberDeps;
  /** The scrubber's state. While `resting`, it starts no round even if one is due. */
  private phase: "stopped" | "waiting" | "working" | "resting" = "stopped";
  /** The schedule of periodic scrubs, or null if there are none. */
  private schedule: ScrubSchedule | null = null;
  /** The time at which a blocked repair is retried. */
  private dueMs = Number.POSITIVE_INFINITY;
  private retryMs = RETRY_MS;
  private cancelTimer: (() => void) | null = null;
  /** Why `log/` may not be used until it is rebuilt. */
  private closedWhy: string | null = null;
  private stuck: Stuck | null = null;
  private jobs: Job[] = [];
  /** Whether a scrub was requested, or damage reported, since the last scrub began. */
  private isWanted = false;
  private suspectedMs = Number.NEGATIVE_INFINITY;
  private isRepairing = false;
  /** The latest operation, other than a scrub, that changed the log. */
  private change = new Future<void>().resolve();

  constructor(deps: ScrubberDeps) {
    this.deps = deps;
  }

  get isClosed(): boolean {
    return this.closedWhy !== null;
  }

  /** Starts the scrubber. Call it once the node's peer port is serving. */
  start(scrubs: ScrubSchedule | "on-demand"): void {
    invariant(this.phase === "stopped", "the scrubber of a log starts once");
    this.schedule = scrubs === "on-demand" ? null : scrubs;
    if (this.schedule !== null && this.startupCheck !== "none") this.begin();
    else this.wait();
  }

  /** Stops scheduling scrub rounds. */
  stop(): void {
    this.phase = "stopped";
    this.cancelTimer?.();
  }

  /** Records that `log/` could not be opened. */
  closedBy(detail: string): void {
    this.closedWhy = detail;
    this.found(detail);
  }

  /** Refuses a request whose answer would let another node rely on a damaged copy. Otherwise null. */
  refusalOf(from: NodeId, body: DaemonRequest): Answer | null {
    if (this.copyDamage === null) return null;
    const config = this.deps.config();
    if (from === config.self || !vouchesFor(config, body)) return null;
    return refused("STORE_CORRUPT", `its log is damaged: ${this.copyDamage}`);
  }

  /** Inspects a reply of the log's core for reported corruption. */
  answered(answer: DaemonAnswer): void {
    if (answer.kind === "refused" && answer.code === "STORE_CORRUPT") this.found(answer.text);
    if (answer.kind === "storage.entries" && answer.absent.length > 0) this.suspect();
  }

  /** Inspects a trace event of the log's core for signs of corruption. */
  marked(name: string): void {
    if (DAMAGE_MARKS.includes(name)) this.suspect();
  }

  /** Records that a read of the log has failed. */
  found(detail: string): void {
    if (!this.deps.damage.has("log")) this.report(detail, true);
    if (this.stuck === null) this.want();
  }

  /** Records an anomaly that corruption could explain. */
  suspect(): void {
    const monotonicMs = this.deps.monotonicMs();
    if (this.stuck !== null || monotonicMs < this.suspectedMs + SUSPECT_EVERY_MS) return;
    this.suspectedMs = monotonicMs;
    this.want();
  }

  scrub(mode: ScrubMode): Future<ScrubResult> {
    const result = new Future<ScrubResult>();
    this.jobs.push({ mode, result });
    this.want();
    return result;
  }

  /**
   * Runs work that changes the log, such as a truncation, or skips it during a repair. An overlapping
   * scrub is repeated, since it would mistake the change for damage.
   */
  *alone(work: Task): Task {
    if (this.isRepairing) return;
    const change = new Future<void>();
    this.change = change;
    try {
      yield* work;
    } finally {
      change.resolve();
    }
  }

  private want(): void {
    this.isWanted = true;
    this.isUnthrottled = true;
    if (this.phase === "waiting") this.wait();
  }

  /** Schedules the next check of whether a round is due. */
  private wait(): void {
    const { timer, monotonicMs } = this.deps;
    this.phase = "waiting";
    this.cancelTimer?.();
    const dueInMs =
      this.isWanted || this.jobs.length > 0 ? 0 : Math.max(0, this.dueMs - monotonicMs());
    const isPlanned = this.schedule !== null || dueInMs < Number.POSITIVE_INFINITY;
    this.cancelTimer = isPlanned
      ? timer(Math.min(LOOK_MS, dueInMs), "care", () => this.look())
      : null;
  }

  private look(): void {
    const { files, monotonicMs } = this.deps;
    const detail = files.takeSuspect();
    if (detail !== null) this.found(detail);
    const isDue = this.stuck === null ? this.schedule?.isDue === true : monotonicMs() >= this.dueMs;
    if (this.isWanted || this.jobs.length > 0 || isDue) this.begin();
    else this.wait();
  }

  private begin(): void {
    this.cancelTimer?.();
    this.phase = "working";
    this.deps.startRound((run) => this.roundAndRest(run));
  }

  private *roundAndRest(run: RepairRun): Task {
    const { timer, monotonicMs } = this.deps;
    const beganMs = monotonicMs();
    const wasDamaged = yield* this.round(run);
    if (this.phase === "stopped") return;
    const isStuck = this.stuck !== null;
    // Pause after a round with damage, so that a read that keeps failing cannot keep the scrubber busy.
    const pauseMs = wasDamaged && this.jobs.length === 0 ? RETRY_MS : 0;
    const waitMs = Math.max(this.retryMs, RETRY_SHARE * (monotonicMs() - beganMs));
    this.dueMs = isStuck ? monotonicMs() + pauseMs + waitMs : Number.POSITIVE_INFINITY;
    this.retryMs = isStuck ? Math.min(2 * this.retryMs, RETRY_MS_MAX) : RETRY_MS;
    this.phase = "resting";
    this.cancelTimer = timer(pauseMs, "care", () => this.wait());
  }

  /** Scrubs, repairs, and answers the waiting requests. Returns whether damage was reported. */
  private *round(run: RepairRun): Task<boolean> {
    const { damage, resume } = this.deps;
    const jobs = this.jobs.splice(0);
    this.isUnthrottled = this.isWanted || this.stuck !== null;
    const first = yield* this.scrubUndisturbed(run, !this.isUnthrottled && jobs.length === 0);
    this.isRepairing = true;
    if (first.findings.length > 0) this.reportFindings(first.findings);
    const answer = (modes: readonly ScrubMode[], outcome: Partial<ScrubResult>): void => {
      const found = shown(first.findings);
      const { size, rowCount } = first;
      const result = { size, rowCount, damageCount: found.length, ...UNTOUCHED, ...outcome };
      for (const job of jobs)
        if (modes.includes(job.mode))
          job.result.resolve({ ...result, damage: found.slice(0, DETAIL_COUNT_MAX) });
    };
    answer(["check"], {});
    const isForced = jobs.some(({ mode }) => mode === "rebuild");
    const outcome = yield* this.repair(run, first, isForced);
    const wasDamaged = damage.has("log");
    if (this.stuck === null && !this.isWanted) {
      this.copyDamage = null;
      damage.clear("log");
    }
    if (!this.isClosed) resume();
    this.isRepairing = false;
    answer(["repair", "rebuild"], outcome);
    return wasDamaged;
  }

  private *scrubUndisturbed(run: RepairRun, isScheduled: boolean): Task<LogScrubReport> {
    for (let mayResume = isScheduled; ; mayResume = false) {
      const { change } = this;
      yield* change;
      const scrubbed = yield* this.scrubOnce(run, mayResume);
      if (change === this.change) return scrubbed;
    }
  }

  /** Scrubs once. A triggered scrub reads everything, since the damage may lie before the saved cursor. */
  private *scrubOnce(run: RepairRun, mayResume = false): Task<LogScrubReport> {
    const { files } = this.deps;
    const { schedule, startupCheck: doubt } = this;
    const hasReason = files.takeSuspect() !== null || this.isWanted || doubt === "all";
    const resumes = mayResume && !hasReason && Boolean(schedule?.position?.length);
    this.isWanted = false;
    this.startupCheck = "none";
    if (schedule !== null && !resumes) yield* schedule.begin();
    // Pages are checked first, as LMDB may crash on a damaged one. The check pins them, so it is
    // unthrottled.
    const skipsPages = resumes && doubt === "none";
    const detail = this.closedWhy ?? (skipsPages ? null : yield* files.auditPages());
    if (detail !== null) return { size: 0, rowCount: 0, findings: [{ kind: "structure", detail }] };
    const scrubbed = yield* scrubLog(run, schedule);
    if (schedule !== null && scrubbed.findings.length === 0) yield* schedule.finish();
    return scrubbed;
  }

  /** Repairs the findings, updates `stuck`, and returns the result for waiting requests. */
  private *repair(
    run: RepairRun,
    first: LogScrubReport,
    isForced: boolean,
  ): Task<Partial<ScrubResult>> {
    const name = run.config.self;
    let { findings, size, rowCount } = first;
    let isRebuilt = false;
    try {
      for (let count = 0; findings.length > 0 || (isForced && !isRebuilt); count++) {
        this.isUnthrottled = true;
        const mayMend: boolean =
          (isRebuilt || !isForced) && count < MEND_COUNT_MAX && !findings.some(isStructure);
        const left: LogFinding[] | null = mayMend ? yield* this.mend(run, findings) : null;
        if (left !== null && left.length > 0) return this.waitWith(left, waitOf(run.config, left));
        if (left === null && isRebuilt)
          throw new EngineError("UNAVAILABLE", "the rebuilt log is damaged too");
        if (left === null) yield* this.rebuild(run, findings, isForced);
        isRebuilt ||= left === null;
        ({ findings, size, rowCount } = yield* this.scrubOnce(run));
        if (findings.length > 0) this.reportFindings(findings);
      }
    } catch (error) {
      if (!(error instanceof EngineError) || !REPAIR_RETRY_CODES.includes(error.code)) throw error;
      const option = error.code === "NOT_ALLOWED" ? "--rebuild" : "--repair";
      const stuck = { why: error.message, repair: `cairn log scrub ${name} ${option}` };
      if (findings.length === 0 && !this.isClosed) return stuck; // a forced rebuild was refused
      return this.waitWith(findings, stuck);
    }
    this.stuck = null;
    return { size, rowCount, isRepaired: first.findings.length > 0, isRebuilt };
  }

  /** Repairs findings in place. Returns those that must wait, or null if an in-place repair is impossible. */
  private *mend(run: RepairRun, findings: readonly LogFinding[]): Task<LogFinding[] | null> {
    try {
      return yield* repairLog(run, findings, (work) => this.suspended(work));
    } catch (error) {
      if (isUnreadable(error)) return null;
      throw error;
    }
  }

  private *suspended<T>(work: Task<T>): Task<T> {
    try {
      return yield* this.deps.exclusively(work);
    } finally {
      this.deps.resume();
    }
  }

  private *rebuild(run: RepairRun, findings: readonly LogFinding[], isForced: boolean): Task {
    const { files, exclusively } = this.deps;
    const [broken] = findings.filter(isStructure);
    const forced = findings.length > 0 ? "or-salvage" : "always";
    const when = isForced ? forced : "if-safe";
    // Until a rebuild is possible, a log keeps serving if its other rows can be trusted.
    if (broken === undefined) yield* planRebuild(files, run, when);
    this.closedWhy ??= broken?.detail ?? "its rebuild is unfinished";
    this.copyDamage ??= this.closedWhy;
    yield* exclusively(this.replaceLog(run, when));
  }

  private *replaceLog(run: RepairRun, when: RebuildPolicy): Task {
    const { files, events } = this.deps;
    yield* files.close();
    const target = yield* planRebuild(files, run, when);
    const from = target?.holder ?? DAMAGED_LOG_DIR;
    events.warn("rebuilding the log", { from, old: DAMAGED_LOG_DIR });
    yield* rebuildLog(files, run, target);
    events.info("rebuilt the log", { from });
    this.closedWhy = null;
  }

  private waitWith(left: readonly LogFinding[], stuck: Stuck): Partial<ScrubResult> {
    this.stuck = stuck;
    this.isWanted = false;
    this.reportFindings(left);
    return stuck;
  }

  private reportFindings(findings: readonly LogFinding[]): void {
    const [first = this.closedWhy, ...more] = shown(findings);
    const detail = more.length === 0 ? `${first}` : `${first}, and ${more.length} more`;
    this.report(detail, findings.length === 0 || findings.some(isInCopy));
  }

  private report(detail: string, isCopyDamaged: boolean): void {
    const { stuck } = this;
    this.copyDamage = isCopyDamaged ? detail : null;
    this.deps.damage.report({
      part: "log",
      detail: stuck === null ? detail : `${detail}; ${stuck.why}`,
      repair: stuck?.repair ?? `cairn log scrub ${this.deps.config().self} --repair`,
      isRepairing: stuck === null,
    });
  }
}

const UNTOUCHED = { isRepaired: false, isRebuilt: false, why: null, repair: null } as const;

/** Whether answering this request would let another node rely on this node's copy of the log. */
function vouchesFor({ self, secondaries }: MergeConfig, body: DaemonRequest): boolean {
  if (body.kind === "copy.read") return body.what === PIECE_KIND.summary;
  const isBackup = ["copy.where", "backup.verify", "backup.head"].includes(body.kind);
  return isBackup && secondaries.includes(self);
}

const isStructure = ({ kind }: LogFinding): boolean => kind === "structure";

/**
 * Whether a finding affects the log itself, and not just pending entries. Damage in those must not
 * disqualify this node's copy, or they might never be signed.
 */
const isInCopy = (finding: LogFinding): boolean =>
  finding.kind !== "row" || !["q", "w"].includes(keyTagOf(finding.key));

/** Returns the findings' messages without duplicates: a damaged tile or bundle is also found as a damaged row. */
function shown(findings: readonly LogFinding[]): string[] {
  const hasPiece = findings.some(isTreeFinding);
  return findings.filter((each) => !(hasPiece && isTreeRow(each))).map(({ detail }) => detail);
}

function waitOf(config: MergeConfig, left: readonly LogFinding[]): Stuck {
  if (!left.some(isInCopy))
    return {
      why: "unless another node stores them, they must be added again or given up",
      repair: "cairn merge give-up",
    };
  return otherLogReplicas(config).length === 0
    ? { why: "only a backup has another copy", repair: "cairn node run --dir BACKUP" }
    : {
        why: "no other node supplies an intact copy",
        repair: `cairn log scrub ${config.self} --repair`,
      };
}
