/**
 * The options that the commands of the log and its merge share.
 */
import type { OptionSpec } from "../cli/spec.ts";

export const logOption = {
  name: "log",
  type: "string",
  value: "NAME",
  default: "main",
  description: "the log; a cluster has only one",
} as const satisfies OptionSpec;

export const nodeOption = {
  name: "node",
  type: "string",
  value: "ID",
  description: "ask only this node",
} as const satisfies OptionSpec;

export const dirOption = {
  name: "dir",
  type: "string",
  value: "DIR",
  description: "the primary's directory (default: found through the cluster)",
} as const satisfies OptionSpec;

export const acceptForkOption = {
  name: "accept-fork",
  type: "flag",
  description: "sign new entries, although whoever has seen lost ones will reject the log",
} as const satisfies OptionSpec;
