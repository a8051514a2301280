/** After an old store is restored beside newer chunks, garbage collection waits for the operator. */
import { expect, test } from "bun:test";
import { cpSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Cluster } from "../cluster/cluster.ts";
import { must } from "../cluster/members.ts";
import { NodeClients } from "../cluster/service-load.ts";
import { chunkFiles } from "../s3/cluster.ts";

test("chunks that a restored store does not know are kept until they are released", async () => {
  await using cluster = await new Cluster().open(["--nodes", "1"]);
  const [dir, backup] = [cluster.path("a"), join(cluster.bench.folder, "backup")];
  const s3 = async (method: string, key: string, bytes = 0): Promise<void> => {
    using clients = new NodeClients(cluster, "a");
    await clients.s3(method, `/docs${key}`, new Uint8Array(bytes));
  };
  const filesAfterGc = async (...words: string[]): Promise<number> => {
    await must(cluster, "s3", "gc", "--grace", "0", "--yes", ...words);
    return chunkFiles(dir).length;
  };
  await s3("PUT", "");
  await s3("PUT", "/old", 100_000);
  await must(cluster, "node", "backup", "a", "--to", backup);
  await s3("PUT", "/new", 100_000);
  await cluster.stopUp();
  cpSync(join(dir, "chunks"), join(backup, "chunks"), { recursive: true });
  rmSync(dir, { recursive: true });
  renameSync(backup, dir);
  await cluster.start("a");

  await s3("PUT", "/since", 100_000);
  await s3("DELETE", "/since");
  expect(await filesAfterGc()).toBe(2);
  const warning = "garbage collection is held";
  expect((await cluster.run("doctor")).stdout).toContain(warning);
  expect(await filesAfterGc("--release")).toBe(1);
  expect((await cluster.run("doctor")).stdout).toMatch(/^s3 +ok$/m);
  await s3("GET", "/old");
}, 60_000);
