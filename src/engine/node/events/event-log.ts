/**
 * A node's event log (docs/operations.md): filters by level, limits repeats, writes one line for
 * each event, and keeps the newest for `/events`. A message is a fixed phrase. What varies goes in
 * the fields, and the first field names the subject (a peer, a volume).
 */

import { withoutSignatures } from "../../http/access.ts";
import type { EventFields } from "../../operations/deps.ts";
import { endRest } from "../../os/beat.ts";
import { AccessLog } from "./access-log.ts";
import {
  formatEvent,
  type LogFormat,
  type LoggedEvent,
  type LogLevel,
  meetsLevel,
} from "./event.ts";

/** The rate limit: how many events with the same message and subject are written in one window. */
export const REPEATS_MAX = 5;
export const REPEAT_WINDOW_MS = 30_000;
/** The most subjects (peers, volumes) with a rate limit of their own. Further ones share one limit per level. */
const SUBJECTS_MAX = 256;
const RECENT_MAX = 100;
/** Longer messages and values are cut. */
const TEXT_CHARS_MAX = 1_000;
/** Masking a shorter token would garble ordinary words, and so give it away. */
const SECRET_CHARS_MIN = 8;

export type EventLogOptions = {
  readonly write: (line: string) => void;
  readonly level?: LogLevel;
  readonly format?: LogFormat;
  /** The secrets to mask in all output. This is a safety net: callers do not log secrets. */
  readonly secrets?: readonly (string | null)[];
};

export type LineLogger = (text: string, level?: Exclude<LogLevel, "debug">) => void;

type Window = { count: number; last: LoggedEvent; readonly timer: Timer };

export class EventLog {
  private readonly options: EventLogOptions;
  private readonly windows = new Map<string, Window>();
  private readonly newest: LoggedEvent[] = [];
  /** Lines about access stay out of `/events`, where strangers could push out all others. */
  readonly access = new AccessLog((...line) => this.write(this.eventOf(...line)));

  constructor(options: EventLogOptions) {
    this.options = options;
  }

  get isDebugging(): boolean {
    return this.options.level === "debug";
  }

  /** Logs a debug event, which is neither rate-limited nor kept for `/events`. */
  debug(message: string, fields: EventFields = {}): void {
    if (this.isDebugging) this.write(this.eventOf("debug", message, fields));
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

  /** Logs a plain sentence. */
  readonly logLine: LineLogger = (text, level = "warn") => this.log(level, text, {});

  log(level: Exclude<LogLevel, "debug">, message: string, fields: EventFields): void {
    endRest();
    const event = this.eventOf(level, message, fields);
    const own = `${event.message}\n${Object.values(event.fields)[0]}`;
    const key = this.windows.has(own) || this.windows.size < SUBJECTS_MAX ? own : level;
    const window = this.windows.getOrInsertComputed(key, () => ({
      count: 0,
      last: event,
      timer: setTimeout(() => this.endWindow(key), REPEAT_WINDOW_MS).unref(),
    }));
    window.last = event;
    if (++window.count <= REPEATS_MAX) this.keep(event);
  }

  /** The newest events from `info` up, whatever the level of the log; oldest first. */
  recent(): readonly LoggedEvent[] {
    return this.newest;
  }

  /** Writes the repeated events that the rate limit is still suppressing. */
  flush(): void {
    for (const key of this.windows.keys()) this.endWindow(key);
    this.access.endWindow();
  }

  /** Ends a rate-limit window, and writes the last suppressed event on behalf of all of them. */
  private endWindow(key: string): void {
    const window = this.windows.get(key);
    if (window === undefined) return;
    this.windows.delete(key);
    clearTimeout(window.timer);
    const { count, last } = window;
    if (count > REPEATS_MAX)
      this.keep({ ...last, fields: { ...last.fields, repeats: count - REPEATS_MAX } });
  }

  private keep(event: LoggedEvent): void {
    if (this.newest.push(event) > RECENT_MAX) this.newest.shift();
    this.write(event);
  }

  private write(event: LoggedEvent): void {
    const { write, level = "info", format = "text" } = this.options;
    if (meetsLevel(event.level, level)) write(formatEvent(event, format));
  }

  private eventOf(level: LogLevel, message: string, fields: EventFields): LoggedEvent {
    const entries = Object.entries(fields).map(([key, value]) => [
      key,
      typeof value === "string" ? this.clean(value) : value,
    ]);
    const time = new Date().toISOString();
    return { time, level, message: this.clean(message), fields: Object.fromEntries(entries) };
  }

  private clean(text: string): string {
    let masked = withoutSignatures(text);
    for (const secret of this.options.secrets ?? [])
      if (secret !== null && secret.length >= SECRET_CHARS_MIN)
        masked = masked.replaceAll(secret, "[secret]");
    return masked.length > TEXT_CHARS_MAX ? `${masked.slice(0, TEXT_CHARS_MAX)}…` : masked;
  }
}
