/**
 * Puts the CSI driver's decisions, system calls and sockets together, and runs them until a signal.
 */

import { randomBytes } from "node:crypto";
import { join, resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { CsiClusterAccess } from "../../engine/client/csi/cluster-access.ts";
import { openNbdDevices } from "../../engine/client/csi/devices.ts";
import { kubernetesApiOf } from "../../engine/client/csi/kubernetes.ts";
import { LINUX_MOUNTS, MOUNT_TOOLS } from "../../engine/client/csi/mounts.ts";
import { openPluginLock, recordsIn } from "../../engine/client/csi/records.ts";
import { openStandInDevices, STAND_IN_MOUNTS } from "../../engine/client/csi/stand-in.ts";
import { findTool } from "../../engine/client/csi/tools.ts";
import { controllerHandlers } from "../../engine/csi/controller.ts";
import {
  CSI_DRIVER_NAME,
  identityHandlers,
  registrationHandlers,
} from "../../engine/csi/identity.ts";
import type { CsiHandlers } from "../../engine/csi/messages.ts";
import { CsiNode } from "../../engine/csi/node.ts";
import { ATTACHMENT_DIGITS } from "../../engine/csi/ownership.ts";
import { SiteMarkKeeper } from "../../engine/csi/site-mark.ts";
import { markBoundVolumes } from "../../engine/csi/unmarked.ts";
import { serveCsiSocket } from "../../engine/node/csi/grpc.ts";
import { pause } from "../../engine/os/pause.ts";
import type { Context } from "../cli/spec.ts";
import { buildInfo } from "../cli/version.ts";
import type { controllerOptions, nodeOptions } from "./options.ts";

type ControllerContext = Context<typeof controllerOptions>;
type NodeContext = Context<typeof nodeOptions>;

const TOKEN_POLL_MS = 5_000;
/** How long a waiting plugin gives the cluster to refuse it. */
const CHECK_MS = 2_000;
/** The names that Kubernetes allows for a Node. */
const MACHINE_NAME = /^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$/;

const randomText = (): string => randomBytes(ATTACHMENT_DIGITS / 2).toString("hex");

async function openAccess(ctx: ControllerContext): Promise<CsiClusterAccess> {
  const { cluster, timeoutMs } = ctx;
  const access = new CsiClusterAccess({ cluster, timeoutMs, tokenFile: ctx.options["token-file"] });
  await access.loadToken();
  return access;
}

function listen(ctx: ControllerContext, handlers: CsiHandlers): Promise<Disposable> {
  const all = { ...identityHandlers(buildInfo.version), ...handlers };
  return serveCsiSocket(resolve(ctx.options.socket), { handlers: all, logLine: ctx.logLine });
}

/** Reports that the driver serves, and then follows the token's file until a signal. */
async function runUntilSignal(ctx: ControllerContext, access: CsiClusterAccess): Promise<void> {
  const socket = resolve(ctx.options.socket);
  await ctx.answer(
    { event: "ready", driver: CSI_DRIVER_NAME, socket },
    `${CSI_DRIVER_NAME} is served at ${escapeLine(socket)}`,
  );
  while (!ctx.signal.aborted) {
    await access.loadToken().catch((error) => ctx.logLine(error.message));
    await pause(TOKEN_POLL_MS, ctx.signal);
  }
}

export async function serveController(ctx: ControllerContext): Promise<void> {
  const cluster = await openAccess(ctx);
  const deps = { cluster, kubernetes: kubernetesApiOf(ctx.options["service-account"]) };
  using _socket = await listen(ctx, controllerHandlers(deps));
  const background = { ...deps, sleep: pause, logLine: ctx.logLine, randomText };
  void markBoundVolumes(background, ctx.signal);
  void new SiteMarkKeeper(background).run(ctx.signal);
  await runUntilSignal(ctx, cluster);
}

/** Waits for the plugin that runs on this machine to end. Returns false if a signal arrives first. */
async function takeOver(
  ctx: NodeContext,
  folder: string,
  access: CsiClusterAccess,
): Promise<boolean> {
  const lock = await openPluginLock(folder);
  if (lock.tryTake()) return true;
  // A plugin that the cluster refuses must fail now, while the old one still serves the disks.
  const check = access.request("GET /volumes", {}).catch((error: unknown) => {
    if (!(error instanceof EngineError) || !error.row.retryable) throw error;
  });
  await Promise.race([check, pause(CHECK_MS, ctx.signal)]);
  check.catch(() => {});
  await ctx.answer({ event: "waiting" }, "waiting for this machine's running plugin to end");
  await lock.take(ctx.signal);
  // The token may have been replaced meanwhile.
  await access.loadToken().catch((error) => ctx.logLine(error.message));
  return !ctx.signal.aborted;
}

export async function serveNode(ctx: NodeContext): Promise<void> {
  const { options, logLine } = ctx;
  const { machine, register } = options;
  if (!MACHINE_NAME.test(machine))
    throw new EngineError(
      "BAD_OPTION",
      `--machine ${JSON.stringify(machine)} can be no Node's name`,
    );
  if (process.getuid?.() !== 0)
    throw new EngineError("VOLUME_DEVICE", "the node plugin needs root");
  for (const tool of MOUNT_TOOLS) findTool(tool);
  const [folder, account] = [resolve(options["state-dir"]), options["service-account"]];
  const cluster = await openAccess(ctx);
  const attach = { cluster: ctx.cluster, tokenFile: options["token-file"], logLine };
  const devices = options["stand-in"]
    ? openStandInDevices(attach, folder)
    : await openNbdDevices(attach);
  if (!(await takeOver(ctx, folder, cluster))) return;
  const node = new CsiNode({
    cluster,
    devices,
    machine,
    logLine,
    kubernetes: kubernetesApiOf(account),
    records: recordsIn(folder),
    mounts: options["stand-in"] ? STAND_IN_MOUNTS : LINUX_MOUNTS,
    sleep: pause,
    randomText,
  });
  {
    await using stack = new AsyncDisposableStack();
    stack.defer(() => node.handOver());
    await node.resume();
    stack.use(await listen(ctx, node.handlers));
    if (register !== undefined) {
      const handlers = registrationHandlers(resolve(options.socket), logLine);
      const path = join(register, `${CSI_DRIVER_NAME}-reg.sock`);
      stack.use(await serveCsiSocket(path, { handlers, logLine }));
    }
    void node.sweep(ctx.signal);
    await runUntilSignal(ctx, cluster);
  }
  // The kubelet's open connections would delay the exit, and with it the next plugin.
  process.exit(0);
}
