/**
 * The unanswered requests on one link, for the real and the simulated host. A request's timeout
 * restarts whenever the oldest one is answered, so a long queue that moves never times out. Answers to
 * later requests do not count: a peer whose disk hangs still answers pings.
 */

type Sent = { readonly id: number; readonly sentMs: number };

export class PendingRequests {
  private readonly timeoutMs: number;
  private readonly waiting = new Map<number, Sent>();
  /**
   * The requests in the order sent, including some answered ones. The oldest is looked up here, because
   * finding a map's first entry scans over its deleted entries.
   */
  private readonly order: Sent[] = [];
  private progressMs = Number.NEGATIVE_INFINITY;

  constructor(timeoutMs: number) {
    this.timeoutMs = timeoutMs;
  }

  get oldest(): number | undefined {
    return this.order[0]?.id;
  }

  /** Records a sent request. One that is sent again moves to the end of the queue. */
  add(id: number, nowMs: number): void {
    const sent = { id, sentMs: nowMs };
    this.forget(id);
    this.waiting.set(id, sent);
    this.order.push(sent);
  }

  /** Records a reply. Returns whether the request was still pending. */
  answer(id: number, nowMs: number): boolean {
    if (id === this.oldest) this.progressMs = nowMs;
    return this.forget(id);
  }

  /** Drops a request without counting it as progress. Returns whether it was still pending. */
  forget(id: number): boolean {
    const { waiting, order } = this;
    if (!waiting.delete(id)) return false;
    while (order[0] !== undefined && waiting.get(order[0].id) !== order[0]) order.shift();
    return true;
  }

  /** Returns the time that a request has left, which is 0 once it is overdue. */
  leftMs(id: number, nowMs: number): number {
    const sinceMs = Math.max(this.waiting.get(id)?.sentMs ?? nowMs, this.progressMs);
    return Math.max(0, sinceMs + this.timeoutMs - nowMs);
  }
}
