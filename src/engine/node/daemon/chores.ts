/**
 * Repeats a daemon's small background jobs. One that fails is tried again, a little later.
 */

import { type JobKind, nextBeat } from "../../os/beat.ts";
import { pause } from "../../os/pause.ts";
import { describeFailure } from "../driver.ts";
import type { EventLog } from "../events/event-log.ts";

const RETRY_MS = 1_000;

export class PeriodicJobs {
  private readonly events: EventLog;
  private readonly kind: JobKind;
  private readonly closed = new AbortController();

  constructor(events: EventLog, kind: JobKind = "upkeep") {
    this.kind = kind;
    this.events = events;
  }

  /** Runs `work` periodically. The second consecutive failure is logged as `warning`, and later ones are not. */
  repeat(everyMs: number, warning: string, work: () => Promise<unknown>): void {
    void this.run(everyMs, warning, work);
  }

  close(): void {
    this.closed.abort();
  }

  private async run(everyMs: number, warning: string, work: () => Promise<unknown>): Promise<void> {
    const { signal } = this.closed;
    for (let failures = 0; ;) {
      if (failures > 0) await pause(Math.max(everyMs, RETRY_MS), signal);
      else await nextBeat(everyMs, signal, this.kind);
      if (signal.aborted) return;
      try {
        await work();
        failures = 0;
      } catch (error) {
        if (++failures === 2 && !signal.aborted)
          this.events.warn(warning, { detail: describeFailure(error).detail });
      }
    }
  }
}
