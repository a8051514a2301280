/**
 * Performs the steps of `cairn node install`, and tells the operator what comes next.
 */

import { chmodSync, chownSync, mkdirSync, readFileSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { EngineError } from "../../../engine/base/errors.ts";
import { unreachable } from "../../../engine/base/invariant.ts";
import { envVariableOf } from "../../../engine/base/option-variable.ts";
import { shellQuote } from "../../../engine/base/text.ts";
import { advertisedUrl, urlOf } from "../../../engine/config/security-config.ts";
import { FIXED_PORTS } from "../../../engine/node/directory/cluster-folder.ts";
import { erasingFormer } from "../../../engine/node/directory/seal.ts";
import { isSingle, SECRET_PATH, UNIT_PATH } from "../../../engine/operations/install/choices.ts";
import type { InstallStep } from "../../../engine/operations/install/steps.ts";
import { endpointText, isLoopback, isWildcard } from "../../../engine/os/endpoint.ts";
import { replaceFile } from "../../../engine/os/replace-file.ts";
import { isJobFile } from "../../backup/job-files.ts";
import { commandLineOf } from "../../cli/refusal.ts";
import { mistypedVariables } from "../mistyped-variables.ts";
import { runOptions } from "../run.ts";
import { isRoot } from "../unit.ts";
import { type InstallContext, serviceOptions } from "./options.ts";
import type { InstallPlan } from "./plan.ts";
import { SECRET_PATHS } from "./secret-files.ts";
import {
  failureOf,
  hasSystemd,
  isServing,
  runTool,
  serviceProperties,
  tryTool,
} from "./service.ts";
import { entriesOf, idsOf, machineName, OTHERS_ENTER } from "./survey.ts";
import { askPeers } from "./trial.ts";

const POLL_MS = 500;
const GROUP_ENTERS = 0o010;
/** The options that are not for the other machines. */
const OWN_OPTIONS = /^(name|listen|zone|data-dirs|no-vote|secret-file|dry-run|json)$/;

type Action = readonly [text: string, perform: () => unknown];

function actionOf(step: InstallStep, plan: InstallPlan, timeoutMs: number): Action {
  const { dir, user } = plan.found;
  const ids = (): { uid: number; gid: number } => {
    const found = idsOf(user);
    if (found === null) throw new EngineError("FAILED", `useradd has not created the user ${user}`);
    return found;
  };
  const write = (path: string, bytes: string | Uint8Array, mode: number): Promise<void> => {
    mkdirSync(dirname(path), { recursive: true });
    if (isJobFile(path)) return erasingFormer(path, () => replaceFile(path, bytes, mode));
    if (!SECRET_PATHS.includes(path)) return replaceFile(path, bytes, mode);
    const owner = ids();
    const folder = statSync(dirname(path));
    // The operator may have made the folder for root alone. Only the node's group then gets through.
    if ((folder.mode & OTHERS_ENTER) === 0 && folder.uid !== owner.uid) {
      chownSync(dirname(path), folder.uid, owner.gid);
      chmodSync(dirname(path), folder.mode | GROUP_ENTERS);
    }
    return erasingFormer(path, () => replaceFile(path, bytes, mode, { ...owner, mode }));
  };
  switch (step.kind) {
    case "drain": {
      const words = ["node", "drain", plan.trial.node.self.name, "--cluster", dir];
      // The nodes that have already changed their certificates are known only to the new settings.
      const { tls } = plan.trial.node;
      const caPath = tls?.auto === null ? tls.ca : null;
      const first =
        caPath === null
          ? ""
          : `${caPath} must hold the authority of every node, also a former one while a node still has it; otherwise `;
      const drain = (): void => {
        const failure = failureOf([...words, "--timeout", `${timeoutMs}ms`], caPath);
        if (failure === null) return;
        throw new EngineError("NOT_READY", `nothing has changed, since ${failure}`, {
          hint: `${first}repair what \`cairn doctor\` finds, or raise --timeout; to go on without a drain, which may stop the cluster, first run \`systemctl stop cairn\``,
        });
      };
      return ["wait until the cluster can do without this node", drain];
    }
    case "user": {
      const words = ["--system", "--user-group", "--home-dir", dir, "--shell", "/usr/sbin/nologin"];
      return [`create the user ${user}`, () => runTool("useradd", ...words, user)];
    }
    case "directory": {
      const { path } = step;
      const create = (): void => {
        const { uid, gid } = ids();
        mkdirSync(dirname(path), { recursive: true });
        mkdirSync(path, { recursive: true, mode: 0o700 });
        // The directory itself comes last, so that the next install finishes an interrupted one.
        for (const name of entriesOf(path))
          runTool("chown", "-hR", `${uid}:${gid}`, join(path, name));
        chownSync(path, uid, gid);
      };
      return [`make ${path} a directory of ${user}`, create];
    }
    case "binary": {
      const [path = ""] = plan.wanted.words;
      return [
        `copy this binary to ${path}`,
        () => write(path, readFileSync(process.execPath), 0o755),
      ];
    }
    case "write": {
      const { path } = step;
      const [text, mode] = [plan.wanted.files.get(path) ?? "", path === UNIT_PATH ? 0o644 : 0o600];
      return [`write ${path}`, () => write(path, text, mode)];
    }
    case "daemon-reload":
      return ["have systemd read the unit", () => runTool("systemctl", "daemon-reload")];
    case "enable":
      return ["start the service at boot", () => runTool("systemctl", "enable", "cairn")];
    case "restart":
      // `awaitService` reports a failed start, with the node's own words.
      return ["start the service", () => tryTool("systemctl", "restart", "cairn")];
    default:
      return unreachable(step);
  }
}

/** Waits for the node to serve if it can, and returns what it waits for otherwise. Throws NOT_READY. */
async function awaitService(ctx: InstallContext, plan: InstallPlan): Promise<string | null> {
  const replies = [...(await askPeers(plan.trial, plan.others)).values()];
  const answering = replies.filter(({ kind }) => kind === "member" || kind === "empty");
  const joins = plan.found.member === null && replies.some(({ kind }) => kind === "member");
  const isAlone = plan.trial.node.members.length === 1;
  const canServe =
    plan.steps.some(({ kind }) => kind === "drain") ||
    joins ||
    (replies.length > 0 ? answering.length === replies.length : isAlone);
  for (const untilMs = performance.now() + ctx.timeoutMs; ; await Bun.sleep(POLL_MS)) {
    if (isServing(plan.found.dir)) return null;
    const { ActiveState, MainPID, StatusText = "" } = serviceProperties();
    if (MainPID === "0") {
      const lines = tryTool(..."journalctl -u cairn -o cat -n 12".split(" "));
      throw new EngineError(
        "NOT_READY",
        `the service is ${ActiveState}, and its node has ended:\n${lines}`,
        { hint: "follow the node's own hint above, and then run this line again" },
      );
    }
    if (
      plan.found.member === null &&
      answering.length === 0 &&
      replies.some(({ kind }) => kind === "refused")
    )
      throw new EngineError(
        "NOT_ALLOWED",
        `the node is installed, but ${StatusText}. Run this line again, and it asks for that secret`,
      );
    if (!canServe) return StatusText;
    if (performance.now() >= untilMs)
      throw new EngineError(
        "NOT_READY",
        `the node is installed and goes on, but does not serve yet: ${StatusText}`,
      );
  }
}

/** The command that runs the node without systemd, with its variables as options. */
function runWords({ wanted }: InstallPlan): string[] {
  const options = serviceOptions.flatMap((option) => {
    const value = wanted.variables[envVariableOf(option)];
    if (!value) return [];
    if (option.type !== "flag") return [`--${option.name}`, value];
    return ["1", "true"].includes(value) ? `--${option.name}` : [];
  });
  return [...wanted.words, ...options];
}

/** The line for the other machines, or null if this one was given no peers, or if they need none. */
function othersLine({ given }: InstallContext, { others, joins }: InstallPlan): string | null {
  if (others.length === 0 || joins || !given.some(({ name }) => name === "peers")) return null;
  const words = given.flatMap(({ name, value }) => {
    if (OWN_OPTIONS.test(name) || name === "timeout") return [];
    if (value === true) return `--${name}`;
    return value === "" ? `--${name}=` : [`--${name}`, String(value)];
  });
  return `sudo ${commandLineOf(["node", "install", ...words])}`;
}

function loginLine({ trial, wanted }: InstallPlan): string {
  const { admin } = trial.node.self;
  const host = isSingle(wanted.variables) ? machineName() : admin.host;
  const isUsual = admin.port === FIXED_PORTS[1] && !host.includes(":");
  const address = isUsual ? host : endpointText({ ...admin, host });
  return commandLineOf(["login", trial.node.tls === null ? `http://${address}` : address]);
}

function consoleUrl({ trial: { node, console } }: InstallPlan): string | null {
  if (console === undefined) return null;
  // A single node knows itself by a loopback address, which is of no use on another machine.
  const isUnnamed = isLoopback(node.self.peer.host) && isWildcard(console.host);
  return isUnnamed
    ? urlOf(node, { ...console, host: machineName() })
    : advertisedUrl(node, console);
}

export async function performInstall(ctx: InstallContext, plan: InstallPlan): Promise<void> {
  const { dir, user } = plan.found;
  const { name } = plan.trial.node.self;
  const actions = plan.steps.map((step) => actionOf(step, plan, ctx.timeoutMs));
  const result = { name, dir, user, steps: plan.steps };
  for (const warning of mistypedVariables(plan.service.variables, runOptions))
    ctx.logLine(`warning: ${warning}`);
  if (ctx.options["dry-run"])
    return ctx.answer(
      result,
      actions.map(([text]) => `would ${text}`).join("\n") || "nothing to change",
    );
  // Under a stricter umask, the node's user could not run the binary or reach its secret.
  process.umask(0o022);
  for (const [text, perform] of actions) {
    ctx.logLine(text);
    await perform();
  }
  if (actions.length === 0) ctx.logLine("nothing to change");
  const command = hasSystemd() ? null : runWords(plan);
  const run = command?.map(shellQuote).join(" ") ?? null;
  const waitsFor = command === null ? await awaitService(ctx, plan) : null;
  const [others, login, console] = [othersLine(ctx, plan), loginLine(plan), consoleUrl(plan)];
  const isServing = command === null && waitsFor === null;
  const secretFile = plan.wanted.variables["CAIRN_SECRET_FILE"] ?? null;
  // The output of a script often ends up in a log.
  const isShown = plan.newSecret !== null && process.stdout.isTTY;
  const kept = (path: string): string =>
    plan.trial.seal === null ? path : `${path}, which \`sudo cairn secret show\` opens`;
  const text = [
    run === null
      ? `${name} ${isServing ? "serves" : `is installed, and waits: ${waitsFor}`}`
      : `${name} is set up, but this machine has no systemd. Have a supervisor run this as ${isRoot(user) ? "root" : `root or ${user}`}, in place of any node that runs:\n  ${run}`,
    others !== null &&
      `Unless you have, run this on ${plan.others.map(({ peer }) => peer.host).join(", ")}:\n  ${others}`,
    `To use the cluster from any machine:\n  ${login}`,
    console === null
      ? "This node has no console. To open it on port 7107, run this line again with --console."
      : `To use it in a browser, admit the console's port in any firewall, and open:\n  ${console}/`,
    isShown
      ? `When asked for the secret or the token, paste this. It is also in ${kept(SECRET_PATH)}:\n  ${plan.newSecret}`
      : secretFile !== null && `The secret is in ${kept(secretFile)}.`,
  ];
  await ctx.answer(
    { ...result, isServing, waitsFor, command, run, others, login, console, secretFile },
    text.filter(Boolean).join("\n\n"),
  );
}
