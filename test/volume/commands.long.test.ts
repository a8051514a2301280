/** The volume commands with their JSON keys and exit statuses, the admin routes, and the metrics. */

import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { BLOCK, CMD, EIO, FLAG, MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

setDefaultTimeout(90_000);
const SUMMARY = ["name", "sizeBytes", "allocatedBytes", "epoch", "owner", "writeQuorum", "state"];
let cluster: VolumeCluster;

beforeAll(async () => {
  cluster = await VolumeCluster.open();
  await cluster.create("disk", MIB, "abc", { exclusive: false });
});
afterAll(() => cluster[Symbol.asyncDispose]());

const volume = (...words: string[]) => cluster.json("volume", ...words);
const debug = (...words: string[]) => cluster.json("debug", "volume", ...words);

test("status and list have their keys", async () => {
  using client = await cluster.attach("b", "disk");
  await client.write(0, Buffer.alloc(2 * BLOCK, 1), FLAG.fua);
  await cluster.whole("disk");
  const [status, listed] = await Promise.all([volume("status", "disk"), volume("list")]);
  const first = (key: string): unknown => (status[key] as unknown[])[0];
  expect(status).toMatchObject({ exit: 0, sizeBytes: MIB, allocatedBytes: 2 * BLOCK });
  expect(Object.keys(status).slice(0, 7)).toEqual(SUMMARY);
  expect(status["window"]).toContainKeys(["bytes", "bytesMax", "count", "notDurableBytes"]);
  expect(status["counters"]).toContainKeys(["resent", "late", "stale", "repaired", "resyncBytes"]);
  expect(first("mirrors")).toContainKeys([
    ...["id", "node", "state", "dirtyBytes", "prefix", "pending", "lagMs", "reason"],
  ]);
  expect(first("clients")).toContainKeys(["id", "bytes", "unreadBytes", "slowed"]);
  expect(Object.keys(listed)).toEqual([...SUMMARY, "exit"]);
});

test("the owner has every metric that the manual lists", async () => {
  const { owner } = await cluster.whole("disk");
  const text = await (await fetch(`${cluster.admin(owner)}/metrics`)).text();
  const page = readFileSync(join(import.meta.dir, "../../docs/reference/metrics.md"), "utf8");
  const manual = page.split(/^## /m).find((each) => each.startsWith("Metrics of volumes"))!;
  const names = [...manual.matchAll(/`(cairn_\w+|_\w+)[`{]/g)].map(([, name]) =>
    name!.replace(/^_/, "cairn_volume_"),
  );
  expect(text.match(/(?<=^# TYPE )cairn_(volume|nbd)_\w+/gm)?.toSorted()).toEqual(names.sort());
  expect(text).toContain(`cairn_volume_size_bytes{volume="disk"} ${MIB}\n`);
  expect(text).toContain(`cairn_volume_allocated_bytes{volume="disk"} ${2 * BLOCK}\n`);
});

test("the admin routes refuse bad requests, and change nothing", async () => {
  const create = (more: object): string => JSON.stringify({ name: "x", sizeBytes: MIB, ...more });
  const cases: [request: string, body: string | null, status: number, code: string][] = [
    ["POST ", "{", 400, "USAGE"],
    ["POST ", "[]", 400, "USAGE"],
    ["POST ", "", 400, "BAD_OPTION"],
    ["POST ", " ".repeat(5_000), 413, "HTTP_BODY_TOO_LARGE"],
    ["POST ", create({ colour: 1 }), 400, "USAGE"],
    ["POST ", create({ sizeBytes: "1M" }), 400, "USAGE"],
    ["POST ", create({ sizeBytes: 1e30 }), 400, "USAGE"],
    ["POST ", create({ sizeBytes: -BLOCK }), 400, "BAD_OPTION"],
    ["POST ", create({ name: "../x" }), 400, "BAD_OPTION"],
    ["POST ", create({ name: "disk" }), 409, "VOLUME_EXISTS"],
    ["POST ", create({ on: [] }), 400, "BAD_OPTION"],
    ["POST ", create({ on: [1] }), 400, "USAGE"],
    ["POST ", create({ on: ["a", "a"] }), 400, "BAD_OPTION"],
    ["POST ", create({ on: ["z"] }), 404, "UNKNOWN_NODE"],
    ["POST ", create({ mirrors: -1 }), 400, "BAD_OPTION"],
    ["POST ", create({ writeQuorum: 0 }), 400, "BAD_OPTION"],
    ["POST ", create({ answer: "soon" }), 400, "BAD_OPTION"],
    ["GET /x", null, 404, "NOT_FOUND"],
    ["GET /", null, 404, "NOT_FOUND"],
    ["GET /disk/x", null, 404, "NOT_FOUND"],
    ["DELETE /x", null, 404, "NOT_FOUND"],
    ["PUT /disk", "{}", 405, "HTTP_METHOD"],
    ["POST /disk/resync", '{"mirror":"z"}', 404, "NOT_FOUND"],
    ["POST /disk/verify", '{"first":-1}', 400, "BAD_OPTION"],
    ["POST /disk/verify", '{"first":256}', 400, "BAD_OPTION"],
    ["POST /disk/verify", '{"deep":1}', 400, "USAGE"],
    ["POST /disk/verify", '{"mirrors":[]}', 400, "BAD_OPTION"],
    ["POST /disk/verify", '{"mirrors":["a","a"]}', 400, "BAD_OPTION"],
    ["POST /disk/verify", '{"mirrors":["a","z"]}', 404, "NOT_FOUND"],
    ["POST /disk/set", '{"answer":"soon"}', 400, "BAD_OPTION"],
    ["POST /disk/set", '{"admit":"10.0.0.1"}', 404, "NOT_FOUND"],
    ["POST /disk/detach", '{"host":"a b"}', 400, "USAGE"],
    ["POST /disk/detach", '{"host":"10.0.0.1"}', 409, "VOLUME_CONFLICT"],
    ["POST /disk/add-mirror", '{"node":"z"}', 404, "UNKNOWN_NODE"],
    ["POST /disk/remove-mirror", '{"node":"z"}', 404, "NOT_FOUND"],
    ["POST /disk/recover", "{}", 400, "USAGE"],
    ["POST /disk/recover", '{"acceptLoss":true}', 409, "VOLUME_NOT_SUSPENDED"],
  ];
  const answered = [];
  for (const [request, body] of cases) {
    const [method = "", path] = request.split(" ");
    const answer = await fetch(`${cluster.admin("b")}/volumes${path}`, { method, body });
    const { error } = (await answer.json()) as { error?: { code: string } };
    answered.push([request, body, answer.status, error?.code]);
  }
  expect(answered).toEqual(cases);
  expect((await cluster.run("volume", "list")).stdout.match(/^\w+/gm)?.join()).toBe(
    "NAME,vol0,disk",
  );
});

test("deleting a volume fails the requests of its clients, on any node and of one mirror", async () => {
  await cluster.create("doomed", MIB, "ab");
  using direct = await cluster.attach("a", "doomed");
  using relayed = await cluster.attach("c", "doomed");
  using view = await cluster.attach("c", "doomed@b");
  expect(await volume("delete", "doomed", "--yes")).toMatchObject({ exit: 0, deleted: true });
  for (const client of [direct, relayed, view])
    await eventually(
      async () => (await client.ask({ type: CMD.read, length: 1 })).error,
      (error) => error === EIO,
    );
});

test("txns, verify and resync while a mirror is away", async () => {
  await cluster.create("all", MIB, "abc", { writeQuorum: 3 });
  const { owner } = await cluster.whole("disk");
  const away = cluster.ids.findLast((id) => id !== owner)!;
  using stuck = await cluster.attach(owner, "all");
  using client = await cluster.attach(owner, "disk");
  await cluster.kill(away);
  const flushed = stuck.write(BLOCK, Buffer.alloc(BLOCK), FLAG.fua).catch(String);
  await client.write(8 * BLOCK, Buffer.alloc(3 * BLOCK, 2), FLAG.fua);
  await cluster.until(
    "disk",
    ({ mirrors }) => mirrors.some((m) => m.dirtyBytes === 3 * BLOCK),
    owner,
  );
  const [txn, verified, waited] = await Promise.all([
    debug("txns", "all"),
    volume("verify", "disk"),
    cluster.run("volume", "resync", "disk", "--wait", "--timeout", "2s"),
  ]);
  expect(txn).toMatchObject({ exit: 0, kind: "data", offset: BLOCK, bytes: BLOCK });
  expect(txn).toContainKeys(["id", "ageMs", "client", "copies", "tries", "answered"]);
  expect(verified).toMatchObject({ exit: 8, blocks: 256, differ: 0, ranges: [], skipped: [away] });
  expect(waited).toMatchObject({ status: 6, stderr: expect.stringContaining("error[TIMEOUT]") });

  await cluster.start(away);
  await flushed;
  expect(await volume("resync", "disk", "--mirror", away, "--wait")).toEqual({
    exit: 0,
    mirror: away,
    changedBytes: 3 * BLOCK,
    sentBytes: 3 * BLOCK,
    ms: expect.any(Number),
  });
  expect(await debug("diff", "disk", owner, away)).toMatchObject({ exit: 0, differ: 0 });
});

test("`cairn up` gives NBD ports to nodes that were configured before there were any", async () => {
  await cluster.stop(...cluster.ids);
  for (const path of cluster.ids.map((id) => cluster.path(id, "config.toml")))
    writeFileSync(path, readFileSync(path, "utf8").replaceAll(/^(nbd|s3|console) = .*\n/gm, ""));
  const { ready } = await cluster.bench.up("--no-merge");
  expect(ready.nodes.map(({ id, nbd }) => [id, `${nbd}/`])).toEqual(
    cluster.ids.map((id) => [id, cluster.uri(id)]),
  );
  for (const id of cluster.ids) expect(await cluster.content(id, "disk", 1)).toEqual(Buffer.of(1));
});
