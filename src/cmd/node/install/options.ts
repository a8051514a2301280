/**
 * The options of `cairn node install`.
 */
import type { Context } from "../../cli/spec.ts";
import { runOptions } from "../run.ts";

type RunOption = Extract<(typeof runOptions)[number], { hasVariable: true }>;
/** The options of `node run` that the service gets as variables. */
export const serviceOptions = runOptions.filter(
  (option): option is RunOption =>
    "hasVariable" in option && option.name !== "dir" && option.name !== "peers-file",
);

export const dryRunOption = {
  name: "dry-run",
  type: "flag",
  description: "print the steps, and change nothing",
} as const;

export const ownOptions = [
  {
    name: "dir",
    type: "string",
    value: "DIR",
    hasVariable: true,
    description: "the node's directory (default: /var/lib/cairn)",
  },
  {
    name: "user",
    type: "string",
    value: "USER",
    description: "the user that the node runs as, which is created if needed (default: cairn)",
  },
  dryRunOption,
  {
    name: "timeout",
    type: "duration",
    value: "TIME",
    default: "2m",
    description: "how long to wait for a drain, and for the node to serve",
  },
] as const;
export type InstallContext = Context<typeof ownOptions>;
