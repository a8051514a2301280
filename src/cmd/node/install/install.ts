/**
 * `cairn node install` and `cairn node uninstall`: set a machine up as a node under systemd, and remove
 * that service again (docs/reference/installing.md).
 */

import { rmSync } from "node:fs";
import { EngineError } from "../../../engine/base/errors.ts";
import { UNIT_PATH } from "../../../engine/operations/install/choices.ts";
import { commandLineOf } from "../../cli/refusal.ts";
import { type Context, command } from "../../cli/spec.ts";
import { dryRunOption, ownOptions, serviceOptions } from "./options.ts";
import { hasSystemd, parseUnit, readSmallFile, runTool } from "./service.ts";

function mustBeRoot({ words, options }: Context<[typeof dryRunOption]>): void {
  if (process.geteuid?.() !== 0 && !options["dry-run"])
    throw new EngineError("NOT_ALLOWED", `this needs root: sudo ${commandLineOf(words)}`);
}

export const nodeInstall = command({
  name: "node install",
  finishesUnread: true,
  summary: "Set this machine up as a node under systemd, or upgrade its node",
  details: [
    "Run the same line as root on each machine. It copies this binary to /usr/local/bin, makes the user, the directory, /etc/cairn/secret, /etc/cairn/env and the unit, and starts the service. The node finds itself in --peers by the machine's name or addresses. Without systemd, it prints the line that starts the node.",
    "The first machine in --peers makes the secret, and shows it on a terminal. The others ask for it, or take it from stdin, --secret-file or CAIRN_SECRET. To add a machine later, list the members and the new one.",
    "A new cluster gets TLS and a log token, as under `node run`. So does a new node with --single.",
    "A seal key also seals the secrets in /etc/cairn.",
    "A new node serves the console on port 7107, unless CAIRN_CONSOLE is 0. A node that was installed without it gets it only with --console.",
    "Run again, it keeps what you leave out, and an empty option removes a setting. If the binary or a setting is new, it restarts the node, after a drain if the cluster has three or more. That also upgrades a service from `cairn node unit`, and finishes an install that was interrupted.",
  ].join("\n"),
  args: [],
  options: [...serviceOptions, ...ownOptions],
  errors: [
    "BAD_OPTION",
    "BAD_CONFIG",
    "SEAL_KEY",
    "NOT_ALLOWED",
    "NODE_EXISTS",
    "NODE_RUNNING",
    "OLD_RELEASE",
    "CANNOT_LISTEN",
    "NOT_READY",
  ],
  hints: {
    NOT_ALLOWED:
      "run it as root, with the secret that is in /etc/cairn/secret on a machine whose node runs; `cairn secret show FILE` opens a sealed one",
    NODE_EXISTS:
      "check --peers and the secret; for a new node, move that directory away or give another --dir",
    NOT_READY:
      "`sudo cairn doctor` looks for the cause, and `journalctl -u cairn` has the node's log",
  },
  examples: [
    "cairn node install --peers alpha,beta,gamma",
    "cairn node install --peers alpha,beta,gamma,delta --secret-file ./secret",
    "cairn node install --single --s3-buckets docs",
    "cairn node install --dry-run",
  ],
  async run(ctx) {
    mustBeRoot(ctx);
    const { planInstall } = await import("./plan.ts");
    const { performInstall } = await import("./perform.ts");
    const { mustKeepNbdUsers } = await import("./nbd-users.ts");
    const plan = await planInstall(ctx);
    mustKeepNbdUsers(ctx, plan);
    await performInstall(ctx, plan);
  },
});

export const nodeUninstall = command({
  name: "node uninstall",
  summary: "Stop and remove this machine's service, and keep its data",
  details:
    "The node's directory, its user, /etc/cairn and the binary stay. The node also stays a member of its cluster, until `cairn node remove NODE` takes it out.",
  args: [],
  options: [dryRunOption],
  errors: ["NOT_ALLOWED", "BAD_CONFIG"],
  hints: { NOT_ALLOWED: "only root can remove a service" },
  examples: ["cairn node uninstall", "cairn node uninstall --dry-run"],
  async run(ctx) {
    mustBeRoot(ctx);
    const text = readSmallFile(UNIT_PATH);
    if (text === null) return ctx.answer({ dir: null }, `this machine has no ${UNIT_PATH}`);
    const { dir } = parseUnit(text);
    if (ctx.options["dry-run"])
      return ctx.answer({ dir }, `would stop the service and remove ${UNIT_PATH}, and keep ${dir}`);
    if (hasSystemd()) runTool("systemctl", "disable", "--now", "cairn");
    else ctx.logLine("this machine has no systemd, so stop the node yourself");
    rmSync(UNIT_PATH);
    if (hasSystemd()) runTool("systemctl", "daemon-reload");
    const again = commandLineOf(["node", "install", "--dir", dir]);
    await ctx.answer(
      { dir },
      `the service is removed, and ${dir} is kept. To bring it back:\n  sudo ${again}`,
    );
  },
});
