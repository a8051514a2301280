/**
 * `/log/scrub` on the admin port (docs/http-api.md). A scrub of a large log outlasts a request, so
 * a POST starts one and returns a ticket, and a GET with that ticket returns the result once there
 * is one.
 */

import { EngineError } from "../../base/errors.ts";
import type { Future } from "../../host/task.ts";

/** The maximum number of scrubs that are tracked, whether pending or finished. */
const TICKET_COUNT_MAX = 64;

export type ScrubMode = "check" | "repair" | "rebuild";

export type ScrubResult = {
  /** The size of the log that the scrub checked. */
  readonly size: number;
  readonly rowCount: number;
  /** The number of damaged items found before any repair. Only the first few are listed. */
  readonly damageCount: number;
  readonly damage: readonly string[];
  readonly isRepaired: boolean;
  readonly isRebuilt: boolean;
  /** Why the repair could not finish, or null. `repair` then names the command to run. */
  readonly why: string | null;
  readonly repair: string | null;
};

export type ScrubRunner = { scrub(mode: ScrubMode): Future<ScrubResult> };

export class ScrubRoute {
  /** Each scrub's result by ticket, oldest first. It is null until the scrub has ended. */
  private readonly results = new Map<string, ScrubResult | null>();
  /** The daemon's boot ID. It prefixes each ticket, so that no ticket is valid after a restart. */
  private readonly boot: string;
  private lastTicket = 0;

  constructor(boot: string) {
    this.boot = boot;
  }

  /** Starts a scrub and returns its ticket. */
  start(scrubs: ScrubRunner, mode: ScrubMode): string {
    if (this.results.size >= TICKET_COUNT_MAX) {
      const [ended] = [...this.results].find(([, result]) => result !== null) ?? [];
      if (ended === undefined)
        throw new EngineError("LOG_BUSY", `${TICKET_COUNT_MAX} scrubs are waiting already`);
      this.results.delete(ended);
    }
    const ticket = `${this.boot}-${++this.lastTicket}`;
    this.results.set(ticket, null);
    const scrub = scrubs.scrub(mode);
    scrub.onDone(() => this.results.set(ticket, scrub.result()));
    return ticket;
  }

  result(ticket: string): { readonly ticket: string; readonly result: ScrubResult | null } {
    const result = this.results.get(ticket);
    if (result === undefined)
      throw new EngineError(
        "NOT_FOUND",
        `no scrub has the ticket ${JSON.stringify(ticket)}; the node may have restarted`,
      );
    return { ticket, result };
  }
}
