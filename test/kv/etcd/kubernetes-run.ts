/**
 * The campaign `etcd-kubernetes`: kube-apiserver keeps its objects on three nodes, and goes on working when the leader is
 * killed. A client creates, updates, lists in pages, watches and deletes ConfigMaps before and after.
 */
import { generateKeyPairSync } from "node:crypto";
import { join } from "node:path";
import { freePorts } from "../../../src/engine/node/folder/cluster-folder.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { statusOf } from "../../node/up-bench.ts";
import type { Json } from "./client.ts";

const COUNT = 20;
const TOKEN = "only-for-this-run";

export async function runKubernetes(program = "kube-apiserver") {
  await using live = await new Cluster().open();
  await live.stopUp();
  await live.startAll();
  const { folder } = live.bench;
  const [key, tokens] = [join(folder, "account.key"), join(folder, "tokens.csv")];
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
  await Bun.write(key, privateKey.export({ type: "pkcs1", format: "pem" }));
  await Bun.write(tokens, `${TOKEN},admin,1,system:masters\n`);
  const [port] = await freePorts(1, []);
  const options = {
    "etcd-servers": live.ready.nodes.map(({ etcd }) => etcd).join(","),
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
  const server = Bun.spawn([program, ...words], { stderr: Bun.file(join(folder, "kube.log")) });
  using _ = { [Symbol.dispose]: () => server.kill("SIGKILL") };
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
  await answers("/readyz");
  await answers("/api/v1/namespaces/default");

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
    isOk: events === 6 * COUNT && listed.every((count) => count === COUNT),
    says: [
      `listed ${listed.join(" and ")} of ${COUNT}; one watch saw ${events} of ${6 * COUNT} events`,
      `a list succeeded ${pauseMs} ms after the leader was killed`,
    ],
  };
}
