/**
 * The experiment `etcd-rollback`: under kube-apiserver and kube-controller-manager, a namespace is deleted and
 * `/registry/` is rolled back by the manual's steps, in which only the controllers are restarted. An object, a
 * volume and another key keep what was written to them after the backup.
 */
import { generateKeyPairSync } from "node:crypto";
import { join } from "node:path";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { backup, create, quickRepository } from "../../backup/backups.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import type { Json } from "./client.ts";

const TOKEN = "only-for-this-run";
const WAIT_MS = 120_000;
const SHOP = "/api/v1/namespaces/shop";
const WEB = "/apis/apps/v1/namespaces/shop/deployments";

function spawn(program: string, options: object, log: string): AsyncDisposable & Bun.Subprocess {
  const words = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
  const child = Bun.spawn([program, ...words], { env: {}, stderr: Bun.file(log) });
  const stop = async (): Promise<void> => {
    child.kill("SIGKILL");
    await child.exited;
  };
  return Object.defineProperty(child, Symbol.asyncDispose, { value: stop });
}

const deploymentOf = (replicas: number): object => ({
  metadata: { name: "web" },
  spec: {
    replicas,
    selector: { matchLabels: { app: "web" } },
    template: {
      metadata: { labels: { app: "web" } },
      spec: { containers: [{ name: "app", image: "app" }] },
    },
  },
});

/** The manual's line that rolls Kubernetes back, after `cairn backup`, with this repository. */
async function manualWords(repository: string): Promise<string[]> {
  const page = await Bun.file(join(import.meta.dir, "../../../docs/backup.md")).text();
  const [, line = ""] = /^ *cairn backup (restore .*--only kv:\/registry\/)$/m.exec(page) ?? [];
  return line.replace("/mnt/backup", repository).split(" ");
}

/** `programs` is the directory of Kubernetes's programs. */
export async function runRollback(programs: string): Promise<{ isOk: boolean; says: string[] }> {
  await using live = await new Cluster().open();
  const { folder, data } = live.bench;
  const path = (name: string): string => join(folder, name);
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
  await Bun.write(path("account.key"), privateKey.export({ type: "pkcs1", format: "pem" }));
  await Bun.write(path("tokens.csv"), `${TOKEN},admin,1,system:masters\n`);
  const [port] = await findFreePorts(1, []);
  const server = `https://127.0.0.1:${port}`;
  const ask = async (route: string, method = "GET", body?: object): Promise<Json> => {
    const answer = await fetch(server + route, {
      method,
      headers: { authorization: `Bearer ${TOKEN}`, "content-type": "application/json" },
      body: body === undefined ? null : JSON.stringify(body),
      tls: { rejectUnauthorized: false },
      proxy: false,
    }).catch(() => null);
    return { ...((await answer?.json().catch(() => ({}))) as Json), http: answer?.status };
  };
  const until = (route: string, holds: (answer: Json) => boolean): Promise<Json> =>
    eventually(() => ask(route), holds, WAIT_MS);
  /** The IDs of the pods, once there are so many. They come from kube-apiserver's cache. */
  const pods = async (count: number): Promise<string[]> => {
    const { items } = await until(
      `${SHOP}/pods?resourceVersion=0`,
      ({ items }) => items?.length === count,
    );
    return items.map(({ metadata }: Json) => metadata.uid).sort();
  };
  await using api = spawn(
    join(programs, "kube-apiserver"),
    {
      "etcd-servers": live.ready.nodes.map(({ etcd }) => etcd).join(),
      "bind-address": "127.0.0.1",
      "advertise-address": "127.0.0.1",
      "secure-port": port,
      "endpoint-reconciler-type": "none",
      "cert-dir": folder,
      "token-auth-file": path("tokens.csv"),
      "service-account-key-file": path("account.key"),
      "service-account-signing-key-file": path("account.key"),
      "service-account-issuer": "https://127.0.0.1",
      "service-cluster-ip-range": "10.0.0.0/24",
    },
    path("api.log"),
  );
  await until("/readyz", ({ http }) => http === 200);
  const config = {
    clusters: [{ name: "c", cluster: { server, "insecure-skip-tls-verify": true } }],
    users: [{ name: "u", user: { token: TOKEN } }],
    contexts: [{ name: "x", context: { cluster: "c", user: "u" } }],
    "current-context": "x",
  };
  await Bun.write(path("kubeconfig"), JSON.stringify(config));
  const startControllers = (): ReturnType<typeof spawn> =>
    spawn(
      join(programs, "kube-controller-manager"),
      {
        kubeconfig: path("kubeconfig"),
        "secure-port": 0,
        controllers: "namespace,deployment,replicaset,serviceaccount,garbagecollector",
      },
      path("controllers.log"),
    );
  await using first = startControllers();

  const must = async (...words: string[]): Promise<string> => {
    const { status, stdout, stderr } = await live.run(...words);
    if (status !== 0) throw new Error(`${words.join(" ")}: ${stderr}`);
    return stdout;
  };
  const qemu = (command: string): Promise<number> =>
    Bun.spawn(["qemu-io", "-f", "raw", "-c", command, `${live.node(0).nbd}/vol0`], {
      stdout: "ignore",
    }).exited;
  async function writeOthers(text: string): Promise<void> {
    await Bun.write(path("note"), text);
    await must("s3", "put", path("note"), "docs/note");
    await must("kv", "put", "other", text);
    if ((await qemu(`write -P ${text.length} 0 64k`)) !== 0) throw new Error("qemu-io has failed");
  }
  await must("s3", "bucket", "create", "docs");
  await ask("/api/v1/namespaces", "POST", { metadata: { name: "shop" } });
  await ask(WEB, "POST", deploymentOf(3));
  const before = await pods(3);
  await writeOthers("old");
  const repository = await quickRepository(path("backups"));
  await create(live, repository);

  await writeOthers("newer");
  await ask("/api/v1/namespaces", "POST", { metadata: { name: "later" } });
  await ask(SHOP, "DELETE");
  await until(SHOP, ({ http }) => http === 404);
  await first[Symbol.asyncDispose]();
  const rolled = await backup([...(await manualWords(repository)), "--yes", "--cluster", data]);
  if (rolled.status !== 0) throw new Error(rolled.stderr);
  const beganMs = performance.now();
  const after = await pods(3);
  const later = await ask("/api/v1/namespaces/later");
  const { status: phase } = await ask(SHOP);
  await using controllers = startControllers();
  // The controllers go on: they scale the deployment.
  await ask(`${WEB}/web`, "PUT", deploymentOf(5));
  const scaled = await pods(5);
  const seconds = ((performance.now() - beganMs) / 1_000).toFixed(1);
  const others = [await must("s3", "cat", "docs/note"), await must("kv", "get", "other")];
  const isVolumeNewer = (await qemu(`read -P ${"newer".length} 0 64k`)) === 0;
  const hasReturned =
    phase?.phase === "Active" && Bun.deepEquals(before, after) && later["http"] === 404;
  const goOn =
    before.every((uid) => scaled.includes(uid)) && (api.exitCode ?? controllers.exitCode) === null;
  return {
    isOk:
      rolled.stderr.includes("Stop kube-controller-manager") &&
      hasReturned &&
      goOn &&
      isVolumeNewer &&
      others.every((text) => text === "newer"),
    says: [
      ...`${rolled.stderr}${rolled.stdout}`.trim().split("\n"),
      `the namespace and its 3 pods are back: ${hasReturned}; the controllers had scaled them to 5 after ${seconds} s: ${goOn}`,
      `the object and the other key are ${others.join(" and ")}; the volume is newer: ${isVolumeNewer}`,
    ],
  };
}
