/**
 * What the owner knows of one mirror: its link, how far it has acked, and its part in the map.
 */
import type { NodeId } from "../../base/ids.ts";
import { newResponseTime, newSendWindow } from "../../base/progress.ts";
import type { Scope } from "../../host/task.ts";
import type { Message } from "../../wire/volume-messages.ts";
import type { Stamp } from "../stamp.ts";

export type ResyncFigures = { changedBytes: number; sentBytes: number; ms: number };

export type Resync = ResyncFigures & {
  readonly tasks: Scope;
  readonly startedMs: number;
  /** `streaming`: it is sent every new transaction. `done`: it has everything and waits for the map. */
  phase: "resetting" | "streaming" | "done";
};

export class Peer {
  readonly node: NodeId;
  /** Whether the committed map calls it clean. */
  isClean = false;
  /** A map change that makes it stale, or clean, is in flight. */
  isLeaving = false;
  isJoining = false;
  /** It is clean in the map, but came back without transactions that it had acked. */
  isShort = false;
  /** Why it is not attached, or not clean. */
  reason = "";

  /** Whether its release keeps a trail, as of its last answer. */
  keepsTrail = false;

  /** 0 while it is not attached. */
  link = 0;
  attempt: number;
  /** Its answer to the last attach. */
  report: Message<"volume.attached"> | null = null;
  /** The connection to it broke, or it refused us, and it has not answered since. */
  isDown = false;
  /** When something was last sent to it. */
  sentMs = Number.NEGATIVE_INFINITY;
  /** No attach is tried before this time. */
  retryMs = 0;
  leaseUntilMs = 0;

  /** Transactions up to these were sent, applied and made durable, without a gap. */
  sent = 0;
  applied = 0;
  durable = 0;
  /** The window's byte count at `durable`, and at its acks since then, oldest first. */
  durableBytes = 0;
  acked: { readonly seq: number; readonly bytes: number }[] = [];
  /** Transactions that it has applied after a gap. */
  readonly ahead = new Set<number>();
  /** It needs no transaction up to this one: it had them when it attached, or a resync copies them. */
  cut = 0;
  /** The newest `syncTo` that it was sent. */
  syncAsked = 0;
  /** Its last known prefix. */
  prefix: Stamp;

  roomBytes = Number.MAX_SAFE_INTEGER;
  isBehind = false;
  /** It refused a transaction for lack of space, and has applied none since. */
  isFull = false;
  allocatedBlocks = 0;

  /** For how long it has sent nothing, applied nothing that it was sent, and synced nothing. */
  silentMs = 0;
  lagMs = 0;
  syncLagMs = 0;
  /** How long it takes from one ack of writes to the next, and how much it may be sent ahead. */
  readonly ackTime = newResponseTime();
  readonly sendWindow = newSendWindow();
  /** How much longer clients have lately waited for it alone than done anything else. */
  pacingMs = 0;
  /** For how long its resync is still put off, and how often that has happened lately. */
  deferredMs = 0;
  deferrals = { count: 0, atMs: 0 };
  /** For how long it has been stale for lack of space. */
  fullMs = 0;
  /** The lag at which unacked transactions are sent again, and the wait after that. */
  resendAtMs = 0;
  backoffMs = 0;
  /** Reads that it has not answered, and all that it has served. */
  pending = 0;
  reads = 0;
  /** The bytes of its pending reads, and how many it may be asked for. */
  pendingBytes = 0;
  readonly readWindow = newSendWindow();

  resync: Resync | null = null;
  lastResync: ResyncFigures | null = null;
  /** Resyncs that failed in a row. */
  failures = 0;
  /** While it is stale: how much it lacked when that was last counted. */
  dirtyBytes = 0;
  isCounted = false;

  constructor(node: NodeId, attempt: number, prefix: Stamp) {
    this.node = node;
    this.attempt = attempt;
    this.prefix = prefix;
  }

  /** Whether its acks count for quorums, and it may be read from. */
  get counts(): boolean {
    return this.isClean && !this.isShort && !this.isLeaving;
  }

  /** Whether transactions stay in the window until it has applied them. */
  get holds(): boolean {
    return (
      this.isClean || this.isJoining || (this.resync !== null && this.resync.phase !== "resetting")
    );
  }

  /** Whether it is sent transactions now. */
  get isStreaming(): boolean {
    return this.link !== 0 && this.holds && !this.isShort;
  }

  get isReadable(): boolean {
    return this.link !== 0 && this.counts;
  }

  awaits({ attempt }: Message<"volume.attached">): boolean {
    return this.link === 0 && attempt === this.attempt;
  }

  has(seq: number): boolean {
    return seq <= this.applied || this.ahead.has(seq);
  }
}
