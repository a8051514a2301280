/**
 * Names a timer in the reports of events: by what it is for, and then by the name that traces show.
 */
import { purposeOfTimer } from "../topics/timers.ts";

/** A timer's purpose and its name, or only the name if the purpose is not listed. */
export function timerText(timer: string): string {
  const purpose = purposeOfTimer(timer);
  return purpose === null ? timer : `${purpose} (${timer})`;
}
