/** The etcd port of three real nodes: etcd's recorded answers, limits, slow clients, a killed leader and a recovery. */
import { afterAll, expect, setDefaultTimeout, test } from "bun:test";
import { readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { liveCluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { statusOf } from "../../node/up-bench.ts";
import { b64, Client, framed, type Json, prefix, text } from "./client.ts";
import { differenceFrom, RECORDED } from "./differential-run.ts";

setDefaultTimeout(120_000);
const live = liveCluster(60_000);
const clients = new Map<string, Client>();
const at = (id: string): Client =>
  clients.getOrInsertComputed(id, () => new Client(live.node(id).etcd));
afterAll(() => {
  for (const client of clients.values()) client[Symbol.dispose]();
});
const MIB = "x".repeat(1_024 * 1_024);
const revisionOf = (answer: Json): number => Number(answer["header"].revision);

test("a new cluster serves its first etcd request and locked bucket while a member is down", async () => {
  await live.stopUp();
  await live.start("a", "b");
  expect((await live.run("kv", "delete", "--prefix", "none/", "--timeout", "60s")).stderr).toBe(
    "keys deleted: 0\n",
  );
  const locked = await live.run("s3", "bucket", "create", "locked", "--lock", "--timeout", "60s");
  expect(locked).toMatchObject({ status: 0 });
  await live.start("c");
});

test("a command that is given the etcd port says that it needs the admin port", async () => {
  for (const words of [["status"], ["kv", "get", "k"]]) {
    const { stderr } = await live.bench.run(
      ...words,
      "--cluster",
      live.node("a").etcd,
      "--timeout",
      "2s",
    );
    expect(stderr).toContain("not how an admin port answers");
  }
});

test("seeded requests and watches get the answers that etcd 3.7 gave", async () => {
  const lines = Buffer.from(Bun.gunzipSync(await Bun.file(RECORDED.path).bytes())).toString();
  await eventually(
    () => at("b").call("status"),
    (answer) => "header" in answer,
  );
  expect(
    await differenceFrom(lines.split("\n"), at("b"), RECORDED.seed, RECORDED.count),
  ).toBeNull();
});

test("`/kv/` and the etcd API see each other's changes", async () => {
  const stream = await at("c").watch({ ...prefix("both/"), prev_kv: true });
  const from = (await live.run("kv", "put", "both/a", "1")).stdout.trim();
  await at("a").put("both/a", "2");
  expect((await live.run("kv", "get", "both/a")).stdout).toBe("2");
  await live.run("kv", "delete", "both/a");
  await stream.until(() => stream.events.length === 3);
  const seen = stream.events.map(({ type, kv, prev_kv }) => [
    type,
    text(kv.value),
    text(prev_kv?.value),
  ]);
  expect(seen).toEqual([
    [undefined, "1", ""],
    [undefined, "2", "1"],
    ["DELETE", "", "2"],
  ]);
  const watched = await live.run("kv", "watch", "", "--from", from, "--limit", "2");
  expect(watched.stdout).toMatch(/^put\tboth\/a\t\d+\t2\ndelete\tboth\/a\t\d+/);
  stream.raw.close();
});

test("the members, the status and health are reported, and other methods are unimplemented", async () => {
  const { members } = await at("a").json("members");
  expect(members.map((member: Json) => member["clientURLs"])).toEqual(
    live.ready.nodes.map(({ etcd }) => [etcd]),
  );
  const { leader } = await at("b").call("status");
  const name = members.find(({ ID }: Json) => ID === leader).name;
  expect(name).toBe((await statusOf(live.node("b")))?.paxos.leader);
  expect(await at("c").call("health")).toEqual({ status: 1 });
  expect(await (await fetch(`${at("c").url}/health`)).json()).toMatchObject({ health: "true" });
  const other = at("a").stream("status", "/etcdserverpb.Maintenance/MoveLeader");
  expect(await other.ended).toMatchObject({ code: 12 });
});

test("all nodes have the same hash at a revision, also after they are defragmented", async () => {
  const revision = revisionOf(await at("a").put("hashed", "1"));
  const { hash } = await at("a").call("hashKv");
  await at("a").put("hashed", "2");
  const done = await Promise.all([at("b").call("defragment"), at("b").json("defragment")]);
  expect(done.map((answer) => answer["code"])).toEqual([undefined, undefined]);
  for (const id of live.ids)
    expect(await at(id).call("hashKv", { revision })).toMatchObject({ hash });
  expect((await at("b").json("hashKv"))["hash"]).not.toBe(hash);
  const metrics = await (await fetch(`${at("b").url}/metrics`)).text();
  expect(metrics).toContain("\netcd_server_has_leader 1\n");
  expect(metrics).toContain(`\netcd_debugging_mvcc_current_revision ${revision + 1}\n`);
  const own = await (await fetch(`${live.node("b").admin}/metrics`)).text();
  expect(own).toContain(`\ncairn_kv_revision ${revision + 1}\n`);
});

test("after Compact and Defragment, a deleted value is in no file of that node", async () => {
  const secret = crypto.randomUUID();
  const filesWithIt = (dir: string): string[] =>
    readdirSync(dir, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map(({ parentPath, name }) => join(parentPath, name))
      .filter((path) => readFileSync(path).includes(secret));
  for (const count of [1, 3_000]) await at("a").put(`secret/${count}`, secret.repeat(count));
  const revision = revisionOf(await at("a").call("delete", prefix("secret/")));
  await live.settled();
  expect(await at("a").call("compact", { revision })).toHaveProperty("header");
  for (const { id, dir } of live.ready.nodes) {
    expect(filesWithIt(dir)).not.toEqual([]);
    expect(await at(id).call("defragment")).toHaveProperty("header");
    expect(filesWithIt(dir)).toEqual([]);
  }
}, 120_000);

test("a JSON stream takes several requests, also under /v3beta/", async () => {
  const post = (path: string, body: string) =>
    fetch(`${at("a").url}/v3beta/${path}`, { method: "POST", body });
  await at("a").call("grant", { ID: 91, TTL: 60 });
  const renewed = await post("lease/keepalive", '{"ID":91,"x":"}\\"{"}\n{\n"ID":92}\n');
  const lines = (await renewed.text()).trim().split("\n");
  expect(lines.map((line) => JSON.parse(line).result.TTL)).toEqual(["60", undefined]);
  for (const body of ['{"ID":91}{', "{}".repeat(1_001)])
    expect((await post("lease/keepalive", body)).status).toBe(400);
  let seen = "";
  for await (const bytes of (await post("watch", '{"create_request":{"key":"YQ=="}}'.repeat(2)))
    .body!) {
    seen += Buffer.from(bytes).toString();
    if (seen.includes('"watch_id":"1"')) break;
  }
  expect(seen.match(/"created":true/g)).toHaveLength(2);
  await at("a").call("revoke", { ID: 91 });
});

test("bad requests are refused, and the connection stays usable", async () => {
  const client = at("a");
  const tooLarge = { code: 3, message: "etcdserver: request is too large" };
  for (const [key, value] of [
    ["k", "x".repeat(1_536 * 1_024)],
    ["k", MIB + MIB],
    ["k".repeat(1_001), ""],
  ] as const)
    expect(await client.put(key, value)).toEqual(tooLarge);
  const nested = (depth: number): Json =>
    depth === 0 ? {} : { success: [{ request_txn: nested(depth - 1) }] };
  const wide = { success: Array(129).fill({ request_range: { key: "YQ==" } }) };
  for (const txn of [nested(16), wide])
    expect((await client.call("txn", txn))["message"]).toContain("too many operations");
  const covered = [
    { request_put: { key: b64("z") } },
    { request_delete_range: { key: "YQ==", range_end: "AA==" } },
  ];
  expect((await client.call("txn", { success: covered }))["message"]).toContain("duplicate key");
  for (const [hex, code] of [
    ["0000000002ffff", 3],
    ["00000000050a", 3],
    ["0100000000", 12],
    ["", 3],
  ] as const) {
    const stream = client.stream("put");
    stream.raw.end(Buffer.from(hex, "hex"));
    expect([hex, (await stream.ended).code]).toEqual([hex, code]);
  }
  const post = (body: string, headers = {}) =>
    fetch(`${client.url}/v3/kv/put`, { method: "POST", body, headers });
  expect((await post('{"key":1}')).status).toBe(400);
  expect((await post('{"key":"YQ=="}', { origin: "https://example.org" })).status).toBe(403);
  await client.put("k".repeat(1_000), MIB);
  expect(await client.get("k".repeat(1_000))).toBe(MIB);
  expect(await client.get("k".repeat(5_000))).toBeNull();
});

test("a watcher that does not read delays no other, and misses nothing", async () => {
  using client = new Client(at("b").url);
  const [slow, quick] = [await client.watch(prefix("big/")), await client.watch(prefix("big/"))];
  slow.raw.pause();
  const { body } = await fetch(`${at("c").url}/v3/watch`, {
    method: "POST",
    body: JSON.stringify({ create_request: prefix("big/") }),
  });
  for (let count = 0; count < 12; count++) await at("a").put("big/k", `${count}`.padEnd(200_000));
  await quick.until(() => quick.events.length === 12);
  expect(slow.events.length).toBeLessThan(12);
  expect(client.pingCount, "the quick one stalled until a ping").toBe(0);
  slow.raw.resume();
  await slow.until(() => slow.events.length === 12);
  expect(slow.events.map(({ kv }) => Number(text(kv.value)))).toEqual([...Array(12).keys()]);
  let lines = "";
  for await (const bytes of body!) {
    lines += Buffer.from(bytes)
      .toString()
      .replace(/(ICAg)+/g, "");
    if (lines.includes('"version":"12"')) break;
  }
  expect(lines.match(/"mod_revision"/g)).toHaveLength(12);
  for (const { raw } of [slow, quick]) raw.close();
});

test("a list of many pages is one state, and requests that are sent at once are answered in order", async () => {
  const puts = (from: number): Json[] =>
    Array.from({ length: 125 }, (_, at) => ({ request_put: { key: b64(`many/${from + at}`) } }));
  await Promise.all(
    Array.from({ length: 40 }, (_, n) => at("a").call("txn", { success: puts(n * 125) })),
  );
  const lists = await Promise.all(
    Array.from({ length: 6 }, () => at("c").call("range", prefix("many/"))),
  );
  expect(lists.map(({ kvs }) => kvs.length)).toEqual(Array(6).fill(5_000));
  expect(await at("c").json("range", prefix("many/"))).toEqual(lists[0]!);
  const revision = revisionOf(lists[0]!);
  expect(await at("b").call("delete", prefix("many/"))).toMatchObject({ deleted: "5000" });
  expect(await at("c").call("range", { ...prefix("many/"), revision, limit: 1 })).toMatchObject({
    count: "5000",
  });
  const stream = at("b").stream("keepAlive");
  stream.raw.end(Buffer.concat([11, 12, 13].map((ID) => framed("keepAlive", { ID }))));
  expect([(await stream.ended).code, stream.got.map(({ ID }) => ID)]).toEqual([
    0,
    ["11", "12", "13"],
  ]);
});

test("thousands of keep-alives on one stream share their trips to the leader", async () => {
  const stream = at("b").stream("keepAlive");
  const { ID } = await at("b").call("grant", { TTL: 60 });
  const ids = Array.from({ length: 6_000 }, (_, at) => (at % 7 === 0 ? ID : `${1e6 + at}`));
  let isWriting = true;
  const writing = (async () => {
    while (isWriting) await at("a").put("busy");
  })();
  stream.raw.end(Buffer.concat(ids.map((ID) => framed("keepAlive", { ID }))));
  await stream.ended;
  isWriting = false;
  await writing;
  expect(stream.got.map(({ ID, TTL }) => [ID, TTL])).toEqual(
    ids.map((id) => [id, id === ID ? "60" : undefined]),
  );
  expect(new Set(stream.got.map(revisionOf)).size).toBeLessThan(30);
});

test("a node that copies the store sends its clients away until it is done", async () => {
  const leader = (await statusOf(live.node("a")))!.paxos.leader!;
  const copier = live.ids.find((id) => id !== leader)!;
  using client = new Client(at(copier).url);
  const { raw } = await client.watch({ key: b64("k") });
  let isSentAway = false;
  raw.session?.on("goaway", () => {
    isSentAway = true;
  });
  const copying = live.run("debug", "sync", "force", copier, "--yes");
  const isCopied = (): boolean => Bun.peek.status(copying) !== "pending";
  while (!isSentAway && !isCopied()) await client.call("health");
  expect([(await copying).status, isSentAway]).toEqual([0, true]);
  await eventually(
    () => client.put("copied"),
    (answer) => "header" in answer,
  );
});

test("leases and watches survive the leader, and a lease expires no earlier than its time", async () => {
  const leader = (await statusOf(live.node("a")))!.paxos.leader!;
  const client = at(live.ids.find((id) => id !== leader)!);
  const stream = await client.watch(prefix("leased/"));
  const startMs = performance.now();
  for (const [key, TTL] of [
    ["leased/short", 3],
    ["leased/long", 600],
  ] as const)
    await client.put(key, "", { lease: (await client.call("grant", { TTL }))["ID"] });
  await live.kill(leader);
  await stream.until(() => stream.events.length === 3);
  expect(performance.now() - startMs).toBeGreaterThanOrEqual(3_000);
  expect(stream.events[2]).toMatchObject({ type: "DELETE", kv: { key: b64("leased/short") } });
  expect(await client.get("leased/long")).toBe("");
  stream.raw.close();
  await live.start(leader);
});

test("a node without a leader ends the watches that ask for one, and still reads locally", async () => {
  const before = revisionOf(await at("a").put("last", "1"));
  using client = new Client(at("a").url, { headers: { hasleader: "true" } });
  const stream = await client.watch({ key: b64("last") });
  await live.kill("b", "c");
  expect(await stream.ended).toEqual({ code: 14, message: "etcdserver: no leader" });
  const local = { key: b64("last"), serializable: true };
  expect(await client.call("range", local)).toEqual({ code: 14, message: "etcdserver: no leader" });
  expect(await at("a").get("last", local)).toBe("1");
  for (const [path, status] of [
    ["/livez", 200],
    ["/health?serializable=true", 200],
    ["/readyz", 503],
  ] as const)
    expect([path, (await fetch(client.url + path)).status]).toEqual([path, status]);

  // The recovery of that node
  const stopped = await at("a").watch({ key: b64("last") });
  await live.stop("a");
  expect((await stopped.ended).code).toBe(14);
  for (const id of ["b", "c"]) rmSync(live.path(id), { recursive: true });
  expect((await live.run("node", "recover", "a", "--yes")).status).toBe(0);
  await live.start("a");
  const { kvs, header } = await at("a").call("range", prefix("leased/"));
  expect(Number(header.revision)).toBeWithin(1e13, 1e14);
  expect(await at("a").call("timeToLive", { ID: kvs[0].lease })).toMatchObject({
    grantedTTL: "600",
  });
  const old = await at("a").watch({ key: b64("last"), start_revision: before + 1 });
  expect(await old.until((it) => it["canceled"])).toMatchObject({
    compact_revision: header.revision,
  });
});
