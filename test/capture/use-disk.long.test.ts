/** `node use-disk` on a real cluster whose data disk was replaced, and in the world of its capture. */
import { expect, test } from "bun:test";
import { appendFileSync, mkdirSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { worldOf } from "./world.ts";

test("use-disk has the same outcome on a real node and in its world", async () => {
  await using cluster = await new Cluster().open(["--nodes", "1"]);
  const at = (name: string): string => join(cluster.bench.folder, name);
  await cluster.stopUp();
  mkdirSync(at("disk"));
  writeFileSync(at("object"), Buffer.alloc(300_000, "object"));
  const data = `\n[data]\ndirs = ["${at("disk")}"]\nuseOwnDir = false\n`;
  appendFileSync(cluster.path("a", "config.toml"), data);
  await cluster.startAll();
  const real = async (...words: string[]): Promise<string> => {
    const { stdout, stderr } = await cluster.run(...words);
    return stdout + stderr;
  };
  const isStored = async (): Promise<boolean> =>
    (await cluster.run("s3", "put", at("object"), "docs/x", "--timeout", "3s")).status === 0;
  await real("s3", "bucket", "create", "docs");
  renameSync(at("disk"), at("lost"));
  mkdirSync(at("disk"));
  await eventually(
    () => real("status"),
    (status) => status.includes("it has lost its mark"),
  );
  await real("debug", "capture", "--to", at("capture"));
  const world = worldOf(at("capture"));
  const isStoredInWorld = (): boolean => world("s3 put 300000 trial/x").includes(": 200");

  expect(world("run 5s show=none; s3 bucket create trial; status")).toContain("has lost its mark");
  expect([await isStored(), isStoredInWorld()]).toEqual([false, false]);
  for (const answer of [await real("node", "use-disk", "a", "/x"), world("node use-disk a /x")])
    expect(answer).toContain("error[NOT_FOUND]: a has no disk /x");
  expect(await real("node", "use-disk", "a", at("disk"))).toContain(`a uses ${at("disk")}`);
  expect(world("node use-disk a disk-1")).toContain("a uses /disk-1");
  for (const status of [await real("status"), world("status")])
    expect(status).not.toContain("is missing");
  expect([await isStored(), isStoredInWorld()]).toEqual([true, true]);
}, 60_000);
