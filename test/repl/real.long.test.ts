/**
 * `cairn repl --from`: one real cluster is killed in four troubles at once. The tests rehearse on its
 * directories, and the last one repairs it for real.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { cpSync, readFileSync, rmSync, truncateSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { nodeId } from "../../src/engine/base/ids.ts";
import { loadSettings } from "../../src/engine/config/config.ts";
import { checkScript } from "../../src/engine/debugger/scenario/script.ts";
import { openCheckpoint } from "../../src/engine/log/format/checkpoint.ts";
import { treeIterate } from "../../src/engine/store/tree.ts";
import { areas } from "../../src/repl/areas.ts";
import { unpackCluster } from "../cluster/stored.ts";
import { REPAIR, RealSession, TROUBLES, TroubledCluster } from "./troubled-cluster.ts";

let cluster: TroubledCluster;
let before: Record<string, string>;
const open = (): RealSession => new RealSession(cluster.bench.data);
const scratch = (name: string): string => join(cluster.bench.folder, name);

beforeAll(async () => {
  cluster = await TroubledCluster.stoppedIn(["merge", "mirror", "chunks", "laggard"]);
  before = cluster.fingerprint();
}, 240_000);
afterAll(() => cluster[Symbol.asyncDispose]());

async function piped(text: string, ...words: string[]) {
  const child = cluster.bench.spawn("repl", ...words);
  child.stdin.write(text);
  await child.stdin.end();
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  return { stdout, stderr, status: await child.exited };
}

test("status names the troubles from the disks, and then in the words of cairn status", async () => {
  const text = "status\n----\n\nstart a b; run 5s show=none; status\n----\n";
  const dirs = cluster.ids.flatMap((id) => ["--from", cluster.path(id)]);
  const { stdout, status } = await piped(text, ...dirs);
  const [stopped = "", started = ""] = stdout.split("start a b;");
  expect(status).toBe(0);
  expect(stopped).toContain("node c is behind the trimmed history");
  expect(stopped).toContain(
    "1 unsigned entry: backupquorum is 2, and only 1 of 2 secondaries have verified them",
  );
  for (const text of [TROUBLES.mirror, TROUBLES.chunks]) expect(stopped).toContain(text);
  for (const text of Object.values(TROUBLES)) expect(started).toContain(`problem: ${text}`);
});

test("undo, why, diagram and save work, and the saved scenario plays again", () => {
  const session = open();
  session.must("start a b; run 5s");
  const troubled = session.must("status; queue");
  session.must("start c; break mark sync.verified; run 20s");
  expect(session.must("why")).toContain("so ");
  expect(session.must("diagram 400 show=sync")).toContain("sync.chunk");
  session.must("break off; write disk at=0 fill=aa; flush disk; run 5s");
  session.must("undo 7");
  expect(session.must("status; queue")).toBe(troubled);
  session.must("save s");
  expect(checkScript("s", session.files.get("s") ?? "", areas).differences).toEqual([]);
  expect(session.must("goto 1; status")).toContain(session.greeting);
});

test("a secondary takes over from a lost primary, and no real key signs", async () => {
  const session = open();
  session.must("start all; run 3s; lose-disk a; run 3s");
  session.must("merge promote b quorum=1; run 1s; follow");
  session.say("merge run rounds=3"); // its steps for a fail
  expect(session.must("status")).toMatch(/log: primary b, epoch 2, signed 2,/);
  const { note } = session.sim.log.scenario.register()!.head!;
  const { origin, logPublicKey } = (await loadSettings(cluster.path("a"))).merge;
  expect(() => openCheckpoint(note, { origin, publicKey: logPublicKey })).toThrow("no signature");
  session.must("node replace a; run 5s; follow; merge run rounds=2; run 10s");
  expect(session.must("status")).not.toContain("problem");
});

test("a promotion needs the log's key, and a replacement a stopped member and a majority", () => {
  const session = open();
  session.must("start all; run 3s");
  expect(session.say("log promote b")).toContain("error[NOT_FOUND]");
  const promoted = session.must("log promote b --key log.key");
  expect(promoted).toContain("b is the primary of epoch 2");
  expect(session.say("node replace c")).toContain("error[NODE_RUNNING]");
  expect(session.say("crash b c; node replace c")).toContain("error[PAXOS_NO_QUORUM]");
});

test("a replaced primary fetches its log, and signs again", () => {
  const session = open();
  session.must("start all; run 3s; lose-disk a; run 3s");
  expect(session.must("node replace a")).toContain("needs your saved log.key");
  session.must("run 5s; merge run rounds=2");
  expect(session.must("merge status")).toContain("a: order 2, currentsize 2, signed 2");
});

test("the heads that the real key signed verify, in a node's log and in the register", () => {
  const session = open();
  session.must("start a b; run 3s");
  expect(session.must("log scrub a")).toContain("a: intact");
  session.must("node replace c; run 3s; merge promote c quorum=1; run 1s; follow; merge dist");
  expect(session.must("merge status")).toContain("c: serves 1");
});

test("one survivor is recovered, with its volume, and the others are replaced", () => {
  const all = open();
  expect(all.say("node recover c")).toContain("error[SYNC_BEHIND]");
  expect(all.say("lose-disk b; node recover a")).toContain("error[PAXOS_QUORUM]");
  expect(all.say("start a; node recover a")).toContain("error[NODE_RUNNING]");
  const session = new RealSession(cluster.path("a"));
  expect(session.greeting).toContain("node b has no directory here");
  expect(session.must("node recover a")).toContain("a is the only member");
  expect(session.must("start a; run 10s; status")).toContain("volume disk is suspended");
  session.must("volume recover disk --accept-loss");
  session.must("node replace b; run 5s; node replace c; run 10s");
  expect(session.must("status")).toContain("cairn log resume");
  expect(session.say("log resume")).toContain("error[USAGE]");
  expect(session.must("log resume --checkpoint newest")).toContain("goes on from size 1");
  session.must("merge run rounds=3");
  expect(session.must("status")).not.toContain("problem");
  const repaired = open();
  repaired.must(`start a b; ${REPAIR}`);
  expect(session.outcome("c")).toEqual(repaired.outcome("c"));
});

test("damaged, doubled and foreign directories are refused, and a missing disk is named", async () => {
  const copy = scratch("copy");
  const opened = (harm: () => void): string => {
    rmSync(copy, { recursive: true, force: true });
    cpSync(cluster.path("c"), copy, { recursive: true });
    harm();
    return new RealSession(copy).greeting;
  };
  const store = join(copy, "store", "data.mdb");
  expect(opened(() => truncateSync(store, 12_288))).toMatch(/^error\[STORE_\w+\]: .*data\.mdb/);
  expect(opened(() => rmSync(store))).toBe(`error[STORE_CORRUPT]: ${store} is missing`);
  expect(opened(() => writeFileSync(join(copy, "accepts.0"), "x"))).toContain("error[STORE_");
  const config = join(copy, "config.toml");
  const moved = readFileSync(cluster.path("c", "config.toml"), "utf8").replace("disk-of-c", "gone");
  expect(opened(() => writeFileSync(config, moved))).toMatch(/node c: its disk .*gone is missing/);
  expect(new RealSession(cluster.bench.data, copy).greeting).toContain("node c is given twice");
  expect(new RealSession(scratch("nothing")).greeting).toContain("error[NOT_FOUND]");
  await unpackCluster("s3-v4", scratch("other"));
  const mixed = await piped("", "--from", cluster.path("b"), "--from", scratch("other"));
  expect([mixed.status, mixed.stderr]).toEqual([2, expect.stringContaining("different clusters")]);
});

test("a world that outgrows its memory stops with an error, and undo goes back", () => {
  const session = new RealSession(cluster.bench.data);
  session.say(`world off; world real ${cluster.bench.data} memory=64K`);
  expect(session.say("start all; run 20s")).toContain("error[INPUT_TOO_LARGE]");
  expect(session.must("goto 1; status")).toContain(session.greeting);
});

test("a file that changes after it was opened is not read", () => {
  const copy = scratch("changing");
  cpSync(cluster.path("a"), copy, { recursive: true });
  const session = new RealSession(copy);
  utimesSync(join(copy, "merge", "currentsize"), 1, 1);
  expect(session.say("cat a merge/currentsize")).toContain("has changed since it was opened");
  utimesSync(join(copy, "small", "data.mdb"), 1, 1);
  const { small } = session.sim.paxos.world.diskOf(nodeId("a")).dbs;
  expect(() => [...treeIterate(small)]).toThrow("has changed since it was opened");
});

test("the repair works in the REPL and for real, with the same keys, root and blocks", async () => {
  const session = open();
  session.must("start a b; run 5s");
  expect(session.must(REPAIR)).toContain("[sync.verified]");
  expect(session.must("status")).not.toContain("problem");
  expect(session.must("scrub c")).toContain("4 read, 0 damaged");
  const rehearsed = session.outcome("c");
  const line = `start a b; run 5s; ${REPAIR}; kv put x y; why; diagram; undo; status`;
  const { stdout } = await piped(`${line}\n`, "--from", cluster.bench.data);
  expect(stdout).not.toMatch(/error\[|problem:/);
  expect(stdout.split("took back kv put x y")[1]).toContain(`root ${rehearsed.root}`);
  expect(cluster.fingerprint()).toEqual(before);

  await cluster.startAll();
  const refused = await piped("", "--from", cluster.bench.data);
  expect([refused.status, refused.stderr]).toEqual([5, expect.stringContaining("debug capture")]);
  await cluster.reports([]);
  expect(await cluster.outcome("c", 2)).toEqual(rehearsed);
}, 120_000);
