/**
 * Promotion on a running node (docs/design/promotion.md). It watches its replica of the register and
 * follows each new term, runs the promote step on request, and with `failover = "auto"` starts that
 * step itself. Only the log's part of the daemon restarts; the other services do not notice.
 */

import { assembleStep } from "../../assembly/assemble.ts";
import type { Snapshot } from "../../base/effects.ts";
import { EngineError, errorCodeOf } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { shellWord } from "../../base/text.ts";
import type { Promoted, PromoteRequest, Promoter } from "../../log/api/promote.ts";
import { readLatch } from "../../log/merge/files.ts";
import { Failover } from "../../log/merge/promotion/failover.ts";
import { follow, promisedBy, termsAfter } from "../../log/merge/promotion/follow.ts";
import { objectionTo } from "../../log/merge/promotion/promote.ts";
import { needsWitnesses } from "../../log/merge/publish/witness-policy.ts";
import { rows } from "../../log/merge/records.ts";
import { lacksWholeLog } from "../../log/merge/repair/scrub.ts";
import type { Term } from "../../paxos/services/register.ts";
import type { LiveConfig } from "../config/live-config.ts";
import { giveLogKey, hasLogKey, mustHoldLogKey } from "../config/log-key.ts";
import { urlOf } from "../config/security-config.ts";
import { mustBeAbleToAsk } from "../config/witness-config.ts";
import { describeFailure, openDriver } from "../driver.ts";
import type { EventLog } from "../events/event-log.ts";
import { asFailure, askNode } from "../http/ask-node.ts";
import { countdown, pause } from "../os/pause.ts";
import type { Disk } from "../store/disk.ts";
import { removeOrderFiles } from "./log-files.ts";
import type { LogHost } from "./log-host.ts";
import { MemberProbe } from "./member-probe.ts";

const LOOK_MS = 200;
/** A term that could not be followed is tried again after this time. */
const RETRY_MS = 2_000;
/** A promoted node gets this long to take its role before the request is answered. */
const FOLLOW_WAIT_MS = 30_000;

/** For all secondaries together, when the primary hands the log over. */
const HAND_OVER_MS = 3_000;

export type TermWatchOptions = {
  readonly config: LiveConfig;
  readonly disk: Disk;
  readonly log: LogHost;
  readonly events: EventLog;
  /** False during a sync, when the store is incomplete. */
  isWhole(): boolean;
  hasQuorum(): boolean;
  /** Whether Paxos has stopped hearing from a member. */
  isDown(member: NodeId): boolean;
  halt(error: EngineError): void;
};

/** Warns if the key or the witness policy that a failover needs is missing or unusable. */
function checkKey({ config: { node }, events }: TermWatchOptions): void {
  try {
    mustHoldLogKey(node);
    mustBeAbleToAsk(node, false);
  } catch (error) {
    events.warn("log failover is set, but this node cannot take over", {
      detail: describeFailure(error).detail,
    });
  }
}

export class TermWatch implements Promoter {
  private readonly options: TermWatchOptions;
  private readonly stop = new AbortController();
  private readonly failover = new Failover();
  /** Null without `failover = "auto"`. */
  private readonly probe: MemberProbe | null;
  private readonly ended: Promise<void>;
  private promoting: Promise<number> | null = null;

  constructor(options: TermWatchOptions) {
    this.options = options;
    const isAuto = options.config.node.merge.failover === "auto";
    if (isAuto) checkKey(options);
    this.probe = isAuto ? new MemberProbe(options.log.connect) : null;
    this.ended = this.run();
  }

  async close(): Promise<void> {
    this.stop.abort();
    await this.ended;
    this.probe?.close();
    await this.promoting?.catch(() => {});
  }

  async promote({ epoch, backupquorum, key }: PromoteRequest): Promise<Promoted> {
    const { node } = this.options.config;
    const { self, primary } = node.merge;
    if (epoch !== node.merge.epoch)
      throw new EngineError(
        "MERGE_FENCED",
        `${self} is in epoch ${node.merge.epoch} of ${primary}, not in epoch ${epoch}`,
      );
    const no = objectionTo(node.merge, backupquorum);
    if (no !== null) throw new EngineError(errorCodeOf(no.code), no.detail);
    if (key !== null) giveLogKey(node, key);
    const size = await this.stand(backupquorum);
    const { signal } = this.stop;
    for (
      const untilMs = performance.now() + FOLLOW_WAIT_MS;
      node.merge.epoch === epoch;
      await pause(LOOK_MS / 4, signal)
    )
      if (signal.aborted || performance.now() > untilMs)
        throw new EngineError(
          "TIMEOUT",
          `${self} is promoted, but has not taken its role yet: see its output`,
        );
    return { primary: self, epoch: epoch + 1, backupquorum, size };
  }

  /**
   * With automatic failover, the primary asks one secondary after the other to take over. If none
   * does, the usual failover follows once this node is down.
   */
  async handOver(): Promise<void> {
    const { config, events, hasQuorum, isDown } = this.options;
    const { node } = config;
    const { self, primary, epoch, backupquorum, secondaries, failover } = node.merge;
    if (failover !== "auto" || self !== primary || !hasQuorum()) return;
    const up = node.members.filter(({ name }) => secondaries.includes(name) && !isDown(name));
    if (up.length <= backupquorum) return; // the successor could not sign without this node
    const leftMs = countdown(HAND_OVER_MS);
    for (const { name: to, admin } of up) {
      const callee = { id: to, admin: urlOf(node, admin), token: node.adminToken };
      const body = { epoch, backupquorum };
      const done = await askNode(callee, "POST /log/promote", leftMs(), { body }).catch(asFailure);
      if (!(done instanceof EngineError)) return events.info("log handed over", { to });
      events.info("log not handed over", { to, detail: done.message });
    }
  }

  /** Runs the promote step, and returns the signed size. */
  private async stand(backupquorum: number): Promise<number> {
    const { config, log } = this.options;
    const { self } = config.node.merge;
    if (this.promoting !== null)
      throw new EngineError("MERGE_STEP_BUSY", `${self} is being promoted already`);
    if (log.care.copyDamage !== null)
      throw new EngineError("NOT_READY", `the log of ${self} is damaged: ${log.care.copyDamage}`);
    const latch = this.read((snap) => readLatch(snap, config.node.merge));
    if (latch.kind !== "missing")
      throw new EngineError(
        "MERGE_LATCHED",
        `${self} halted while it was the primary, and would not sign: see its merge/latch, then run \`cairn merge unlatch --dir ${shellWord(config.node.dir)}\``,
      );
    mustHoldLogKey(config.node);
    this.promoting = this.runStep(backupquorum);
    try {
      return await this.promoting;
    } finally {
      this.promoting = null;
    }
  }

  private async runStep(backupquorum: number): Promise<number> {
    const { config, disk, log } = this.options;
    const { merge } = config.node;
    // Once the register has changed, nobody signs until this node has taken its role.
    const next = await config.tryTerm({
      epoch: merge.epoch + 1,
      primary: merge.self,
      backupquorum,
    });
    mustBeAbleToAsk(next, this.needsWitnesses());
    const core = assembleStep(merge, { step: "promote", node: merge.self, backupquorum });
    const driver = openDriver({ core, disk, connect: log.connect });
    const { signal } = this.stop;
    const stop = (): void => driver.halt("NOT_READY", "this node is stopping");
    signal.addEventListener("abort", stop);
    driver.start();
    if (signal.aborted) stop();
    const end = await driver.ended;
    signal.removeEventListener("abort", stop);
    await driver.close();
    if (end.kind === "done" && end.body.error === undefined) return end.body.counts["signed"] ?? 0;
    const error = end.kind === "done" ? end.body.error : end.kind === "halt" ? end : undefined;
    throw new EngineError(
      errorCodeOf(error?.code ?? "NOT_READY"),
      error?.detail ?? "this node is stopping",
    );
  }

  private async run(): Promise<void> {
    const { events, log, isWhole, halt } = this.options;
    const { signal } = this.stop;
    while (!signal.aborted) {
      try {
        if (isWhole() && !log.care.isClosed) await this.poll();
      } catch (error) {
        const { code, detail } = describeFailure(error);
        if (code === "STORE_SYNC_FAILED") return halt(new EngineError(code, detail));
        if (code === "STORE_CORRUPT" || code === "LOG_RANGE") log.care.suspect();
        if (!signal.aborted) events.warn("cannot follow the log's primary", { code, detail });
        await pause(RETRY_MS, signal);
      }
      await pause(LOOK_MS, signal);
    }
  }

  private async poll(): Promise<void> {
    const { config, log } = this.options;
    const { merge } = config.node;
    const { term, signedSize, isEmpty } = this.read((snap) => {
      const epoch = Math.min(merge.epoch, promisedBy(snap, merge).epoch);
      return {
        term: termsAfter(snap, merge.log, epoch)?.last,
        signedSize: rows.register(snap, merge.log)?.head?.size ?? 0,
        isEmpty: lacksWholeLog(snap, merge),
      };
    });
    if (term !== undefined) return log.care.alone(() => this.take(term));
    if (isEmpty && log.care.copyDamage === null)
      log.care.found("it has none of the signed entries");
    if (this.probe !== null && merge.secondaries.includes(merge.self))
      this.considerFailover(this.probe, signedSize);
  }

  /** The log changes before the config does. After a crash in between, only the config is left to do. */
  private async take(term: Term): Promise<void> {
    const { config, disk, log, events } = this.options;
    const { node } = config;
    const was = node.merge.primary;
    await config.checkTerm(term);
    using _held = log.holdEntries();
    await log.suspend();
    try {
      await using _ = await log.lockSteps();
      const following = this.read((snap) => {
        const first = termsAfter(snap, node.merge.log, promisedBy(snap, node.merge).epoch)?.first;
        if (first === undefined || first.epoch > term.epoch) return null;
        return follow(snap, node.merge, { first, last: term });
      });
      if (following !== null) {
        await removeOrderFiles(node);
        await disk.write({ db: "log", batch: following.batch });
      }
      await config.takeTerm(term);
      if (was === node.self.name) this.failover.deposed(performance.now());
      const { primary, epoch } = term;
      events.info("log primary changed", {
        primary,
        epoch,
        was,
        unsigned: following?.droppedCount ?? 0,
      });
    } finally {
      log.resume();
    }
  }

  private considerFailover(probe: MemberProbe, signedSize: number): void {
    const { config, events, hasQuorum } = this.options;
    const { merge } = config.node;
    const upMs = performance.now();
    // The other secondaries are probed only while the primary is down.
    const isDown = (id: NodeId): boolean =>
      probe.isSilent(merge, id, upMs) || this.options.isDown(id);
    const sample = { signedSize, hasQuorum: hasQuorum(), isDown, upMs };
    if (!this.failover.isDue(merge, sample) || this.promoting !== null || !hasLogKey(config.node))
      return;
    const { primary, backupquorum } = merge;
    events.warn("log primary is down; taking over", { primary });
    this.stand(backupquorum).catch((error: unknown) =>
      events.warn("log failover failed", { primary, detail: describeFailure(error).detail }),
    );
  }

  /** As far as this node's replica knows. If it is wrong, dist publishes nothing and says why. */
  private needsWitnesses(): boolean {
    const { log } = this.options.config.node.merge;
    return needsWitnesses(this.read((snap) => rows.register(snap, log))?.head ?? null);
  }

  private read<T>(work: (snap: Snapshot) => T): T {
    using snap = this.options.disk.snapshot();
    return work(snap);
  }
}
