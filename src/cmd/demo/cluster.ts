/**
 * The demo's cluster: real node processes on loopback in a temporary directory, as `cairn up` runs
 * them. A node can be killed, and restarted with the command that a user would type. All processes
 * are tied to pipes from this one, so none outlives it. The directory is removed at the end.
 */

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import type { NodeId } from "../../engine/base/ids.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import { trusted } from "../../engine/client/cluster.ts";
import { withRetries } from "../../engine/client/retry.ts";
import { cosignerName } from "../../engine/log/format/cosignature.ts";
import type { Vkey } from "../../engine/log/format/note.ts";
import type { MergeConfig } from "../../engine/log/merge/config.ts";
import type { ReadyLine } from "../../engine/node/daemon/start.ts";
import { whenAborted } from "../cli/until-aborted.ts";
import { PATIENCE_MS } from "./patience.ts";

const NODES = 3;

type Child = Bun.Subprocess<"pipe", "ignore", "inherit" | "ignore">;

export type DemoCluster = {
  readonly dir: string;
  readonly nodes: readonly ReadyLine[];
  /** The cluster as client commands address it. */
  readonly client: ClientCluster;
  /** The keys and settings that an outside verifier is given once. */
  readonly keys: Pick<
    MergeConfig,
    "origin" | "primary" | "secondaries" | "backupquorum" | "receiptKeys"
  >;
  readonly vkey: Vkey;
  readonly cosigners: readonly Vkey[];
  kill(id: NodeId): void;
  /** Starts a killed node again; it is not ready yet when this returns. */
  revive(id: NodeId): Promise<string>;
};

/** Starts the cluster and registers its cleanup with `closers`. Returns null if the signal aborted first. */
export async function startDemoCluster(
  closers: AsyncDisposableStack,
  logLine: (text: string) => void,
  signal: AbortSignal,
): Promise<DemoCluster | null> {
  const { createCluster } = await import("../../engine/node/directory/cluster-folder.ts");
  const { ClusterProcesses } = await import("../../engine/node/up/cluster-processes.ts");
  const { loadNode } = await import("../../engine/config/config.ts");
  const dir = await mkdtemp(join(tmpdir(), "cairn-demo-"));
  closers.defer(() => rm(dir, { recursive: true, force: true }));
  const cluster = await createCluster(dir, { nodeCount: NODES, knobs: { processes: "separate" } });
  const { addServicePorts } = await import("../../engine/node/directory/service-ports.ts");
  await addServicePorts(cluster, logLine);
  const start = (): Promise<readonly ReadyLine[]> => {
    const processes = new ClusterProcesses(cluster, {
      merge: true,
      restart: false,
      log: { level: "error", format: "text" },
      logLine,
    });
    const starting = processes.start();
    closers.defer(() => stopAll(processes, starting));
    return starting;
  };
  // Nodes on a busy machine may be slow to answer each other. A failed start cleans up after itself.
  const started = withRetries({ waitMs: PATIENCE_MS, signal }, start);
  const nodes = await Promise.race([started, whenAborted(signal)]);
  if (nodes === null) return null;
  const { merge } = await loadNode(findDemoNode(nodes, cluster.nodes[0]?.id ?? "").dir);
  const revived: Child[] = [];
  const pids = new Map(nodes.map(({ id, pid }) => [id, pid]));
  closers.defer(() => endAll(revived));
  return {
    dir,
    nodes,
    client: trusted(
      {
        name: dir,
        vkey: cluster.vkey,
        nodes: nodes.map(({ id, admin, log, dir }) => ({ id, admin, log, dir, token: null })),
      },
      new Trust(),
    ),
    keys: merge,
    vkey: { name: merge.origin, type: 1, publicKey: merge.logPublicKey },
    cosigners: merge.secondaries.map((id) => ({
      name: cosignerName(merge.origin, id),
      type: 4,
      publicKey: findNodeKey(merge.cosignerKeys, id),
    })),
    kill: (id) => {
      process.kill(pids.get(id) ?? findDemoNode(nodes, id).pid, "SIGKILL");
    },
    revive: async (id) => {
      const { selfCommand } = await import("../../engine/os/self.ts");
      const { daemonEnvironment } = await import("../../engine/config/settings/start-options.ts");
      const words = ["node", "run", "--dir", findDemoNode(nodes, id).dir];
      const child: Child = Bun.spawn(selfCommand(...words, "--stdin"), {
        stdin: "pipe",
        stdout: "ignore",
        stderr: "ignore",
        env: daemonEnvironment(),
      });
      revived.push(child);
      pids.set(id, child.pid);
      return ["cairn", ...words].join(" ");
    },
  };
}

export function findDemoNode(nodes: readonly ReadyLine[], id: string): ReadyLine {
  const node = nodes.find((each) => each.id === id);
  if (node === undefined)
    throw new EngineError(
      "UNKNOWN_NODE",
      `unknown node ${id}; the nodes are ${nodes.map((each) => each.id).join(", ")}`,
    );
  return node;
}

export function findNodeKey(keys: Readonly<Record<string, Uint8Array>>, id: string): Uint8Array {
  const key = keys[id];
  if (key === undefined) throw new EngineError("UNKNOWN_NODE", `no key of ${id} is known`);
  return key;
}

/**
 * An abandoned start may still bring nodes up. They are stopped too, before their directory is
 * removed.
 */
async function stopAll(
  processes: { stop(): Promise<void> },
  starting: Promise<unknown>,
): Promise<void> {
  await processes.stop();
  await starting.catch(() => {});
  await processes.stop();
}

/** A node exits when its stdin closes. */
async function endAll(children: readonly Child[]): Promise<void> {
  for (const child of children) await child.stdin.end();
  await Promise.all(children.map(({ exited }) => exited));
}
