/**
 * The one rule by which a link notices a dead path (docs/design/wire.md#dead-paths): what it sends must
 * be answered within `DEAD_LINK_MS`. A request is answered by its reply. One-way messages are answered
 * by a receipt, which the peer sends while any bytes arrive, so a long queue is no silence. The owner of
 * a dead link closes it, and dials again at its next send. Both drivers run this. Hot path.
 */
import { PendingRequests } from "./unanswered.ts";

export const DEAD_LINK_MS = 10_000;
/** The receiver of one-way messages sends a receipt this often, if bytes have arrived. */
export const RECEIPT_MS = 1_000;
/** TCP probes a link that has been idle for this long, and ends it after `DEAD_LINK_MS` without an answer. */
export const IDLE_LINK_MS = 5_000;

/** The request ID that stands for all one-way messages since the last receipt. */
const ONE_WAY_ID = -1;

type LinkClock = {
  monotonicMs(): number;
  timer(ms: number, name: string, work: () => void): () => void;
};

export class LinkWatch {
  private readonly clock: LinkClock;
  private readonly onDead: (requestId: number) => void;
  private readonly unanswered: PendingRequests;
  private cancelTimer: (() => void) | null = null;

  /** `onDead` gets the ID of the request that is overdue. */
  constructor(clock: LinkClock, onDead: (requestId: number) => void, timeoutMs = DEAD_LINK_MS) {
    this.clock = clock;
    this.onDead = onDead;
    this.unanswered = new PendingRequests(timeoutMs);
  }

  sentRequest(id: number): void {
    this.unanswered.add(id, this.clock.monotonicMs());
    this.arm();
  }

  /** Records a reply. Returns whether the request was still pending. */
  gotAnswer(id: number): boolean {
    return this.unanswered.answer(id, this.clock.monotonicMs());
  }

  sentOneWay(): void {
    if (this.unanswered.oldest === undefined) this.sentRequest(ONE_WAY_ID);
  }

  gotReceipt(): void {
    this.gotAnswer(ONE_WAY_ID);
  }

  stop(): void {
    this.cancelTimer?.();
  }

  /** Arms the timeout of the oldest pending request. Replies do not reset the timer, which rechecks when it fires. */
  private arm(): void {
    const { clock, unanswered } = this;
    if (this.cancelTimer !== null || unanswered.oldest === undefined) return;
    const leftMs = unanswered.leftMs(unanswered.oldest, clock.monotonicMs());
    this.cancelTimer = clock.timer(leftMs, "link", () => this.check());
  }

  private check(): void {
    const { oldest } = this.unanswered;
    this.cancelTimer = null;
    if (oldest === undefined || this.unanswered.leftMs(oldest, this.clock.monotonicMs()) > 0)
      this.arm();
    else this.onDead(oldest);
  }
}
