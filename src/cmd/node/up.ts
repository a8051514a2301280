/**
 * `cairn up`: runs a whole cluster of real node processes on this machine (docs/getting-started.md).
 * The data directory keeps identities, ports and data, so running `cairn up` on it again resumes the
 * cluster. With --run, it runs a command instead of waiting, and leaves stdout to that command.
 */

import { existsSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import type { Cluster } from "../../engine/config/cluster-file.ts";
import { CLUSTER_FILE, readCluster } from "../../engine/config/cluster-file.ts";
import { PROCESS_LAYOUTS, type ProcessLayout } from "../../engine/config/process-layout.ts";
import { isRekorKind } from "../../engine/config/settings/cluster-settings.ts";
import { originSchema } from "../../engine/config/settings/schemas.ts";
import { settingOption } from "../../engine/config/settings/start-options.ts";
import type { ReadyLine } from "../../engine/node/daemon/start.ts";
import type { NewClusterSpec } from "../../engine/node/directory/cluster-folder.ts";
import type { ClusterProcesses } from "../../engine/node/up/cluster-processes.ts";
import { formatUpLine } from "../../engine/node/up/node-lines.ts";
import { makeFolder, resolveDirOption } from "../../engine/os/make-folder.ts";
import { startCommand } from "../../engine/os/start-command.ts";
import { becomeOwnerOf } from "../../engine/store/os/owner.ts";
import { awsVariables } from "../access/aws-variables.ts";
import { exportedVariables, staleVariables, trustVariables } from "../access/client-variables.ts";
import { clientVariables } from "../access/env.ts";
import { makeStdoutPrivate } from "../cli/out.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { whenAborted, whenStdinEnds } from "../cli/until-aborted.ts";
import { UserCommand } from "../cli/user-command.ts";
import { createFirstVolumes, parseVolumes } from "../volume/first-volumes.ts";
import { logFormatOption, logLevelOf, logLevelOption } from "./log-options.ts";
import { paranoidMaxOption } from "./run.ts";

const NODES = 3;
/** The interval of an idle timer. Without any timer, the runtime busy-loops once all nodes have exited. */
const AWAKE_MS = 60_000;

export const upCommand = command({
  name: "up",
  finishesUnread: true,
  summary: "Run a cluster of real nodes on this machine",
  details:
    "When all nodes are ready, it prints a summary on a terminal, and otherwise one line of JSON.",
  args: [],
  options: [
    {
      name: "nodes",
      type: "count",
      value: "N",
      description: "number of nodes to create (default: 3); an existing cluster keeps its size",
    },
    {
      name: "data",
      type: "string",
      value: "DIR",
      description:
        "the cluster's directory, created or resumed (default: a new one in the state directory)",
    },
    {
      name: "run",
      type: "string",
      value: "CMD",
      description: "run a shell command against the cluster, then stop and exit with its status",
    },
    {
      name: "volume",
      type: "string",
      value: "NAME=SIZE",
      many: true,
      description:
        "create this volume if it is missing (default: vol0=1G in a cluster that never had one)",
    },
    {
      name: "no-merge",
      type: "flag",
      description: "start without the merge loop, to run its steps by hand",
    },
    {
      name: "paranoid",
      type: "flag",
      description: "make each node mirror its replicated store in memory and compare every read",
    },
    paranoidMaxOption,
    {
      ...logLevelOption,
      description:
        "show the nodes' events of this level and above (default: info, or error with --run)",
    },
    logFormatOption,
    { name: "restart", type: "flag", description: "restart a node if it dies" },
    { name: "stdin", type: "flag", description: "for a parent process: stop when stdin closes" },
    {
      name: "backupquorum",
      type: "count",
      value: "K",
      description:
        "how many secondaries must verify an entry before it is signed (default: 1, or 0 without secondaries)",
    },
    {
      name: "storagequorum",
      type: "count",
      value: "N",
      description:
        "how many storage nodes must store an entry before its receipt (default: 2, or 1 with one node)",
    },
    {
      name: "processes",
      type: PROCESS_LAYOUTS,
      description: "the merge loop's process layout in a new cluster: sets merge.processes",
    },
    {
      ...settingOption("website-port"),
      description: "serve websites: the first node on this port, and each other node on the next",
    },
    settingOption("website-domain"),
    settingOption("local-users"),
    settingOption("log-origin"),
    settingOption("log-kind"),
  ],
  errors: [
    "NODE_RUNNING",
    "NODE_EXISTS",
    "MERGE_QUORUM_IMPOSSIBLE",
    "BAD_OPTION",
    "UNAVAILABLE",
    "CANNOT_LISTEN",
  ],
  examples: [
    "cairn up",
    "cairn up --data ./cluster --nodes 5",
    "cairn up --run 'cairn log add README.md'",
  ],
  async run(ctx) {
    const { lockFile } = await import("../../engine/os/lock.ts");
    const { ClusterProcesses } = await import("../../engine/node/up/cluster-processes.ts");
    const { registerCluster } = await import("../../engine/config/running-clusters.ts");
    if (ctx.options.stdin && ctx.options.run !== undefined)
      throw new EngineError(
        "BAD_OPTION",
        "--stdin and --run are mutually exclusive: the command inherits stdin",
      );
    // The ready line has the root key of S3. With --run, stdout is that command's.
    if (ctx.options.run === undefined) makeStdoutPrivate();
    const log = {
      level: logLevelOf(ctx.options["log-level"], ctx.options.run === undefined ? "info" : "error"),
      format: ctx.options["log-format"],
    };
    const logLine = (text: string): void => ctx.logLine(formatUpLine(log, "info", text));
    const volumes = parseVolumes(ctx.options.volume);
    const stopRequested = Promise.race([
      whenAborted(ctx.signal),
      ...(ctx.options.stdin ? [whenStdinEnds()] : []),
    ]);
    const dir = await dataFolder(ctx.options);
    await using closers = new AsyncDisposableStack();
    // Reading stdin keeps the process alive.
    if (ctx.options.stdin) closers.defer(() => void process.stdin.pause());
    becomeOwnerOf(dir, process.execPath);
    const lock = await lockFile(join(dir, "lock.up"), { busy: "NODE_RUNNING" });
    closers.defer(() => lock.release());
    const register = async (isStarting: boolean): Promise<void> =>
      closers.defer(
        await registerCluster(dir, { isForCommand: ctx.options.run !== undefined, isStarting }),
      );
    // From here on, a command that names no cluster must not take another one for this.
    await register(true).catch(() => {}); // the second call reports the failure
    const cluster = await openCluster(dir, ctx.options);
    const { addServicePorts } = await import("../../engine/node/directory/service-ports.ts");
    await addServicePorts(cluster, logLine);
    const s3 = await rootKeyOf(cluster);
    const processes = new ClusterProcesses(cluster, {
      merge: !ctx.options["no-merge"],
      paranoidBytesMax: ctx.options.paranoid ? ctx.options["paranoid-max"] : undefined,
      restart: ctx.options.restart,
      nodeOptions: await nodeOptionsOf(cluster, ctx.options),
      log,
      logLine: ctx.logLine,
    });
    closers.defer(() => processes.stop());
    const nodes = await Promise.race([startOrRestore(cluster, processes), stopRequested]);
    if (nodes === null) return; // a stop was requested before the cluster was ready
    if ((await Promise.race([createFirstVolumes(dir, volumes, logLine), stopRequested])) === null)
      return;
    await register(false).catch((cause: unknown) => {
      if (ctx.options.data === undefined) throw cause;
      logLine(
        `other commands need --cluster ${dir}: ${cause instanceof Error ? cause.message : cause}`,
      ); // a service user has no home
    });
    const ready = readyLine(cluster, nodes, s3);
    if (ctx.options.run !== undefined)
      return ctx.exitWith(
        await runCommand(ctx.options.run, { dir, ready, ownPids: () => processes.pids() }, ctx),
      );
    if (process.stdout.isTTY && !ctx.json) await ctx.answer(ready, summaryOf(dir, ready));
    else {
      await ctx.answer(ready, JSON.stringify(ready));
      logLine(
        `${nodes.length} nodes are running in ${dir} until Ctrl-C; in another shell, try: cairn status, cairn kv put motd hello, cairn log add FILE`,
      );
      logLine(`the status page is at ${nodes[0]?.admin}/ui/`);
      if (nodes[0]?.console) logLine(`the console is at ${nodes[0].console}/`);
    }
    const awake = setInterval(() => {}, AWAKE_MS);
    closers.defer(() => clearInterval(awake));
    await stopRequested;
  },
});

type NodeOptions = Readonly<
  Record<"website-port" | "website-domain" | "local-users", string | undefined>
>;

/** An empty variable closes the websites' port, as it does for `node run`. */
const websitePortIn = (options: NodeOptions): string | undefined =>
  options["website-port"] ?? process.env["CAIRN_WEBSITE_PORT"];

/** The options with which each node is started, and which it writes into its settings. */
async function nodeOptionsOf(cluster: Cluster, options: NodeOptions): Promise<string[][]> {
  const { portOptionsOf, websitePortsOf } = await import("../../engine/node/up/ports.ts");
  const common = (["website-domain", "local-users"] as const).flatMap((name) =>
    options[name] === undefined ? [] : `--${name}=${options[name]}`,
  );
  const websitePorts = websitePortsOf(websitePortIn(options), cluster.nodes.length);
  return (await portOptionsOf(cluster, websitePorts)).map((own) => [...own, ...common]);
}

/** Starts the nodes. If one of them fails, the others give up their new settings too. */
async function startOrRestore(
  { nodes }: Cluster,
  processes: ClusterProcesses,
): Promise<readonly ReadyLine[]> {
  const { restoreSettings, saveSettings } = await import(
    "../../engine/node/directory/failed-start.ts"
  );
  const saved = await Promise.all(nodes.map(({ dir }) => saveSettings(dir)));
  try {
    return await processes.start();
  } catch (error) {
    // The failure of the start is the one to report.
    await Promise.allSettled(saved.map((each) => restoreSettings(each)));
    throw error;
  }
}

type S3Access = { readonly accessKey: string; readonly secretKey: string; readonly region: string };

/** Returns the S3 root key. A cluster from a release without S3 gets its secret here. */
async function rootKeyOf({ nodes }: Cluster): Promise<S3Access | null> {
  const { shareSecret } = await import("../../engine/config/cluster-secret.ts");
  const { REGION, rootCredentials } = await import("../../engine/s3/policy/keys.ts");
  const secret = shareSecret(nodes.map(({ dir }) => dir));
  return secret === undefined ? null : { ...rootCredentials(secret), region: REGION };
}

type ClusterReady = {
  readonly event: "ready";
  readonly nodes: readonly Pick<
    ReadyLine,
    "id" | "admin" | "s3" | "nbd" | "etcd" | "log" | "console"
  >[];
  /** The root key of S3. */
  readonly s3: S3Access | null;
  readonly log: { readonly origin: string; readonly vkey: string };
};

function readyLine(
  { origin, vkey }: Cluster,
  nodes: readonly ReadyLine[],
  access: S3Access | null,
): ClusterReady {
  const rows = nodes.map(({ id, pid, dir, admin, peer, s3, nbd, etcd, log, console }) => ({
    id,
    pid,
    dir,
    admin,
    peer,
    s3,
    nbd,
    etcd,
    log,
    console,
  }));
  return { event: "ready", nodes: rows, s3: access, log: { origin, vkey } };
}

/** The cluster's summary for a terminal, which leaves out the secret key. */
function summaryOf(dir: string, { nodes, log }: ClusterReady): string {
  const rows = nodes.map(({ id, admin, log, s3, nbd, etcd }) => [
    id,
    admin,
    log,
    ...[s3, nbd, etcd].map((url) => url ?? "-"),
  ]);
  return `
${formatTable([["NODE", "ADMIN AND KEYS", "LOG", "S3", "NBD", "ETCD"], ...rows])}

Directory     ${dir}
Console       ${nodes[0]?.console?.concat("/") ?? "-"}
Status page   ${nodes[0]?.admin}/ui/
Verifier key  ${log.vkey}

The cluster is ready, and runs until Ctrl-C. In another shell:
  eval "$(cairn env)"   # its addresses and S3 keys, for other clients and the console
  cairn status
  cairn kv put motd hello`;
}

async function dataFolder({
  data: given,
  ...options
}: ClusterOptions & { readonly data: string | undefined }): Promise<string> {
  const { stateFolder } = await import("../../engine/os/state-folder.ts");
  const fresh = `${new Date().toISOString().slice(0, 19).replaceAll(/[-:]/g, "")}-${process.pid}`;
  const dir =
    given === undefined
      ? join(stateFolder(), "clusters", fresh)
      : resolveDirOption("--data", given);
  await mustBeNoNode(dir);
  const { RESTORE_FOLDER } = await import("../../engine/node/directory/cluster-folder.ts");
  if (existsSync(join(dir, RESTORE_FOLDER)) && (await readCluster(dir)) === null)
    throw new EngineError(
      "NODE_EXISTS",
      `--data ${dir} holds a restore that has not finished: run \`cairn backup restore\` again`,
    );
  // Validate first, so that a refusal leaves no directory behind.
  if ((await readCluster(dir)) === null) {
    const { websitePortsOf } = await import("../../engine/node/up/ports.ts");
    websitePortsOf(websitePortIn(options), (await draftOf(options)).nodeCount);
  }
  await makeFolder("--data", dir);
  return dir;
}

/** Throws if `dir` is a node's directory or directly inside one, where `up` would nest a second cluster. */
async function mustBeNoNode(dir: string): Promise<void> {
  const { IDENTITY_FILE } = await import("../../engine/config/config.ts");
  // The path may be a subdirectory of a node, such as its store.
  if (existsSync(join(dirname(dir), IDENTITY_FILE))) return mustBeNoNode(dirname(dir));
  if (!existsSync(join(dir, IDENTITY_FILE)) || existsSync(join(dir, CLUSTER_FILE))) return;
  const around = await readCluster(dirname(dir));
  const wayOut =
    around === null
      ? `\`${startCommand(dir)}\` runs it`
      : `its cluster is one level up: --data ${around.dir}`;
  throw new EngineError(
    "NODE_EXISTS",
    `--data ${dir} is the directory of node ${basename(dir)}; ${wayOut}`,
  );
}

type Settings = Readonly<Record<"backupquorum" | "storagequorum", number | undefined>> & {
  readonly processes: ProcessLayout | undefined;
  readonly "log-origin": string | undefined;
  readonly "log-kind": string | undefined;
};
type ClusterOptions = Settings & NodeOptions & { readonly nodes: number | undefined };

async function openCluster(dir: string, options: ClusterOptions): Promise<Cluster> {
  const { createCluster } = await import("../../engine/node/directory/cluster-folder.ts");
  const { nodes } = options;
  const found = await readCluster(dir);
  if (found !== null) {
    if (nodes !== undefined && nodes !== found.nodes.length)
      throw new EngineError(
        "BAD_OPTION",
        `--nodes ${nodes}: the cluster in ${dir} has ${found.nodes.length}`,
      );
    await mustBeWhole(found);
    await checkSettings(found, options);
    return found;
  }
  return createCluster(dir, await draftOf(options));
}

/** Plans a new cluster from the options. Throws BAD_OPTION or MERGE_QUORUM_IMPOSSIBLE. */
async function draftOf({
  nodes: nodeCount = NODES,
  backupquorum,
  storagequorum,
  processes,
  "log-origin": origin,
  "log-kind": kind = "plain",
}: ClusterOptions): Promise<NewClusterSpec> {
  const { CLUSTER_NODES_MAX } = await import("../../engine/node/directory/cluster-folder.ts");
  if (nodeCount < 1 || nodeCount > CLUSTER_NODES_MAX)
    throw new EngineError("BAD_OPTION", `--nodes ${nodeCount}: expected 1 to ${CLUSTER_NODES_MAX}`);
  if (backupquorum !== undefined && backupquorum > nodeCount - 1)
    throw new EngineError(
      "MERGE_QUORUM_IMPOSSIBLE",
      `--backupquorum ${backupquorum}: ${nodeCount} nodes have ${nodeCount - 1} secondaries`,
    );
  if (storagequorum !== undefined && (storagequorum < 1 || storagequorum > nodeCount))
    throw new EngineError(
      "BAD_OPTION",
      `--storagequorum ${storagequorum}: expected 1 to ${nodeCount}, the number of storage nodes`,
    );
  const knobs = {
    ...(backupquorum === undefined ? {} : { backupquorum }),
    ...(storagequorum === undefined ? {} : { storagequorum }),
    ...(processes === undefined ? {} : { processes }),
  };
  if (origin !== undefined && originSchema.parse(origin) === null)
    throw new EngineError(
      "BAD_OPTION",
      `--log-origin ${JSON.stringify(origin)}: expected ${originSchema.what}`,
    );
  const settings = isRekorKind(kind) ? { log: { rekor: true } } : {};
  return { nodeCount, knobs, settings, ...(origin === undefined ? {} : { origin }) };
}

/** Throws if a node's directory is lost. It is not recreated, since the members must agree on a replacement. */
async function mustBeWhole({ nodes }: Cluster): Promise<void> {
  const { hasConfig } = await import("../../engine/node/directory/replace.ts");
  const lost = nodes.filter(({ dir }) => !hasConfig(dir));
  if (lost.length === 0) return;
  const start = nodes.filter(({ dir }) => hasConfig(dir)).map(({ dir }) => startCommand(dir));
  const way =
    lost.length * 2 < nodes.length
      ? `start the others (${start.join(", ")}), then cairn node replace ${lost[0]?.id}`
      : "most disks are gone: start no node, and see `cairn node recover --help`";
  throw new EngineError(
    "NOT_FOUND",
    `the directory of ${lost.map(({ id }) => id).join(", ")} is lost; ${way}`,
  );
}

/** Throws if an option contradicts the existing cluster's settings of the log, which only config.toml can change. */
async function checkSettings(cluster: Cluster, request: Settings): Promise<void> {
  const { loadNode } = await import("../../engine/config/config.ts");
  const { "log-origin": origin, "log-kind": kind } = request;
  if (origin !== undefined && origin !== cluster.origin)
    throw new EngineError("BAD_OPTION", `--log-origin ${origin}: the log has ${cluster.origin}`);
  for (const { id, dir } of cluster.nodes) {
    const node = await loadNode(dir);
    if (kind !== undefined && isRekorKind(kind) !== node.wantsRekor)
      throw new EngineError(
        "BAD_OPTION",
        `--log-kind ${kind}: node ${id} has the other kind; change [log] rekor in ${dir}/config.toml`,
      );
    const merge = { ...node.merge, processes: node.mergeProcesses };
    // The line that made the cluster stays valid after `config set` has changed a value.
    for (const knob of ["backupquorum", "storagequorum", "processes"] as const)
      if (
        request[knob] !== undefined &&
        ![merge[knob], node.own.given.get(`merge.${knob}`)?.value].includes(request[knob])
      )
        throw new EngineError(
          "BAD_OPTION",
          `--${knob} ${request[knob]}: node ${id} has ${merge[knob]}; change [merge] ${knob} in ${dir}/config.toml`,
        );
  }
}

type Running = { readonly dir: string; readonly ready: ClusterReady; ownPids(): number[] };

/** Runs the command with our stdin and stdout; resolves with its exit status. */
async function runCommand(
  text: string,
  { dir, ready, ownPids }: Running,
  { signal, logLine }: Pick<Context, "signal" | "logLine">,
): Promise<number> {
  // Point the command at this cluster, and not at another that is running or named in the environment.
  for (const name of exportedVariables()) delete process.env[name];
  const isSecure = ready.nodes[0]?.admin.startsWith("https:") === true;
  const { resolveCluster } = await import("../../engine/client/cluster.ts");
  const env = {
    ...clientVariables(
      dir,
      ready.nodes[0] ?? {},
      { ...ready.s3, ...ready.log },
      ready.nodes.map(({ etcd }) => etcd),
    ),
    ...(await awsVariables(ready.nodes[0]?.s3 ?? "", logLine)),
    ...(isSecure && (await trustVariables(await resolveCluster(dir), Bun.hash(dir).toString(16)))),
    CAIRN_READY: JSON.stringify(ready),
  };
  for (const name of staleVariables(env)) delete process.env[name];
  const status = await new UserCommand(["/bin/sh", "-c", text], { env, signal, ownPids }).ended;
  return signal.aborted ? 0 : status; // the signal decides the status
}
