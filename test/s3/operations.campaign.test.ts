/** What an operator does to a cluster that serves S3: a full disk, a backup, a dedicated leader. */

import { expect, setDefaultTimeout, test } from "bun:test";
import { appendFileSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED, healthOf, UpBench } from "../node/up-bench.ts";
import { bytesAt, chunkFiles, md5, outcomeOf, randomBytes, s3Json, sdkAt } from "./cluster.ts";

setDefaultTimeout(120_000);
const Bucket = "docs";
const MOUNT = ["unshare", "--mount", "--map-root-user"];
const canMount = Bun.spawnSync([...MOUNT, "mount", "-t", "tmpfs", "none", "/mnt"]).success;

/** A stopped cluster of one node. */
async function loneNode(bench: UpBench) {
  const { child, ready } = await bench.up("--nodes", "1", "--no-merge");
  child.kill("SIGTERM");
  await child.exited;
  const [node = { dir: "", admin: "" }] = ready.nodes;
  const serves = () =>
    eventually(
      () => healthOf(node),
      (status) => status === 200,
    );
  return { dir: node.dir, s3: sdkAt({ ready }, 0), serves };
}

test.skipIf(!canMount)(
  "a full disk (unshare, tmpfs) refuses PUTs with 507; a delete and gc make room",
  async () => {
    await using bench = await UpBench.open(COMPILED);
    const { dir, s3, serves } = await loneNode(bench);
    const script = `cp -a "$0" "$0.copy" && mount -t tmpfs -o size=160m none "$0" && cp -a "$0.copy/." "$0" && exec "$1" node run --dir "$0" --no-merge --stdin`;
    const node = Bun.spawn([...MOUNT, "sh", "-c", script, dir, ...COMPILED], {
      stdin: "pipe",
      stdout: "ignore",
      stderr: "ignore",
    });
    try {
      await serves();
      await s3.createBucket({ Bucket });
      const Body = randomBytes(8 * 1_024 * 1_024);
      const put = (Key: string): Promise<string> => outcomeOf(s3.putObject({ Bucket, Key, Body }));
      const outcomes: string[] = [];
      while (outcomes.length < 30 && (outcomes.at(-1) ?? "ok") === "ok")
        outcomes.push(await put(`${outcomes.length}`));
      expect([outcomes[1], outcomes.at(-1)]).toEqual(["ok", "507 InsufficientStorage"]);
      expect((await s3.listObjectsV2({ Bucket })).KeyCount).toBe(outcomes.length - 1);
      expect(md5(await bytesAt(s3, Bucket, "0"))).toBe(md5(Body));
      await s3.deleteObjects({ Bucket, Delete: { Objects: [{ Key: "0" }, { Key: "1" }] } });
      await s3Json({ bench }, "gc", "--grace", "0", "--yes");
      await eventually(
        () => put("again"),
        (outcome) => outcome === "ok",
      );
    } finally {
      node.kill("SIGTERM");
      await node.exited;
    }
  },
);

test("a backup of a running node has its objects and its keys", async () => {
  await using bench = await UpBench.open(COMPILED);
  const { dir, s3, serves } = await loneNode(bench);
  const running = bench.spawn("node", "run", "--dir", dir, "--no-merge", "--stdin");
  await serves();
  await s3.createBucket({ Bucket });
  const bodies = [randomBytes(1_000), randomBytes(1_000_000)];
  for (const Body of bodies) await s3.putObject({ Bucket, Key: md5(Body), Body });
  const copy = join(bench.folder, "copy");
  expect(await bench.run("node", "backup", dir, "--to", copy)).toMatchObject({ status: 0 });
  running.kill("SIGKILL");
  await running.exited;
  rmSync(dir, { recursive: true });
  renameSync(copy, dir);
  bench.spawn("node", "run", "--dir", dir, "--no-merge", "--stdin");
  await serves();
  for (const key of bodies.map(md5)) expect(md5(await bytesAt(s3, Bucket, key))).toBe(key);
});

test("slaves-only: the leader closes its port and gets no chunks, and the commands avoid it", async () => {
  await using bench = await UpBench.open(COMPILED);
  const first = await bench.up("--nodes", "4", "--no-merge");
  first.child.kill("SIGTERM");
  await first.child.exited;
  for (const { dir } of first.ready.nodes)
    appendFileSync(join(dir, "config.toml"), '\n[s3]\ngateway = "slaves-only"\n');
  const { ready } = await bench.up("--no-merge");
  const statuses = await eventually(
    () => s3Json<{ gate: string; isMaster: boolean }>({ bench }, "status"),
    (all) =>
      all.every(({ gate, isMaster }) => gate === (isMaster ? "withdrawn" : "open")) &&
      all.some(({ isMaster }) => isMaster),
  );
  const master = statuses.findIndex(({ isMaster }) => isMaster);
  await expect(fetch(ready.nodes[master]?.s3 ?? "")).rejects.toThrow();
  await s3Json({ bench }, "bucket", "create", Bucket);
  const s3 = sdkAt({ ready }, (master + 1) % 4);
  for (let at = 0; at < 12; at++)
    await s3.putObject({ Bucket, Key: `${at}`, Body: randomBytes(100_000) });
  await s3Json({ bench }, "scrub");
  expect(ready.nodes.map(({ dir }) => chunkFiles(dir).length)).toEqual(
    [12, 12, 12, 12].with(master, 0),
  );
});
