/** What `cairn backup` keeps of revisions and leases. */
import { expect, test } from "bun:test";
import { withIsolatedCluster } from "../../../src/engine/backup/restore/private-run.ts";
import { listIn, requestEtcd } from "../../../src/engine/client/etcd.ts";
import { createCluster } from "../../../src/engine/node/directory/cluster-folder.ts";
import { backupJson, create, quickRepository } from "../../backup/backups.ts";
import { emptyFolder } from "../../cli/run-cairn.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { UpBench } from "../../node/up-bench.ts";
import { leasesOf } from "./bench.ts";
import { b64, Client, prefix } from "./client.ts";
import { Node } from "./node.ts";

test("a restore keeps each key's revisions and lease, and goes on above every lost revision", async () => {
  await using live = await new Cluster().open(["--nodes", "1"]);
  using old = new Client(live.node(0).etcd);
  await live.run("kv", "put", "k/before-revisions", "0");
  await old.call("grant", { ID: 7, TTL: 3_600 });
  await old.call("grant", { ID: 8, TTL: 3_600 });
  for (const value of ["1", "2"]) await old.put("k/held", value, { lease: 7 });
  await old.put("k/revoked", "3", { lease: 8 });
  const saved = await old.call("range", prefix("k/"));
  const target = await quickRepository(`${live.bench.folder}/backups`);
  await create(live, target);
  const lost = Number((await old.put("k/lost"))["header"].revision);

  await using bench = await UpBench.open();
  await backupJson(["restore", "--from", target, "--dir", bench.data, "--nodes", "1"]);
  const { ready } = await bench.up("--no-merge");
  using client = new Client(ready.nodes[0]!.etcd);
  const restored = await client.call("range", prefix("k/"));
  expect([restored["count"], restored["kvs"]]).toEqual(["3", saved["kvs"]]);
  expect(Number(restored["header"].revision)).toBeGreaterThan(lost);
  const lease = await client.call("timeToLive", { ID: 7, keys: true });
  expect([lease["grantedTTL"], lease["keys"]]).toEqual(["3600", [b64("k/held")]]);
  await client.call("revoke", { ID: 8 });
  expect(await client.get("k/revoked")).toBeNull();

  const watch = await client.watch({ ...prefix("k/"), start_revision: lost });
  const ended = await watch.until((response) => response["canceled"]);
  expect(ended["compact_revision"]).toBe(restored["header"].revision);
  await eventually(
    async () => (await client.call("members"))["members"][0].clientURLs,
    ([url]) => url === client.url,
  );
}, 120_000);

test("a leader that keeps leases ends none that is due", async () => {
  const { bench, store } = new Node();
  bench.run({ kind: "grant", id: 1n, ttlSeconds: 2 });
  bench.term.monotonicMs = 60_000;
  await store.maintain(0, true);
  expect(leasesOf(bench, "")).toEqual([1n]);
  await store.maintain(0, false);
  expect(leasesOf(bench, "")).toEqual([]);
});

test("no lease expires while a restore runs the nodes to write its volumes", async () => {
  await using folder = await emptyFolder();
  await withIsolatedCluster(
    await createCluster(folder.path, { nodeCount: 1, knobs: {} }),
    async (running) => {
      const ask = (path: string, body: object) =>
        requestEtcd(running, path, body, { timeoutMs: 60_000 });
      const key = b64("leader");
      await ask("lease/grant", { ID: 1, TTL: 2 });
      await ask("kv/put", { key, lease: 1 });
      // This lease tells the leader's time. In its last second, the first is a second overdue.
      await ask("lease/grant", { ID: 2, TTL: 4 });
      await eventually(
        () => ask("lease/timetolive", { ID: 2 }),
        (answer) => Number(answer["TTL"] ?? 0) <= 0,
      );
      expect(listIn(await ask("kv/range", { key }), "kvs")).toHaveLength(1);
    },
  );
}, 120_000);
