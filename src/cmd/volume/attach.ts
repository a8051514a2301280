/**
 * `cairn volume attach`: serves a volume on this machine, as a socket or a device that outlives any node.
 */

import { closeSync, existsSync } from "node:fs";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { GRANTS_HINT } from "../../engine/admin/volume-access.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import {
  claimDevice,
  type DeviceClaim,
  devicePath,
  isDeviceBusy,
  isShuttingDown,
  NbdDevice,
  prepareDevice,
  socketPath,
  unmount,
} from "../../engine/client/attach/device.ts";
import { deriveAttachmentId } from "../../engine/client/attach/identity.ts";
import { openKernelSocket } from "../../engine/client/attach/kernel-socket.ts";
import { NodeAddresses, rosterFromUrls } from "../../engine/client/attach/nodes.ts";
import { SocketServer } from "../../engine/client/attach/socket-server.ts";
import { WATCH_MS, Watchdog } from "../../engine/client/attach/watchdog.ts";
import { NbdLink } from "../../engine/client/nbd-link.ts";
import { openNotifier } from "../../engine/node/daemon/supervisor.ts";
import { pause } from "../../engine/os/pause.ts";
import {
  FailoverGateway,
  type GrantedExport,
  type JoinOutcome,
} from "../../engine/volume/attach/failover.ts";
import type { Roster } from "../../engine/volume/attach/roster.ts";
import { BufferPool } from "../../engine/volume/buffer-pool.ts";
import { VOLUME_LIMITS } from "../../engine/volume/host.ts";
import { VOLUME_NAME } from "../../engine/volume/map.ts";
import { type Attachment, attachmentTag } from "../../engine/volume/owner/clients/generations.ts";
import { type Context, command } from "../cli/spec.ts";
import { realPathOf } from "../node/unit.ts";
import { volumeNameArg } from "./arguments.ts";
import { printUnits } from "./mount-units.ts";
import { generalReadOnlyAdvice, readOnlyAdvice } from "./read-only-advice.ts";

/** The refresh interval of the node list while some node has not answered. */
const ASK_SOON_MS = 1_000;
const ASK_AGAIN_MS = 10_000;
const TRIM_MS = 10_000;
const COLLECT_BYTES_MIN = 1_024 * 1_024;
const STOP_POLL_MS = 100;

const options = [
  {
    name: "socket",
    type: "string",
    value: "PATH",
    description: "serve NBD on this Unix socket, instead of setting up /dev/cairn/NAME",
  },
  {
    name: "nodes",
    type: "string",
    value: "URL,…",
    description: "the nodes' plain NBD ports (default: their admin ports, with your token)",
  },
  {
    name: "token-file",
    type: "string",
    value: "FILE",
    description: "take the token from this file, and follow it when it is replaced",
  },
  {
    name: "identity",
    type: "string",
    value: "NAME",
    description: "hold an exclusive volume under this name, which outlasts a recreated container",
  },
  {
    name: "units",
    type: "string",
    value: "DIR",
    description: "only print the systemd units that mount the volume at this directory",
  },
  {
    name: "abandon",
    type: "flag",
    description: "only fail the device that a killed process has left, so that it can be unmounted",
  },
] as const;
type AttachContext = Context<typeof options, readonly [typeof volumeNameArg]>;

const socketOf = (ctx: AttachContext): string =>
  resolve(ctx.options.socket ?? socketPath(ctx.args.name));

type KnownNodes = { readonly roster: Roster; readonly token?: string | undefined };

/** Returns the cluster's nodes and their token, which are kept up to date. */
async function watchNodes(
  ctx: AttachContext,
  trust: Trust,
  until: AbortSignal,
): Promise<KnownNodes> {
  const { nodes } = ctx.options;
  if (nodes !== undefined) return { roster: await rosterFromUrls(nodes, ctx.logLine) };
  const addresses = new NodeAddresses(ctx.cluster, trust, { tokenFile: ctx.options["token-file"] });
  await addresses.refresh();
  const { roster } = addresses;
  if (roster.addresses().length === 0) ctx.logLine(`waiting for the cluster: ${addresses.reason}`);
  for (const id of roster.closed())
    ctx.logLine(`${id} offers no NBD to this machine, and cannot take over`);
  const watch = async (): Promise<void> => {
    while (!until.aborted) {
      await pause(addresses.silent.length > 0 ? ASK_SOON_MS : ASK_AGAIN_MS, until);
      if (!until.aborted) await addresses.refresh().catch(unlessEngineError);
    }
  };
  void watch();
  return addresses;
}

/** An idle process allocates too little to cause a full collection, and would keep a burst's buffers. */
function returnMemory(bufferPool: BufferPool): void {
  if (bufferPool.trim() >= COLLECT_BYTES_MIN) Bun.gc(true);
}

function unlessEngineError(error: unknown): void {
  if (!(error instanceof EngineError)) throw error;
}

/** Builds the gateway that fails over between nodes. It logs each distinct refusal once, until I/O resumes. */
function failoverOf(
  ctx: AttachContext,
  client: Attachment,
  nodes: KnownNodes,
  trust: Trust,
  failures: string[],
  bufferPool: BufferPool,
): FailoverGateway {
  const { name } = ctx.args;
  const printed = new Set<string>();
  let isReadOnly = false;
  const adviseOnce = async (link: NbdLink): Promise<void> => {
    const isNew = link.isReadOnly && !isReadOnly;
    isReadOnly = link.isReadOnly;
    if (!isNew) return;
    const advice =
      ctx.options.nodes === undefined
        ? await readOnlyAdvice(ctx.cluster, name)
        : generalReadOnlyAdvice(name);
    ctx.logLine(`${name} is read-only here: ${advice}`);
  };
  return new FailoverGateway({
    limits: VOLUME_LIMITS,
    bufferPool,
    roster: nodes.roster,
    dial: (node, generation, hooks) => {
      const link: NbdLink = new NbdLink(
        node,
        {
          name,
          tag: attachmentTag(client, generation),
          identity: ctx.options.identity,
          token: nodes.token,
        },
        {
          ...hooks,
          opened() {
            void adviseOnce(link);
            hooks.opened();
          },
          ended(why) {
            const text = `${name}: ${node}: ${why.refused}`;
            if (!printed.has(text)) ctx.logLine(text);
            printed.add(text);
            hooks.ended(why);
          },
        },
        trust,
      );
      return link;
    },
    notify(event, text) {
      if (event === "resumed") printed.clear();
      if (event === "failed") failures.push(text);
      ctx.logLine(`${name}: ${text}`);
    },
  });
}

/** Waits until the volume is open. Returns null if a signal arrives first. */
async function opened(
  ctx: AttachContext,
  failover: FailoverGateway,
  claim: DeviceClaim | null,
): Promise<GrantedExport | null> {
  const { promise, resolve } = Promise.withResolvers<JoinOutcome | null>();
  const cancel = claim ? failover.joinDevice(claim.recorder, resolve) : failover.join(resolve);
  if (ctx.signal.aborted) resolve(null);
  ctx.signal.addEventListener("abort", () => resolve(null));
  const text = `${ctx.args.name}: still waiting for the cluster, or for the holder, if that has this attachment's ID`;
  using _late = setTimeout(() => ctx.logLine(text), ASK_AGAIN_MS);
  const outcome = await promise.finally(cancel);
  if (outcome === null || !("refused" in outcome)) return outcome;
  if (claim?.device) throw await claim.device.refuse(outcome.refused, outcome.hint);
  if (outcome.isOldRelease)
    throw new EngineError("OLD_RELEASE", `${ctx.args.name}: ${outcome.refused}`);
  if (outcome.isDenied)
    throw new EngineError("NOT_ALLOWED", `${ctx.args.name}: ${outcome.refused}`, {
      hint: GRANTS_HINT,
    });
  const code = outcome.isTemporary ? "BAD_OPTION" : "NOT_FOUND";
  throw new EngineError(code, `${ctx.args.name}: ${outcome.refused}`);
}

/** Waits for `isMet`, and prints `text` if that takes long. A second signal ends the process. */
async function waitUntil(
  ctx: AttachContext,
  isMet: () => boolean | Promise<boolean>,
  text: string,
): Promise<void> {
  for (let count = 1; !(await isMet()); count++) {
    if (count * STOP_POLL_MS === 1_000)
      ctx.logLine(`${text}; a second signal stops at once, and loses writes`);
    await sleep(STOP_POLL_MS);
  }
}

/**
 * Runs the device's watchdog. Its error is left unhandled, so that the process exits without waiting
 * for an unmount.
 */
async function watchDevice(
  ctx: AttachContext,
  failover: FailoverGateway,
  claim: DeviceClaim,
): Promise<never> {
  const { name } = ctx.args;
  const watchdog = new Watchdog({ isShuttingDown, unmount: () => unmount(name) });
  for (;;) {
    await sleep(WATCH_MS, undefined, { ref: false });
    const isDisconnected = failover.isIdle && !ctx.signal.aborted;
    const failure = isDisconnected ? `${devicePath(name)} was disconnected` : failover.failure;
    const health = {
      failure: claim.recorder.connection ? failure : null,
      // The requests of a device that is not resumed yet wait in the kernel.
      oldestId: claim.recorder.predecessor ? 0 : failover.requests.open.keys().next().value,
      awaitsUnmount: ctx.signal.aborted && existsSync(devicePath(name)),
    };
    await watchdog.check(health).catch(async (error) => {
      claim.socket?.cut();
      await claim.device?.fail();
      throw error;
    });
  }
}

/** Serves the device until it is unmounted after a stop, or left to a successor at SIGUSR2. */
async function serveDevice(
  ctx: AttachContext,
  failover: FailoverGateway,
  claim: DeviceClaim,
  granted: GrantedExport,
  stack: AsyncDisposableStack,
): Promise<string> {
  const { name } = ctx.args;
  const link = devicePath(name);
  const socket = await openKernelSocket(name, granted);
  claim.socket = socket;
  try {
    await claim.device?.adopt({ socket: socket.fd, sizeBytes: granted.sizeBytes });
    claim.device ??= await NbdDevice.connect(name, claim.backend, socket.fd, granted);
  } catch (error) {
    granted.connection.disconnect();
    throw error;
  } finally {
    closeSync(socket.fd);
  }
  const { device } = claim;
  let isLeaving = false;
  process.on("SIGUSR2", async () => {
    if (isLeaving) return;
    isLeaving = true;
    if (!device.isResumable) {
      ctx.logLine(`stopping as at SIGTERM, since resuming ${link} needs Linux 5.14`);
      if (!ctx.signal.aborted) process.kill(process.pid, "SIGTERM");
      return;
    }
    ctx.logLine(`flushing, and then leaving ${link} to the next process`);
    await socket.handOver(failover);
    // An orderly close would release an exclusive volume.
    process.exit(0);
  });
  stack.defer(async () => {
    const isFree = async (): Promise<boolean> => !(await isDeviceBusy(device.path));
    await waitUntil(ctx, isFree, `waiting for ${link} to be unmounted`);
    await device.disconnect();
  });
  const follow = (): void => {
    const sizeBytes = failover.offer?.sizeBytes ?? 0;
    if (sizeBytes <= socket.served.sizeBytes) return;
    socket.served.sizeBytes = sizeBytes;
    void device.grow(sizeBytes).then(() => ctx.logLine(`${link} has ${sizeBytes} bytes now`));
  };
  stack.adopt(setInterval(follow, STOP_POLL_MS), clearInterval);
  return `${link} (${device.path})`;
}

async function serve(
  ctx: AttachContext,
  failover: FailoverGateway,
  device: DeviceClaim | null,
  stack: AsyncDisposableStack,
): Promise<void> {
  const { name } = ctx.args;
  const socket = socketOf(ctx);
  const server = new SocketServer(name, failover);
  await server.listen(socket);
  stack.defer(async () => {
    server.shutDown();
    await waitUntil(
      ctx,
      () => failover.isIdle,
      `${name}: waiting for a node to take the last writes`,
    );
  });
  const notify = openNotifier(process.env["NOTIFY_SOCKET"]);
  if (device !== null && notify !== null) void watchDevice(ctx, failover, device);
  const granted = await opened(ctx, failover, device);
  if (granted === null) return;
  const { sizeBytes, isReadOnly, connection } = granted;
  const uri = `nbd+unix:///${name}?socket=${encodeURI(socket)}`;
  if (device === null) connection.close();
  const place = device === null ? uri : await serveDevice(ctx, failover, device, granted, stack);
  await ctx.answer(
    {
      event: "ready",
      name,
      sizeBytes,
      isReadOnly,
      socket,
      uri,
      device: device && devicePath(name),
    },
    `${name} is attached${isReadOnly ? " read-only" : ""} as ${place}`,
  );
  notify?.("READY=1\n");
  while (!ctx.signal.aborted) await pause(ASK_AGAIN_MS, ctx.signal);
}

/** Fails the device that a process has left, so that its requests end and it can be unmounted. */
async function abandon(ctx: AttachContext): Promise<void> {
  const { name } = ctx.args;
  await prepareDevice(name);
  const device = await NbdDevice.find(name);
  await device?.fail();
  await ctx.answer(
    { name, device: device?.path ?? null },
    device ? `${device.path} now fails all requests; unmount it` : `${name} has no device here`,
  );
}

export const volumeAttach = command({
  name: "volume attach",
  finishesUnread: true,
  summary: "Serve a volume on this machine, through whichever node is up",
  details:
    "It runs until SIGINT or SIGTERM, and waits for as long as the cluster is away. When its node fails, it sends the unflushed writes to another. Without --socket it needs root and Linux's nbd module. That device outlives the process: after SIGUSR2 or a kill, its requests wait, and the same command resumes it if no write was lost.",
  args: [volumeNameArg],
  options,
  errors: [
    "NOT_FOUND",
    "NOT_ALLOWED",
    "BAD_OPTION",
    "BAD_CONFIG",
    "OLD_RELEASE",
    "VOLUME_CONFLICT",
    "VOLUME_DEVICE",
    "VOLUME_WRITES_LOST",
  ],
  examples: [
    "cairn volume attach vol0",
    "cairn volume attach vol0 --socket vol0.sock",
    "cairn volume attach vol0 --units /srv/data",
  ],
  async run(ctx) {
    const { name } = ctx.args;
    const { socket, units, identity } = ctx.options;
    if (!VOLUME_NAME.test(name))
      throw new EngineError("NOT_FOUND", `no volume named ${JSON.stringify(name)}`);
    if (units !== undefined && socket !== undefined)
      throw new EngineError("USAGE", "volume attach: give --socket or --units, not both");
    if (identity === "" || (identity !== undefined && units !== undefined))
      throw new EngineError(
        "USAGE",
        "volume attach: --identity needs a name, and excludes --units",
      );
    if (ctx.options["token-file"] !== undefined && (ctx.options.nodes ?? units) !== undefined)
      throw new EngineError("USAGE", "volume attach: --token-file excludes --nodes and --units");
    if (ctx.options.abandon && (socket ?? units) !== undefined)
      throw new EngineError("USAGE", "volume attach: --abandon excludes --socket and --units");
    if (ctx.options.abandon) return abandon(ctx);
    if (units !== undefined) return printUnits(ctx, name, realPathOf(units), ctx.options.nodes);
    // Ignore SIGHUP: a mount or a virtual machine outlives the terminal that started this command.
    process.on("SIGHUP", () => {});
    const fresh = deriveAttachmentId(socketOf(ctx), identity);
    const device = socket === undefined ? await claimDevice(name, fresh) : null;
    const client = device?.attachment ?? fresh;
    const failures = [] as string[];
    const bufferPool = new BufferPool(false);
    const over = new AbortController();
    {
      await using stack = new AsyncDisposableStack();
      stack.defer(() => over.abort());
      const trust = new Trust();
      const nodes = await watchNodes(ctx, trust, over.signal);
      const failover = failoverOf(ctx, client, nodes, trust, failures, bufferPool);
      const { tickMs } = VOLUME_LIMITS;
      stack.adopt(
        setInterval(() => failover.tick(tickMs), tickMs),
        clearInterval,
      );
      stack.adopt(
        setInterval(() => returnMemory(bufferPool), TRIM_MS),
        clearInterval,
      );
      stack.defer(() => failover.tick(0));
      await serve(ctx, failover, device, stack);
    }
    if (failures.length > 0) throw new EngineError("VOLUME_WRITES_LOST", `${name}: ${failures[0]}`);
  },
});
