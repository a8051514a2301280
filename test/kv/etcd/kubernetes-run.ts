/**
 * The experiment `etcd-kubernetes`: kube-apiserver moves its objects from etcd to three nodes, and goes on working when the
 * leader is killed. A client creates, updates, lists in pages, watches and deletes ConfigMaps before and after.
 */
import { generateKeyPairSync, randomBytes } from "node:crypto";
import { join } from "node:path";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { times } from "../../cluster/times.ts";
import { statusOf } from "../../node/up-bench.ts";
import type { Json } from "./client.ts";
import { startEtcd } from "./real-etcd.ts";

const COUNT = 20;
const TOKEN = "only-for-this-run";

export async function runKubernetes(program: string, etcd: string, podCount: number) {
  await using live = await new Cluster().open();
  await live.stopUp();
  await live.startAll();
  const { folder } = live.bench;
  const [key, tokens] = [join(folder, "account.key"), join(folder, "tokens.csv")];
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
  await Bun.write(key, privateKey.export({ type: "pkcs1", format: "pem" }));
  await Bun.write(tokens, `${TOKEN},admin,1,system:masters\n`);
  const [port] = await findFreePorts(1, []);
  const options = {
    "disable-admission-plugins": "ServiceAccount",
    "bind-address": "127.0.0.1",
    "advertise-address": "127.0.0.1",
    "secure-port": port,
    "endpoint-reconciler-type": "none",
    "cert-dir": folder,
    "token-auth-file": tokens,
    "service-account-key-file": key,
    "service-account-signing-key-file": key,
    "service-account-issuer": "https://127.0.0.1",
    "service-cluster-ip-range": "10.0.0.0/24",
  };
  const words = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
  const ask = (path: string, method = "GET", body?: object): Promise<Response> =>
    fetch(`https://127.0.0.1:${port}${path}`, {
      method,
      headers: { authorization: `Bearer ${TOKEN}`, "content-type": "application/json" },
      body: body === undefined ? null : JSON.stringify(body),
      tls: { rejectUnauthorized: false },
      proxy: false,
    });
  const MAPS = "/api/v1/namespaces/default/configmaps";
  const must = async (path: string, method?: string, body?: object): Promise<Json> => {
    const answer = await ask(`${MAPS}${path}`, method, body);
    if (!answer.ok) throw new Error(`${method} ${path}: ${await answer.text()}`);
    return (await answer.json()) as Json;
  };
  const answers = (path: string): Promise<boolean> =>
    eventually(
      () =>
        ask(path).then(
          ({ ok }) => ok,
          () => false,
        ),
      Boolean,
      120_000,
    );
  async function serve(endpoints: readonly string[]): Promise<AsyncDisposable> {
    const server = Bun.spawn([program, ...words, `--etcd-servers=${endpoints.join()}`], {
      stderr: Bun.file(join(folder, "kube.log")),
    });
    const stop = async (): Promise<void> => {
      server.kill("SIGKILL");
      await server.exited;
    };
    for (const path of ["/readyz", "/api/v1/namespaces/default"])
      await answers(path).catch((error) => stop().then(() => Promise.reject(error)));
    return { [Symbol.asyncDispose]: stop };
  }
  async function create(kind: string, count: number, rest: object): Promise<void> {
    await times(
      count,
      async (at) => {
        const answer = await ask(`/api/v1/namespaces/default/${kind}`, "POST", {
          metadata: { name: `n${at}` },
          ...rest,
        });
        const text = await answer.text();
        if (!answer.ok) throw new Error(`${kind}: ${text}`);
      },
      16,
    );
  }
  /** How many there are, and a hash of them all with their resource versions. */
  async function everything(): Promise<string> {
    const found: string[] = [];
    for (const kind of ["pods", "secrets"]) {
      const { items } = (await (await ask(`/api/v1/${kind}`)).json()) as Json;
      found.push(
        `${items.length} ${kind} (${Bun.SHA256.hash(JSON.stringify(items), "hex").slice(0, 8)})`,
      );
    }
    return found.join(" and ");
  }
  async function fillAndImport(): Promise<{ before: string; seconds: string }> {
    await using source = await startEtcd(etcd, join(folder, "etcd"), 1, "--unsafe-no-fsync");
    let before = "";
    {
      await using _ = await serve(source.urls);
      await create("pods", podCount, { spec: { containers: [{ name: "app", image: "app" }] } });
      await create("secrets", podCount / 10, { data: { key: randomBytes(100_000).toBase64() } });
      before = await everything();
    }
    const beganMs = performance.now();
    const ran = await live.run("kv", "import", "--from-etcd", source.urls[0]!);
    if (ran.status !== 0) throw new Error(ran.stderr);
    return { before, seconds: ((performance.now() - beganMs) / 1_000).toFixed(1) };
  }
  const { before, seconds } = await fillAndImport();
  const endpoints = live.ready.nodes.map(({ etcd }) => etcd);
  await (await serve(endpoints))[Symbol.asyncDispose]();
  await using _ = await serve(endpoints);
  const after = await everything();

  const from = (await must(""))["metadata"].resourceVersion;
  const watch = await ask(`${MAPS}?watch=true&resourceVersion=${from}`);
  async function round(stem: string): Promise<number> {
    for (let at = 0; at < COUNT; at++) {
      const made = await must("", "POST", { metadata: { name: `${stem}${at}` } });
      await must(`/${stem}${at}`, "PUT", { ...made, data: { at: `${at}` } });
    }
    let [listed, next] = [0, ""];
    do {
      const page = await must(`?limit=7&continue=${next}`);
      [listed, next] = [listed + page["items"].length, page["metadata"].continue ?? ""];
    } while (next !== "");
    for (let at = 0; at < COUNT; at++) await must(`/${stem}${at}`, "DELETE");
    return listed;
  }
  const listed = [await round("before")];
  const leader = (await statusOf(live.node(0)))?.paxos.leader ?? "a";
  const killedMs = performance.now();
  await live.kill(leader);
  await answers(`${MAPS}/?limit=1`);
  const pauseMs = Math.round(performance.now() - killedMs);
  listed.push(await round("after"));
  let seen = "";
  for await (const bytes of watch.body ?? []) {
    seen += Buffer.from(bytes).toString();
    if (seen.match(/"type":"DELETED"/g)?.length === 2 * COUNT) break;
  }
  const events = seen.match(/"type":"(ADDED|MODIFIED|DELETED)"/g)?.length;
  return {
    isOk: before === after && events === 6 * COUNT && listed.every((count) => count === COUNT),
    says: [
      `etcd had ${before}; the import took ${seconds} s; after a restart on Cairn there are ${after}`,
      `listed ${listed.join(" and ")} of ${COUNT}; one watch saw ${events} of ${6 * COUNT} events`,
      `a list succeeded ${pauseMs} ms after the leader was killed`,
    ],
  };
}
