/**
 * The options of the event log (docs/operations.md), for `cairn node run` and `cairn up`.
 */
import { LOG_LEVELS, type LogLevel } from "../../engine/node/events/event.ts";

export const logLevelOption = {
  name: "log-level",
  type: LOG_LEVELS,
  description: "log events of this level and above (default: info)",
} as const;

export const logFormatOption = {
  name: "log-format",
  type: ["text", "json"],
  default: "text",
  description: "the format of the event log on stderr",
} as const;

export const logLevelOf = (given: LogLevel | undefined, usual: LogLevel = "info"): LogLevel =>
  given ?? (process.env["CAIRN_TRACE"] === undefined ? usual : "debug");
