/**
 * Chooses the NBD, S3 and etcd ports of a node in `[listen]`. They are optional and are not part of
 * `[[member]]`: no other node needs them, and a folder without one does not serve that protocol.
 */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { type Cluster, readCluster } from "../../config/cluster-file.ts";
import { CONFIG_FILE, loadNode, SERVICE_PORTS } from "../../config/config.ts";
import { withListen } from "../../config/member-text.ts";
import { readRunning } from "../../config/running.ts";
import { isLoopback, LOOPBACK_HOST } from "../../os/endpoint.ts";
import { CONFIG_LIMIT, readText } from "../../os/read-whole.ts";
import { rewriteFile } from "../../os/replace-file.ts";
import { FIXED_PORTS, findFreePorts, hostServicePorts } from "./cluster-folder.ts";

/** Gives every stopped node of the cluster the service ports that it lacks. */
export async function addServicePorts(
  { nodes }: Cluster,
  logLine: (text: string) => void,
): Promise<void> {
  for (const { id, dir } of nodes) {
    if ((await readRunning(dir)) !== null) continue; // a running node is its config's only writer
    const path = join(dir, CONFIG_FILE);
    const text = await readText(path, CONFIG_LIMIT);
    const next = await withServicePorts(dir, text);
    if (next === null)
      logLine(`node ${id} lacks a port for NBD, S3 or etcd: CAIRN_PORTS has no free ports`);
    else if (next !== text) await rewriteFile(path, next);
  }
}

/** The config text of the node in `dir` with all service ports; null if no ports are free. */
export async function withServicePorts(dir: string, text: string): Promise<string | null> {
  const { listen, self, members, adminToken } = await loadNode(dir, text);
  const missing = SERVICE_PORTS.filter((service) => listen[service] === null);
  if (missing.length === 0) return text;
  if (self.peer.port === FIXED_PORTS[0]) {
    const fixed = hostServicePorts(self.peer.host);
    // The etcd port must not expose the KV store more widely than the admin port does.
    if (adminToken === null || isLoopback(listen.admin.host))
      fixed.etcd = { ...fixed.etcd, host: fixed.nbd.host };
    return missing.reduce((before, service) => withListen(before, service, fixed[service]), text);
  }
  const taken = members.flatMap(({ peer, admin, log }) => [peer.port, admin.port, log.port]);
  try {
    const ports = await findFreePorts(missing.length, [
      ...taken,
      ...(await takenServicePorts(dir)),
    ]);
    return missing.reduce(
      (before, service, at) =>
        withListen(before, service, { host: LOOPBACK_HOST, port: ports[at] ?? 0 }),
      text,
    );
  } catch (error) {
    if (error instanceof EngineError && error.code === "UNAVAILABLE") return null;
    throw error;
  }
}

/** The service ports of all nodes in the data folder that contains `nodeDir`, stopped or not. */
export async function takenServicePorts(nodeDir: string): Promise<number[]> {
  const ports: number[] = [];
  for (const { dir } of (await readCluster(dirname(nodeDir)))?.nodes ?? []) {
    if (!existsSync(join(dir, CONFIG_FILE))) continue;
    const node = await loadNode(dir).catch(() => null); // a broken folder is reported when it starts
    for (const service of [...SERVICE_PORTS, "console", "website"] as const)
      ports.push(node?.listen[service]?.port ?? 0);
  }
  return ports;
}
