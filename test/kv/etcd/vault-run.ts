/** The experiment `etcd-vault`: Vault is started again on three nodes that have many of its leases, and restores them all. */
import { join } from "node:path";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { times } from "../../cluster/times.ts";
import { COMPILED } from "../../node/up-bench.ts";
import type { Json } from "./client.ts";
import { isServing, startEtcd } from "./real-etcd.ts";

const RESTORE_MS = 1_200_000;

/** With the program `etcd`, Vault writes its leases there, and they are imported. */
export async function runVault(program: string, etcd: string | null, count: number) {
  await using live = await new Cluster().open();
  const [port, clusterPort] = await findFreePorts(2, []);
  const url = `http://127.0.0.1:${port}`;
  const [config, log] = [
    join(live.bench.folder, "vault.json"),
    join(live.bench.folder, "vault.log"),
  ];
  const tcp = {
    address: `127.0.0.1:${port}`,
    cluster_address: `127.0.0.1:${clusterPort}`,
    tls_disable: true,
  };
  let token = "";
  async function ask(method: string, path: string, body?: object): Promise<Json> {
    const answer = await fetch(`${url}/v1/${path}`, {
      method,
      headers: { "x-vault-token": token },
      body: body && JSON.stringify(body),
    });
    if (!answer.ok) throw new Error(`${path}: ${await answer.text()}`);
    return (await answer.json()) as Json;
  }
  async function start(endpoints: readonly string[]) {
    const storage = { etcd: { address: endpoints.join(), etcd_api: "v3", ha_enabled: "true" } };
    await Bun.write(
      config,
      JSON.stringify({ storage, listener: { tcp }, api_addr: url, disable_mlock: true }),
    );
    await Bun.write(log, "");
    const server = Bun.spawn([program, "server", `-config=${config}`], {
      stdout: "ignore",
      stderr: Bun.file(log),
    });
    await eventually(() => isServing(`${url}/v1/sys/seal-status`), Boolean, 60_000);
    return server;
  }
  const createLease = async (): Promise<void> =>
    void (await ask("POST", "auth/token/create-orphan", { ttl: "24h", policies: ["default"] }));
  async function unseal(key: string): Promise<void> {
    await ask("PUT", "sys/unseal", { key });
    await eventually(() => isServing(`${url}/v1/sys/health`), Boolean, 120_000);
  }

  async function fill(endpoints: readonly string[]): Promise<string> {
    await using _ = await start(endpoints);
    const made = await ask("PUT", "sys/init", { secret_shares: 1, secret_threshold: 1 });
    token = made["root_token"];
    await unseal(made["keys"][0]);
    await times(count, createLease, 64);
    return made["keys"][0];
  }

  const endpoints = live.ready.nodes.map((node) => node.etcd);
  let key = "";
  if (etcd === null) key = await fill(endpoints);
  else {
    await using source = await startEtcd(
      etcd,
      join(live.bench.folder, "etcd"),
      1,
      "--unsafe-no-fsync",
    );
    key = await fill(source.urls);
    await Bun.$`${COMPILED} kv import --from-etcd ${source.urls[0]} --cluster ${live.bench.data}`.quiet();
  }
  await using _ = await start(endpoints);
  const beganMs = performance.now();
  await unseal(key);
  const said = await eventually(
    () => Bun.file(log).text(),
    (text) => /lease restore complete|error restoring leases/.test(text),
    RESTORE_MS,
  );
  const seconds = Math.round((performance.now() - beganMs) / 1_000);
  if (!said.includes("lease restore complete"))
    return { isOk: false, says: said.split("\n").filter((line) => line.includes("[ERROR]")) };
  await createLease();
  const { sealed } = await ask("GET", "sys/seal-status");
  const listed = (await ask("GET", "sys/leases/lookup/auth/token/create-orphan?list=true"))["data"]
    .keys.length;
  return {
    isOk: sealed === false && listed === count + 1,
    says: [
      `Vault is ${sealed ? "sealed" : "unsealed"}, restored its leases in ${seconds} s, and lists ${listed} after one more`,
    ],
  };
}
