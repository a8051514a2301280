/**
 * Starts the periodic jobs for formats, reservations, protections and the log, and returns stop functions.
 */
import { toPromise } from "../../host/task.ts";
import type { Finalizer } from "../../operations/finalize.ts";
import { LOG_USE_CHECK_MS } from "../../operations/log/use-watch.ts";
import type { Traits } from "../../operations/members/traits.ts";
import { RESERVATION_POLL_MS, type Reservations } from "../../operations/reservations.ts";
import { attempt } from "../../operations/tasks.ts";
import { BEAT_MS } from "../../os/beat.ts";
import type { EventLog } from "../events/event-log.ts";
import type { LogHost } from "../log/log-host.ts";
import { PeriodicJobs } from "./chores.ts";

export function startFormatChores(finalizer: Finalizer, events: EventLog): () => void {
  const chores = new PeriodicJobs(events);
  // Failures are not logged, since a node that is down can delay a format upgrade for a long time.
  chores.repeat(BEAT_MS, "formats not raised", () => toPromise(attempt(finalizer.follow())));
  return () => chores.close();
}

export function startUpkeepChores(
  reservations: Reservations,
  traits: Traits,
  log: LogHost,
  events: EventLog,
): () => void {
  const chores = new PeriodicJobs(events);
  chores.repeat(RESERVATION_POLL_MS, "reservation not ended", () =>
    toPromise(reservations.endOwn()),
  );
  chores.repeat(BEAT_MS, "protections not recorded", () => toPromise(traits.recordOwn()));
  chores.repeat(LOG_USE_CHECK_MS, "log not polled", async () => log.adjustLoop({ mayRest: true }));
  return () => chores.close();
}
