/** What a node does with copies of a mirror's folder, and with volumes whose marks it cannot read. */
import { expect, spyOn, test } from "bun:test";
import { restoreIdOf } from "../../src/engine/base/sha256.ts";
import { Future } from "../../src/engine/host/task.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { changeAssignment } from "../../src/engine/volume/assignment/operator.ts";
import { tombstoneNames } from "../../src/engine/volume/names.ts";
import {
  createVolume,
  deleteVolume,
  editVolume,
} from "../../src/engine/volume/operator/operator.ts";
import { CompleteVolumes, finishRestore } from "../../src/engine/volume/operator/restoring.ts";
import { type Answer, refused } from "../../src/engine/wire/messages.ts";
import { BLOCK, c, served } from "./served-volume.ts";

/** Node c is stopped, and its mirror is copied to these folders. */
function copiedTo(...folders: string[]) {
  const volume = served();
  const { cluster, world, disk, on } = volume;
  expect(disk.write(0, 1, 1)).toBeNull();
  runFor(world, 1_000);
  cluster.kill(c);
  const files = world.filesOf(c);
  for (const name of files.list("v")) {
    const bytes = new Uint8Array(files.size(`v/${name}`));
    files.readNow(`v/${name}`, 0, bytes, 0, bytes.length);
    for (const folder of folders) files.writeNow(`${folder}/${name}`, 0, bytes);
  }
  const start = (): void => {
    world.startNode(c);
    runFor(world, 10_000);
  };
  const remove = (): void => {
    on("", ({ node }) => deleteVolume(node, "v", 5_000));
    runFor(world, 2_000);
  };
  return { ...volume, files, start, remove };
}

test.each(["up", "down"])(
  "copies of a mirror outlast a deletion while their node is %s",
  (state) => {
    const { files, start, remove } = copiedTo("old", "v.bak");
    for (const step of state === "up" ? [start, remove] : [remove, start]) step();
    expect(files.list("").toSorted()).toEqual(["old", "v.bak"]);
  },
);

test("a tombstone of an earlier release still removes the mirror", () => {
  const { files, start, remove, paxos, map } = copiedTo();
  const names = tombstoneNames(map());
  remove();
  for (const name of names) paxos({ kind: "volume.retire", name, isRetired: false });
  start();
  expect(files.list("")).toEqual([]);
});

test("a mirror that was moved aside is made again, and its old folder is not attached", () => {
  const { files, start, cluster, disk } = copiedTo("v.bak");
  files.removeFolder("v");
  start();
  expect(cluster.nodeOf(c)!.localMirror("v.bak")?.attachment).toBeNull();
  expect(cluster.isWhole(disk.id)).toBe(true);
});

test("a node whose store cannot be read still knows which volumes were complete", () => {
  const { cluster, world, on } = served();
  const node = cluster.nodeOf(c)!;
  const complete = new CompleteVolumes(node);
  const draft = { name: "half", sizeBytes: 1_024 * BLOCK, restore: restoreIdOf("backup") };
  on("", (asking) => createVolume(asking.node, draft, 5_000));
  runFor(world, 2_000);
  spyOn(node.host, "ask").mockImplementation(() =>
    new Future<Answer>().resolve(refused("NOT_READY", "c is being synchronised")),
  );
  const known = node.maps().map((map) => cluster.finish(c, 5_000, () => complete.has(map)));
  expect(known).toEqual([true, null]);
});

test("a volume gets no assignment and no claim until its restore has finished", () => {
  const { on } = served();
  const restore = restoreIdOf("backup");
  const draft = { name: "half", sizeBytes: 1_024 * BLOCK, restore };
  on("", ({ node }) => createVolume(node, draft, 5_000));
  const swap = { kind: "assign", expected: null, attachment: "pod", machine: "m" } as const;
  const assign = () => on("", ({ node }) => changeAssignment(node, "half", swap, 5_000));
  const claim = () =>
    on("", ({ node }) => editVolume(node, "half", { kind: "set", claim: "shop/db" }, 5_000));
  for (const change of [assign, claim])
    expect(change).toThrow("the restore of the volume half has not finished");
  on("", (asking) => finishRestore(asking, restore), "half");
  expect([claim().claim, assign().assignment?.attachment]).toEqual(["shop/db", "pod"]);
});
