/**
 * A client of one service during a rehearsal. It writes at a steady pace through one node, turns to the
 * next node when a write fails or is slow, and measures how long it waits.
 */
import type { NodeId } from "../../base/ids.ts";
import type { Trace } from "../world/trace.ts";

/** Polls the state of a write, and records it in its service's ledger once it is acknowledged. */
export type PollWrite = () => "waiting" | "acknowledged" | "failed";

export type ProbeFindings = {
  readonly losses: readonly DataLoss[];
  readonly unchecked: readonly string[];
};

/** One service as a rehearsal uses it. */
export type ServiceProbe = {
  readonly service: string;
  /** The nodes that accept the service's writes. */
  nodes(): readonly NodeId[];
  write(via: NodeId): PollWrite;
  /** Whether the running nodes hold all the service's data, or a sample. By default, a writable service is readable. */
  isReadable?(checksAll: boolean): boolean;
  /** Compares what was acknowledged with what is there. It may let time pass. */
  check(): ProbeFindings;
  close?(): void;
};

/** Clients look at their answers this often, so a shorter wait counts as no outage. */
export const CLIENT_POLL_MS = 100;
/** The pause after an acknowledged write. */
const PACE_MS = 500;
/** A write that waits for longer is sent to the next node too. */
const TIMEOUT_MS = 1_500;
/** The answer to a write is no longer expected after this time. */
const GIVE_UP_MS = 15_000;

type Open = { readonly attempt: PollWrite; readonly via: NodeId; readonly sentMs: number };

export class RehearsalClient {
  readonly probe: ServiceProbe;
  /** When the newest of the acknowledged writes was sent. */
  servedMs = Number.NEGATIVE_INFINITY;
  private readonly trace: Trace;
  private open: Open[] = [];
  /** The index of the client's current node among those of the probe. */
  private turn: number;
  private dueMs = 0;
  /** When the client began to wait for an acknowledgement. Null between an acknowledgement and the next write. */
  private waitsSinceMs: number | null = null;
  private longestMs = 0;

  constructor(probe: ServiceProbe, trace: Trace, turn: number) {
    this.probe = probe;
    this.trace = trace;
    this.turn = turn;
  }

  tick(nowMs: number): void {
    this.open = this.open.filter((each) => this.isWaiting(each, nowMs));
    if (nowMs < this.dueMs) return;
    if (this.waitsSinceMs !== null) this.turn++;
    this.waitsSinceMs ??= nowMs;
    this.dueMs = nowMs + TIMEOUT_MS;
    const nodes = this.probe.nodes();
    const via = nodes[this.turn % nodes.length];
    if (via !== undefined) this.open.push({ attempt: this.probe.write(via), via, sentMs: nowMs });
  }

  /** The client's longest wait for an acknowledged write, including a wait that is still going on. */
  longestWaitMs(nowMs: number): number {
    return Math.max(this.longestMs, nowMs - (this.waitsSinceMs ?? nowMs) - CLIENT_POLL_MS);
  }

  /** Resets the client's longest wait, so that the warm-up does not count. */
  beginMeasuring(nowMs: number): void {
    this.longestMs = 0;
    if (this.waitsSinceMs !== null) this.waitsSinceMs = nowMs;
  }

  private isWaiting(write: Open, nowMs: number): boolean {
    const { attempt, via, sentMs } = write;
    const state = attempt();
    if (state === "waiting") return nowMs - sentMs < GIVE_UP_MS;
    const how = state === "failed" ? "fails" : "is acknowledged";
    this.trace.say(`workload: a write to ${this.probe.service} through ${via} ${how}`);
    if (state === "acknowledged") {
      this.longestMs = this.longestWaitMs(nowMs);
      this.waitsSinceMs = null;
      this.servedMs = Math.max(this.servedMs, sentMs);
      this.dueMs = nowMs + PACE_MS;
    } else if (this.waitsSinceMs !== null && write === this.open.at(-1)) this.dueMs = nowMs;
    return false;
  }
}

/** Acknowledged data that no disk holds any more. */
export type DataLoss = {
  readonly service: string;
  /** What was lost, in the singular, such as `acknowledged key`. */
  readonly noun: string;
  readonly count: number;
  readonly why: string;
};
