/**
 * What an operator asks of running nodes: over the admin port and by the commands, on three real
 * nodes.
 */

import { expect, setDefaultTimeout, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { openDisk } from "../../src/engine/node/store/disk.ts";
import { syncRows } from "../../src/engine/sync/records.ts";
import { publicKeysOf, publicKeyTexts } from "../../src/engine/wire/identity.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { statusOf } from "./up-bench.ts";

setDefaultTimeout(60_000);
const live = liveCluster();

const admin = (at: number): string => live.ready.nodes[at]?.admin ?? "";
const post = (
  at: number,
  path: string,
  body: object = {},
  headers: Record<string, string> = {},
): Promise<Response> =>
  fetch(`${admin(at)}${path}`, { method: "POST", body: JSON.stringify(body), headers });
const codeOf = async (answer: Response): Promise<string> =>
  ((await answer.json()) as { error: { code: string } }).error.code;

test("a trim is requested from the leader by POST, and reports what holds it back", async () => {
  expect((await live.bench.run("kv", "put", "x", "1")).status).toBe(0); // there is a leader
  const leader = (await statusOf(live.node(0)))?.paxos.leader;
  const leads = live.ready.nodes.findIndex(({ id }) => id === leader); // the one that started first, as a rule
  const told = await post(leads, "/paxos/trim");
  expect([told.status, await told.json()]).toEqual([
    200,
    { first: 1, next: 1, version: 0, by: "keep", waitMs: 0 },
  ]);
  const elsewhere = await post((leads + 1) % 3, "/paxos/trim");
  expect([elsewhere.status, await codeOf(elsewhere)]).toEqual([503, "PAXOS_NO_QUORUM"]);
  const read = await fetch(`${admin(0)}/paxos/trim`);
  expect([read.status, await codeOf(read)]).toEqual([405, "HTTP_METHOD"]);
  const foreign = await post(0, "/paxos/trim", {}, { host: "evil.example" });
  expect([foreign.status, await codeOf(foreign)]).toEqual([403, "NOT_ALLOWED"]);
  const { stdout, status } = await live.bench.run("debug", "paxos", "trim", "--json");
  expect([status, JSON.parse(stdout)]).toMatchObject([
    0,
    { first: 1, next: 1, versions: [], by: "keep" },
  ]);
  const rows = (await live.bench.run("kv", "status", "--json")).stdout.trimEnd().split("\n");
  expect(rows.map((row) => (JSON.parse(row) as { trim: object | null }).trim)).toEqual(
    live.ready.nodes.map((_, at) =>
      at === leads ? { first: 1, next: 1, by: "keep", waitMs: 0 } : null,
    ),
  );
});

test("retained versions are explained for the cluster or for a node, but not for both", async () => {
  const told = await live.bench.run("debug", "sync", "explain", "--trim");
  expect([told.status, told.stdout]).toEqual([
    0,
    expect.stringMatching(
      /^nothing can be trimmed \(stored: 1 to \d+\): the newest versions are kept\n$/,
    ),
  ]);
  expect((await live.bench.run("debug", "sync", "explain", "c", "--trim")).status).toBe(2);
  expect((await live.bench.run("debug", "sync", "explain")).status).toBe(2);
});

test("unneeded versions are trimmed at once, and a watch from before them is told so", async () => {
  // one at a time: each is a version of its own
  for (let at = 0; at < 520; at++)
    expect((await fetch(`${admin(0)}/kv/filler`, { method: "PUT", body: String(at) })).status).toBe(
      200,
    );
  const { last } = (
    (await (await fetch(`${admin(0)}/status`)).json()) as { paxos: { last: number } }
  ).paxos;
  const asked = await live.bench.run("debug", "paxos", "trim", "--json");
  const told = JSON.parse(asked.stdout) as {
    first: number;
    next: number;
    versions: number[];
    by: string;
  };
  expect([asked.status, told]).toMatchObject([
    0,
    { first: 1, next: last + 1 - 500, versions: [last + 1], by: "keep" },
  ]);
  for (const node of live.ready.nodes)
    await eventually(
      async () =>
        (
          (await (await fetch(`${node.admin}/status`)).json()) as {
            paxos: { first: number; applied: number };
          }
        ).paxos,
      ({ first, applied }) => first === told.next && applied > last, // until it is applied, a watch still finds what is to go
    );
  const gone = await fetch(`${admin(1)}/kv/?watch=${told.next - 2}`);
  expect([gone.status, await codeOf(gone)]).toEqual([409, "SYNC_TRIMMED"]);
  const watch = await live.bench.run("kv", "watch", "--from", "0");
  expect([watch.status, watch.stderr]).toEqual([
    5,
    expect.stringContaining(`the oldest version kept is ${told.next}`),
  ]);
  expect(
    (await live.bench.run("kv", "watch", "--from", String(told.next - 1), "--limit", "1")).stdout,
  ).toStartWith(`put\tfiller\t${told.next}\t`);
});

test("a member with a rank or a name that no map can hold is refused, and the node goes on", async () => {
  const birth = "0011223344556677";
  const keys = publicKeyTexts(publicKeysOf(new Uint8Array(32)));
  for (const wrong of [
    { rank: -1 },
    { rank: 2 ** 32 },
    { rank: 0.5 },
    { id: undefined },
    { id: 5 },
    { id: "x".repeat(33) },
    { birth: "00" },
    { birth: { toString: 1 } },
  ])
    for (const at of [0, 1]) {
      const answer = await post(at, "/members/change", {
        what: "add",
        id: "x",
        rank: 3,
        birth,
        ...keys,
        ...wrong,
      });
      expect([wrong, answer.status]).toEqual([wrong, 400]);
    }
  expect(
    (await post(1, "/members/change", { what: "add", id: "a", rank: 3, birth, ...keys })).status,
  ).toBeGreaterThanOrEqual(400);
  expect((await live.bench.run("kv", "put", "after", "1")).status).toBe(0);
});

const appliedOf = async (at: number): Promise<number> =>
  ((await (await fetch(`${admin(at)}/status`)).json()) as { paxos: { applied: number } }).paxos
    .applied;

test("a forced synchronisation can be followed, and ends with equal stores", async () => {
  for (let at = 0; at < 20; at++)
    expect(
      (await fetch(`${admin(0)}/kv/forced%2F${at}`, { method: "PUT", body: `value ${at}` })).status,
    ).toBe(200);
  const follower = live.bench.spawn("debug", "sync", "trace", "c", "--json", "--timeout", "20s");
  const lines: Record<string, unknown>[] = [];
  const reading = (async () => {
    let rest = "";
    for await (const chunk of follower.stdout) {
      const parts = (rest + new TextDecoder().decode(chunk)).split("\n");
      rest = parts.pop() ?? "";
      lines.push(...parts.map((line) => JSON.parse(line) as Record<string, unknown>));
    }
  })();
  const { value: note } = await follower.stderr.getReader().read();
  expect(new TextDecoder().decode(note)).toContain("tracing c");
  const plan = await live.bench.run("debug", "sync", "force", "c");
  expect([plan.status, plan.stderr]).toEqual([2, expect.stringContaining("NEEDS_ANSWER")]);
  const forced = await live.bench.run(
    "debug",
    "sync",
    "force",
    "c",
    "--yes",
    "--json",
    "--timeout",
    "30s",
  );
  expect([forced.status, forced.stderr]).toEqual([
    0,
    expect.stringContaining("then clears its store"),
  ]);
  const last = await appliedOf(0);
  expect(JSON.parse(forced.stdout)).toMatchObject({ id: "c", floor: last });
  await eventually(
    () => appliedOf(2),
    (applied) => applied >= last,
  );
  await eventually(
    () => lines.some(({ what, to }) => what === "state" && to === "joined"),
    (isThere) => isThere,
  );
  follower.kill("SIGINT");
  await reading;
  expect(await follower.exited).toBe(130);
  const states = lines
    .filter(({ what, part }) => what === "state" && part === "sync")
    .map(({ to }) => to);
  expect(states).toEqual([
    "probing",
    "requested",
    "clearing",
    "copying",
    "verifying",
    "probing",
    "joined",
  ]);
  expect(lines.filter(({ kind }) => kind === "sync.chunk").length).toBeGreaterThan(0);
  expect(
    lines.every(({ kind }) => typeof kind !== "string" || !/^(kv|paxos\.(lease|begin))/.test(kind)),
  ).toBeTrue();
  const diff = await live.bench.run("debug", "store", "diff", "a", "c");
  expect([diff.status, diff.stdout]).toEqual([0, expect.stringContaining("equal")]);
});

test("a node can be forced to synchronise under client writes, although the others lag a little", async () => {
  let isOver = false;
  const writers = Array.from({ length: 6 }, async (_, at) => {
    while (!isOver) await fetch(`${admin(0)}/kv/busy%2F${at}`, { method: "PUT", body: "x" });
  });
  for (let round = 0; round < 3; round++) {
    const forced = await live.bench.run("debug", "sync", "force", "c", "--yes", "--timeout", "30s");
    expect([forced.stderr, forced.status]).toEqual([
      expect.not.stringContaining("too few others"),
      0,
    ]);
  }
  isOver = true;
  await Promise.all(writers);
});

test("a sync is paused, looked at and stepped, and a forgotten pause ends by itself", async () => {
  const sync = async (...words: string[]): Promise<string> => {
    const ran = await live.bench.run("debug", "sync", ...words, "--timeout", "30s");
    expect([words, ran.status]).toEqual([words, 0]);
    return ran.stdout;
  };
  const read = async (): Promise<number> => (await fetch(`${admin(2)}/kv/forced%2F7`)).status;
  expect(await sync("pause", "c", "--after", "4")).toContain("c will pause a sync after step 4");
  expect(await sync("force", "c", "--yes")).toContain("c is paused after step 4 (clear): its flag");
  const status = await eventually(
    () => sync("status"),
    (text) => /[ab] keeps versions from \d+ on for [ab]: active, \d+ s left/.test(text),
  );
  expect([status, await read()]).toEqual([expect.stringContaining("c is paused"), 503]);
  expect(await sync("resume", "c", "--step")).toContain("c is paused after step 12");
  expect(await sync("resume", "c")).toContain("c has a whole store, and no pause");

  await sync("pause", "c", "--after", "consistent");
  expect(await sync("force", "c", "--yes")).toContain("c is paused after step 13");
  expect(await read()).toBe(503);
  expect((await post(2, "/sync/pause", { forMs: 3_600_000 })).status).toBe(400);
  expect((await post(2, "/sync/pause", { forMs: 100 })).status).toBe(200);
  await eventually(read, (code) => code === 200);
});

test("a trace can be filtered, and refuses unknown filters", async () => {
  const leader = (await statusOf(live.node(0)))?.paxos.leader;
  const peer = leader === "c" ? "c" : "a"; // leases pass between the leader and each other member
  const leases = await live.bench.run(
    "debug",
    "sync",
    "trace",
    "b",
    "--what",
    "message",
    "--kind",
    "paxos.lease",
    "--peer",
    peer,
    "--limit",
    "3",
    "--json",
  );
  const seen = leases.stdout
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as Record<string, unknown>);
  expect(leases.status).toBe(0);
  expect(seen.map((message) => [message["what"], message["peer"]])).toEqual(
    Array(3).fill(["message", peer]),
  );
  expect(seen.every(({ kind }) => String(kind).startsWith("paxos.lease"))).toBeTrue();
  expect(seen.some(({ way }) => way === "out")).toBeTrue(); // an answer goes to whoever asked
  expect((await fetch(`${admin(0)}/sync/trace?what=nothing`)).status).toBe(400);
  expect((await live.bench.run("debug", "sync", "trace", "z")).status).toBe(3);
});

test("a store is not replaced unless a majority of the others has all of it", async () => {
  process.kill(live.ready.nodes[1]?.pid ?? 0, "SIGKILL");
  const refused = await live.bench.run("debug", "sync", "force", "c", "--yes", "--timeout", "30s");
  expect([refused.status, refused.stderr]).toEqual([
    5,
    expect.stringContaining("error[SYNC_REFUSED]"),
  ]);
  const read = await fetch(`${admin(2)}/kv/forced%2F7`);
  expect(await read.text()).toBe("value 7");
});

test("a store that is being replaced is neither watched nor compared", async () => {
  for (const at of [0, 2]) await live.kill(at); // b is dead already
  const disk = await openDisk(live.node(2).dir, { create: false });
  const flag = {
    provider: nodeId("a"),
    transfer: new Uint8Array(8),
    isForced: false,
    isCleared: true,
  };
  await disk.write({ db: "local", batch: [syncRows.putFlag(flag)] });
  await disk.close();
  live.launch(2);
  await eventually(
    async () => (await statusOf(live.node(2)))?.sync?.synchronizing,
    (isFlagged) => isFlagged === true,
  );
  for (const path of ["/kv/?watch=0", "/store/touched?after=0&upTo=0"]) {
    const answer = await fetch(`${live.node(2).admin}${path}`);
    expect([path, answer.status, await answer.json()]).toEqual([
      path,
      503,
      { error: expect.objectContaining({ code: "NOT_READY" }) },
    ]);
  }
});
