/** Nodes with several lanes: each kind of job through them, and how they share the work. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import {
  bytesAt,
  chunkFiles,
  flipBit,
  headOf,
  md5,
  outcomeOf,
  randomBytes,
  s3Json,
  sdkAt,
  signRaw,
  type Unsigned,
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
  Object.keys(threadMsOf(pid)).filter((name) => name.startsWith("chunks lane"));

beforeAll(() => openWithLanes(live, 3));
afterAll(() => live[Symbol.asyncDispose]());

const bodies = Array.from({ length: 12 }, (_, at) => randomBytes(70_000 + at * 130_001));

test.skipIf(process.platform !== "linux")(
  "further lanes start with the work, and any lane reads and copies what another has stored (Linux)",
  async () => {
    expect(lanesOf(live.node(2).pid)).toEqual(["chunks lane 0"]);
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
    expect(lanesOf(live.node(2).pid).toSorted()).toEqual(
      [0, 1, 2].map((at) => `chunks lane ${at}`),
    );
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

/** Sends all requests at once on one connection, and returns the status and body of each answer. */
async function pipelined(requests: readonly Unsigned[]): Promise<[number, string][]> {
  const { s3 } = live.node(0);
  const socket = connect(Number(new URL(s3).port), "127.0.0.1");
  for (const [at, request] of requests.entries()) {
    const raw = signRaw(s3, live.ready.s3, request);
    if (at < requests.length - 1) raw.headers["connection"] = "keep-alive";
    socket.write(headOf(raw) + raw.body);
  }
  const answers = (await text(socket)).split("HTTP/1.1 ").slice(1);
  return answers.map((each) => [Number(each.slice(0, 3)), each.split("\r\n\r\n")[1] ?? ""]);
}

async function answeredCount(): Promise<number> {
  const metrics = await (await fetch(`${live.node(0).admin}/metrics`)).text();
  const counts = Array.from(metrics.matchAll(/^cairn_s3_requests_total\S* (\d+)/gm));
  return counts.reduce((sum, [, count]) => sum + Number(count), 0);
}

const LARGE = "0123456789".repeat(30_000);

test("a connection that moves between the threads answers each request once, in order", async () => {
  const small = (round: number): Unsigned[] =>
    Array.from({ length: 12 }, (_, at) => ({
      path: `/${Bucket}/small`,
      ...(at % 2 ? { method: "GET" } : { method: "PUT", body: `${round}.${at}` }),
    }));
  const copy = { "x-amz-copy-source": `${Bucket}/large` };
  const requests: Unsigned[] = [
    ...[...small(0), { method: "PUT", path: `/${Bucket}/large`, body: LARGE }],
    ...[...small(1), { method: "PUT", path: `/${Bucket}/again`, headers: copy }],
    ...[...small(2), { method: "GET", path: `/${Bucket}/again` }],
    ...small(3),
  ];
  const before = await answeredCount();
  const answers = await pipelined(requests);
  expect(answers.map(([status]) => status)).toEqual(requests.map(() => 200));
  for (const [at, { method, path }] of requests.entries())
    if (method === "GET")
      expect(answers[at]?.[1]).toBe(path.endsWith("again") ? LARGE : `${requests[at - 1]?.body}`);
  expect((await answeredCount()) - before).toBe(requests.length);
});

test.skipIf(process.platform !== "linux")(
  "small requests cost the lanes next to nothing, also after a large one on the connection (Linux)",
  async () => {
    const { pid } = live.node(0);
    const get = (key: string): Unsigned => ({ method: "GET", path: `/${Bucket}/${key}` });
    const before = threadMsOf(pid);
    await pipelined([get("large"), ...Array.from({ length: 3_000 }, () => get("small"))]);
    const after = threadMsOf(pid);
    const spent = (name: string): number => (after[name] ?? 0) - (before[name] ?? 0);
    const lanesMs = lanesOf(pid).reduce((sum, name) => sum + spent(name), 0);
    expect(lanesMs / spent("main")).toBeLessThan(0.2);
  },
);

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
    const { "chunks lane 0": first = 0, "chunks lane 1": second = 0 } = threadMsOf(pid);
    expect(Math.min(first, second) / (first + second)).toBeGreaterThan(1 / 3);
  },
);
