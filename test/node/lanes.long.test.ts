/** Nodes with several lanes: each kind of job through them, and how they share the work. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import {
  bytesAt,
  chunkFiles,
  flipBit,
  md5,
  outcomeOf,
  randomBytes,
  s3Json,
  sdkAt,
} from "../s3/cluster.ts";
import { threadMsOf } from "./lanes-run.ts";

setDefaultTimeout(180_000);
const Bucket = "lanes";
const live = new Cluster();

async function openWithLanes(cluster: Cluster, lanes: number, words: string[] = []) {
  await cluster.open(words);
  await cluster.stopUp();
  for (const at of cluster.ready.nodes.keys()) {
    const path = cluster.path(at, "config.toml");
    writeFileSync(path, readFileSync(path, "utf8").replace("[node]\n", `$&lanes = ${lanes}\n`));
  }
  await cluster.startUp();
  await sdkAt(cluster, 0, 5).createBucket({ Bucket });
}
const lanesOf = (pid: number): string[] =>
  Object.keys(threadMsOf(pid)).filter((name) => name.startsWith("lane"));

beforeAll(() => openWithLanes(live, 3));
afterAll(() => live[Symbol.asyncDispose]());

const bodies = Array.from({ length: 12 }, (_, at) => randomBytes(70_000 + at * 130_001));

test.skipIf(process.platform !== "linux")(
  "further lanes start with the work, and any lane reads and copies what another has stored (Linux)",
  async () => {
    expect(lanesOf(live.node(2).pid)).toEqual(["lane 0"]);
    const clients = [0, 1, 2].map((at) => sdkAt(live, at, 5));
    const read = async (at: number, Key: string) =>
      md5(await bytesAt(clients[at % 3]!, Bucket, Key));
    const sums = await Promise.all(
      bodies.map(async (Body, at) => {
        const sealed = { ServerSideEncryption: "AES256" } as const;
        await clients[at % 3]!.putObject({ Bucket, Key: `${at}`, Body, ...(at % 2 ? sealed : {}) });
        const copy = { Bucket, Key: `copy${at}`, CopySource: `${Bucket}/${at}` };
        await clients[(at + 1) % 3]!.copyObject({ ...copy, ...(at % 2 ? {} : sealed) });
        return [await read(at + 1, `${at}`), await read(at + 2, `copy${at}`)];
      }),
    );
    expect(sums).toEqual(bodies.map((body) => [md5(body), md5(body)]));
    expect(lanesOf(live.node(2).pid).toSorted()).toEqual(["lane 0", "lane 1", "lane 2"]);
  },
);

test("a lane lists the keys that were just written, and parses a long delete of them", async () => {
  const [writer, reader] = [sdkAt(live, 0, 5), sdkAt(live, 1, 5)];
  const Prefix = "listed/";
  // The last ones are longer than a key of the store.
  const keys = Array.from({ length: 120 }, (_, at) =>
    `${Prefix}${100 + at}`.padEnd(9 * at - 50, "k"),
  );
  for (const step of [
    (Key: string) => writer.putObject({ Bucket, Key, Body: Uint8Array.of(1) }),
    (Key: string) => writer.createMultipartUpload({ Bucket, Key }),
  ])
    await Promise.all(keys.map(step));
  const listed = await Promise.all([
    reader.listObjectsV2({ Bucket, Prefix }).then((page) => page.Contents),
    reader.listObjectVersions({ Bucket, Prefix }).then((page) => page.Versions),
    reader.listMultipartUploads({ Bucket, Prefix }).then((page) => page.Uploads),
  ]);
  expect(listed.map((page) => page?.map(({ Key }) => Key))).toEqual([keys, keys, keys]);
  const remove = (names: readonly string[]) =>
    writer.deleteObjects({ Bucket, Delete: { Objects: names.map((Key) => ({ Key })) } });
  expect(await outcomeOf(remove(Array(1_001).fill("key")))).toBe("400 MalformedXML");
  expect((await remove(keys.slice(10))).Deleted?.map(({ Key }) => Key)).toEqual(keys.slice(10));
  expect((await reader.listObjectsV2({ Bucket, Prefix })).KeyCount).toBe(10);
});

test("scrub replaces the damaged and the missing files of any lane", async () => {
  const { dir } = live.node(1);
  const [damaged, missing] = await eventually(
    () => chunkFiles(dir),
    (files) => files.length === 2 * bodies.length,
  );
  const sumsOf = () => [damaged!, missing!].map((path) => md5(readFileSync(path)));
  const before = sumsOf();
  flipBit(damaged!, 1_000);
  rmSync(missing!);
  await s3Json(live, "scrub");
  expect(sumsOf()).toEqual(before);
});

test.skipIf(process.platform !== "linux")(
  "each of two lanes takes at least a third of the CPU time of 16 clients (Linux)",
  async () => {
    await using lone = new Cluster();
    await openWithLanes(lone, 2, ["--nodes", "1"]);
    const { pid } = lone.node(0);
    const Body = randomBytes(2 ** 20);
    await Promise.all(
      Array.from({ length: 16 }, async (_, client) => {
        const s3 = sdkAt(lone, 0, 5);
        for (let at = 0; at < 4; at++) await s3.putObject({ Bucket, Key: `${client}/${at}`, Body });
      }),
    );
    const { "lane 0": first = 0, "lane 1": second = 0 } = threadMsOf(pid);
    expect(Math.min(first, second) / (first + second)).toBeGreaterThan(1 / 3);
  },
);
