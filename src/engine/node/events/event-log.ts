/**
 * A node's event log (docs/monitoring.md): filters by level, limits repeats, and writes one line
 * for each event. A message is a fixed phrase. What varies goes in the fields, and the first field
 * names the subject (a peer, a volume). Callers never pass a token or a key.
 */
import { type EventFields, formatEvent, LEVELS, type Level, type LogFormat } from "./event.ts";

export type EventLogOptions = {
  readonly write: (line: string) => void;
  readonly level?: Level;
  readonly format?: LogFormat;
};

export class EventLog {
  private readonly options: EventLogOptions;

  constructor(options: EventLogOptions) {
    this.options = options;
  }

  debug(message: string, fields: EventFields = {}): void {
    this.log("debug", message, fields);
  }

  info(message: string, fields: EventFields = {}): void {
    this.log("info", message, fields);
  }

  warn(message: string, fields: EventFields = {}): void {
    this.log("warn", message, fields);
  }

  error(message: string, fields: EventFields = {}): void {
    this.log("error", message, fields);
  }

  /** Logs a plain sentence as a warning. */
  readonly note = (text: string): void => this.warn(text);

  log(level: Level, message: string, fields: EventFields): void {
    const { write, level: lowest = "info", format = "text" } = this.options;
    if (LEVELS.indexOf(level) < LEVELS.indexOf(lowest)) return;
    write(formatEvent({ time: new Date().toISOString(), level, message, fields }, format));
  }
}
