/**
 * Prints the stderr of the nodes of `cairn up`. They log in JSON, and each event is printed again in
 * the format that the user chose, with the node's name as its first field.
 */
import {
  formatEvent,
  type LogFormat,
  type LogLevel,
  meetsLevel,
  parseEvent,
} from "../events/event.ts";

export type UpLogOptions = { readonly level: LogLevel; readonly format: LogFormat };

/** Returns a node's logging options. It always logs `info` events, which show that a slow start is alive. */
export const nodeLogArgs = ({ level }: UpLogOptions): string[] => [
  "--log-format=json",
  `--log-level=${level === "debug" ? level : "info"}`,
];

/** Reformats a node's log line, or returns null if it is below the level. Lines that are not events always show. */
export function formatNodeLine(
  { level, format }: UpLogOptions,
  node: string,
  line: string,
): string | null {
  const event = parseEvent(line);
  if (event === null)
    return format === "text" ? `${node}: ${line}` : jsonLine("error", line, { node });
  if (!meetsLevel(event.level, level)) return null;
  return formatEvent({ ...event, fields: { node, ...event.fields } }, format);
}

/** A line of `cairn up` itself: plain text, unless the log is JSON. */
export const formatUpLine = ({ format }: UpLogOptions, level: LogLevel, text: string): string =>
  format === "text" ? text : jsonLine(level, text, {});

const jsonLine = (level: LogLevel, message: string, fields: Record<string, string>): string =>
  formatEvent({ time: new Date().toISOString(), level, message, fields }, "json");
