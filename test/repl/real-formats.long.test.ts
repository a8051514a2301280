/** The REPL opens and runs the one-node clusters that earlier releases left, and a new one. */

import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nodeId } from "../../src/engine/base/ids.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { settingsOf } from "../../src/engine/paxos/cluster/cluster-map.ts";
import { problemsIn } from "../capture/world.ts";
import { unpackCluster } from "../cluster/stored.ts";
import { RealSession } from "./troubled-cluster.ts";

test.each(["kv-v1-cluster", "kv-v2-cluster", "s3-v1-cluster", "s3-v3-audit", "s3-v4"])(
  "%s opens, and takes a key and an entry",
  async (name) => {
    const dir = mkdtempSync(join(tmpdir(), "cairn-from-"));
    using _ = { [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
    await unpackCluster(name, dir);
    const session = new RealSession(dir);
    expect(session.greeting).toMatch(/^a down at [1-9]/);
    session.must("start a; run 2s; kv put motd hello; merge run; log add text=x; merge run; scrub");
    expect(session.must("kv get motd")).toContain("hello");
    const status = session.must("status");
    const hasBacklog = name === "s3-v3-audit";
    expect(problemsIn(status)).toEqual(
      hasBacklog ? [expect.stringContaining("S3 has 2 changes to audited buckets")] : [],
    );
    expect(status.includes("does not carry the changes of audited buckets")).toBe(hasBacklog);
  },
);

test("a cluster that never ran is founded in the world, under its own names", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cairn-from-"));
  using _ = { [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
  const names = ["db-10", "db-2"].map(nodeId);
  const placed = names.map((name, at) => {
    const on = (port: number) => ({ host: "127.0.0.1", port: port + 10 * at });
    const listen = { peer: on(7_101), admin: on(7_102), log: on(7_103) };
    return { name, ...listen, listen };
  });
  await createCluster(dir, { nodeCount: names.length, knobs: {}, placed });
  const session = new RealSession(dir);
  expect(session.must("start all; run 3s; status")).toContain("it has no checkpoint yet");
  session.must("log init; log add text=x; merge run; s3 bucket create pics; s3 put 70000 pics/x");
  expect(session.must("status")).toContain("log: primary db-10, epoch 1, signed 1,");
  expect(session.must("clock db-2 400d; status")).toContain("db-2 is 400d 0h ahead");
});

test("a member without a vote keeps its mirror while it is down", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cairn-from-"));
  using _ = { [Symbol.dispose]: () => rmSync(dir, { recursive: true }) };
  const hosts = [1, 2, 3, 4].map((number) => `192.0.2.${number}`);
  await createCluster(dir, { nodeCount: hosts.length, knobs: {}, hosts });
  const session = new RealSession(dir);
  session.must("start all; run 3s");
  const { paxos } = session.sim;
  const id = nodeId("d");
  const ask = (body: Parameters<typeof paxos.request>[1]) =>
    paxos.wait(paxos.request(nodeId("a"), body));
  const change = { kind: "cluster.change", id, rank: 9, birth: paxos.birthOf(id) } as const;
  ask({ ...change, what: "remove" });
  const settings = { ...settingsOf(paxos.mapIn(paxos.known()), id), votes: false };
  ask({ kind: "cluster.amend", ...settings, ifVersion: null });
  ask({ ...change, what: "add" });
  session.must("run 5s; volume create disk --size 1M --on b,c,d; write disk at=0 fill=aa");
  session.must("crash d; write disk at=0 fill=bb; run 20s");
  expect(session.must("status")).toContain("b clean, c clean, d stale");
});
