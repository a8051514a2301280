/** Scheduled snapshots through failovers, wrong clocks, outages, full disks, clones and readers. */
import { expect, setDefaultTimeout, spyOn, test } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import type { Disk } from "../../src/engine/volume/disk.ts";
import { deleteSnapshot, rollBack, takeSnapshot } from "../../src/engine/volume/layers/operator.ts";
import {
  parseSchedule,
  scheduledName,
  scheduledSnapshots,
} from "../../src/engine/volume/layers/schedule.ts";
import { snapshotDisk } from "../../src/engine/volume/layers/snapshot-disk.ts";
import { treeOf } from "../../src/engine/volume/layers/tree.ts";
import { deleteVolume, editVolume } from "../../src/engine/volume/operator/operator.ts";
import { ownerStatus } from "../../src/engine/volume/status.ts";
import { a, b, byteAt, c, served } from "./served-volume.ts";

setDefaultTimeout(120_000);
const [MINUTE_MS, YEAR_MS] = [60_000, 365 * 86_400_000];

/** A volume with data, whose schedule has just taken its first snapshot. */
function scheduled(schedule: string) {
  const bench = served();
  const { on, map, world, cluster, owner } = bench;
  const seen = new Set<string>();
  const names = (): string[] =>
    scheduledSnapshots(map()).flatMap(({ name, isReady }) => (isReady ? name : []));
  const pass = (ms: number): void => {
    for (let leftMs = ms; leftMs > 0; leftMs -= 1_000) {
      runFor(world, 1_000);
      for (const name of names()) seen.add(name);
    }
  };
  const set = (snapshotSchedule: string) =>
    on("", ({ node }) => editVolume(node, "v", { kind: "set", snapshotSchedule }, 5_000));
  const moveTo = (id: NodeId): void => {
    cluster.claim(id, map().id);
    pass(5_000);
    expect(owner().state.host.self).toBe(id);
  };
  const overdue = () => ownerStatus(cluster.ownersOf(map().id)[0]!.state).overdueSnapshot;
  bench.write(0, 1, 0xaa);
  set(schedule);
  pass(2_000);
  expect(seen.size).toBe(1);
  return { ...bench, seen, names, pass, set, moveTo, overdue, first: names()[0]! };
}

test.each(["", "6h", "28", "28:6h", "06:30", "59s:1", "367d:1", "1h:0", "1h:101", "1h:-1", "x:1"])(
  "the schedule %j is refused",
  (text) => expect(() => parseSchedule(text)).toThrow("invalid snapshot schedule"),
);

test("a schedule rests in a trial, and goes on after the take-over", () => {
  const { names, pass, owner, first } = scheduled("1m:1");
  const { host } = owner().state;
  const layout = host.layout();
  const trial = spyOn(host, "layout").mockReturnValue({ ...layout, isTrial: true });
  pass(2 * MINUTE_MS);
  expect(names()).toEqual([first]);
  trial.mockRestore();
  pass(5_000);
  expect(names()).toHaveLength(1);
  expect(names()).not.toContain(first);
});

test("a schedule keeps its newest snapshots, and never touches a user's of a like name", () => {
  const { on, map, names, seen, pass, set, overdue, cluster } = scheduled("1m:2");
  const { takenMs } = scheduledSnapshots(map())[0]!;
  // The user takes the very names that the next snapshot could get.
  const own = [60, 61, 62].map((s) => scheduledName(map(), takenMs + s * 1_000));
  for (const name of own) on(name, takeSnapshot);
  const { spent } = treeOf(map());
  pass(3.2 * MINUTE_MS);
  expect([...seen][1]).toEndWith("-2");
  expect([seen.size, names(), overdue()]).toEqual([4, [...seen].slice(-2), null]);
  expect(treeOf(map()).spent).toEqual(spent);
  expect(set("off")).toMatchObject({ snapshotSchedule: null, snapshotCount: own.length });
  pass(2 * MINUTE_MS);
  expect([seen.size, names().length]).toEqual([4, 2]);
  const remove = () => on("", ({ node }) => deleteVolume(node, "v", 5_000));
  expect(remove).toThrow("v has snapshots");
  for (const name of own) on(name, deleteSnapshot);
  remove();
  expect(cluster.nodeOf(a)!.maps()).toEqual([]);
});

test("new owners keep the pace, and a rollback deletes nothing", () => {
  const { seen, names, pass, moveTo, on, volume, first } = scheduled("2m:3");
  for (const id of [b, c, a]) moveTo(id);
  for (const client of volume.clients.values()) client.giveUp("closed");
  on(first, rollBack);
  pass(90_000);
  expect(names()).toEqual([first]);
  pass(20_000);
  expect([seen.size, on(names()[1]!, byteAt(0))]).toEqual([2, 0xaa]);
});

test("a clock that jumps under an owner neither hurries the schedule nor stops it", () => {
  const { world, seen, pass } = scheduled("1m:3");
  for (const byMs of [YEAR_MS, YEAR_MS, YEAR_MS, -4 * YEAR_MS]) {
    world.skewClock(a, byMs);
    pass(5_000);
  }
  expect(seen.size).toBe(1);
  pass(45_000);
  expect(seen.size).toBe(2);
});

test.each([YEAR_MS, -YEAR_MS])(
  "owners that alternate with a clock %d ms off take one more snapshot, and go on",
  (byMs) => {
    const { world, seen, names, pass, moveTo, first } = scheduled("2m:3");
    world.skewClock(b, byMs);
    for (const id of [b, a, b, c, b, a]) moveTo(id);
    expect([seen.size, names()[0]]).toEqual([2, first]);
    // No owner with a right clock lasts a whole interval.
    for (const id of [c, a, c]) {
      pass(30_000);
      moveTo(id);
    }
    expect(seen.size).toBe(3);
  },
);

test("a long outage is reported, deletes nothing, and is followed by one snapshot", () => {
  const { cluster, world, seen, names, pass, overdue, first } = scheduled("1m:2");
  for (const id of [b, c]) cluster.kill(id);
  pass(1.5 * MINUTE_MS);
  expect(overdue()).toBeNull();
  pass(3 * MINUTE_MS);
  expect([names(), overdue()?.reason]).toEqual([[first], "the volume is suspended"]);
  for (const id of [b, c]) world.startNode(id);
  pass(45_000);
  expect([seen.size, names()[0], overdue()]).toEqual([2, first, null]);
});

test("on a nearly full disk the schedule waits, and keeps its snapshots", () => {
  const { world, cluster, names, seen, pass, overdue, first } = scheduled("1m:1");
  for (const id of [a, b, c]) world.filesOf(id).leaveFree(2 * cluster.limits.reserveBytes);
  pass(2.5 * MINUTE_MS);
  expect(names()).toEqual([first]);
  expect(overdue()?.reason).toBe("the disk of its mirror on a is nearly full");
  for (const id of [a, b, c]) world.filesOf(id).leaveFree(2 ** 40);
  pass(10_000);
  expect([seen.size, names(), overdue()]).toEqual([2, [...seen].slice(1), null]);
});

test("a volume at its limit of snapshots says so, and goes on once one is deleted", () => {
  const { on, names, pass, overdue, first } = scheduled("1m:1");
  for (let at = 1; at < 128; at++) on(`mine${at}`, takeSnapshot);
  pass(2.1 * MINUTE_MS);
  expect([names(), overdue()?.reason]).toEqual([[first], expect.stringContaining("128 snap")]);
  on("mine1", deleteSnapshot);
  pass(5_000);
  expect([names().length, names().includes(first), overdue()]).toEqual([1, false, null]);
});

test("a schedule that outruns the merges leaves layers to others, and goes on after those", () => {
  const { on, hold, owner, names, seen, pass, overdue, first } = scheduled("1m:1");
  const release = hold(owner().cleanup.mover, "settle");
  for (let at = 0; at < 190; at++) {
    on("mine", takeSnapshot);
    on("mine", deleteSnapshot);
  }
  pass(2.1 * MINUTE_MS);
  expect([names(), overdue()?.reason]).toEqual([[first], expect.stringContaining("given back")]);
  release();
  pass(20_000);
  expect([seen.size, overdue()]).toEqual([2, null]);
});

test("a snapshot with a clone stays while the schedule goes on, and goes after the clone", () => {
  const { on, clone, names, seen, pass, first } = scheduled("1m:1");
  clone(first);
  pass(2.2 * MINUTE_MS);
  expect([seen.size, names()]).toEqual([3, [first, [...seen][2]!]]);
  on("", ({ node }) => deleteVolume(node, "clone", 5_000));
  pass(35_000);
  expect(names()).not.toContain(first);
});

test("a snapshot stays while its export is open, also idle and through a failover", () => {
  const { cluster, map, names, seen, pass, first } = scheduled("1m:1");
  let disk: Disk | undefined;
  cluster.act(c, (node) => {
    disk = snapshotDisk(node, map().id, scheduledSnapshots(map())[0]!.id);
  });
  pass(1.2 * MINUTE_MS);
  cluster.kill(a);
  pass(MINUTE_MS);
  expect([seen.size, names()]).toEqual([3, [first, [...seen][2]!]]);
  cluster.act(c, () => disk!.close());
  pass(35_000);
  expect(names()).not.toContain(first);
});

test("a snapshot stays while it is read without an export", () => {
  const { on, seen, pass, first } = scheduled("1m:1");
  while (seen.size < 3) {
    pass(20_000);
    expect(on(first, byteAt(0))).toBe(0xaa);
  }
});

test("a volume gets no snapshot until it is formatted", () => {
  const { cluster, world } = served();
  const draft = { name: "pvc", sizeBytes: 1 << 20, isNew: true, snapshotSchedule: "1m:1" };
  const { id } = cluster.create(draft);
  runFor(world, 2.5 * MINUTE_MS);
  expect(ownerStatus(cluster.activeOwner(id)!.state)).toMatchObject({
    snapshotSchedule: "1m:1",
    scheduledSnapshotCount: 0,
    overdueSnapshot: null,
  });
});
