/** How a node knows its data disks, and how a lane follows them, on real directories and without a process. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { cpSync, existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { settingsToRestore } from "../../src/engine/backup/settings.ts";
import { readDataConfig, withoutDataSection } from "../../src/engine/config/data-config.ts";
import { diskProblems } from "../../src/engine/health/disks.ts";
import { toPromise } from "../../src/engine/host/task.ts";
import { StallWatch } from "../../src/engine/node/daemon/stall-watch.ts";
import { DataDisks } from "../../src/engine/node/data-disks/data-disks.ts";
import { DISK_MARKER_FILE, DISKS_FILE } from "../../src/engine/node/data-disks/marks.ts";
import { PROBE_FILE } from "../../src/engine/node/data-disks/observe.ts";
import { EventLog } from "../../src/engine/node/events/event-log.ts";
import { LaneDisks } from "../../src/engine/node/host/lane-disks.ts";
import { copyChunkFiles } from "../../src/engine/node/s3/chunk-backup.ts";
import { IO_TRANSFER, IoActivity } from "../../src/engine/node/store/activity.ts";
import {
  type DiskObservation,
  diskProblemOf,
} from "../../src/engine/operations/disks/observation.ts";
import { emptyFolder } from "../cli/run-cairn.ts";
import { until } from "../cluster/eventually.ts";
import { valuesOf } from "./setting-values.ts";

afterEach(() => void mock.restore());

const ID = "0".repeat(32);
const FIXTURE = join(import.meta.dir, "../../fixtures/formats/disks-v1");

async function machine() {
  const folder = await emptyFolder();
  const path = (...names: string[]): string => join(folder.path, ...names);
  for (const name of ["node", "other", "one", "two"]) mkdirSync(path(name));
  const events = new EventLog({ write() {} });
  const stalls = new StallWatch(events);
  const dataOf = (names: string[]) => ({ dirs: names.map((name) => path(name)), useOwnDir: true });
  const start = async (names: string[], { dir = "node", name = "a", cluster = 7 } = {}) => {
    const node = { dir: path(dir), self: { name }, clusterId: new Uint8Array(32).fill(cluster) };
    const disks = new DataDisks(node, events, stalls);
    await disks.open(dataOf(names));
    return disks;
  };
  const put = (file: string): void => {
    mkdirSync(path(file, ".."), { recursive: true });
    fs.writeFileSync(path(file), "data");
  };
  return Object.assign(folder, { at: path, dataOf, start, put, stalls });
}

/** Of the directories in `[data] dirs`. */
const statesOf = (disks: DataDisks): string[] =>
  disks
    .status()
    .slice(2)
    .map(({ state, reason }) => (reason === null ? state : `${state}: ${reason}`));

async function checked(disks: DataDisks, count = 1): Promise<string[]> {
  for (let at = 0; at < count; at++) await toPromise(disks.check());
  return statesOf(disks);
}

test("a node with one disk writes no mark and no list", async () => {
  await using here = await machine();
  const disks = await here.start([]);
  await toPromise(disks.check());
  expect([readdirSync(here.at("node")), disks.status(), disks.chunkChanges]).toEqual([[], [], 0]);
  expect(disks.usesOf("chunks", 0)).toMatchObject([{ base: here.at("node"), isApart: false }]);
});

test("disks are listed in the order of the settings, as for a stopped node, whichever came first", async () => {
  await using here = await machine();
  await here.start(["two"]);
  const listed = (await here.start(["one", "two"])).status().slice(2);
  expect(listed.map(({ dir }) => dir)).toEqual([here.at("one"), here.at("two")]);
});

test("a directory that has lost its mark is not filled, also after a start, until it is accepted", async () => {
  await using here = await machine();
  const first = await here.start(["one"]);
  expect([statesOf(first), first.spacesOf("chunks").length]).toEqual([["ok"], 1]);
  expect(first.status()[2]?.sharesWith).toBe(here.at("node"));
  renameSync(here.at("one"), here.at("away"));
  expect(await checked(first)).toEqual(["missing: there is no such directory"]);
  mkdirSync(here.at("one"));
  const second = await here.start(["one"]);
  expect(await checked(second)).toEqual(["missing: it has lost its mark"]);
  expect([readdirSync(here.at("one")), second.usesOf("volumes", 0).length]).toEqual([[], 1]);
  expect(diskProblems("a", second.status())).toMatchObject([{ check: "disk", node: "a" }]);
  expect(await toPromise(second.accept(here.at("one")))).toMatchObject({ state: "ok" });
  expect(second.usesOf("volumes", 0)).toHaveLength(2);
});

test("a disk of another node or cluster is never used, and a node that lost its directory finds its own", async () => {
  await using here = await machine();
  await here.start(["one"]);
  const ofB = await here.start(["one"], { dir: "other", name: "b" });
  expect(statesOf(ofB)).toEqual(["foreign: it belongs to node a"]);
  await expect(toPromise(ofB.accept(here.at("one")))).rejects.toMatchObject({
    code: "NOT_ALLOWED",
  });
  expect(statesOf(await here.start(["one"], { dir: "other", cluster: 8 }))).toEqual([
    "foreign: it belongs to another cluster, 07070707",
  ]);
  expect(statesOf(await here.start(["one"], { dir: "other" }))).toEqual(["ok"]);
  here.put("other/config.toml");
  here.put("two/volumes/v/state.0");
  expect(statesOf(await here.start(["one", "other", "two"]))).toEqual([
    "ok",
    "foreign: it is the directory of a node",
    "missing: it has chunks or mirrors, but no mark",
  ]);
});

test("a second name for a disk, or a copy of it, is not used", async () => {
  await using here = await machine();
  fs.symlinkSync(here.at("one"), here.at("link"));
  const disks = await here.start(["one", "link"]);
  const states = (await checked(disks, 2)).map((state) => state.split(":")[0]);
  expect(states.sort()).toEqual(["foreign", "ok"]);
  await here.start(["one"], { dir: "other" });
  cpSync(here.at("one"), here.at("two"), { recursive: true });
  expect(statesOf(await here.start(["two", "one"], { dir: "other" }))).toEqual([
    expect.stringContaining(`the same disk as ${here.at("one")}`),
    "ok",
  ]);
});

test("a disk that has failed stays out until it is accepted, and one that has stalled comes back", async () => {
  await using here = await machine();
  const disks = await here.start(["one"]);
  const keyNow = () => disks.usesOf("chunks", 0)[1]?.key;
  const first = keyNow()!;
  disks.failed(first, "EIO");
  expect([await checked(disks, 2), keyNow()]).toEqual([["failed: EIO"], undefined]);
  here.put(`one/chunks/tmp/${ID}.1`);
  await toPromise(disks.accept(here.at("one")));
  disks.failed(first, "a late report");
  expect([await checked(disks), existsSync(here.at(`one/chunks/tmp/${ID}.1`))]).toEqual([
    ["ok"],
    false,
  ]);
  const stalled = spyOn(here.stalls, "isStalled").mockReturnValue(true);
  expect(await checked(disks, 2)).toEqual(["stalled: calls on its files do not finish"]);
  expect(disks.usesOf("chunks", 0)).toMatchObject([{ isApart: false }]);
  stalled.mockReturnValue(false);
  expect(await checked(disks)).toEqual(["ok"]);
});

test("a disk that leaves the list is used until it is empty, also across a start, and then forgotten", async () => {
  await using here = await machine();
  await here.start(["one"]);
  for (const file of ["volumes/pg/rows", "chunks/tmp/notes"]) here.put(`one/${file}`);
  here.put(`one/chunks/v1/00/${ID}`);
  here.put("one/volumes/v/state.0");
  const disks = await here.start([]);
  expect(disks.usesOf("chunks", 0)[1]).toMatchObject({ isEmptying: true, takesNew: false });
  for (const name of [`one/chunks/v1/00/${ID}`, "one/volumes/v"]) {
    expect(await checked(disks, 5)).toEqual(["emptying"]);
    rmSync(here.at(name), { recursive: true });
  }
  expect(await checked(disks, 5)).toEqual([]);
  expect(
    [here.at("one", DISK_MARKER_FILE), here.at("node", DISKS_FILE)].filter(existsSync),
  ).toEqual([]);
  expect(existsSync(here.at("one/chunks/tmp/notes"))).toBe(true);
});

test.each(["runs", "is stopped"])(
  "a lost disk that leaves the list while the node %s is given up, and is still emptied if it returns",
  async (when) => {
    await using here = await machine();
    const first = await here.start(["one"]);
    here.put("one/volumes/v/state.0");
    renameSync(here.at("one"), here.at("away"));
    if (when === "runs") {
      await toPromise(first.check());
      first.list(here.dataOf([]));
      expect(await checked(first)).toEqual([]);
    } else expect(statesOf(await here.start([]))).toEqual([]);
    const disks = await here.start([]);
    expect(await checked(disks)).toEqual([]);
    renameSync(here.at("away"), here.at("one"));
    expect(await checked(disks)).toEqual(["emptying"]);
  },
);

test("a disk that is lost while it is being emptied is reported, also after a start, until the operator acts", async () => {
  await using here = await machine();
  await here.start(["one"]);
  const first = await here.start([]);
  first.failed(first.usesOf("chunks", 0)[1]!.key, "EIO");
  expect(await checked(first)).toEqual(["failed: EIO"]);
  expect(await toPromise(first.accept(here.at("one")))).toMatchObject({ state: "emptying" });
  renameSync(here.at("one"), here.at("away"));
  const disks = await here.start([]);
  expect(await checked(disks, 4)).toEqual(["missing: there is no such directory"]);
  expect(diskProblems("a", disks.status())[0]?.text).toEndWith("it is not empty yet");
  for (const names of [["one"], []]) disks.list(here.dataOf(names));
  expect(await checked(disks)).toEqual([]);
});

test("a stalled disk is given up only when it leaves the list for the second time", async () => {
  await using here = await machine();
  const disks = await here.start(["one"]);
  spyOn(here.stalls, "isStalled").mockReturnValue(true);
  await toPromise(disks.check());
  disks.list(here.dataOf([]));
  expect(await checked(disks, 4)).toEqual(["stalled: calls on its files do not finish"]);
  for (const names of [["one"], []]) disks.list(here.dataOf(names));
  expect(await checked(disks)).toEqual([]);
});

test("a disk that is mounted at another path is no longer looked for at the old one", async () => {
  await using here = await machine();
  await here.start(["one"]);
  await here.start([]);
  renameSync(here.at("one"), here.at("two"));
  expect(await checked(await here.start(["two"]))).toEqual(["ok"]);
});

test("a directory that the node's own folder leads to is used only once the link is gone", async () => {
  await using here = await machine();
  here.put(`one/chunks/v1/00/${ID}`);
  fs.symlinkSync(here.at("one/chunks"), here.at("node/chunks"));
  const disks = await here.start(["one"]);
  await expect(toPromise(disks.accept(here.at("one")))).rejects.toThrow("shares a folder");
  expect(diskProblems("a", disks.status())[0]?.fix).toStartWith("do not erase it");
  rmSync(here.at("node/chunks"));
  expect(await toPromise((await here.start(["one"])).accept(here.at("one")))).toMatchObject({
    state: "ok",
  });
});

test("a link to a disk does not fill its mount point", async () => {
  await using here = await machine();
  await here.start(["one"]);
  fs.symlinkSync(here.at("one"), here.at("link"));
  renameSync(here.at("one"), here.at("away"));
  mkdirSync(here.at("one"));
  await checked(await here.start(["link", "one"]));
  expect(readdirSync(here.at("one"))).toEqual([]);
});

test("a disk whose folder is a link to nothing does not count as empty", async () => {
  await using here = await machine();
  await here.start(["one"]);
  await here.start([]);
  fs.symlinkSync(here.at("unmounted"), here.at("one/chunks"));
  expect(await checked(await here.start([]), 5)).toEqual([
    expect.stringContaining("leads nowhere"),
  ]);
});

test("a directory whose folder has the mark of another node is not taken", async () => {
  await using here = await machine();
  mkdirSync(here.at("one/chunks"));
  await here.start(["one/chunks"], { dir: "other", name: "b" });
  expect(statesOf(await here.start(["one"]))).toEqual(["foreign: it belongs to node b"]);
});

test("the files of format 1 say whose a disk is, and that chunks/ was a mount", async () => {
  await using here = await machine();
  cpSync(FIXTURE, here.at(), { recursive: true });
  mkdirSync(here.at("node/chunks"));
  const disks = await here.start(["disk"]);
  expect(disks.status().map(({ state, reason }) => reason ?? state)).toEqual([
    "its disk is not mounted",
    "ok",
    "ok",
  ]);
  expect(statesOf(await here.start(["disk"], { dir: "other", name: "b" }))[0]).toStartWith(
    "foreign",
  );
  await toPromise(disks.accept("chunks"));
  expect(statesOf(await here.start([]))).toEqual(["emptying"]);
  expect((await here.start([])).status()[0]).toMatchObject({ state: "ok", isSeparate: false });
});

test("a mark below a mount point does not stand in for the disk", () => {
  const mark = { cluster: "c", node: "a", id: "1" };
  const observed = {
    exists: true,
    isMounted: false,
    mark,
    content: null,
    brokenLink: null,
  } as DiskObservation;
  const expected = { ...mark, known: { isMounted: true }, isOwn: false, isAccepted: false };
  expect(diskProblemOf(observed, expected)?.reason).toBe("its disk is not mounted");
  expect(diskProblemOf({ ...observed, isMounted: true }, expected)).toBeNull();
});

async function withLane() {
  const here = await machine();
  const disks = await here.start(["one"]);
  const failures: string[] = [];
  const lane = new LaneDisks("volumes", disks.usesOf("volumes", 0), (_, why) => failures.push(why));
  lane.open({ laneCount: 1, mark() {}, halt: ({ code }) => failures.push(`halt ${code}`) });
  const stack = new AsyncDisposableStack();
  stack.use(here);
  stack.defer(() => lane.close());
  return Object.assign(stack, { here, disks, lane, failures, files: lane.all[1]!.files });
}

test("a lane writes nothing below a mount point that has just lost its disk", async () => {
  await using bench = await withLane();
  const { here, lane, files, failures } = bench;
  renameSync(here.at("one"), here.at("away"));
  mkdirSync(here.at("one"));
  const written = files.write("v/state.0", 0, new Uint8Array(1));
  await until(() => written.isDone || failures.length > 0);
  expect([lane.all.length, readdirSync(here.at("one"))]).toEqual([1, []]);
});

test("an idle disk gets no test write, and one that is read or named by the operator does", async () => {
  await using bench = await withLane();
  const { here, disks, files } = bench;
  const probe = here.at("one", PROBE_FILE);
  await checked(disks, 10);
  rmSync(probe);
  expect([await checked(disks, 30), existsSync(probe)]).toEqual([["ok"], false]);
  await toPromise(disks.accept(here.at("one")));
  rmSync(probe);

  mkdirSync(probe); // from now on, the test write fails
  expect(await checked(disks, 30)).toEqual(["ok"]);
  files.size("v/f");
  expect(await checked(disks, 10)).toEqual([expect.stringMatching(/^failed: EISDIR/)]);
});

test("a failed sync takes its disk out, is never done, and does not stop the node", async () => {
  await using bench = await withLane();
  const { here, disks, lane, files, failures } = bench;
  await toPromise(files.write("v/f", 0, new Uint8Array(1)));
  rmSync(here.at("one/volumes/v/f"));
  const synced = files.sync("v/f");
  await until(() => failures.length > 0);
  lane.take(disks.usesOf("volumes", 0));
  await toPromise(lane.all[0]!.files.write("v/f", 0, new Uint8Array(1)));
  await toPromise(lane.all[0]!.files.sync("v/f"));
  expect([synced.isDone, lane.all.length, failures]).toEqual([
    false,
    1,
    [expect.stringContaining("cannot sync")],
  ]);
});

test("a lane opens a disk again only when its earlier calls have ended", async () => {
  await using bench = await withLane();
  const { disks, lane } = bench;
  const [own, use] = disks.usesOf("volumes", 0);
  const write = Promise.withResolvers<void>();
  void new IoActivity(use!.counts).during(IO_TRANSFER, write.promise);
  lane.take([own!, { ...use!, key: 99 }]);
  expect(lane.all).toHaveLength(1);
  write.resolve();
  await until(() => lane.all.length === 2);
});

test("the holes of a file are passed over", async () => {
  await using bench = await withLane();
  const { files } = bench;
  await toPromise(files.write("v/f", 2 ** 30, Uint8Array.of(1)));
  expect(files.nextData("v/f", 0)).toBeWithin(2 ** 29, 2 ** 30 + 1);
  expect(files.nextData("v/f", 2 ** 30 + 1)).toBe(Number.POSITIVE_INFINITY);
});

test("a copy of a node has the chunks of all its disks, and names those that are missing", async () => {
  await using here = await machine();
  await here.start(["one", "two"]);
  for (const file of ["node/chunks/v1/00/x", "one/chunks/v1/00/y"]) here.put(file);
  rmSync(here.at("two", DISK_MARKER_FILE));
  const node = { dir: here.at("node"), data: here.dataOf(["one", "two"]) };
  expect(await copyChunkFiles(node, here.at("other"), () => {})).toEqual([here.at("two")]);
  expect(readdirSync(here.at("other/chunks/v1/00")).sort()).toEqual(["x", "y"]);
});

test("the list of directories is checked, and goes to no other node or cluster", () => {
  const read = (lines: string) => readDataConfig(valuesOf(`[data]\n${lines}`), "/n");
  expect(read('dirs = ["/a/", "../ab"]')).toEqual({ dirs: ["/a", "/ab"], useOwnDir: true });
  for (const [lines = "", why] of [
    ['dirs = ["/a", "/a/"]', "has /a twice"],
    ['dirs = ["/a/b", "/a"]', "is part of /a"],
    ['dirs = ["chunks"]', "is part of /n/chunks"],
    ['dirs = ["."]', "the node's own directory"],
    ["useOwnDir = false", "names no other directory"],
  ])
    expect(() => read(lines)).toThrow(why);
  for (const dirs of ['["/a"]', '[\n"/a",\n]']) {
    const config = `[node]\nlanes = 2\n[data]\ndirs = ${dirs}\nuseOwnDir = false\n[sync]\nmode = "full"\n`;
    expect(Object.keys(Bun.TOML.parse(withoutDataSection(config)))).toEqual(["node", "sync"]);
    expect(
      settingsToRestore({ config }, { nodeCount: 3, hosts: [], isTrial: false }).settings,
    ).toEqual({ sync: { mode: "full" } });
  }
});
