/**
 * The format of the lines that the merge loop writes to its stderr: their printers, and the parser
 * that turns them into events of the primary.
 */
import type { EventLog } from "./event-log.ts";

export const mergeLine = (step: string, detail: string): string => `merge ${step}: ${detail}`;
export const recoveredLine = (step: string, seconds: number): string =>
  mergeLine(step, `recovered after ${seconds} s`);
export const slowStepLine = (step: string, seconds: number): string =>
  mergeLine(step, `has been running for ${seconds} s`);

export function logMergeLine(events: EventLog, line: string): void {
  const [, step, detail = line] = /^merge (\S+): (.*)$/.exec(line) ?? [];
  const seconds = /^recovered after (\d+) s$/.exec(detail)?.[1];
  if (step === undefined) events.warn("merge loop failed", { detail });
  else if (seconds !== undefined)
    events.info("merge step recovered", { step, seconds: Number(seconds) });
  else if (detail.startsWith("has been running")) events.warn("merge step slow", { step, detail });
  else events.warn("merge step failed", { step, detail });
}
