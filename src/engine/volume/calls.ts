/**
 * Request and reply on top of the one-way volume links. A call that gets no reply ends with
 * `volume.failed`.
 */
import type { NodeId } from "../base/ids.ts";
import { OpenCalls } from "../host/calls.ts";
import { type Task, until } from "../host/task.ts";
import { TransferQueue } from "../host/transfer-queue.ts";
import type { VolumeMessage, VolumeMessageOf } from "../wire/volume-messages.ts";
import type { VolumeHost } from "./host.ts";
import { CALLS_PER_LANE } from "./lanes.ts";

type Numbered = Extract<VolumeMessage, { call: number }>;
type WithoutNumber<T> = T extends unknown ? Omit<T, "call"> : never;
export type VolumeRpc = WithoutNumber<Numbered>;
export type VolumeReply = Numbered;

export class VolumeCalls extends OpenCalls<VolumeReply> {
  private readonly host: VolumeHost;
  private readonly queues = new Map<string, TransferQueue>();

  /** Call IDs start at a random number, so that a reply to an earlier process of this node matches nothing. */
  constructor(host: VolumeHost) {
    super(host.lane.number * CALLS_PER_LANE + (host.random() % (CALLS_PER_LANE / 2)), volumeFailed);
    this.host = host;
  }

  /**
   * Calls with large replies go through this queue, since the peer's heartbeats wait behind them. A call
   * holds its place while the peer makes further calls, so those must have a lower `depth`, and with it
   * another queue. They could otherwise wait for the places of their own callers.
   */
  queueOf(peer: NodeId, depth: number): TransferQueue {
    const { host } = this;
    return this.queues.getOrInsertComputed(
      `${peer} ${depth}`,
      () => new TransferQueue(host, host.limits.inFlightBytes),
    );
  }

  /**
   * Sends a request, and calls `done` with its reply or failure. Commands and calls to attached mirrors are
   * grouped by volume.
   */
  request(
    to: NodeId,
    body: VolumeRpc,
    timeoutMs: number,
    done: (reply: VolumeReply) => void,
  ): void {
    const isGrouped = body.kind === "volume.command" || ("link" in body && body.link !== 0);
    const volume = isGrouped ? body.volume : null;
    const call = this.add(to, done, this.host.monotonicMs() + timeoutMs, volume);
    this.host.send(to, { ...body, call });
  }

  /** Sends a request and waits for its reply, which is `volume.failed` after a timeout. */
  reply(to: NodeId, body: VolumeRpc, timeoutMs: number): Task<VolumeReply> {
    return until((done) => this.request(to, body, timeoutMs, done));
  }
}

/** The length limit of a failure's text, which keeps it within its wire field in any encoding. */
const REASON_CHARS_MAX = 300;
export const clipReason = (reason: string): string =>
  reason.slice(0, REASON_CHARS_MAX).toWellFormed();

export const volumeFailed = (call: number, reason: string): VolumeMessageOf<"volume.failed"> => ({
  kind: "volume.failed",
  call,
  reason: clipReason(reason),
});

export const reasonOf = (reply: VolumeReply): string =>
  reply.kind === "volume.failed" ? reply.reason : `unexpected reply ${reply.kind}`;
