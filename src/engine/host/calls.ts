/**
 * Requests to peers that wait for a reply. Every call ends exactly once: with its reply, or with a
 * failure when the link is lost or the time is over.
 */
import type { NodeId } from "../base/ids.ts";

type Open<Reply> = {
  readonly to: NodeId;
  readonly group: number | null;
  readonly done: (reply: Reply) => void;
  readonly untilMs: number;
};

export class OpenCalls<Reply> {
  private readonly open = new Map<number, Open<Reply>>();
  private readonly failure: (id: number, reason: string) => Reply;
  private lastId: number;

  /** Call IDs count up from `lastId`. `failure` builds the reply for a call that fails. */
  constructor(lastId: number, failure: (id: number, reason: string) => Reply) {
    this.lastId = lastId;
    this.failure = failure;
  }

  get count(): number {
    return this.open.size;
  }

  /** The nodes that owe a reply. */
  peers(): NodeId[] {
    return [...new Set(this.open.values().map(({ to }) => to))];
  }

  /** Registers a call and returns the ID to send with it. `abandon` can fail the calls of one `group`. */
  add(
    to: NodeId,
    done: (reply: Reply) => void,
    untilMs = Number.POSITIVE_INFINITY,
    group: number | null = null,
  ): number {
    this.open.set(++this.lastId, { to, group, done, untilMs });
    return this.lastId;
  }

  /** Completes a call with its reply. A late or duplicate reply is dropped. */
  end(id: number, reply: Reply): void {
    const open = this.open.get(id);
    this.open.delete(id);
    open?.done(reply);
  }

  /** Fails all calls to this peer, or those of one group. */
  abandon(peer: NodeId, reason: string, only?: number): void {
    for (const [id, { to, group }] of [...this.open])
      if (to === peer && (only === undefined || group === only))
        this.end(id, this.failure(id, reason));
  }

  /** Fails the calls whose deadline has passed. */
  expire(nowMs: number): void {
    for (const [id, { to, untilMs }] of [...this.open])
      if (untilMs <= nowMs) this.end(id, this.failure(id, `${to} did not answer`));
  }
}
