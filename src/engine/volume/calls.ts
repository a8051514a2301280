/**
 * Request and reply on top of the one-way volume links. A call that gets no reply ends with
 * `volume.failed`.
 */
import type { NodeId } from "../base/ids.ts";
import { OpenCalls } from "../host/calls.ts";
import { SharedWindow } from "../host/shared-window.ts";
import { type Task, until } from "../host/task.ts";
import type { Message, VolumeMessage } from "../wire/volume-messages.ts";
import type { VolumeHost } from "./host.ts";
import { CALLS_PER_LANE } from "./lanes.ts";

type Numbered = Extract<VolumeMessage, { call: number }>;
type WithoutNumber<T> = T extends unknown ? Omit<T, "call"> : never;
export type Call = WithoutNumber<Numbered>;
export type Reply = Numbered;

export class Calls extends OpenCalls<Reply> {
  private readonly host: VolumeHost;
  private readonly windows = new Map<NodeId, SharedWindow>();

  /** IDs start at random, so that a reply to an earlier run of this node matches nothing. */
  constructor(host: VolumeHost) {
    super(host.lane.number * CALLS_PER_LANE + (host.random() % (CALLS_PER_LANE / 2)), failed);
    this.host = host;
  }

  /** Calls with large replies go through this window, since the peer's heartbeats wait behind them. */
  windowOf(peer: NodeId): SharedWindow {
    const { host } = this;
    return this.windows.getOrInsertComputed(
      peer,
      () => new SharedWindow(host, host.limits.inFlightBytes),
    );
  }

  /** A call under an attachment is in the group of its volume. */
  ask(to: NodeId, body: Call, timeoutMs: number, done: (reply: Reply) => void): void {
    const volume = "link" in body && body.link !== 0 ? body.volume : null;
    const call = this.add(to, done, this.host.upMs() + timeoutMs, volume);
    this.host.send(to, { ...body, call });
  }

  /** The same, for a task. */
  reply(to: NodeId, body: Call, timeoutMs: number): Task<Reply> {
    return until((done) => this.ask(to, body, timeoutMs, done));
  }
}

/** Keeps a reason within its field, whatever characters it has. */
const REASON_CHARS_MAX = 300;
export const clipReason = (reason: string): string =>
  reason.slice(0, REASON_CHARS_MAX).toWellFormed();

export const failed = (call: number, reason: string): Message<"volume.failed"> => ({
  kind: "volume.failed",
  call,
  reason: clipReason(reason),
});

export const reasonOf = (reply: Reply): string =>
  reply.kind === "volume.failed" ? reply.reason : `unexpected reply ${reply.kind}`;
