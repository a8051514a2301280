/**
 * Runs merge steps in this process (docs/design/log.md). Each run takes the step's lock and steps a
 * fresh core until it is done or times out. The disk and links stay open between runs, so a warm
 * step has no startup cost. An error is returned as a result, and the caller decides whether the
 * process exits.
 */
import { join } from "node:path";
import { assembleStep, type CachedQueueEnds, type StepName } from "../../assembly/assemble.ts";
import { EngineError, errorCodeOf, errorTable } from "../../base/errors.ts";
import { nodeId } from "../../base/ids.ts";
import { unreachable } from "../../base/invariant.ts";
import { WitnessLinks } from "../../calls/witness-links.ts";
import type { NodeConfig } from "../../config/config.ts";
import { readWitnessPolicy } from "../../config/witness-config.ts";
import type { StepResult } from "../../log/merge/config.ts";
import { lockFile } from "../../os/lock.ts";
import { pause } from "../../os/pause.ts";
import { type DriverExit, describeFailure, openDriver } from "../driver.ts";
import { MemberLinks } from "../link/member-links.ts";
import { type Disk, openDisk } from "../store/disk.ts";
import { latchAfterSyncFailure } from "./latch.ts";
import { flagLogDamage, isRebuilding, logFileId } from "./log-files.ts";

/** The timeout of one run of a merge step, enough for a backlog of six million entries at 10,000 per second. */
export const STEP_TIMEOUT_MS = 600_000;
/** The delay between attempts to sign the first tree head. Electing a leader takes about a second. */
const TRY_AGAIN_MS = 500;
/** The least time left for another attempt to be useful: each may wait two seconds for the replicated store. */
const TRY_MS = 3_000;

export type StepOptions = {
  /** Wait for another instance of the step to end, instead of MERGE_STEP_BUSY. */
  readonly wait?: boolean;
  readonly totalMs?: number;
  /** Interrupts the run with NOT_READY. The next run resumes from the files. */
  readonly signal?: AbortSignal;
  readonly mark?: (name: string, text: string | undefined) => void;
};

export type StepHost = {
  /** Runs a merge step, and returns any error in the result. After STORE_SYNC_FAILED, all runs fail with it. */
  run(step: StepName, options?: StepOptions): Promise<StepResult>;
  close(): Promise<void>;
};

export async function openSteps(node: NodeConfig): Promise<StepHost> {
  const disk = await openDisk(node.dir, { create: false, isLogOnly: true });
  return new Steps(node, disk);
}

/** Runs a step once and closes everything. */
export async function runStep(
  node: NodeConfig,
  step: StepName,
  options: StepOptions = {},
): Promise<StepResult> {
  const host = await openSteps(node);
  try {
    return await host.run(step, options);
  } finally {
    await host.close();
  }
}

/**
 * Creates the log's first head, retrying until it succeeds, fails permanently or times out. Running
 * nodes may have no leader yet, and the daemon's own `dist` holds the lock while it looks for that
 * head.
 */
export async function makeFirstHead(
  node: NodeConfig,
  totalMs: number,
  signal = new AbortController().signal,
): Promise<StepResult> {
  for (const untilMs = performance.now() + totalMs; ;) {
    const result = await runStep(
      node,
      { step: "init" },
      { wait: true, totalMs: Math.ceil(untilMs - performance.now()), signal },
    );
    const mayPass =
      result.error !== undefined && errorTable[errorCodeOf(result.error.code)].retryable;
    if (!mayPass || signal.aborted || performance.now() + TRY_AGAIN_MS + TRY_MS > untilMs)
      return result;
    await pause(TRY_AGAIN_MS, signal);
  }
}

class Steps implements StepHost {
  private readonly node: NodeConfig;
  private readonly disk: Disk;
  private readonly links: MemberLinks;
  private readonly witnesses = new WitnessLinks();
  private readonly ends: CachedQueueEnds = new Map();
  /** The inode of the log's data file that this process has open. */
  private fileId: number | undefined;
  /** Why a peer was last lost, for the message of a step that timed out. */
  private lastLoss = "";
  /** The first failed fsync. Nothing that the disk reports afterwards can be trusted. */
  private dead: { readonly code: string; readonly detail: string } | null = null;

  constructor(node: NodeConfig, disk: Disk) {
    this.node = node;
    this.disk = disk;
    this.fileId = logFileId(node.dir);
    this.links = new MemberLinks(node, (peer, reason) => {
      this.lastLoss = `; ${peer} was lost: ${reason.message}`;
    });
  }

  async run(step: StepName, options: StepOptions = {}): Promise<StepResult> {
    try {
      if (this.dead !== null) return this.failed(step, this.dead);
      const result = await this.runLocked(step, options);
      if (result.error?.code === "STORE_SYNC_FAILED") {
        this.dead = result.error;
        await latchAfterSyncFailure(this.node, result.error.detail);
      }
      return result;
    } catch (error) {
      return this.failed(step, describeFailure(error));
    }
  }

  async close(): Promise<void> {
    this.links.close();
    this.witnesses.close();
    await this.disk.close();
  }

  private async runLocked(step: StepName, options: StepOptions): Promise<StepResult> {
    const folder = join(this.node.dir, this.node.merge.folder);
    const { wait = false, totalMs = STEP_TIMEOUT_MS, signal } = options;
    const lock = await lockFile(join(folder, `lock.${lockName(step)}`), {
      wait,
      waitMs: totalMs,
      signal,
      busy: "MERGE_STEP_BUSY",
    });
    try {
      await this.followRebuild();
      return await this.runCore(step, options);
    } finally {
      await lock.release();
    }
  }

  /** Reopens `log/` if it was rebuilt, since a step that was started by hand can outlive a rebuild. */
  private async followRebuild(): Promise<void> {
    const { dir } = this.node;
    if (isRebuilding(dir)) throw new EngineError("NOT_READY", `the log of ${dir} is being rebuilt`);
    const fileId = logFileId(dir);
    if (fileId === this.fileId) return;
    await this.disk.closeLog();
    this.disk.openLog({ create: false });
    this.fileId = fileId;
  }

  private async runCore(
    step: StepName,
    { totalMs = STEP_TIMEOUT_MS, signal, mark }: StepOptions,
  ): Promise<StepResult> {
    const { node, disk } = this;
    const connect = this.witnesses.beside(this.links.connect);
    const witnessPolicy = lockName(step) === "dist" ? readWitnessPolicy(node) : null;
    const config = witnessPolicy === null ? node.merge : { ...node.merge, witnessPolicy };
    const driver = openDriver({
      core: assembleStep(config, step, this.ends),
      disk,
      connect,
      ...(mark === undefined ? {} : { mark }),
    });
    const timer = setTimeout(
      () =>
        driver.halt(
          "TIMEOUT",
          `${lockName(step)} was not done within ${totalMs} ms${this.lastLoss}`,
        ),
      totalMs,
    );
    const stop = (): void => driver.halt("NOT_READY", "the process is stopping");
    signal?.addEventListener("abort", stop, { once: true });
    driver.start();
    if (signal?.aborted === true) stop();
    const ending: DriverExit<StepResult> = await driver.ended;
    signal?.removeEventListener("abort", stop);
    clearTimeout(timer);
    await driver.close(); // finish writes in flight before releasing the lock
    if (ending.kind === "done") return this.withRefusal(ending.body);
    if (ending.kind === "halt" && ending.code === "STORE_CORRUPT")
      flagLogDamage(node.dir, ending.detail);
    return this.failed(
      step,
      ending.kind === "halt" ? ending : { code: "NOT_READY", detail: "the process is stopping" },
    );
  }

  /** Adds an authentication failure to a result. The core sees only a lost peer, but the links know the reason. */
  private withRefusal(result: StepResult): StepResult {
    const { target, error } = result;
    const reason =
      target === undefined || error?.code !== "UNAVAILABLE"
        ? undefined
        : this.links.refusalOf(nodeId(target));
    return reason === undefined
      ? result
      : { ...result, error: { code: reason.code, detail: `${target}: ${reason.message}` } };
  }

  private failed(name: StepName, { code, detail }: { code: string; detail: string }): StepResult {
    const target =
      name.step === "fetch"
        ? { target: name.storage }
        : name.step === "backup"
          ? { target: name.secondary }
          : {};
    return {
      step: name.step,
      log: this.node.merge.logName,
      ...target,
      changed: false,
      counts: {},
      notes: [],
      error: { code, detail },
    };
  }
}

/** Names a step's lock, such as `fetch.a` or `queue`. Initialising a log uses that of `dist`, since both sign. */
function lockName(name: StepName): string {
  switch (name.step) {
    case "fetch":
      return `fetch.${name.storage}`;
    case "backup":
      return `backup.${name.secondary}`;
    case "queue":
    case "promote":
      return name.step;
    case "dist":
    case "init":
      return "dist";
    default:
      return unreachable(name);
  }
}
