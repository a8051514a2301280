/**
 * The options of the event log (docs/operations.md), for `cairn node run` and `cairn up`.
 */
import { LEVELS, type Level } from "../../engine/node/events/event.ts";

export const logLevelOption = {
  name: "log-level",
  type: LEVELS,
  description: "log events of this level and above (default: info)",
} as const;

export const logFormatOption = {
  name: "log-format",
  type: ["text", "json"],
  default: "text",
  description: "the format of the event log on stderr",
} as const;

export const logLevelOf = (given: Level | undefined, usual: Level = "info"): Level =>
  given ?? (process.env["CAIRN_TRACE"] === undefined ? usual : "debug");
