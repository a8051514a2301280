/**
 * The option that the `cairn log` commands share.
 */
import type { OptionSpec } from "../cli/spec.ts";

export const logOption = {
  name: "log",
  form: "string",
  value: "NAME",
  default: "main",
  means: "the log; a cluster has only one",
} as const satisfies OptionSpec;
