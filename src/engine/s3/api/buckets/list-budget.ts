/**
 * Bounds the work on listings in one event-loop iteration of the main thread. Passing a page to a
 * worker thread costs a third as much as making it, so only the pages beyond this budget go there. The
 * unit is `ListingPage.cost`.
 */
import type { Host } from "../../../host/host.ts";

/** The cost limit of one listing page: enough for 1,000 entries with 60-character keys and few headers. */
export const PAGE_COST_MAX = 2_000;
/** Once listings have cost this much in one event-loop iteration, the main thread starts no further page. */
const TURN_COST_MAX = 1_000;

export class ListBudget {
  private readonly host: Pick<Host, "timer">;
  private spent = 0;

  constructor(host: Pick<Host, "timer">) {
    this.host = host;
  }

  get isSpent(): boolean {
    return this.spent >= TURN_COST_MAX;
  }

  /** Charges a page's cost. Short pages accumulate over several iterations, so that they need no timer each. */
  spend(cost: number): void {
    this.spent += cost;
    if (!this.isSpent) return;
    this.host.timer(0, "listed", () => {
      this.spent = 0;
    });
  }
}
