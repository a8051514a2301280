/** A snapshot schedule on real nodes: its commands, its backups, and a cluster that is not finalized. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import type { AdminCall } from "../../src/engine/admin/admin.ts";
import { volumeHandlers } from "../../src/engine/admin/volumes.ts";
import { immediateTask } from "../../src/engine/host/task.ts";
import { Finalizer } from "../../src/engine/operations/finalize.ts";
import { backup, create, quickRepository, SigningCluster } from "../backup/backups.ts";
import { fillVolume, must } from "../backup/contents.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { unpackCluster } from "../cluster/stored.ts";
import { UpBench } from "../node/up-bench.ts";

const statusOf = (cluster: Cluster, name: string): Promise<string> =>
  must(cluster, "volume", "status", name);

test.each([
  "POST /volumes",
  "POST /volumes/:name/set",
  "POST /volumes/:name/snapshots/:snapshot/clone",
] as const)("%s passes a schedule on only after the upgrade is finalized", async (route) => {
  let isFinalized = false;
  const finalizer = new Finalizer({
    replica: { chosen: () => isFinalized, facts: () => ({ last: 1 }) },
    ask: () => immediateTask(() => ({ kind: "cluster.is" })),
  } as never);
  const handlers = volumeHandlers(
    async ({ body }) => body,
    (feature) => finalizer.require(feature),
  );
  const send = async (snapshotSchedule: string): Promise<unknown> => {
    const call = { request: {}, caller: { grants: null }, name: "v", body: { snapshotSchedule } };
    return await (handlers[route] as (call: AdminCall) => unknown)(call as never);
  };
  await expect(send("1h:2")).rejects.toThrow("cairn node finalize");
  expect(await send("off")).toEqual({ snapshotSchedule: "off" });
  isFinalized = true;
  expect(await send("1h:2")).toEqual({ snapshotSchedule: "1h:2" });
});

test("a schedule is set, shown and restored, also into a cluster that must go without it", async () => {
  await using live = await new SigningCluster().open(["--nodes", "1"]);
  await fillVolume(live, "data");
  const bad = await live.run(
    "volume",
    "create",
    "bad",
    "--size",
    "1M",
    "--snapshot-schedule",
    "1h",
  );
  expect(bad.stderr).toContain("error[BAD_OPTION]: invalid snapshot schedule");
  await must(live, "volume", "set", "data", "--snapshot-schedule", "360m:28");
  const list = () => must(live, "volume", "snapshot", "list", "data");
  const [snapshot] = /auto-\S+/.exec(await eventually(list, (text) => text.includes("yes")))!;
  expect(await statusOf(live, "data")).toContain(
    "snapshot schedule: every 6h, keep 28; 1 kept now",
  );
  await must(live, "volume", "clone", `data:${snapshot}`, "plain");
  await must(live, "volume", "clone", `data:${snapshot}`, "own", "--snapshot-schedule", "1d:7");
  expect(await statusOf(live, "plain")).not.toContain("schedule");
  expect(await statusOf(live, "own")).toContain("every 1d, keep 7");
  expect((await live.run("volume", "delete", "data", "--yes")).stderr).toContain("has clones");
  expect(await list()).toContain(snapshot);
  for (const name of ["plain", "own"]) await must(live, "volume", "delete", name, "--yes");
  const from = await quickRepository(join(live.bench.folder, "backups"));
  await create(live, from);
  await must(live, "volume", "delete", "data", "--yes");
  await live.stopUp();
  {
    await using whole = await SigningCluster.restored(["--from", from]);
    expect(await statusOf(whole, "data")).toContain("every 6h, keep 28");
  }

  const bench = await UpBench.open();
  await unpackCluster("s3-v3", bench.data);
  await using old = await new Cluster().openIn(bench);
  const restore = (as: string) =>
    backup([
      "restore",
      "--from",
      from,
      "--only",
      "volume:data",
      "--as",
      as,
      "--cluster",
      bench.data,
    ]);
  expect(await restore("early")).toMatchObject({
    status: 0,
    stderr: expect.stringContaining("cairn volume set early --snapshot-schedule 6h:28"),
  });
  expect(await statusOf(old, "early")).not.toContain("schedule");
  const early = await old.run("volume", "set", "early", "--snapshot-schedule", "6h:28");
  expect(early.stderr).toContain("a snapshot schedule needs a finalized upgrade");
  await must(old, "node", "finalize", "--yes");
  expect(await restore("late")).toMatchObject({ status: 0 });
  expect(await statusOf(old, "late")).toContain("every 6h, keep 28");
}, 240_000);
