/**
 * Performs the writes of simulated processes on their node's shared disk (duties 2, 3, 4 and 9).
 * Within a queue, writes run in the order requested, one flush at a time. Each flush is a crash
 * boundary.
 */
import type { Effect, EventBody } from "../../base/effects.ts";
import type { ErrorCode } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { nextBelow, type Prng } from "../../base/prng.ts";
import { COMMIT_DELAY_MS } from "../../base/progress.ts";
import type { Agenda } from "./agenda.ts";
import { applyFlush, type Flush, flushTarget, flushText, tearFlush } from "./disk.ts";
import {
  type AgendaItem,
  type BoundaryKind,
  DAEMON,
  type KeptOnCrash,
  labelOf,
  type PendingWrite,
  type Process,
  type SimNode,
  WRITE_QUEUES,
  type WriteQueue,
} from "./process.ts";
import type { Trace } from "./trace.ts";

/** What the writes need of their world. */
export type WritesHost<In, Ans, Send, Reply> = {
  readonly agenda: Agenda<AgendaItem<In, Ans>>;
  readonly trace: Trace;
  readonly rng: Prng;
  readonly stepper: {
    performOne(
      process: Process<In, Ans, Send, Reply>,
      effect: Exclude<Effect<Send, Reply>, { kind: "write" }>,
    ): void;
    deliver(process: Process<In, Ans, Send, Reply>, event: EventBody<In, Ans>): void;
  };
  node(id: NodeId): SimNode<In, Ans, Send, Reply>;
  crashesHere(
    process: Process<In, Ans, Send, Reply>,
    kind: BoundaryKind,
    what: string,
    when: "before" | "after",
  ): boolean;
  halt(process: Process<In, Ans, Send, Reply>, code: ErrorCode, detail: string): void;
  fail(process: Process<In, Ans, Send, Reply>, error: unknown): void;
};

export class WriteScheduler<In, Ans, Send, Reply> {
  /** The bytes put into rows and appended to files. Votes are excluded, since they do not stay. */
  committedBytes = 0;
  private readonly host: WritesHost<In, Ans, Send, Reply>;
  private readonly flushMs: readonly [min: number, max: number];

  constructor(
    host: WritesHost<In, Ans, Send, Reply>,
    { flushMs }: { readonly flushMs: readonly [number, number] },
  ) {
    this.host = host;
    this.flushMs = flushMs;
  }

  ask(process: Process<In, Ans, Send, Reply>, write: PendingWrite<Send, Reply>): void {
    const openUntilMs = underWay(process, write.queue)?.groupOpenUntilMs ?? -1;
    if (this.host.agenda.nowMs <= openUntilMs) write.isInGroup = true;
    process.writes.push(write);
    this.schedule(process);
  }

  /** Puts the next flush of each queue on the agenda, where there is one and none is there yet. */
  schedule(process: Process<In, Ans, Send, Reply>): void {
    if (process.writes.length === 0 || this.host.node(process.node).faults.paused) return;
    const [min, max] = this.flushMs;
    for (const queue of WRITE_QUEUES) {
      const write = process.flushing.has(queue) ? undefined : underWay(process, queue);
      if (write === undefined) continue;
      process.flushing.add(queue);
      const usualMs = min === max ? min : min + nextBelow(this.host.rng, max - min + 1);
      this.host.agenda.push(usualMs + this.beginSlowFlush(process, write), {
        kind: "flush",
        process: process.id,
        queue,
      });
    }
  }

  /** The extra time of a flush on a slow disk. Waiting Paxos votes share one flush, as in the real journal. */
  private beginSlowFlush(
    process: Process<In, Ans, Send, Reply>,
    write: PendingWrite<Send, Reply>,
  ): number {
    const { flushMs } = this.host.node(process.node).faults;
    if (flushMs === 0 || write.isInGroup === true) return 0;
    if (write.queue !== "accepts") return flushMs;
    write.groupOpenUntilMs = this.host.agenda.nowMs + COMMIT_DELAY_MS;
    for (const each of process.writes) each.isInGroup = each.queue === "accepts";
    return flushMs;
  }

  /**
   * Performs one flush of a queue's first write. After its last flush, runs the waiting effects and
   * then delivers `stored`.
   */
  flush(process: Process<In, Ans, Send, Reply>, queue: WriteQueue): void {
    process.flushing.delete(queue);
    const { faults } = this.host.node(process.node);
    const write = underWay(process, queue);
    invariant(write !== undefined, "a flush is scheduled for a write");
    if (faults.paused) return;
    this.host.trace.causes.current = write.cause;
    const isFull = faults.full === true || (faults.full === "store" && queue === "store");
    if (write.next === 0 && (isFull || faults.fullNext > 0)) {
      if (!isFull) faults.fullNext--;
      this.refuseForSpace(process, write);
    } else if (
      this.makeDurable(process, write.flushes[write.next] as Flush) &&
      ++write.next === write.flushes.length
    )
      this.finish(process, write);
    if (process.end === null) this.schedule(process);
  }

  /** On a crash, keeps as much of the flushes in progress as `keep` says. */
  abandon(process: Process<In, Ans, Send, Reply>, keep: KeptOnCrash): void {
    for (const queue of WRITE_QUEUES) {
      const write = underWay(process, queue);
      const flush = write?.flushes[write.next];
      if (flush !== undefined) this.keepPart(this.host.node(process.node), flush, keep);
    }
  }

  /** Applies one flush to the node's disk. Returns whether the process survived. */
  private makeDurable(process: Process<In, Ans, Send, Reply>, flush: Flush): boolean {
    const { host } = this;
    const node = host.node(process.node);
    const target = flushTarget(flush);
    if (host.crashesHere(process, flush.change, target, "before")) return false;
    if (node.faults.failNext > 0) {
      node.faults.failNext--;
      this.keepPart(node, flush, "torn");
      host.halt(process, "STORE_SYNC_FAILED", `${target} on ${node.id}: the disk failed`);
      return false;
    }
    try {
      node.disk = applyFlush(node.disk, flush);
    } catch (error) {
      host.fail(process, error);
      return false;
    }
    if (flush.change === "append") this.committedBytes += flush.bytes.length;
    if (flush.change === "commit" && flush.db !== "accepts")
      for (const op of flush.batch)
        if (op.op === "put") this.committedBytes += op.key.length + op.value.length;
    const kind = flush.change === "commit" && process.name === DAEMON ? "commit" : "other";
    if (host.trace.recording)
      host.trace.recordAsCause(`${labelOf(process)}: ${flushText(flush)}`, kind);
    return !host.crashesHere(process, flush.change, target, "after");
  }

  private finish(process: Process<In, Ans, Send, Reply>, write: PendingWrite<Send, Reply>): void {
    process.writes.splice(process.writes.indexOf(write), 1);
    for (const effect of write.waiting) {
      if (process.end !== null) return;
      invariant(effect.kind !== "write", "writes wait for nobody");
      this.host.stepper.performOne(process, effect);
    }
    if (process.end === null)
      this.host.stepper.deliver(process, { kind: "stored", ticket: write.ticket });
  }

  /** Fails a write on a full disk. It leaves nothing behind, and its step's later effects never happen. */
  private refuseForSpace(
    process: Process<In, Ans, Send, Reply>,
    write: PendingWrite<Send, Reply>,
  ): void {
    process.writes.splice(process.writes.indexOf(write), 1);
    for (const later of process.writes) if (later.step === write.step) later.waiting = [];
    this.host.trace.recordAsCause(
      `${labelOf(process)}: no space for ${write.flushes.map(flushTarget).join(", ")}`,
      "no-space",
    );
    this.host.stepper.deliver(process, { kind: "full", ticket: write.ticket });
  }

  private keepPart(node: SimNode<In, Ans, Send, Reply>, flush: Flush, keep: KeptOnCrash): void {
    const luck =
      keep === "random" ? nextBelow(this.host.rng, 3) : ["none", "torn", "all"].indexOf(keep);
    if (luck === 2) node.disk = applyFlush(node.disk, flush);
    if (luck === 1)
      node.disk = tearFlush(
        node.disk,
        flush,
        "bytes" in flush ? nextBelow(this.host.rng, flush.bytes.length + 1) : 0,
      );
  }
}

/** A queue's first write, unless an earlier one of the same step is still on its way in the other queue. */
function underWay<In, Ans, Send, Reply>(
  { writes }: Process<In, Ans, Send, Reply>,
  queue: WriteQueue,
): PendingWrite<Send, Reply> | undefined {
  const first = writes.find((write) => write.queue === queue);
  return first === undefined || writes.find(({ step }) => step === first.step) !== first
    ? undefined
    : first;
}
