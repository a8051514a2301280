/**
 * `cairn node`: commands for one node. `init` creates an identity, `run` runs a node in the
 * foreground, and `status` queries running nodes.
 */

import { join, resolve } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import type { NodeAnswer } from "../../engine/client/cluster.ts";
import { askStatuses, mustHaveAnswered, resolveCluster } from "../../engine/client/cluster.ts";
import { askNode } from "../../engine/node/http/ask-node.ts";
import { makeFolder, namedFolder } from "../../engine/node/os/make-folder.ts";
import { widenThreadPool } from "../../engine/node/os/thread-pool.ts";
import { becomeOwnerOf } from "../../engine/store/os/owner.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { aborted, inputEnd } from "../cli/until-told.ts";
import { versionLine } from "../cli/version.ts";
import { tellVoteless } from "../sync/paxos.ts";
import { nodeAdd } from "./add.ts";
import { nodeBackup } from "./backup.ts";
import { nodeDrain } from "./drain.ts";
import { nodeFinalize } from "./finalize.ts";
import { logFormatOption, logLevelOf, logLevelOption } from "./log-options.ts";
import { machineNames } from "./machine-name.ts";
import { nodeRecover } from "./recover.ts";
import { nodeRemove } from "./remove.ts";
import { nodeReplace } from "./replace.ts";
import { nodeRole } from "./role.ts";
import { nodeUnit } from "./unit.ts";

const nodeInit = command({
  name: "node init",
  summary: "Create a node's identity and directory, or those of a whole cluster",
  args: [],
  options: [
    {
      name: "dir",
      form: "string",
      value: "DIR",
      default: ".",
      means: "the node's directory; with --hosts, the parent of all node directories",
    },
    {
      name: "hosts",
      form: "string",
      value: "HOST,…",
      means: "create a cluster with one node per host; the first orders and signs the log",
    },
  ],
  errors: ["NODE_EXISTS", "BAD_OPTION"],
  examples: [
    "cairn node init --dir ./node-a",
    "cairn node init --dir ./cluster --hosts alpha,beta,gamma",
  ],
  async run(ctx) {
    const dir = namedFolder("--dir", ctx.options.dir);
    becomeOwnerOf(dir);
    await makeFolder("--dir", dir);
    if (ctx.options.hosts !== undefined) return initCluster(ctx, dir, ctx.options.hosts);
    const { initNode } = await import("../../engine/node/folder/init.ts");
    const keys = await initNode(dir);
    await ctx.answer(
      keys,
      Object.entries(keys)
        .map(([name, value]) => `${name} = ${JSON.stringify(value)}`)
        .join("\n"),
    );
  },
});

async function initCluster(
  ctx: Pick<Context, "answer" | "note">,
  dir: string,
  text: string,
): Promise<void> {
  const { CLUSTER_NODES_MAX, createCluster } = await import(
    "../../engine/node/folder/cluster-folder.ts"
  );
  const { endpointText } = await import("../../engine/node/os/endpoint.ts");
  const hosts = machineNames(text, CLUSTER_NODES_MAX);
  const { nodes, origin, vkey } = await createCluster(dir, {
    nodeCount: hosts.length,
    knobs: {},
    hosts,
  });
  const rows = nodes.map(({ id, dir, peer, admin, log }) => ({
    id,
    host: peer.host,
    dir,
    peer: endpointText(peer),
    admin: `http://${endpointText(admin)}`,
    log: `http://${endpointText(log)}/log`,
  }));
  await ctx.answer(
    { nodes: rows, log: { origin, vkey } },
    formatTable([["NODE", "HOST", "FOLDER"], ...rows.map((row) => [row.id, row.host, row.dir])]),
  );
  ctx.note(
    "move each directory to its machine and run `cairn node run --dir DIR` there; once all are running, run `cairn log init --cluster DIR` on the first",
  );
  ctx.note(
    `keep a copy of ${join(rows[0]?.dir ?? dir, "log.key")} in a safe place: nothing else can sign the log`,
  );
}

export const paranoidMaxOption = {
  name: "paranoid-max",
  form: "size",
  value: "SIZE",
  default: "256M",
  means: "with --paranoid: refuse to start if the store is larger than this",
} as const;

const nodeRun = command({
  name: "node run",
  finishesUnread: true,
  summary: "Run a node in the foreground",
  args: [],
  options: [
    { name: "dir", form: "string", value: "DIR", default: ".", means: "the node's directory" },
    { name: "no-merge", form: "flag", means: "on the primary: do not run the merge loop" },
    {
      name: "paranoid",
      form: "flag",
      means:
        "mirror the replicated store in memory, compare every read, and stop at the first difference",
    },
    paranoidMaxOption,
    logLevelOption,
    logFormatOption,
    { name: "stdin", form: "flag", means: "for a parent process: stop when stdin closes" },
  ],
  errors: [
    "NOT_FOUND",
    "NODE_RUNNING",
    "BAD_CONFIG",
    "IDENTITY_MODE",
    "STORE_CORRUPT",
    "STORE_TRUNCATED",
    "STORE_SYNC_FAILED",
    "CANNOT_LISTEN",
  ],
  examples: ["cairn node run --dir ./cluster/a"],
  async run(ctx) {
    widenThreadPool();
    const { loadNode } = await import("../../engine/node/config/config.ts");
    const { startRepairing } = await import("../../engine/node/daemon/restarts.ts");
    const { EventLog } = await import("../../engine/node/events/event-log.ts");
    const { signal } = ctx;
    const stdinEnd = ctx.options.stdin ? inputEnd() : new Promise<null>(() => {});
    try {
      becomeOwnerOf(resolve(ctx.options.dir), process.execPath);
      const node = await loadNode(resolve(ctx.options.dir));
      const events = new EventLog({
        write: ctx.note,
        level: logLevelOf(ctx.options["log-level"]),
        format: ctx.options["log-format"],
        secrets: [node.adminToken, node.readToken, node.logToken].concat(
          node.oldAdminToken,
          node.oldReadToken,
          node.oldLogToken,
        ),
      });
      const stop = new AbortController();
      void Promise.race([stdinEnd, aborted(signal)]).then(() => stop.abort());
      const daemon = await startRepairing(() => loadNode(node.dir), {
        signal: stop.signal,
        merge: !ctx.options["no-merge"],
        paranoidBytesMax: ctx.options.paranoid ? ctx.options["paranoid-max"] : undefined,
        version: versionLine,
        note: events.note,
        events,
      });
      const { id, pid, admin } = daemon.ready;
      events.info("node started", { node: id, version: versionLine, pid, admin });
      try {
        await ctx.answer(daemon.ready, JSON.stringify(daemon.ready));
        await Promise.race([daemon.ended, stdinEnd, aborted(signal)]);
      } finally {
        await daemon.close();
        events.flush();
        await daemon.ended.then(
          () => events.info("node stopped", { node: id }),
          (error: unknown) => {
            const code = error instanceof EngineError ? error.code : "FAILED";
            events.error("node stopped", { node: id, code });
          },
        );
      }
      await daemon.ended;
    } finally {
      // Reading stdin keeps the process alive, even if the node failed to start.
      process.stdin.pause();
    }
  },
});

const nodeStatus = command({
  name: "node status",
  summary: "Show whether each node is ready and how much of the log it has",
  details: "READY is `resyncing` if the node serves, but one of its mirrors is not clean yet.",
  args: [],
  options: [],
  errors: ["UNAVAILABLE", "NOT_FOUND"],
  examples: ["cairn node status", "cairn node status --json"],
  async run(ctx) {
    const cluster = await resolveCluster(ctx.cluster);
    const answers = await askStatuses(cluster, ctx.timeoutMs, ctx.note);
    const rows = answers.map(({ node, value, error }) =>
      error === null
        ? value
        : { id: node.id, ready: false, error: { code: error.code, message: error.message } },
    );
    const behind = await resyncingNodes(answers, ctx.timeoutMs);
    const text = formatTable([
      ["NODE", "READY", "ROLES", "ORDER", "VERIFIED", "PUBLISHED", "ADMIN"],
      ...answers.map((row) => statusRow(row, behind)),
    ]);
    await ctx.answer(rows, text);
    for (const { node, value } of answers) {
      for (const { detail } of value?.missing ?? []) ctx.note(`${node.id} is not ready: ${detail}`);
      if (value?.ready) tellVoteless(ctx, node.id, value);
    }
    mustHaveAnswered(answers);
  },
});

/** The nodes with a mirror that is not clean. Empty if the volumes cannot be listed. */
async function resyncingNodes(
  answers: readonly NodeAnswer[],
  timeoutMs: number,
): Promise<string[]> {
  const ready = answers.find(({ value }) => value?.ready);
  const listed = ready && (await askNode(ready.node, "GET /volumes", timeoutMs).catch(() => null));
  const mirrors = listed?.volumes.flatMap((volume) => volume.mirrors) ?? [];
  return mirrors.filter(({ state }) => state !== "clean").map(({ node }) => node);
}

function statusRow({ node, value, error }: NodeAnswer, behind: readonly string[]): unknown[] {
  if (error !== null) return [node.id, error.code, "", "", "", "", node.admin];
  const { id, ready, roles, log } = value;
  const sizes = [log?.orderSize, log?.verifiedSize, log?.publishedSize].map((size) => size ?? "-");
  const state = !ready ? "no" : behind.includes(id) ? "resyncing" : "yes";
  return [id, state, roles.join(","), ...sizes, node.admin];
}

export const nodeCommands = [
  nodeInit,
  nodeRun,
  nodeStatus,
  nodeDrain,
  nodeFinalize,
  nodeAdd,
  nodeRemove,
  nodeRole,
  nodeReplace,
  nodeRecover,
  nodeBackup,
  nodeUnit,
];
