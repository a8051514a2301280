/**
 * Reports why a node is waiting for the others at its first start.
 */
import type { FoundingWait } from "../../paxos/cluster/founding.ts";
import type { FirstStartDeps } from "./deps.ts";

/** A wait for the other nodes is logged only after this long, since nodes that start together need a moment. */
const QUIET_MS = 1_000;

export class WaitReport {
  reason = "the other nodes have not been asked yet";
  /** Whether the wait is due to a mistake that only an operator can fix. */
  isMistake = false;
  private readonly deps: Pick<FirstStartDeps, "monotonicMs" | "mark" | "events">;
  private readonly sinceMs: number;
  private logged = "";

  constructor(deps: Pick<FirstStartDeps, "monotonicMs" | "mark" | "events">) {
    this.deps = deps;
    this.sinceMs = deps.monotonicMs();
  }

  waits({ reason, isMistake }: FoundingWait): void {
    const { deps } = this;
    if (reason !== this.reason) deps.mark("founding.waits", `waits: ${reason}`);
    this.reason = reason;
    this.isMistake = isMistake;
    if (reason === this.logged || (!isMistake && deps.monotonicMs() - this.sinceMs < QUIET_MS))
      return;
    this.logged = reason;
    deps.events[isMistake ? "error" : "info"]("waiting for the other nodes", { reason });
  }
}
