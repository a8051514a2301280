/**
 * A running cluster takes in members and lets them go, on real nodes and while clients write: three
 * become five, two of the old ones die and are removed, and what was acknowledged is on all that
 * are left.
 */

import { expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { nodeId } from "../../src/engine/base/ids.ts";
import { readCluster } from "../../src/engine/config/cluster-file.ts";
import { initialVoters, loadNode } from "../../src/engine/config/config.ts";
import { createAddedNode, planAddedNode } from "../../src/engine/node/directory/add.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { healthOf, type ReadyNode, statusOf, UpBench } from "./up-bench.ts";

setDefaultTimeout(90_000);
const live = liveCluster();

const cairn = (...words: string[]): ReturnType<UpBench["run"]> => live.bench.run(...words);
const configOf = (dir: string): string => readFileSync(join(dir, "config.toml"), "utf8");
const knows = (dir: string, id: string): boolean => configOf(dir).includes(`name = "${id}"`);
const members = async (): Promise<string> => {
  const answer = await fetch(`${live.node(0).admin}/members`).catch(() => null);
  const said =
    answer?.ok === true ? ((await answer.json()) as { members: { id: string }[] }).members : [];
  return said.map(({ id }) => id).join("");
};
const becomes = (wanted: string): Promise<string> =>
  eventually(members, (found) => found === wanted, 40_000);

/** Starts the node that was added, as its operator would. */
async function start(id: string): Promise<ReadyNode> {
  const dir = join(live.bench.data, id);
  live.bench.spawn("node", "run", "--dir", dir, "--no-merge", "--stdin");
  const { self } = await loadNode(dir);
  return { ...live.node(0), id, dir, admin: `http://${self.admin.host}:${self.admin.port}` };
}

/** Writes one value after the other until it is told to stop; gives the last one that was acknowledged. */
function writes(): () => Promise<number> {
  let isOver = false;
  const last = (async () => {
    for (let at = 1, last = 0; ; at++) {
      const answer = await fetch(`${live.node(0).admin}/kv/counted`, {
        method: "PUT",
        body: String(at),
      });
      if (answer.ok) last = at;
      if (isOver && answer.ok) return last;
      await Bun.sleep(5);
    }
  })();
  return () => {
    isOver = true;
    return last;
  };
}

let d: ReadyNode;

test("an impossible change is refused before anything is created", async () => {
  const plan = await cairn("node", "add", "d");
  expect([plan.status, plan.stderr]).toEqual([
    2,
    expect.stringMatching(
      /d joins a, b, c, in .* a majority is 3 of 4; 4 members tolerate no more failures than 3.*\n.*NEEDS_ANSWER/,
    ),
  ]);
  const known = await cairn("node", "add", "b", "--yes");
  expect([known.status, known.stderr]).toEqual([
    5,
    expect.stringContaining("b is already a member (number 2)"),
  ]);
  const far = await cairn("node", "add", "d", "--host", "delta", "--yes");
  expect([far.status, far.stderr]).toEqual([
    2,
    expect.stringContaining("a is on 127.0.0.1, which cannot be reached from there"),
  ]);
  expect(existsSync(join(live.bench.data, "d"))).toBe(false);
  const signer = await cairn("node", "remove", "a", "--yes");
  expect([signer.status, signer.stderr]).toEqual([
    5,
    expect.stringContaining("MERGE_PRIMARY_STAYS"),
  ]);
  const nobody = await cairn("node", "remove", "z", "--yes");
  expect([nobody.status, nobody.stderr]).toEqual([
    3,
    expect.stringContaining("z is not a member; the members are a, b, c"),
  ]);
  expect(await members()).toBe("abc");
});

test("of two nodes that are added at once with one name or address, only one is invited", async () => {
  const add = (id: string, folder: string, ...words: string[]): ReturnType<typeof cairn> =>
    cairn("node", "add", id, "--dir", join(live.bench.folder, folder), ...words, "--yes");
  const named = await Promise.all([add("x", "x1"), add("x", "x2")]);
  expect(named.map(({ status }) => status).sort()).toEqual([0, 5]);
  const placed = await Promise.all(["y", "z"].map((id) => add(id, id, "--host", "127.0.0.9")));
  expect(placed.filter(({ status }) => status === 0).length).toBe(1); // by the leader, or by a config that knows already
  const invited = ["x", placed[0]?.status === 0 ? "y" : "z"];
  const known = (): number =>
    live.ready.nodes.flatMap(({ dir }) => invited.filter((id) => knows(dir, id))).length;
  await eventually(known, (count) => count === 6);
  for (const id of invited) expect((await cairn("node", "remove", id, "--yes")).status).toBe(0);
  await eventually(known, (count) => count === 0);
});

test("three become five while clients write; a member that was away learns of it later", async () => {
  const stop = writes();
  await live.kill(2);
  expect((await cairn("node", "add", "d", "--yes")).status).toBe(0);
  const [, again] = [
    await loadNode(join(live.bench.data, "d")),
    await cairn("node", "add", "d", "--yes"),
  ]; // as if its answer had been lost
  expect(again.status).toBe(0);
  d = await start("d");
  await becomes("abcd");
  expect(knows(live.node(2).dir, "d")).toBe(false);
  live.launch(2);
  await eventually(() => knows(live.node(2).dir, "d"), Boolean, 20_000);
  expect((await cairn("node", "add", "e", "--yes")).status).toBe(0);
  const e = await start("e");
  await becomes("abcde");

  // both new ones count, and those that they were added to are linked to them: without either there is no majority
  await eventually(() => knows(live.node(0).dir, "e") && knows(d.dir, "e"), Boolean, 20_000);
  await live.kill(1);
  await live.kill(2);
  const before = Number(await (await fetch(`${live.node(0).admin}/kv/counted`)).text());
  await eventually(
    async () => Number(await (await fetch(`${e.admin}/kv/counted`)).text()),
    (now) => now > before,
    30_000,
  );
  const last = await stop();
  expect(await (await fetch(`${d.admin}/kv/counted`)).text()).toBe(String(last));
});

test("two lost members are removed, and the rest keep the same data", async () => {
  const plan = await cairn("node", "remove", "b");
  expect([plan.status, plan.stderr]).toEqual([
    2,
    expect.stringContaining("A majority is then 3 of a, c, d, e: 1 may be down"),
  ]);
  for (const id of ["b", "c"])
    expect(await cairn("node", "remove", id, "--yes")).toMatchObject({ status: 0 });
  expect(await members()).toBe("ade");
  expect((await readCluster(live.bench.data))?.nodes.map(({ id }) => String(id))).toEqual([
    "a",
    "d",
    "e",
  ]);
  for (const { dir } of [live.node(0), d])
    await eventually(() => !knows(dir, "b") && !knows(dir, "c"), Boolean, 20_000);
  const version = (await statusOf(live.node(0)))?.paxos.last ?? 0;
  for (const id of ["d", "e"]) {
    const diff = await cairn(
      "debug",
      "store",
      "diff",
      "a",
      id,
      "--at",
      String(version),
      "--timeout",
      "30s",
    );
    expect([diff.status, diff.stdout]).toEqual([0, expect.stringContaining("equal at version")]);
  }
  // nobody is left of those that it knew when it started
  expect(await cairn("debug", "sync", "force", "a", "--yes", "--timeout", "30s")).toMatchObject({
    status: 0,
    stdout: "a has resynchronised its store\n",
  });
});

test("a running member that is removed exits and no longer counts; a removal that loses the majority is refused", async () => {
  expect((await cairn("node", "add", "f", "--yes")).status).toBe(0);
  expect((await cairn("node", "remove", "f", "--yes")).status).toBe(0); // it never came
  expect(await members()).toBe("ade");
  expect(
    (await cairn("node", "remove", "d", "--yes", "--cluster", live.node(0).admin)).status,
  ).toBe(0); // knows no folder
  expect(await members()).toBe("ae");
  await eventually(
    () => healthOf(d),
    (status) => status === 0,
    30_000,
  );
  await eventually(() => !knows(live.node(0).dir, "d"), Boolean, 20_000);
  await eventually(
    async () => (await readCluster(live.bench.data))?.nodes.length,
    (count) => count === 2,
  );
  expect((await cairn("kv", "put", "without", "d")).status).toBe(0);
  const entry = await fetch(`${live.node(0).log}/add`, { method: "POST", body: "entry" }); // on no disk of those that left
  expect([entry.status, await entry.text()]).toEqual([202, expect.stringContaining("leafHash")]);

  const pid = (await statusOf(await eOf()))?.pid ?? 0;
  process.kill(pid, "SIGKILL");
  await eventually(
    () => healthOf(live.node(0)),
    (status) => status === 503,
    20_000,
  );
  const refused = await cairn("node", "remove", "e", "--yes", "--timeout", "3s");
  expect([refused.status, refused.stderr]).toEqual([
    6,
    expect.stringMatching(/error\[(PAXOS_NO_QUORUM|TIMEOUT)\]/),
  ]);
  const signer = await cairn("node", "remove", "a", "--yes"); // whoever else is there
  expect([signer.status, signer.stderr]).toEqual([
    5,
    expect.stringContaining("MERGE_PRIMARY_STAYS"),
  ]);
});

async function eOf(): Promise<ReadyNode> {
  const { self, dir } = await loadNode(join(live.bench.data, "e"));
  return { ...live.node(0), id: "e", dir, admin: `http://${self.admin.host}:${self.admin.port}` };
}

test("a half-created folder is finished with the same identity and disk, and another node's folder is left alone", async () => {
  await using bench = await UpBench.open();
  const { nodes } = await createCluster(bench.data, { nodeCount: 2, knobs: {} });
  const [a, b] = nodes.map(({ dir }) => dir) as [string, string];
  const dir = join(bench.data, "c");
  const voters = initialVoters(await loadNode(a));
  const add = async (): ReturnType<typeof createAddedNode> =>
    createAddedNode(await planAddedNode(nodeId("c"), dir, a, undefined), voters);
  const listed = async (): Promise<string[] | undefined> =>
    (await readCluster(bench.data))?.nodes.map(({ id }) => String(id));
  const rival = await planAddedNode(nodeId("d"), dir, a, undefined); // while nothing is there
  const first = await add();
  await expect(createAddedNode(rival, voters)).rejects.toMatchObject({ code: "NODE_EXISTS" });
  expect(await listed()).toEqual(["a", "b"]); // `cairn up` would wait in vain for a node that nobody invited
  const second = await add();
  expect([second.birth, second.member]).toEqual([first.birth, first.member]);
  await second.done();
  expect(await listed()).toEqual(["a", "b", "c"]);
  rmSync(join(dir, "config.toml")); // what comes last
  const again = await add();
  expect([again.birth, again.member.key]).toEqual([first.birth, first.member.key]);
  const made = await loadNode(dir);
  expect([made.self.voter, initialVoters(made)]).toEqual([null, voters]);
  await expect(planAddedNode(nodeId("c"), dir, a, "127.0.0.9")).rejects.toMatchObject({
    code: "BAD_OPTION",
    message: expect.stringContaining("was created for 127.0.0.1"),
  });
  await expect(planAddedNode(nodeId("d"), dir, a, undefined)).rejects.toMatchObject({
    code: "NODE_EXISTS",
  });
  await expect(planAddedNode(nodeId("b"), b, a, undefined)).rejects.toMatchObject({
    code: "NODE_EXISTS",
  });
  expect(await healthOf({ admin: `http://${again.member.admin}` })).toBe(0);
});

test("in a cluster on several machines, a new node's machine must be named", async () => {
  await using bench = await UpBench.open();
  const { nodes } = await createCluster(bench.data, {
    nodeCount: 2,
    knobs: {},
    hosts: ["alpha", "beta"],
  });
  const [a] = nodes.map(({ dir }) => dir) as [string];
  const [id, dir] = [nodeId("c"), join(bench.folder, "c")];
  await expect(planAddedNode(id, dir, a, undefined)).rejects.toMatchObject({
    code: "BAD_OPTION",
    message: expect.stringContaining("name the machine of c with --host"),
  });
  await expect(planAddedNode(id, dir, a, "beta")).rejects.toMatchObject({
    code: "BAD_OPTION",
    message: expect.stringContaining("b runs there, at beta:7101"),
  });
  const { member } = await createAddedNode(
    await planAddedNode(id, dir, a, "gamma"),
    initialVoters(await loadNode(a)),
  );
  const here = { id, dir, sibling: a, host: null }; // of a run that planned before the folder was made for gamma
  await expect(createAddedNode(here, [])).rejects.toMatchObject({
    code: "NODE_EXISTS",
    message: expect.stringContaining("created for gamma"),
  });
  const { listen, adminToken } = await loadNode(dir);
  expect([member.peer, listen.peer, adminToken]).toEqual([
    "gamma:7101",
    { host: "gamma", port: 7_101 },
    (await loadNode(a)).adminToken,
  ]);
});
