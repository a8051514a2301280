/** Whether `cairn node replace` finds the majority that must decide, where its nodes are known by their addresses alone. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { statusOf } from "../admin/made-up.ts";
import { COMPILED, UpBench } from "../node/up-bench.ts";
import { answer, FakeNode, routed } from "./fake-node.ts";

setDefaultTimeout(30_000);

const NOBODY = "http://127.0.0.1:1";

const mapOf = (ids: readonly string[]): object => ({
  version: 9,
  members: ids.map((id, at) => ({ id, number: at + 1, rank: at + 1, birth: "00" })),
});

/** A member that follows, and decides a change as version 9. `changes` has other answers. */
const member = (
  id: string,
  changes: () => Record<string, object> = () => ({}),
  map = mapOf(["a", "b", "c"]),
): FakeNode =>
  new FakeNode(
    id,
    routed(() => ({
      "GET /status": statusOf(id),
      "GET /volumes": { volumes: [] },
      "GET /members": map,
      "POST /members/change": map,
      ...changes(),
    })),
  );

/** What replacing `lost` says, with the others up and telling of these members. */
async function refusal(
  lost: string,
  others: readonly string[],
  members: readonly string[],
  changes: (id: string) => Record<string, object> = () => ({}),
  ...options: string[]
): Promise<string> {
  const nodes = others.map((id) => member(id, () => changes(id), mapOf(members)));
  const addresses = nodes.map(({ client }) => client.admin).join(",");
  const words = [
    "node",
    "replace",
    lost,
    "--dir",
    join(tmpdir(), "cairn-no-such-folder"),
    "--cluster",
    addresses,
    "--yes",
    ...options,
  ];
  const child = Bun.spawn([...COMPILED, ...words], {
    stdin: "ignore",
    stdout: "ignore",
    stderr: "pipe",
  });
  const text = await child.stderr.text();
  for (const node of nodes) node[Symbol.dispose]();
  return text;
}

test("nodes report their names, and two of three decide about the third", async () => {
  expect(await refusal("c", ["a", "b"], ["a", "b", "c"])).toContain("GET /members/config"); // the next thing that is looked for
  expect(await refusal("c", ["a"], ["a", "b", "c"])).toContain(
    "2 members other than c must agree to this, but b is also down",
  );
});

test("a member that is in an election is waited for, and is not called down", async () => {
  const electsFor = (requests: number) => (id: string) => {
    const status = statusOf(id);
    const isElecting = id === "b" && requests-- > 0;
    return isElecting
      ? { "GET /status": { ...status, paxos: { ...status.paxos, phase: "electing" } } }
      : {};
  };
  const [others, members] = [
    ["a", "b"],
    ["a", "b", "c"],
  ];
  expect(await refusal("c", others, members, electsFor(8))).toContain("GET /members/config");
  expect(await refusal("c", others, members, electsFor(Infinity), "--timeout", "2s")).toContain(
    "2 members other than c must agree to this, but b is still electing",
  );
});

test("one of two members cannot decide alone, and no other node is reported missing", async () => {
  expect(await refusal("b", ["a"], ["a", "b"])).toContain(
    "2 members other than b must agree to this, but there is only a. Start b; if its disk is lost, see",
  );
});

/** The folder of one member of a new cluster of three, without what its disk held. */
async function withLostDisk(bench: UpBench, at: number): Promise<string> {
  const { dir } = (await createCluster(bench.data, { nodeCount: 3, knobs: {} })).nodes[at] as {
    dir: string;
  };
  for (const lost of ["store", "accepts.0"]) rmSync(join(dir, lost), { recursive: true });
  return dir;
}

test("replacing a primary that lost its log says that it will fetch one", async () => {
  await using bench = await UpBench.open();
  const dir = await withLostDisk(bench, 0);
  const has = (id: string, verifiedSize: number): FakeNode =>
    member(id, () => ({ "GET /status": statusOf(id, { log: { verifiedSize } }) }));
  using b = has("b", 0);
  using c = has("c", 24);
  const replaced = await bench.run(
    "node",
    "replace",
    "a",
    "--dir",
    dir,
    "--cluster",
    `${b.client.admin},${c.client.admin}`,
    "--yes",
  );
  expect([replaced.status, replaced.stderr]).toEqual([
    0,
    expect.stringContaining("has no copy of it: once started, it fetches one"),
  ]);
});

test("a replacement that only one store has is not reported as done, and the same command finishes it", async () => {
  await using bench = await UpBench.open();
  const dir = await withLostDisk(bench, 2);
  const applied = { a: 9, b: 8 };
  const node = (id: "a" | "b"): FakeNode =>
    member(id, () => ({ "GET /status": statusOf(id, { paxos: { applied: applied[id] } }) }));
  using a = node("a");
  using b = node("b");
  const words = [
    "node",
    "replace",
    "c",
    "--dir",
    dir,
    "--cluster",
    `${a.client.admin},${b.client.admin}`,
    "--yes",
  ];
  const early = await bench.run(...words, "--timeout", "1s");
  expect(early.stderr).toContain(
    "error[TIMEOUT]: version 9 replaces the disk of c, but has not reached 2 stores after 1000 ms: it is missing on b.",
  );
  applied.b = 9;
  expect((await bench.run(...words)).stdout).toContain("from version 9 on");
});

/** Replaces c, whose identity is lost too, beside the folders of a and b, where the change is answered so and the `deaf` take no keys. */
async function besideFolders(
  bench: UpBench,
  decided: object,
  deaf = ["a", "b"],
): Promise<{ readonly status: number; readonly posted: string[] }> {
  rmSync(join(bench.data, "c", "identity"));
  const starting = { error: { code: "NOT_READY", message: "it starts" } };
  const said = (id: string) => () => ({
    "POST /members/change": decided,
    "POST /members/keys": deaf.includes(id) ? starting : {},
  });
  using a = member("a", said("a"));
  using b = member("b", said("b"));
  const ready = join(bench.folder, "ready");
  writeFileSync(
    ready,
    JSON.stringify({
      event: "ready",
      nodes: [a, b].map(({ client }) => ({ ...client, dir: join(bench.data, client.id) })),
    }),
  );
  const { status } = await bench.run(
    "node",
    "replace",
    "c",
    "--dir",
    join(bench.data, "c"),
    "--cluster",
    ready,
    "--yes",
  );
  return {
    status,
    posted: [...a.asked, ...b.asked].filter((request) => request.startsWith("POST")),
  };
}

const configOf = ({ data }: UpBench, id: string): string =>
  readFileSync(join(data, id, "config.toml"), "utf8");

test("a refused replacement sends its keys to no member", async () => {
  await using bench = await UpBench.open();
  await withLostDisk(bench, 2);
  const before = configOf(bench, "a");
  const refused = await besideFolders(bench, {
    error: { code: "NODE_CHANGED", message: "another one came first" },
  });
  expect([refused, configOf(bench, "a")]).toEqual([
    { status: 5, posted: ["POST /members/change"] },
    before,
  ]);
});

test("a member that took the keys updates its own config, so the file has only one writer", async () => {
  await using bench = await UpBench.open();
  await withLostDisk(bench, 2);
  const [a, b] = [configOf(bench, "a"), configOf(bench, "b")];
  expect((await besideFolders(bench, mapOf([]), ["b"])).status).toBe(0);
  expect([configOf(bench, "a") === a, configOf(bench, "b") === b]).toEqual([true, false]);
});

test("a decided replacement is done, even if another folder's config cannot be written", async () => {
  await using bench = await UpBench.open();
  const dir = await withLostDisk(bench, 2);
  const before = configOf(bench, "b");
  mkdirSync(join(bench.data, "a", ".config.toml.tmp")); // where the file is written before it takes its place
  expect((await besideFolders(bench, mapOf([]))).status).toBe(0);
  expect([existsSync(join(dir, "replacing")), configOf(bench, "b") === before]).toEqual([
    false,
    false,
  ]);
});

test("only members are listed as not having taken the new keys", async () => {
  await using bench = await UpBench.open();
  const dir = await withLostDisk(bench, 2);
  rmSync(join(dir, "identity"));
  const five = mapOf(["a", "b", "c", "e", "f"]);
  const up = ["a", "b", "f"].map((id) => member(id, undefined, five));
  const ready = join(bench.folder, "ready");
  writeFileSync(
    ready,
    JSON.stringify({
      event: "ready",
      nodes: [
        ...up.map(({ client }) => ({ ...client, dir: join(bench.data, client.id) })),
        { id: "d", admin: NOBODY },
        { id: "e", admin: NOBODY },
      ],
    }),
  );
  const { stderr } = await bench.run(
    "node",
    "replace",
    "c",
    "--dir",
    dir,
    "--cluster",
    ready,
    "--yes",
  );
  for (const node of up) node[Symbol.dispose]();
  expect(stderr.match(/\w+(?= has not received the new keys)/g)).toEqual(["e"]);
});

test("a missing majority is reported with the next step, whichever node was asked last", async () => {
  await using bench = await UpBench.open();
  using a = new FakeNode("a", () =>
    answer(JSON.stringify({ error: { code: "PAXOS_NO_QUORUM", message: "b, d are silent" } })),
  );
  const { stderr } = await bench.run(
    "node",
    "replace",
    "b",
    "--dir",
    bench.data,
    "--cluster",
    `${a.client.admin},${NOBODY}`,
    "--yes",
  );
  expect(stderr).toMatch(
    /^error\[PAXOS_NO_QUORUM\]: no majority is reachable: b, d are silent.*`cairn help node recover`/,
  );
});
