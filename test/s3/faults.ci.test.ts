/**
 * Three real nodes under racing and aborted PUTs, `kill -9`, flipped bits and a lost chunk folder.
 * The test of full load runs only in the experiment `s3-load`, which sets S3_LOAD_SECONDS: on a
 * starved machine an election proves nothing.
 */

import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { basename, join } from "node:path";
import { S3Client } from "../../src/engine/client/s3.ts";
import type { CollectReport } from "../../src/engine/s3/chunks/garbage/collector.ts";
import type { RepairReport } from "../../src/engine/s3/chunks/repair/repair.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { statusOf } from "../node/up-bench.ts";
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
} from "./cluster.ts";

const LOAD_MS = 1_000 * Number(process.env["S3_LOAD_SECONDS"] ?? 0);
setDefaultTimeout(180_000 + LOAD_MS);
const live = liveCluster(60_000);
const Bucket = "faults";
const NODES = [0, 1, 2];
const POOL = randomBytes(8 * 1_024 * 1_024);

beforeAll(() => sdkAt(live, 0).createBucket({ Bucket }));

const below = (limit: number): number => Math.floor(Math.random() * limit);
const someBody = (): Uint8Array => {
  const from = below(POOL.length / 2);
  return POOL.subarray(from, from + 16 + below(below(2) === 0 ? 60_000 : 1_500_000));
};

type Answered = { readonly status: number; readonly headers: Headers; readonly body: Uint8Array };

/** Null if the connection broke, also in the middle of the body. */
async function ask(
  at: number,
  method: string,
  key: string,
  body?: Uint8Array,
): Promise<Answered | null> {
  const { s3: url } = live.node(at);
  const client = new S3Client({ ...live.ready.s3, url }, 0);
  const { target, headers } = client.sign({
    method,
    path: `${Bucket}/${key}`,
    ...(body && { body }),
  });
  try {
    const response = await fetch(url + target, { method, headers, body: body ?? null });
    return { status: response.status, headers: response.headers, body: await response.bytes() };
  } catch {
    await Bun.sleep(20);
    return null;
  }
}

/** Sends half of a PUT, and hangs up. */
function abortedPut(at: number, key: string): Promise<unknown> {
  const body = POOL.subarray(0, 2_000_000);
  const { s3: url } = live.node(at);
  const raw = signRaw(url, live.ready.s3, { method: "PUT", path: `/${Bucket}/${key}`, body });
  const socket = connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
  socket.write(headOf(raw));
  socket.write(body.subarray(0, 1_000_000), () => setTimeout(() => socket.destroy(), 50));
  return new Promise((resolve) => socket.on("close", () => setTimeout(resolve, 50)).resume());
}

async function masterAt(): Promise<number> {
  const leaders = async () =>
    Promise.all(live.ready.nodes.map(async (node) => (await statusOf(node))?.paxos.leader));
  const [leader] = await eventually(leaders, (all) => all.every((each) => each && each === all[0]));
  return live.ready.nodes.findIndex(({ id }) => id === leader);
}

async function objectCount(): Promise<{ readonly inChunks: number; readonly inFiles: number }> {
  const rows = await s3Json<{ size: number }>(live, "ls", Bucket);
  const above = (bytes: number): number => rows.filter(({ size }) => size > bytes).length;
  return { inChunks: above(4_096), inFiles: above(65_536) };
}

if (LOAD_MS > 0)
  test(`${LOAD_MS / 1_000} s of full load cause no election`, async () => {
    const epochs = (): Promise<unknown[]> =>
      Promise.all(live.ready.nodes.map(async (node) => (await statusOf(node))?.paxos.epoch));
    await masterAt();
    const before = await epochs();
    const endMs = performance.now() + LOAD_MS;
    const statuses = new Set<number | undefined>();
    const client = async (at: number): Promise<void> => {
      const body = POOL.subarray(0, [4_096, 4_096, 1_000_000, POOL.length][at % 4]);
      while (performance.now() < endMs) {
        statuses.add((await ask(at % 3, "PUT", `load/${at}`, body))?.status);
        statuses.add((await ask((at + 1) % 3, "GET", `load/${at}`))?.status);
      }
    };
    await Promise.all(Array.from({ length: 48 }, (_, at) => client(at)));
    for (let at = 0; at < 48; at++) await ask(0, "DELETE", `load/${at}`);
    expect([[...statuses], await epochs()]).toEqual([[200], before]);
  });

test("kill -9 of each node, the leader first, loses no acknowledged PUT and mixes no bodies; gc then leaves only live chunks", async () => {
  const sent = new Set<string>();
  /** By key: the newest acknowledged write. */
  const acknowledged = new Map<string, { version: number; etag: string }>();
  const wrong: string[] = [];
  const counts = { puts: 0, gets: 0 };
  let isOver = false;
  const put = async (key: string): Promise<void> => {
    const body = someBody();
    sent.add(md5(body));
    const answer = await ask(below(3), "PUT", key, body);
    if (answer?.status !== 200) {
      if (answer !== null && answer.status !== 503) wrong.push(`PUT ${key}: ${answer.status}`);
      return Bun.sleep(20);
    }
    counts.puts++;
    const version = Number(answer.headers.get("x-cairn-version"));
    if (version >= (acknowledged.get(key)?.version ?? 0))
      acknowledged.set(key, { version, etag: md5(body) });
  };
  const get = async (key: string): Promise<void> => {
    const before = acknowledged.get(key)?.version ?? 0;
    const answer = await ask(below(3), "GET", key);
    if (answer === null || answer.status === 503 || (answer.status === 404 && before === 0))
      return Bun.sleep(10);
    counts.gets++;
    const digest = md5(answer.body);
    const isWhole = sent.has(digest) && answer.headers.get("etag") === `"${digest}"`;
    const isFresh = Number(answer.headers.get("x-cairn-version")) >= before;
    if (!isWhole || !isFresh)
      wrong.push(`GET ${key}: ${answer.status}, whole ${isWhole}, fresh ${isFresh}`);
  };
  let serial = 0;
  const loops = [
    ...Array(4).fill(() => put(`raced/${below(3)}`)),
    ...Array(2).fill(() => put(`single/${serial++}`)),
    ...Array(3).fill(() => get(`raced/${below(3)}`)),
    () => abortedPut(below(3), below(2) === 0 ? "aborted" : "raced/0"),
  ].map(async (work: () => Promise<unknown>) => {
    while (!isOver) await work();
  });
  const progress = (): Promise<unknown> => {
    const wanted = counts.puts + 40;
    return eventually(
      () => counts.puts,
      (puts) => puts >= wanted,
      60_000,
    );
  };
  try {
    await progress();
    const master = await masterAt();
    for (const at of [master, (master + 1) % 3, (master + 2) % 3]) {
      await live.kill(at);
      await progress();
      live.launch(at);
      await live.serves(at);
      await progress();
    }
  } finally {
    isOver = true;
    await Promise.all(loops);
  }
  expect(wrong).toEqual([]);
  expect(counts.gets).toBeGreaterThan(50);

  await s3Json(live, "scrub");
  const collected = await s3Json<CollectReport>(live, "gc", "--grace", "0", "--yes");
  expect(collected.map(({ deleted }) => deleted.chunks > 0)).toEqual([true, true, true]);
  const { inChunks, inFiles } = await objectCount();
  const left = await s3Json<CollectReport>(live, "gc", "--grace", "0", "--dry-run");
  expect(left.map((each) => Object.values(each).flatMap(({ chunks }) => chunks ?? []))).toEqual(
    NODES.map(() => [inChunks, 0, 0, 0, 0]),
  );
  expect(NODES.map((at) => chunkFiles(live.node(at).dir).length)).toEqual(NODES.map(() => inFiles));

  for (const at of NODES) {
    expect((await ask(at, "GET", "aborted"))?.status).toBe(404);
    for (const [key, { etag }] of acknowledged) {
      const digest = md5((await ask(at, "GET", key))?.body ?? new Uint8Array());
      if (key.startsWith("single/") ? digest !== etag : !sent.has(digest))
        wrong.push(`${key} at ${at}`);
    }
  }
  expect(wrong).toEqual([]);
});

/** Stores an object, and returns its file on each node. */
async function stored(Key: string, Body: Uint8Array): Promise<string[]> {
  await sdkAt(live, 1).putObject({ Bucket, Key, Body });
  await s3Json(live, "scrub");
  const isIt = (file: string): boolean =>
    readFileSync(file).subarray(0, 32).equals(Body.subarray(0, 32));
  const name = basename(chunkFiles(live.node(1).dir).find(isIt) ?? "");
  return NODES.map((at) => chunkFiles(live.node(at).dir).find((file) => file.endsWith(name)) ?? "");
}

test("scrub repairs flipped bits, also when every copy has one in another block", async () => {
  const files = await stored("scrubbed", randomBytes(1_000_000));
  const intact = md5(readFileSync(files[0] ?? ""));
  flipBit(files[2] ?? "", 500_000);
  const reports = await s3Json<RepairReport>(live, "scrub");
  expect(reports.map(({ damaged, repaired }) => [damaged, repaired])).toEqual([
    [0, 0],
    [0, 0],
    [1, 1],
  ]);
  for (const [at, file] of files.entries()) flipBit(file, at * 300_000);
  await s3Json(live, "scrub");
  expect(files.map((file) => md5(readFileSync(file)))).toEqual([intact, intact, intact]);
});

test("a flipped bit is never served: another copy is read, or the connection is reset", async () => {
  const body = randomBytes(3_000_000);
  const files = await stored("flipped", body);
  flipBit(files[1] ?? "", 2_000_000);
  expect(md5(await bytesAt(sdkAt(live, 1), Bucket, "flipped"))).toBe(md5(body));
  await eventually(
    () => md5(readFileSync(files[1] ?? "")),
    (sum) => sum === md5(readFileSync(files[0] ?? "")),
  );
  for (const file of files) flipBit(file, 2_000_000);
  expect(await ask(1, "GET", "flipped")).toBeNull();
  const inFirstBlock = sdkAt(live, 0).getObject({
    Bucket,
    Key: "flipped",
    Range: "bytes=2000000-",
  });
  expect(await outcomeOf(inFirstBlock)).toBe("500 InternalError");
  expect((await live.bench.run("s3", "scrub", "--cluster", live.bench.data)).status).toBe(7);
  await sdkAt(live, 0).deleteObject({ Bucket, Key: "flipped" });
});

test("a node that lost its chunks and the cluster secret gets both back on its own", async () => {
  await s3Json(live, "gc", "--grace", "0", "--yes");
  const { dir } = live.node(2);
  const names = (): string[] => chunkFiles(dir).sort();
  const before = names();
  await live.kill(2);
  for (const name of ["chunks", "small", "cluster.secret"])
    rmSync(join(dir, name), { recursive: true });
  live.launch(2);
  await live.serves(2);
  expect((await ask(2, "GET", "scrubbed"))?.body.length).toBe(1_000_000);
  await eventually(names, (now) => now.join() === before.join(), 60_000);
});

test("without a majority a node answers 503 with Retry-After, and /health says why", async () => {
  for (const at of [0, 1]) await live.kill(at);
  const refused = await eventually(
    () => ask(2, "GET", "scrubbed"),
    (answer) => new TextDecoder().decode(answer?.body).includes("not ready"),
  );
  expect([refused?.status, refused?.headers.get("retry-after")]).toEqual([503, "1"]);
  const health = await (await fetch(`${live.node(2).admin}/health`)).json();
  expect(health).toMatchObject({ ready: false, missing: [{ task: "cluster", step: "quorum" }] });
  for (const at of [0, 1]) live.launch(at);
  for (const at of NODES) await live.serves(at);
});
