/**
 * Reports why a node is waiting for the others at its first start.
 */
import type { Waiting } from "../../paxos/founding.ts";
import type { FirstStartPorts } from "./ports.ts";

/** Nodes that start together see each other within this time, and have nothing to report. */
const QUIET_MS = 1_000;

export class WaitReport {
  reason = "the other nodes have not been asked yet";
  /** Only an operator can end the wait. */
  isMistake = false;
  private readonly ports: Pick<FirstStartPorts, "monotonicMs" | "mark" | "events">;
  private readonly sinceMs: number;
  private logged = "";

  constructor(ports: Pick<FirstStartPorts, "monotonicMs" | "mark" | "events">) {
    this.ports = ports;
    this.sinceMs = ports.monotonicMs();
  }

  waits({ reason, isMistake }: Waiting): void {
    const { ports } = this;
    if (reason !== this.reason) ports.mark("founding.waits", `waits: ${reason}`);
    this.reason = reason;
    this.isMistake = isMistake;
    if (reason === this.logged || (!isMistake && ports.monotonicMs() - this.sinceMs < QUIET_MS))
      return;
    this.logged = reason;
    ports.events[isMistake ? "error" : "info"]("waiting for the other nodes", { reason });
  }
}
