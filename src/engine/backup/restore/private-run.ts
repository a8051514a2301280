/**
 * Runs a restored cluster on this machine for a while, before anybody else can use it. Its nodes get
 * temporary settings: loopback ports, a token of their own, no NBD, and S3 only on request. They run as a
 * trial, so no variable of the shell makes them send anything. No lease and no object expires meanwhile.
 */
import { join } from "node:path";
import { type ClientCluster, resolveCluster } from "../../client/cluster.ts";
import type { Cluster } from "../../config/cluster-file.ts";
import { CONFIG_FILE, loadNode } from "../../config/config.ts";
import { writeConfig } from "../../config/write-config.ts";
import { findFreePorts } from "../../node/directory/cluster-folder.ts";
import { endpointsOn } from "../../node/directory/derived-config.ts";
import { ClusterProcesses } from "../../node/up/cluster-processes.ts";
import { LOOPBACK_HOST } from "../../os/endpoint.ts";
import { random } from "../../os/random.ts";
import { CONFIG_LIMIT, readText } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";

export async function withIsolatedCluster(
  cluster: Cluster,
  work: (running: ClientCluster) => Promise<void>,
  { servesS3 = false, needsLog = false } = {},
): Promise<void> {
  const ports = await findFreePorts(3 * cluster.nodes.length + Number(servesS3));
  const s3 = { host: LOOPBACK_HOST, port: ports.at(-1) ?? 0 };
  const nodes = cluster.nodes.map((node, at) => ({
    ...node,
    ...endpointsOn(LOOPBACK_HOST, ports.slice(3 * at)),
  }));
  const [adminToken, logToken] = [random(16).toHex(), random(16).toHex()];
  const configs = new Map<string, string>();
  for (const { id: self, dir, peer, admin, log } of nodes) {
    const { clusterId, merge, members } = await loadNode(dir);
    const path = join(dir, CONFIG_FILE);
    configs.set(path, await readText(path, CONFIG_LIMIT));
    await writeConfig(dir, {
      clusterId,
      origin: merge.origin,
      logKey: merge.logPublicKey,
      self,
      listen: { peer, admin, log, ...(servesS3 && self === nodes[0]?.id && { s3 }) },
      adminToken,
      members: members.map((member, at) => ({
        ...member,
        ...endpointsOn(LOOPBACK_HOST, ports.slice(3 * at)),
      })),
      knobs: {},
      settings: { cluster: { trial: true }, listen: { logToken } },
    });
  }
  const processes = new ClusterProcesses(
    { ...cluster, nodes },
    {
      merge: false,
      keepsLeases: true,
      isUnsealed: true,
      restart: false,
      log: { level: "error", format: "text" },
      logLine: () => {},
    },
  );
  await processes.start({ needsLog });
  try {
    await work(await resolveCluster(nodes[0]?.dir));
  } finally {
    await processes.stop();
  }
  for (const [path, text] of configs) await replaceFile(path, text, 0o600);
}
