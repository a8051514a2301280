/**
 * Samples a running node's state twice a second, for the event log. It also keeps the facts that
 * need a clock: whether entries have waited too long for the merge, or versions for the disk.
 */

import { EngineError } from "../../base/errors.ts";
import { type Signing, STALLED_MS, signingOf } from "../../health/signing.ts";
import type { Metric } from "../../http/metrics.ts";
import { gauge, METRICS } from "../../http/metrics.ts";
import { logStatus } from "../../log/api/status.ts";
import { readCounters } from "../../log/merge/storage/state.ts";
import { missingOf } from "../../operations/missing.ts";
import type { NodeConfig } from "../config/config.ts";
import { Changes } from "../events/changes.ts";
import type { EventLog } from "../events/event-log.ts";
import type { Replica } from "../replica/replica.ts";
import type { S3Host } from "../s3/host.ts";
import type { Disk } from "../store/disk.ts";
import type { StallWatch } from "./stall-watch.ts";

const SAMPLE_EVERY_MS = 500;
/** A small store is copied between two samples, so these marks cause an extra one. */
const SYNC_MARKS = new Set(["sync.cleared", "sync.kept", "sync.verified"]);
/** A chosen version reaches the store within two seconds. */
const DISK_STALLED_MS = 10_000;

/** Tells whether work has stood at one point for too long. A null point means that none waits. */
function stallAfter(limitMs: number): (point: string | null, upMs: number) => boolean {
  let [last, sinceMs]: [string | null, number] = [null, 0];
  return (point, upMs) => {
    if (point !== last) [last, sinceMs] = [point, upMs];
    return point !== null && upMs - sinceMs >= limitMs;
  };
}

export type MonitorOptions = {
  readonly node: NodeConfig;
  readonly disk: Disk;
  readonly replica: Replica;
  readonly s3: S3Host;
  readonly events: EventLog;
  readonly stalls: StallWatch;
};

export class Monitor {
  private readonly options: MonitorOptions;
  private readonly changes: Changes;
  private readonly timer: Timer;
  private readonly startedMs = performance.now();
  private readonly mergeStall = stallAfter(STALLED_MS);
  private readonly diskStall = stallAfter(DISK_STALLED_MS);
  private isClosed = false;
  private isStalled = false;
  private isDiskStalled = false;
  private signing: Signing | null = null;

  constructor(options: MonitorOptions) {
    this.options = options;
    this.changes = new Changes(options.events);
    this.timer = setInterval(() => this.sample(), SAMPLE_EVERY_MS);
  }

  marked(name: string): void {
    if (SYNC_MARKS.has(name)) queueMicrotask(() => this.sample());
  }

  close(): void {
    this.isClosed = true;
    clearInterval(this.timer);
  }

  metrics(): readonly Metric[] {
    this.sample();
    const { node } = this.options;
    const { signing, isStalled } = this;
    const stalled = gauge(
      METRICS.logStalled,
      "1 while entries have waited for 15 seconds without any being signed.",
      isStalled,
    );
    const canSign = gauge(
      "cairn_log_can_sign",
      "1 while this node knows of nothing that keeps the log from signing.",
      signing?.state === "ok",
    );
    const initialised = gauge(
      "cairn_log_initialised",
      "On the primary: 0 until `cairn log init` has made the first checkpoint.",
      signing?.state !== "needs-init",
    );
    const disk = gauge(
      METRICS.diskStalled,
      "1 while a write to the store has not finished for 10 seconds.",
      this.isDiskStalled || this.options.stalls.isStalled("store"),
    );
    const isPrimary = node.self.name === node.merge.primary;
    return [
      disk,
      ...this.options.stalls.metrics(),
      stalled,
      canSign,
      ...(isPrimary ? [initialised] : []),
    ];
  }

  private sample(): void {
    if (this.isClosed) return;
    const { node, replica, s3 } = this.options;
    const upMs = performance.now() - this.startedMs;
    const facts = replica.facts();
    const sync = replica.sync();
    const isFull = facts.isFull || sync.isFull;
    const isWriting = facts.applied < facts.last && !isFull && !sync.synchronizing;
    this.isDiskStalled = this.diskStall(isWriting ? `${facts.applied}` : null, upMs);
    const members = replica.memberIds();
    const silent = replica.silent();
    // Followers exchange no Paxos messages, but their chunk stores ping each other.
    const down = members.filter((id) => silent.includes(id) || s3.isDown(id));
    const leader = replica.hasQuorum() ? facts.leader : null;
    // After a recovery, the lost nodes keep their roles in the log until they are replaced.
    const lost = node.members.map(({ name }) => name).filter((id) => !members.includes(id));
    this.signing = this.sampleLog([...down, ...lost], leader !== null, upMs);
    this.changes.take(
      {
        members,
        down,
        leader,
        round: facts.round,
        sync: sync.synchronizing
          ? { provider: sync.provider, percent: missingOf(replica)[0]?.percent ?? 0 }
          : null,
        applied: facts.applied,
        voteless: replica.voteless(),
        isFull,
        cannotSign: node.self.name === node.merge.primary ? (this.signing?.reason ?? null) : null,
        isStalled: this.isStalled,
        collected: s3.lastCollect,
      },
      upMs,
    );
  }

  /** Null if the log's rows cannot be read. Other checks report that damage. */
  private sampleLog(down: readonly string[], hasQuorum: boolean, upMs: number): Signing | null {
    const { node, disk } = this.options;
    try {
      using snap = disk.snapshot();
      const { merge, orderSize, publishedSize } = logStatus(snap, node.merge);
      const { nextSeq, settledSeq } = readCounters(snap, node.merge);
      const signedSize = merge?.signedSize ?? publishedSize;
      const isWaiting =
        nextSeq > settledSeq || (merge !== undefined && orderSize > (signedSize ?? 0));
      this.isStalled = this.mergeStall(isWaiting ? `${settledSeq} ${signedSize}` : null, upMs);
      return signingOf({
        ...node.merge,
        down,
        hasQuorum,
        needsInit: merge !== undefined && signedSize === null,
        latch: merge?.latch?.code ?? null,
        isStalled: this.isStalled,
      });
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      return null;
    }
  }
}
