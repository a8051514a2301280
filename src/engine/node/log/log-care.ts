/**
 * Keeps a node's log intact (docs/design/log.md). It scrubs at the start, every ten minutes, after a
 * failed read and on request. What it finds is reported and mended in place, or else the log is
 * rebuilt from the other members. A repair that cannot finish is tried again. One round runs at a
 * time, and a request is answered by the next round that begins.
 */
import { EngineError } from "../../base/errors.ts";
import { futureOf, promised, type Task } from "../../host/task.ts";
import type { ScrubMode, ScrubResult, Scrubs } from "../../log/api/scrub.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import {
  type Finding,
  isPiece,
  isUnreadable,
  otherCopies,
} from "../../log/merge/repair/findings.ts";
import { mendLog } from "../../log/merge/repair/mend.ts";
import { RepairRun } from "../../log/merge/repair/run.ts";
import { isTreeRow, type Scrubbed, scrubLog, tagOf } from "../../log/merge/repair/scrub.ts";
import { refused } from "../../wire/messages.ts";
import type { NodeConfig } from "../config/config.ts";
import type { DamageRegistry } from "../damage.ts";
import { describeFailure } from "../driver.ts";
import type { EventLog } from "../events/event-log.ts";
import { NodeHost } from "../host/host.ts";
import { pause } from "../os/pause.ts";
import type { Disk } from "../store/disk.ts";
import { auditLog, SET_ASIDE, takeSuspect } from "./log-files.ts";
import { planRebuild, rebuildLog } from "./log-rebuild.ts";

const SCRUB_REST_MS = 600_000;
/** How often the reasons for an early round are looked at. */
const LOOK_MS = 1_000;
/** A repair that must wait is tried again after this time, which doubles up to the limit. */
const RETRY_MS = 500;
const RETRY_MS_MAX = 10_000;
/** On a large log, it also waits this many times as long as the round took. */
const RETRY_SHARE = 4;
/** A mere suspicion starts at most one round in this time. */
const SUSPECT_EVERY_MS = 60_000;
/** Damage that is still there after this many repairs in place is not what it seems. */
const MEND_COUNT_MAX = 3;
const DETAIL_COUNT_MAX = 32;
/** Errors of a repair that a later one may not meet. Any other ends the node. */
const PASSING = [
  "UNAVAILABLE",
  "NOT_ALLOWED",
  "MERGE_STEP_BUSY",
  "STORE_FULL",
  "LOG_ROOT_MISMATCH",
];

/** The writers of `log/`. */
export type LogService = {
  /** Stops the core and the merge loop. */
  suspend(): Promise<void>;
  /** Starts whichever of them is not running. */
  resume(): void;
  /** Keeps away merge steps that were started by hand. */
  lockSteps(): Promise<AsyncDisposable>;
};

export type CareOptions = {
  readonly node: NodeConfig;
  readonly disk: Disk;
  /** Ends the work. */
  readonly signal: AbortSignal;
  readonly service: LogService;
  readonly damage: DamageRegistry;
  readonly events: EventLog;
  halt(error: EngineError): void;
};

type Job = { readonly mode: ScrubMode; resolve(result: ScrubResult): void };
/** Why a repair cannot finish now, and the command that an operator can run. */
type Stuck = { readonly why: string; readonly repair: string };

export class LogCare implements Scrubs {
  /** Resolves once the signal has ended the work. */
  ended: Promise<void> = Promise.resolve();
  /** What is wrong with the copy of the log, while it must not count as verified. */
  copyDamage: string | null = null;
  private readonly options: CareOptions;
  /** Why `log/` may not be used until it is rebuilt. */
  private closedWhy: string | null = null;
  private stuck: Stuck | null = null;
  private jobs: Job[] = [];
  /** There is a reason to scrub that the last scrub may not have seen. */
  private isWanted = false;
  private isHurried = false;
  private suspectedMs = Number.NEGATIVE_INFINITY;
  private wake = new AbortController();
  private isRepairing = false;
  /** The latest work that changed the log beside the scrubs. */
  private change: Promise<unknown> = Promise.resolve();

  constructor(options: CareOptions) {
    this.options = options;
  }

  get isClosed(): boolean {
    return this.closedWhy !== null;
  }

  /** Begins the first scrub. Call it once the node's links can be answered. */
  start(): void {
    const { signal, halt } = this.options;
    signal.addEventListener("abort", () => this.wake.abort());
    this.ended = this.run().catch((error: unknown) => {
      const { code, detail } = describeFailure(error);
      if (!signal.aborted) halt(new EngineError(code, detail));
    });
  }

  /** `log/` could not be opened. */
  closedBy(detail: string): void {
    this.closedWhy = detail;
    void this.options.disk.closeLog();
    this.found(detail);
  }

  /** A read has failed. */
  found(detail: string): void {
    if (!this.options.damage.has("log")) this.report(detail, true);
    if (this.stuck === null) this.want();
  }

  /** Something happened that damage would explain. */
  suspect(): void {
    if (this.stuck !== null || performance.now() < this.suspectedMs + SUSPECT_EVERY_MS) return;
    this.suspectedMs = performance.now();
    this.want();
  }

  scrub(mode: ScrubMode): Promise<ScrubResult> {
    return new Promise((resolve) => {
      this.jobs.push({ mode, resolve });
      this.want();
    });
  }

  /**
   * Runs work that shortens the log, unless a repair is under way. A scrub that it overlaps is
   * repeated, since it would take the change for damage.
   */
  alone(work: () => Promise<void>): Promise<void> {
    if (this.isRepairing) return Promise.resolve();
    const working = work();
    this.change = working.catch(() => {});
    return working;
  }

  private want(): void {
    this.isWanted = true;
    this.isHurried = true;
    this.wake.abort();
  }

  private async run(): Promise<void> {
    const { node, signal } = this.options;
    for (let retryMs = RETRY_MS; !signal.aborted; ) {
      const beganMs = performance.now();
      const wasDamaged = await this.round();
      const tookMs = performance.now() - beganMs;
      const waitMs = this.stuck === null ? SCRUB_REST_MS : Math.max(retryMs, RETRY_SHARE * tookMs);
      retryMs = this.stuck === null ? RETRY_MS : Math.min(2 * retryMs, RETRY_MS_MAX);
      // A read that keeps failing though no scrub finds a reason must not keep the node busy.
      if (wasDamaged && this.jobs.length === 0) await pause(RETRY_MS, signal);
      for (const untilMs = performance.now() + waitMs; performance.now() < untilMs; ) {
        const detail = await takeSuspect(node.dir);
        if (detail !== null) this.found(detail);
        if (signal.aborted || this.isWanted || this.jobs.length > 0) break;
        this.wake = new AbortController();
        await pause(Math.min(LOOK_MS, untilMs - performance.now()), this.wake.signal);
      }
    }
  }

  /** Scrubs, repairs, and answers the waiting requests. Returns whether damage was reported. */
  private async round(): Promise<boolean> {
    const { damage, service } = this.options;
    const jobs = this.jobs.splice(0);
    this.isHurried = this.isWanted || this.stuck !== null;
    using closers = new DisposableStack();
    const run = this.openRun(closers);
    const first = await this.scrubUndisturbed(run);
    this.isRepairing = true;
    if (first.findings.length > 0) this.reportFindings(first.findings);
    const answer = (modes: readonly ScrubMode[], outcome: Partial<ScrubResult>): void => {
      const found = shown(first.findings);
      const { size, rowCount } = first;
      const result = { size, rowCount, damageCount: found.length, ...UNTOUCHED, ...outcome };
      for (const { mode, resolve } of jobs)
        if (modes.includes(mode)) resolve({ ...result, damage: found.slice(0, DETAIL_COUNT_MAX) });
    };
    answer(["check"], {});
    const isForced = jobs.some(({ mode }) => mode === "rebuild");
    const outcome = await this.repair(run, first, isForced);
    const wasDamaged = damage.has("log");
    if (this.stuck === null && !this.isWanted) {
      this.copyDamage = null;
      damage.clear("log");
    }
    if (!this.isClosed) service.resume();
    this.isRepairing = false;
    answer(["repair", "rebuild"], outcome);
    return wasDamaged;
  }

  /** Each round has a host and links of its own, so an idle node keeps no link for repairs. */
  private openRun(closers: DisposableStack): RepairRun {
    const { node, disk, signal, halt } = this.options;
    const request = async () => refused("NOT_ALLOWED", "a log repair does not ask the replica");
    const host = new NodeHost({ config: node, folder: "log", request, mark() {}, halt });
    const run = new RepairRun(host, {
      config: () => node.merge,
      read: (work) => {
        using snap = disk.keyedSnapshot();
        return work(snap);
      },
      write: (batch) => futureOf(disk.write({ db: "log", batch })),
      isHurried: () => this.isHurried,
    });
    const stop = (): void => run.stop();
    signal.addEventListener("abort", stop);
    closers.defer(() => {
      signal.removeEventListener("abort", stop);
      host.close();
    });
    return run;
  }

  private async scrubUndisturbed(run: RepairRun): Promise<Scrubbed> {
    for (;;) {
      const { change } = this;
      await change;
      const scrubbed = await this.scrubOnce(run);
      if (change === this.change) return scrubbed;
    }
  }

  private async scrubOnce(run: RepairRun): Promise<Scrubbed> {
    const { node, disk } = this.options;
    await takeSuspect(node.dir);
    this.isWanted = false;
    // LMDB may crash on a damaged page, so the pages come first. That pins them, so it is hurried.
    const detail = this.closedWhy ?? (await auditLog(node.dir, disk, () => Bun.sleep(1)));
    if (detail === null) return promised(scrubLog(run));
    return { size: 0, rowCount: 0, findings: [{ kind: "structure", detail }] };
  }

  /** Sets `stuck`, and returns what a request is told. */
  private async repair(
    run: RepairRun,
    first: Scrubbed,
    isForced: boolean,
  ): Promise<Partial<ScrubResult>> {
    const name = this.options.node.self.name;
    let { findings, size, rowCount } = first;
    let isRebuilt = false;
    try {
      for (let count = 0; findings.length > 0 || (isForced && !isRebuilt); count++) {
        this.isHurried = true;
        const mayMend: boolean =
          (isRebuilt || !isForced) && count < MEND_COUNT_MAX && !findings.some(isStructure);
        const left: Finding[] | null = mayMend ? await this.mend(run, findings) : null;
        if (left !== null && left.length > 0) return this.waitWith(left, waitOf(run.config, left));
        if (left === null && isRebuilt)
          throw new EngineError("UNAVAILABLE", "the rebuilt log is damaged too");
        if (left === null) await this.rebuild(run, findings, isForced);
        isRebuilt ||= left === null;
        ({ findings, size, rowCount } = await this.scrubOnce(run));
        if (findings.length > 0) this.reportFindings(findings);
      }
    } catch (error) {
      if (!(error instanceof EngineError) || !PASSING.includes(error.code)) throw error;
      const option = error.code === "NOT_ALLOWED" ? "--rebuild" : "--repair";
      const stuck = { why: error.message, repair: `cairn log scrub ${name} ${option}` };
      if (findings.length === 0 && !this.isClosed) return stuck; // a forced rebuild was refused
      return this.waitWith(findings, stuck);
    }
    this.stuck = null;
    return { size, rowCount, isRepaired: first.findings.length > 0, isRebuilt };
  }

  /** The findings that must wait, or null if they cannot be mended in place. */
  private async mend(run: RepairRun, findings: readonly Finding[]): Promise<Finding[] | null> {
    const exclusively = <T>(work: Task<T>): Task<T> =>
      futureOf(this.suspended(work))[Symbol.iterator]();
    try {
      return await promised(mendLog(run, findings, exclusively));
    } catch (error) {
      if (isUnreadable(error)) return null;
      throw error;
    }
  }

  private async suspended<T>(work: Task<T>): Promise<T> {
    const { service } = this.options;
    await service.suspend();
    try {
      await using _ = await service.lockSteps();
      return await promised(work);
    } finally {
      service.resume();
    }
  }

  private async rebuild(
    run: RepairRun,
    findings: readonly Finding[],
    isForced: boolean,
  ): Promise<void> {
    const { node, disk, service, events } = this.options;
    const [broken] = findings.filter(isStructure);
    const forced = findings.length > 0 ? "or-salvage" : "always";
    const when = isForced ? forced : "if-safe";
    // Until a rebuild is possible, a log keeps serving if its other rows can be trusted.
    if (broken === undefined) await planRebuild(node, run, when);
    this.closedWhy ??= broken?.detail ?? "its rebuild is unfinished";
    this.copyDamage ??= this.closedWhy;
    await service.suspend();
    await using _ = await service.lockSteps();
    await disk.closeLog();
    const target = await planRebuild(node, run, when);
    const from = target?.holder ?? SET_ASIDE;
    events.warn("rebuilding the log", { from, old: SET_ASIDE });
    await rebuildLog(node, disk, run, target);
    events.info("rebuilt the log", { from });
    this.closedWhy = null;
  }

  private waitWith(left: readonly Finding[], stuck: Stuck): Partial<ScrubResult> {
    this.stuck = stuck;
    this.isWanted = false;
    this.reportFindings(left);
    return stuck;
  }

  private reportFindings(findings: readonly Finding[]): void {
    const [first = this.closedWhy, ...more] = shown(findings);
    const detail = more.length === 0 ? `${first}` : `${first}, and ${more.length} more`;
    this.report(detail, findings.length === 0 || findings.some(isInCopy));
  }

  private report(detail: string, isCopyDamaged: boolean): void {
    const { stuck } = this;
    this.copyDamage = isCopyDamaged ? detail : null;
    this.options.damage.report({
      part: "log",
      detail: stuck === null ? detail : `${detail}; ${stuck.why}`,
      repair: stuck?.repair ?? `cairn log scrub ${this.options.node.self.name} --repair`,
      isRepairing: stuck === null,
    });
  }
}

const UNTOUCHED = { isRepaired: false, isRebuilt: false, why: null, repair: null } as const;

const isStructure = ({ kind }: Finding): boolean => kind === "structure";

/**
 * Entries that wait to be signed are no part of the copy. Their damage must not keep the copy from
 * counting, or they might never be signed.
 */
const isInCopy = (finding: Finding): boolean =>
  finding.kind !== "row" || tagOf(finding.key) !== "q";

/** A damaged tile or bundle is found twice: as a row, and as a piece of the tree. */
function shown(findings: readonly Finding[]): string[] {
  const hasPiece = findings.some(isPiece);
  return findings.filter((each) => !(hasPiece && isTreeRow(each))).map(({ detail }) => detail);
}

function waitOf(config: MergeConfig, left: readonly Finding[]): Stuck {
  if (!left.some(isInCopy))
    return {
      why: "unless another node stores them, they must be added again or given up",
      repair: "cairn merge give-up",
    };
  return otherCopies(config).length === 0
    ? { why: "only a backup has another copy", repair: "cairn node run --dir BACKUP" }
    : {
        why: "no other node supplies an intact copy",
        repair: `cairn log scrub ${config.self} --repair`,
      };
}
