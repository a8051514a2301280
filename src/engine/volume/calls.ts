/**
 * Request and reply on top of the one-way volume links. Every call ends exactly once: with its
 * reply, or with `volume.failed` when the link is lost or the time is over.
 */
import type { NodeId } from "../base/ids.ts";
import type { Message, VolumeMessage } from "../wire/volume-messages.ts";
import type { VolumeHost } from "./host.ts";
import { type Task, until } from "./task.ts";

type Numbered = Extract<VolumeMessage, { call: number }>;
type WithoutNumber<T> = T extends unknown ? Omit<T, "call"> : never;
export type Call = WithoutNumber<Numbered>;
export type Reply = Numbered;

type Open = {
  readonly to: NodeId;
  /** Set if the call is made under an attachment. */
  readonly volume: number | null;
  readonly untilMs: number;
  readonly done: (reply: Reply) => void;
};

export class Calls {
  private readonly host: VolumeHost;
  private readonly open = new Map<number, Open>();
  /** Starts at random, so that a reply to an earlier run of this node matches nothing. */
  private last: number;

  constructor(host: VolumeHost) {
    this.host = host;
    this.last = host.random();
  }

  get openCount(): number {
    return this.open.size;
  }

  ask(to: NodeId, body: Call, timeoutMs: number, done: (reply: Reply) => void): void {
    const call = ++this.last;
    this.open.set(call, {
      to,
      volume: "link" in body && body.link !== 0 ? body.volume : null,
      untilMs: this.host.nowMs() + timeoutMs,
      done,
    });
    this.host.send(to, { ...body, call });
  }

  /** The same, for a task. */
  reply(to: NodeId, body: Call, timeoutMs: number): Task<Reply> {
    return until((done) => this.ask(to, body, timeoutMs, done));
  }

  receive(reply: Reply): void {
    const open = this.open.get(reply.call);
    this.open.delete(reply.call);
    open?.done(reply);
  }

  /** Fails all calls to this node, or those under the attachment of one volume. */
  abandon(peer: NodeId, reason: string, only?: number): void {
    for (const [call, { to, volume }] of [...this.open])
      if (to === peer && (only === undefined || volume === only))
        this.receive(failed(call, reason));
  }

  tick(nowMs: number): void {
    for (const [call, { to, untilMs }] of [...this.open])
      if (untilMs <= nowMs) this.receive(failed(call, `${to} did not answer`));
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
