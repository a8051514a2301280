/** Real nodes of Garage on loopback. Each keeps a copy of everything, and syncs its data and metadata. */
import { join } from "node:path";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../cluster/eventually.ts";

export const GARAGE_KEY = {
  accessKey: `GK${"1".repeat(24)}`,
  secretKey: "2".repeat(64),
  region: "garage",
};

const configOf = (
  folder: string,
  copies: number,
  rpcPort?: number,
  s3Port?: number,
  webPort?: number,
): string =>
  `metadata_dir = "${folder}/meta"
  data_dir = "${folder}/data"
  metadata_fsync = true
  data_fsync = true
  replication_factor = ${copies}
  rpc_bind_addr = "127.0.0.1:${rpcPort}"
  rpc_public_addr = "127.0.0.1:${rpcPort}"
  rpc_secret = "${"3".repeat(64)}"
  [s3_api]
  s3_region = "${GARAGE_KEY.region}"
  api_bind_addr = "127.0.0.1:${s3Port}"
  [s3_web]
  bind_addr = "127.0.0.1:${webPort}"
  root_domain = ".localhost"`;

export async function startGarage(folder: string, nodeCount = 1) {
  const ports = await findFreePorts(3 * nodeCount);
  const [s3Ports, webPorts] = [ports.slice(nodeCount, 2 * nodeCount), ports.slice(2 * nodeCount)];
  const homes = s3Ports.map((_, at) => join(folder, `garage${at}`));
  const garage = (at: number, ...words: string[]) =>
    Bun.$`garage -c ${homes[at]}.toml ${words}`.quiet();
  await using closers = new AsyncDisposableStack();
  const pids: number[] = [];
  for (const [at, home] of homes.entries()) {
    await Bun.write(
      `${home}.toml`,
      configOf(home, nodeCount, ports[at], s3Ports[at], webPorts[at]),
    );
    const server = Bun.spawn(["garage", "-c", `${home}.toml`, "server"], { stderr: "ignore" });
    closers.defer(async () => {
      server.kill("SIGKILL");
      await server.exited;
    });
    pids.push(server.pid);
  }
  for (const at of homes.keys()) {
    await eventually(
      () => garage(at, "status").nothrow(),
      ({ exitCode }) => exitCode === 0,
    );
    const address = (await garage(at, "node", "id", "-q").text()).trim();
    for (let earlier = 0; earlier < at; earlier++)
      await garage(earlier, "node", "connect", address);
    await garage(0, "layout", "assign", "-z", `z${at}`, "-c", "100G", address.split("@")[0]!);
  }
  await garage(0, "layout", "apply", "--version", "1");
  await garage(0, "key", "import", "--yes", GARAGE_KEY.accessKey, GARAGE_KEY.secretKey);
  await garage(0, "key", "allow", "--create-bucket", GARAGE_KEY.accessKey);
  const endpoints = s3Ports.map((port) => `http://127.0.0.1:${port}`);
  return Object.assign(closers.move(), { endpoint: endpoints[0]!, endpoints, webPorts, pids });
}
