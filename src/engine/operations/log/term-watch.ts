/**
 * Promotion on a running node (docs/design/promotion.md). It watches its replica of the register and
 * follows each new term, runs the promote step on request, and with `failover = "auto"` starts that
 * step itself. Only the log's part of the daemon restarts; the other services do not notice.
 */
import { EngineError, errorCodeOf, unlessDamaged } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { shellQuote } from "../../base/text.ts";
import { successorObstacle } from "../../health/findings.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { PromoteRequest, PromoteResult } from "../../log/api/promote.ts";
import type { StepResult } from "../../log/merge/config.ts";
import { readLatch } from "../../log/merge/files.ts";
import { isLogUpgradeDue } from "../../log/merge/log-format.ts";
import { LogFailover, progressPoint } from "../../log/merge/promotion/failover.ts";
import { whyNotPromotable } from "../../log/merge/promotion/promote.ts";
import { hasUnsignedEntries } from "../../log/merge/promotion/waiting.ts";
import { mergeRows } from "../../log/merge/records.ts";
import { lacksWholeLog } from "../../log/merge/repair/scrub.ts";
import type { LogTerm } from "../../paxos/services/register.ts";
import type { AdminNode } from "../admin-calls.ts";
import type { AdminDeps, Events } from "../deps.ts";
import type { ReplicaView } from "../replica-view.ts";
import { attempt, deadline, joinTasks } from "../tasks.ts";
import { type FollowDeps, followTerm, termToFollow } from "./follow.ts";
import type { MemberProbe } from "./member-probe.ts";
import type { LogScrubber } from "./scrubber.ts";

/** How often a node with automatic failover checks on the log's primary. */
export const TERM_CHECK_MS = 200;
/** The retry delay after a node has failed to switch to a new log primary. */
export const TERM_RETRY_MS = 2_000;
/** A promoted node gets this long to take its role before the request is answered. */
const FOLLOW_WAIT_MS = 30_000;
/** The timeout for all secondaries together, when the primary hands the log over. */
const HAND_OVER_MS = 3_000;
const STATUS_MS = 5_000;

/** The log's signing key on one node. */
export type LogKey = {
  isHeld(): boolean;
  /** Throws if the node holds a key that it cannot sign with. */
  check(): void;
  /** Stores the signing key unless the node has one. Throws BAD_OPTION for another log's key. */
  give(seed: Uint8Array): void;
};

export type TermDeps = FollowDeps &
  AdminDeps & {
    readonly replica: Pick<ReplicaView, "sync" | "facts" | "hasQuorum" | "isStillSilent">;
    readonly scrubber: LogScrubber;
    readonly events: Events;
    readonly key: LogKey;
    /** The node's directory, for commands suggested in error messages. */
    readonly dir: string;
    /** The members' admin ports, in the order in which they are asked to take over. */
    members(): readonly AdminNode[];
    /** The hash of this node's witness quorum, and whether it reaches that. It is null without a policy. */
    witnesses(): Task<{ readonly quorumHash: string; readonly areReachable: boolean } | null>;
    /** Runs the promote step, unless the node could not take the role afterwards. */
    runPromoteStep(backupquorum: number): Task<StepResult>;
    /** Commits the log's format upgrade (`PUT_BUNDLE_FORMAT`), without stopping its other writers. */
    raiseFormat(): Task;
    /** Starts a task that nobody waits for. */
    background(name: string, task: Task): void;
    isStopping(): boolean;
    halt(error: EngineError): void;
  };

export function mustHoldKey(key: LogKey, self: NodeId): void {
  if (!key.isHeld())
    throw new EngineError("NOT_FOUND", `${self} has no log.key, which signs the log`);
  key.check();
}

export class TermWatch {
  private readonly deps: TermDeps;
  private readonly failover = new LogFailover();
  private isPromoting = false;

  constructor(deps: TermDeps) {
    this.deps = deps;
  }

  /** Applies a newly committed log primary or format. With a probe, it also considers a failover. */
  *look(probe: MemberProbe | null): Task {
    const { replica, scrubber, read } = this.deps;
    if (replica.sync().synchronizing || scrubber.isClosed) return;
    const config = this.deps.config();
    const { term, signedSize, isEmpty } = read((snap) => ({
      term: termToFollow(snap, config),
      signedSize: mergeRows.register(snap, config.log)?.head?.size ?? 0,
      isEmpty: lacksWholeLog(snap, config),
    }));
    if (term !== null) return yield* scrubber.alone(this.take(term));
    if (isEmpty && scrubber.copyDamage === null)
      scrubber.found("it has none of the signed entries");
    if (probe !== null && config.failover === "auto" && config.secondaries.includes(config.self))
      this.considerFailover(probe, signedSize);
    if (read(isLogUpgradeDue)) yield* scrubber.alone(this.deps.raiseFormat());
  }

  /** Handles an error from a term check. The next check is due after `TERM_RETRY_MS`. */
  failed(error: EngineError): void {
    const { scrubber, events, isStopping, halt } = this.deps;
    const { code, message: detail } = error;
    if (code === "STORE_CORRUPT" || code === "LOG_RANGE") scrubber.suspect();
    if (code === "STORE_SYNC_FAILED") halt(error);
    else if (!isStopping()) events.warn("cannot follow the log's primary", { code, detail });
  }

  /** Serves `POST /log/promote`, which makes this node the log's primary. */
  *promote({ epoch, backupquorum, key }: PromoteRequest): Task<PromoteResult> {
    const { deps } = this;
    const config = deps.config();
    const { self, primary } = config;
    if (epoch !== config.epoch)
      throw new EngineError(
        "MERGE_FENCED",
        `${self} is in epoch ${config.epoch} of ${primary}, not in epoch ${epoch}`,
      );
    const no = whyNotPromotable(config, backupquorum);
    if (no !== null) throw new EngineError(errorCodeOf(no.code), no.detail);
    if (key !== null) deps.key.give(key);
    const size = yield* this.stand(backupquorum);
    for (const untilMs = deps.monotonicMs() + FOLLOW_WAIT_MS; deps.config().epoch === epoch;) {
      if (deps.isStopping() || deps.monotonicMs() > untilMs)
        throw new EngineError(
          "TIMEOUT",
          `${self} is promoted, but has not taken its role yet: see its output`,
        );
      yield* sleep(deps, TERM_CHECK_MS / 4, "role");
    }
    return { primary: self, epoch: epoch + 1, backupquorum, size };
  }

  /**
   * With automatic failover, the primary asks one secondary after the other to take over. If none
   * does, the usual failover follows once this node is down.
   */
  *handOver(): Task {
    const { deps } = this;
    const { replica, events } = deps;
    const { self, primary, epoch, backupquorum, secondaries, failover } = deps.config();
    if (failover !== "auto" || self !== primary || !replica.hasQuorum()) return;
    const running: readonly string[] = secondaries.filter((id) => !replica.isStillSilent(id));
    const up = deps.members().filter(({ id }) => running.includes(id));
    if (up.length <= backupquorum) return; // the successor could not sign without this node
    const successors = yield* this.withWorkingWitnesses(up);
    const leftMs = deadline(deps, HAND_OVER_MS);
    for (const node of successors) {
      const body = { epoch, backupquorum };
      const done = yield* attempt(deps.admin(node, "POST /log/promote", leftMs(), { body }));
      if (!(done instanceof EngineError)) return events.info("log handed over", { to: node.id });
      events.info("log not handed over", { to: node.id, detail: done.message });
    }
  }

  /** Leaves out the secondaries whose checkpoints would lack this node's witnesses. A promotion cannot tell. */
  private *withWorkingWitnesses(nodes: readonly AdminNode[]): Task<readonly AdminNode[]> {
    const { deps } = this;
    const own = yield* deps.witnesses();
    if (own === null) return nodes;
    const { quorumHash, areReachable } = own;
    function* ifFit(node: AdminNode): Task<AdminNode[]> {
      const facts = yield* attempt(deps.admin(node, "GET /doctor", STATUS_MS));
      const takeover = facts instanceof EngineError ? undefined : facts.takeover;
      const hasOtherPolicy = (takeover?.policyHashes?.quorum ?? quorumHash) !== quorumHash;
      const detail =
        facts instanceof EngineError
          ? facts.message
          : successorObstacle(takeover, { hasOtherPolicy, areReachable });
      if (detail === null) return [node];
      deps.events.info("log not handed over", { to: node.id, detail });
      return [];
    }
    return (yield* joinTasks(nodes.map(ifFit))).flat();
  }

  /** Throws if this node cannot be the primary: its log is damaged, signing is halted, or it has no valid key. */
  mustBeFit(): void {
    const { scrubber, key, dir, read } = this.deps;
    const config = this.deps.config();
    const { self } = config;
    if (scrubber.copyDamage !== null)
      throw new EngineError("NOT_READY", `the log of ${self} is damaged: ${scrubber.copyDamage}`);
    if (read((snap) => readLatch(snap, config)).kind !== "missing")
      throw new EngineError(
        "MERGE_LATCHED",
        `${self} halted while it was the primary, and would not sign: see its merge/latch, then run \`cairn merge unlatch --dir ${shellQuote(dir)}\``,
      );
    mustHoldKey(key, self);
  }

  /** Runs the promote step, and returns the signed size. */
  private *stand(backupquorum: number): Task<number> {
    const { self } = this.deps.config();
    if (this.isPromoting)
      throw new EngineError("MERGE_STEP_BUSY", `${self} is being promoted already`);
    this.mustBeFit();
    this.isPromoting = true;
    try {
      const { error, counts } = yield* this.deps.runPromoteStep(backupquorum);
      if (error !== undefined) throw new EngineError(errorCodeOf(error.code), error.detail);
      return counts["signed"] ?? 0;
    } finally {
      this.isPromoting = false;
    }
  }

  private *take(term: LogTerm): Task {
    const { deps } = this;
    const { self, primary: was } = deps.config();
    const following = yield* followTerm(deps, term);
    if (was === self) this.failover.deposed(deps.monotonicMs());
    const { primary, epoch } = term;
    const unsigned = following?.droppedCount ?? 0;
    deps.events.info("log primary changed", { primary, epoch, was, unsigned });
  }

  private considerFailover(probe: MemberProbe, signedSize: number): void {
    const { replica, key, background, read } = this.deps;
    const config = this.deps.config();
    const monotonicMs = this.deps.monotonicMs();
    // The other secondaries are probed only while a failover is near.
    const isDown = (id: NodeId): boolean =>
      probe.isSilent(config, id, monotonicMs) || replica.isStillSilent(id);
    const hasWaiting = read((snap) => hasUnsignedEntries(snap, config, signedSize));
    const { flushMs } = replica.facts();
    const sample = {
      signedSize,
      hasQuorum: replica.hasQuorum(),
      hasWaiting,
      flushMs,
      isDown,
      monotonicMs,
    };
    const isDue = this.failover.isDue(config, sample);
    const isOverdue = !isDue && this.failover.isStuck(config, sample);
    if (this.isPromoting || !key.isHeld()) return;
    if (isDue) background("failover", this.takeOver("log primary is down; taking over"));
    else if (isOverdue || this.failover.needsBaseline(monotonicMs))
      background("failover", this.watchPrimary(signedSize, isOverdue));
  }

  /**
   * Notes the progress of a primary that responds but signs nothing, and takes over once it is overdue.
   * Does not if the primary advances, halted on purpose, is run by hand, or has signed more than this
   * node knows.
   */
  private *watchPrimary(signedSize: number, isOverdue: boolean): Task {
    const { deps } = this;
    const { log, primary, epoch } = deps.config();
    const node = deps.members().find(({ id }) => id === primary);
    const status = node && (yield* attempt(deps.admin(node, "GET /status", STATUS_MS)));
    if (status === undefined || status instanceof EngineError || status.runsMerge !== true) return;
    const merge = status.log?.merge;
    if (merge?.latch !== null || (merge.signedSize ?? 0) > signedSize) return;
    if (deps.config().epoch !== epoch || deps.scrubber.isClosed) return;
    const copy = deps.read((snap) => unlessDamaged(() => mergeRows.copy(snap, log)));
    const point = progressPoint(merge, signedSize, copy?.storedSize ?? 0);
    if (!this.failover.hasMovedTo(point) && isOverdue)
      yield* this.takeOver("log primary signs nothing; taking over");
  }

  private *takeOver(event: string): Task {
    const { events } = this.deps;
    const { primary, backupquorum } = this.deps.config();
    events.warn(event, { primary });
    const size = yield* attempt(this.stand(backupquorum));
    if (size instanceof EngineError)
      events.warn("log failover failed", { primary, detail: size.message });
  }
}
