/**
 * An event and its two line formats (docs/operations.md). Fields may hold users' text, so a line
 * never contains a raw control character, and text cannot pass for another field.
 */
import type { EventFields } from "../../operations/deps.ts";

export const LOG_LEVELS = ["debug", "info", "warn", "error"] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];
export type LogFormat = "text" | "json";

export const meetsLevel = (level: LogLevel, lowest: LogLevel): boolean =>
  LOG_LEVELS.indexOf(level) >= LOG_LEVELS.indexOf(lowest);

/** One entry of the event log. Its undefined `fields` are omitted from the output. */

export type LoggedEvent = {
  /** The event's time in ISO 8601 format, in UTC. */
  readonly time: string;
  readonly level: LogLevel;
  readonly message: string;
  readonly fields: EventFields;
};

/** The messages of the two events from which a capture learns whether the node's disk is full. */
export const DISK_FULL_EVENT = "disk full";
export const DISK_ROOM_EVENT = "disk has room again";

/** Control characters, line separators, and the characters that reorder text on a screen. */
const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;
const BARE_VALUE = /^[\w.,:/@+%-]+$/;

const printable = (text: string): string =>
  text.replace(UNPRINTABLE, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);

export function formatEvent(event: LoggedEvent, format: LogFormat): string {
  const { time, level, message, fields } = event;
  if (format === "text") return `${time} ${level.toUpperCase()} ${describeEvent(event)}`;
  const head = { time, level, message };
  // The first spread fixes the order of the keys; the second keeps a field from replacing them.
  return printable(JSON.stringify({ ...head, ...fields, ...head }));
}

/** Formats an event as `message key=value`, without its time and level. */
export function describeEvent({ message, fields }: LoggedEvent): string {
  const pairs = Object.entries(fields).flatMap(([key, value]) => {
    if (value === undefined) return [];
    const text = String(value);
    return `${key}=${BARE_VALUE.test(text) ? text : JSON.stringify(text)}`;
  });
  return printable([message, ...pairs].join(" "));
}

/** The event in a line of the JSON format; null for any other line. */
export function parseEvent(line: string): LoggedEvent | null {
  try {
    const { time, level, message, ...fields } = JSON.parse(line);
    const isEvent =
      typeof time === "string" && LOG_LEVELS.includes(level) && typeof message === "string";
    return isEvent ? { time, level, message, fields } : null;
  } catch {
    return null;
  }
}
