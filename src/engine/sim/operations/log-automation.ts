/**
 * The log's background work on whole simulated nodes (docs/design/simulator.md). While automation is
 * on, every daemon runs the background tasks of a real one. While it is off, a node only finishes what
 * a command has begun.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import { parseKeySeed } from "../../log/api/promote.ts";
import { mergeRows } from "../../log/merge/records.ts";
import { lacksWholeLog } from "../../log/merge/repair/scrub.ts";
import { termToFollow } from "../../operations/log/follow.ts";
import { resumeLog } from "../../operations/log/resume.ts";
import { logAddRefusal } from "../../operations/members/settings.ts";
import { refused } from "../../wire/messages.ts";
import { isRebuilding } from "../log/log-files.ts";
import { REPAIR_PROCESS } from "../log/repair.ts";
import type { MergeCluster, MergeProcess } from "../log/world.ts";
import { DAEMON, LOG_PROCESS } from "../world/process.ts";
import type { Operations } from "./operations.ts";
import { type LogTaskLevel, RunningLog } from "./running-log.ts";
import type { RunningNode } from "./running-node.ts";

/** About as long as a real daemon takes to start the process of its merge loop. */
const START_MS = 200;
/** This timeout covers a promotion and the wait for the other nodes. */
const PROMOTION_MS = 60_000;

export class LogAutomation {
  isOn = false;
  /** Nodes on a new disk. Even with automation off, each takes its role, and a primary fetches its log. */
  readonly replaced = new Set<NodeId>();
  /** The number of running commands that wait for the log. */
  private waiterCount = 0;
  private readonly operations: Operations;
  private readonly cluster: MergeCluster;
  /** The log of each node's daemon, as of the last lookup. */
  private readonly logs = new Map<NodeId, RunningLog>();
  /** A promotion that a command requested. The nodes that ran at the time follow it even with automation off. */
  private promotion = { epoch: 0, untilMs: 0, daemons: [] as readonly RunningNode[] };

  constructor(operations: Operations) {
    const cluster = operations.services.log;
    this.operations = operations;
    this.cluster = cluster;
    operations.transport.serve({
      "POST /log/promote": (node, { body: { epoch, backupquorum, key } }) => {
        this.followPromotionFrom(epoch);
        return this.logOf(node).terms.promote({ epoch, backupquorum, key: parseKeySeed(key) });
      },
      "POST /log/resume": (node, { body }) => resumeLog(node, cluster.config(node.self), body),
      "POST /log/scrub": (node, { body }) => {
        const { scrubs, scrubber } = this.logOf(node);
        return { ticket: scrubs.start(scrubber, body.mode) };
      },
      "GET /log/scrub": (node, { query }) =>
        this.logOf(node).scrubs.result(query.get("ticket") ?? ""),
    });
    operations.handovers.push((node) => this.logOf(node).terms.handOver());
    cluster.daemonHooks = {
      refusalOf: (id, from, body) => {
        const replica = body.kind === "add" ? operations.nodeAt(id)?.replica : undefined;
        const why = replica && logAddRefusal(replica, id);
        if (why) return refused(why.code, why.message);
        const log = this.startedAt(id);
        if (body.kind === "storage.ready") log?.hint(from);
        const refusal = log?.scrubber.refusalOf(from, body) ?? null;
        if (refusal !== null || log?.scrubber.isClosed !== true) return refusal;
        return refused("NOT_READY", `${id} is repairing its log`, { retry: true });
      },
      observe: (id, effect) => {
        const scrubber = this.isOn ? this.startedAt(id)?.scrubber : undefined;
        if (effect.kind === "mark") scrubber?.marked(effect.name);
        if (effect.kind === "answer" && "kind" in effect.body) scrubber?.answered(effect.body);
      },
    };
    cluster.world.onStart.push(({ name, node }) => name === DAEMON && this.wake(node, START_MS));
    cluster.world.onEnd.push((process) => this.ended(process));
  }

  /** Whether no repair runs, so that a checkpoint can be taken. */
  get isAtRest(): boolean {
    const { world, nodeIds } = this.cluster;
    return nodeIds.every((id) => world.running(id, REPAIR_PROCESS) === null);
  }

  /** Turns automation on or off. A merge step that is running still finishes. */
  turn(isOn: boolean): void {
    this.isOn = isOn;
    for (const id of this.cluster.nodeIds) {
      this.wake(id);
      if (!isOn) this.startedAt(id)?.adjust();
    }
  }

  /** Runs a command with automation temporarily on. */
  *during<T>(command: Task<T>): Task<T> {
    this.waiterCount++;
    this.turn(this.isOn);
    try {
      return yield* command;
    } finally {
      this.waiterCount--;
      this.turn(this.isOn);
    }
  }

  logOf(node: RunningNode): RunningLog {
    const admin = this.operations.transport.depsOf(node);
    const log = this.startedAt(node.self) ?? new RunningLog(node, admin, () => this.choresOf(node));
    this.logs.set(node.self, log);
    return log;
  }

  /** A node's running log. Null if the node is down, or its log has done no background work since it started. */
  startedAt(id: NodeId): RunningLog | null {
    const log = this.logs.get(id);
    return log?.node.isAlive === true ? log : null;
  }

  private wake(id: NodeId, afterMs = 0): void {
    const node = this.operations.nodeAt(id);
    if (node === null) return;
    const hasWork = this.choresOf(node) !== "none" || isRebuilding(node.world.diskOf(id));
    if (hasWork) this.logOf(node).wake(afterMs);
  }

  private followPromotionFrom(epoch: number): void {
    const { nodeIds, world } = this.cluster;
    const daemons = nodeIds.flatMap((id) => this.operations.nodeAt(id) ?? []);
    this.promotion = { epoch, untilMs: world.nowMs + PROMOTION_MS, daemons };
    for (const id of nodeIds) this.wake(id);
  }

  private choresOf(node: RunningNode): LogTaskLevel {
    if (this.isOn || this.waiterCount > 0) return "all";
    const { self, world } = node;
    const { epoch, untilMs, daemons } = this.promotion;
    const isAsked = world.nowMs < untilMs && daemons.includes(node);
    if (isAsked && this.cluster.epochOf(self) <= epoch) return "terms";
    if (this.replaced.has(self) && this.hasTakenRole(node)) this.replaced.delete(self);
    return this.replaced.has(self) ? "terms" : "none";
  }

  private hasTakenRole({ self, services: { paxos } }: RunningNode): boolean {
    const snap = paxos.snapOf(self);
    const config = this.cluster.config(self);
    const isKnown = !paxos.isCopying(self) && mergeRows.register(snap, config.log) !== null;
    return isKnown && termToFollow(snap, config) === null && !lacksWholeLog(snap, config);
  }

  private ended({ id, node, name, end }: MergeProcess): void {
    const { ownSteps, stoppedLogs, world } = this.cluster;
    const notifyNode = ownSteps.get(id);
    if (notifyNode !== undefined) {
      ownSteps.delete(id);
      // A world would otherwise keep, and copy into each checkpoint, every run of an idle loop.
      world.processes.delete(id);
      notifyNode();
    }
    if (name === DAEMON) stoppedLogs.delete(node);
    // On a real node, the log's core and its repairs are parts of the daemon.
    const log = this.startedAt(node);
    if (name === REPAIR_PROCESS && end?.kind !== "done")
      log?.fail(new EngineError("FAILED", "the repair of its log was stopped"));
    if (name !== LOG_PROCESS || !this.isOn || end?.kind !== "halted") return;
    if (end.code === "STORE_CORRUPT") log?.scrubber.found(end.detail);
    else if (end.code !== "BROKEN_INVARIANT") log?.fail(new EngineError(end.code, end.detail));
  }
}
