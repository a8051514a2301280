/**
 * What a node says while it waits for the others at its first start.
 */
import type { Waiting } from "../../paxos/founding.ts";
import type { EventLog } from "../events/event-log.ts";

/** Nodes that start together see each other within this time, and have nothing to report. */
const QUIET_MS = 1_000;

export class WaitReport {
  reason = "the other nodes have not been asked yet";
  /** Only an operator can end the wait. */
  isMistake = false;
  private readonly events: EventLog;
  private readonly sinceMs = performance.now();
  private logged = "";

  constructor(events: EventLog) {
    this.events = events;
  }

  waits({ reason, isMistake }: Waiting): void {
    this.reason = reason;
    this.isMistake = isMistake;
    if (reason === this.logged || (!isMistake && performance.now() - this.sinceMs < QUIET_MS))
      return;
    this.logged = reason;
    this.events.log(isMistake ? "error" : "info", "waiting for the other nodes", { reason });
  }
}
