/** Mirrors on a simulated node with several disks, which are lost, come back, fill up and are emptied. */
import { expect, test } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { prng } from "../../src/engine/base/prng.ts";
import { SCENARIO_LIMITS } from "../../src/engine/debugger/volume/area.ts";
import { type DataDisk, nodeDirDisk } from "../../src/engine/host/disks.ts";
import { SimFiles } from "../../src/engine/sim/host/files.ts";
import { readMirror } from "../../src/engine/sim/volume/audit.ts";
import { ScriptedVolumes } from "../../src/engine/sim/volume/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { a, BLOCK, b, c, direct, served } from "./served-volume.ts";

const BLOCKS = 1_024;

/** The node begins with the disk `one`, which has the mirror. */
function bench(id: NodeId = c) {
  const volume = served(BLOCKS * BLOCK);
  const { cluster, world, disk } = volume;
  const [one, two] = [new SimFiles(), new SimFiles()];
  const model = new Uint8Array(BLOCKS);
  const inUse = new Map<SimFiles, DataDisk>();
  const use = (all: readonly SimFiles[], emptying?: SimFiles): void => {
    for (const files of [...inUse.keys()]) if (!all.includes(files)) inUse.delete(files);
    for (const files of all.filter((each) => !inUse.has(each))) {
      const apart = { isApart: true, slot: files === one ? 1 : 2, name: files === one ? "1" : "2" };
      const used = { ...nodeDirDisk(files, () => {}), ...apart };
      inUse.set(files, used);
      const { later } = world.filesOf(id).process;
      files.process = {
        later: (name, ms, work) => later(name, ms, () => inUse.get(files) === used && work()),
        halt: () =>
          cluster.nodeOf(id)?.host.disks.set([...inUse.values()].filter((each) => each !== used)),
      };
    }
    for (const [files, used] of inUse)
      Object.assign(used, { isEmptying: files === emptying, takesNew: files !== emptying });
    cluster.act(id, ({ host }) => host.disks.set([...inUse.values()]));
    runFor(world, 1);
  };
  const write = (first: number, count: number, byte: number): void => {
    expect(disk.write(first, count, byte)).toBeNull();
    model.fill(byte, first, first + count);
  };
  const mirror = () => cluster.nodeOf(id)!.localMirror("v");
  const expectWholeOn = (files: SimFiles): void => {
    const isThere = () => cluster.isWhole(disk.id) && mirror()?.home.disk.files === files;
    expect(runFor(world, 60_000, isThere)).toBe("met");
    for (let first = 0; first < BLOCKS; first += 128) {
      const held = readMirror(cluster, volume.map(), id, { first, count: 128 });
      const wanted = model.subarray(first, first + 128);
      expect(wanted.map((_, block) => held?.[block * BLOCK] ?? 0xff).toHex()).toBe(wanted.toHex());
    }
    expect(world.violations).toEqual([]);
  };
  const expectEmpty = (files: SimFiles): void =>
    expect(runFor(world, 10_000, () => files.list("").length === 0)).toBe("met");
  write(0, 1, 1);
  use([one]);
  for (let first = 0; first < BLOCKS; first += 100) write(first, 12, 2);
  expectWholeOn(one);
  const incarnation = () => mirror()?.open?.store.position.incarnation;
  return { ...volume, one, two, use, write, mirror, incarnation, expectWholeOn, expectEmpty };
}

test.each([a, c])(
  "a lost mirror of %s is made again on its other disk, and the old one goes when it returns",
  (id) => {
    const { one, two, use, write, expectWholeOn, expectEmpty } = bench(id);
    use([two]);
    write(5, 10, 3);
    expectWholeOn(two);
    use([one, two]);
    write(7, 1, 4);
    expectEmpty(one);
    expectWholeOn(two);
  },
);

test("a failed sync takes out only the mirror", () => {
  const { one, two, use, write, expectWholeOn } = bench();
  use([one, two]);
  one.failsNextSync = true;
  write(5, 10, 3);
  expectWholeOn(two);
});

test("of two folders the one in the map is the mirror, although the other is found first", () => {
  const { one, two, use, write, incarnation, expectWholeOn, expectEmpty, world, cluster } = bench();
  use([two]);
  write(5, 10, 3);
  expectWholeOn(two);
  const newer = incarnation();
  for (const id of [a, b]) world.pauseNode(id);
  use([one]);
  use([one, two]);
  runFor(world, 1_000);
  expect([one.list(""), two.list("")]).toEqual([["v"], ["v"]]);
  for (const id of [a, b]) world.resumeNode(id);
  expectWholeOn(two);
  expectEmpty(one);
  expect([incarnation(), cluster.isUp(c)]).toEqual([newer, true]);
});

test("an old folder that is the only one left is resynced before it is read", () => {
  const { one, two, use, write, expectWholeOn } = bench();
  use([two]);
  write(5, 10, 3);
  expectWholeOn(two);
  use([one]);
  write(500, 1, 4);
  expectWholeOn(one);
});

test("a volume that needs the lost mirror goes on when its disk returns", () => {
  const { one, two, use, write, expectWholeOn, expectEmpty, cluster, world, disk } = bench();
  cluster.kill(a);
  use([two]);
  runFor(world, 10_000);
  expect([cluster.activeOwner(disk.id), two.list("")]).toEqual([undefined, ["v"]]);
  use([one, two]);
  expect(runFor(world, 10_000, () => cluster.activeOwner(disk.id) !== undefined)).toBe("met");
  world.startNode(a);
  write(1, 1, 5);
  expectWholeOn(one);
  expectEmpty(two);
});

test("a mirror leaves a disk that is being emptied while it is written, and is the same mirror", () => {
  const { one, two, use, write, incarnation, expectWholeOn, expectEmpty, cluster, world, disk } =
    bench();
  const before = incarnation();
  const peer = cluster.ownersOf(disk.id)[0]!.state.peerOf(c)!;
  const { lastResync } = peer;
  // Every flush now needs this mirror, so only a bad copy leads to a resync.
  cluster.kill(b);
  // The copy must outlast the resend of a write that met the closed mirror, or nothing changes meanwhile.
  two.transferMs = [20, 30];
  use([one, two], one);
  // These writes outpace the copy, so it takes all of its rounds.
  let count = 0;
  for (; one.list("").length > 0 && count < 3_000; count++)
    write((37 * count) % 1_000, 1 + (count % 12), count % 250);
  expect(count).toBeWithin(20, 3_000);
  two.transferMs = [0, 1];
  world.startNode(b);
  expectWholeOn(two);
  expectEmpty(one);
  expect(incarnation()).toBe(before);
  expect(cluster.activeOwner(disk.id)?.state.peerOf(c)?.lastResync).toBe(lastResync);
});

test("a power cut at any moment of a move leaves one whole mirror that counts", () => {
  const { one, two, use, incarnation, expectWholeOn, expectEmpty, world, write } = bench();
  const before = incarnation();
  let [from, to] = [one, two];
  let cutCount = 0;
  for (let isMoved = false; !isMoved; cutCount++) {
    write(cutCount, 9, cutCount);
    use([one, two], from);
    runFor(world, 5_000, () => to.list("").length > 0);
    runFor(world, 6 * cutCount);
    isMoved = from.list("").length === 0;
    use([]);
    for (const files of [one, two]) files.cutPower("none", prng(cutCount));
    use([one, two]);
    runFor(world, 5_000);
    if (from.list("").length === 0) [from, to] = [to, from];
    expectWholeOn(from);
    expectEmpty(to);
    expect(incarnation()).toBe(before);
    runFor(world, 30_000);
  }
  expect(cutCount).toBeGreaterThan(3);
}, 60_000);

test("the copy of a mirror is durable when the original is removed", () => {
  const { one, two, use, world } = bench();
  const sizes = () => [...two.copy()].map(([file, { size, pages }]) => [file, size, pages.size]);
  const found = [];
  const removeFolder = one.removeFolder.bind(one);
  one.removeFolder = (name) => {
    found.push(sizes());
    two.cutPower("none", prng(1));
    found.push(sizes());
    removeFolder(name);
  };
  use([one, two], one);
  runFor(world, 10_000, () => found.length > 0);
  expect(found[0].length).toBeGreaterThan(2);
  expect(found[1].sort()).toEqual(found[0].sort());
});

test.each([[[]], [["notes"]]])(
  "a moved mirror is opened only when its original cannot come back, and leaves the foreign files %j",
  (foreign: string[]) => {
    const { one, two, use, world, mirror } = bench();
    for (const name of foreign) one.writeNow(`v/${name}`, 0, Uint8Array.of(1));
    use([one, two], one);
    expect(runFor(world, 10_000, () => mirror()?.home.disk.files === two)).toBe("met");
    expect([one.list("v"), two.size("v/notes")]).toEqual([foreign, 0]);
    one.cutPower("none", prng(1));
    expect([one.size("v/state.0"), one.size("v/state.1")]).toEqual([0, 0]);
  },
);

test("a mirror that is reached by two paths is no extra of itself", () => {
  const { one, cluster, world, expectWholeOn, incarnation } = bench();
  const before = incarnation();
  const again = { ...nodeDirDisk(one, () => {}), slot: 2, name: "link" };
  cluster.act(c, ({ host }) => host.disks.set([...host.disks.all, again]));
  runFor(world, 10_000);
  expect([one.size("v/state.1") > 0, incarnation()]).toEqual([true, before]);
  expectWholeOn(one);
});

test("a folder that is no known mirror stays, also where a move would go", () => {
  const { one, two, use, world, expectWholeOn } = bench();
  const files = ["queue/journal.1", "v/state.1"];
  for (const file of files) two.writeNow(file, 0, Uint8Array.of(1));
  use([one, two], one);
  runFor(world, 10_000);
  expect(files.map((file) => two.size(file))).toEqual([1, 1]);
  expectWholeOn(one);
});

test("a mirror leaves a full disk for one with room, and stays if the move fails", () => {
  const { one, two, use, write, expectWholeOn, expectEmpty, world } = bench();
  use([one, two]);
  one.leaveFree(0);
  runFor(world, 5_000, () => two.list("").length > 0);
  two.leaveFree(0);
  expectEmpty(two);
  write(5, 1, 3);
  expect(one.list("")).toEqual(["v"]);
  two.leaveFree(null);
  expectWholeOn(two);
  expectEmpty(one);
});

test("a mirror whose node has no room on any disk is replaced on another node, but not at once", () => {
  const limits = { ...SCENARIO_LIMITS, replaceMs: 20_000 };
  const scenario = new ScriptedVolumes({ seed: 1, nodeCount: 4, recording: false, limits });
  const volume = scenario.create({ name: "v", sizeBytes: BLOCKS * BLOCK, on: [a, b, c] });
  const { cluster } = scenario;
  const disk = direct(cluster, volume.map.id);
  const nodes = (): string =>
    scenario
      .mapOf(volume)
      .mirrors.map(({ node }) => node)
      .join();
  cluster.world.filesOf(c).leaveFree(0);
  for (let first = 0; first < BLOCKS; first += 128) expect(disk.write(first, 128, 7)).toBeNull();
  runFor(cluster.world, 10_000);
  expect(nodes()).toBe("a,b,c");
  runFor(cluster.world, 40_000, () => nodes() === "a,b,d" && cluster.isWhole(disk.id));
  expect([nodes(), cluster.isWhole(disk.id)]).toEqual(["a,b,d", true]);
});
