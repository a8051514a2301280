/** A mirror that starts without some of its files is repaired at once, and not at the next scrub. */
import { expect, test } from "bun:test";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { BLOCK, c, served } from "./served-volume.ts";

test.each([
  ["no file", /^$/, undefined],
  ["its extents", /^extent/, 1],
  ["its tables", /^table/, 1],
  ["both", /./, 1],
])("a mirror that has lost %s has all its blocks soon after its start", (_, lost, refills) => {
  const { cluster, world, write, filesOn } = served();
  for (const first of [0, 600]) write(first, 16, 7);
  runFor(world, 32_000); // until the checkpoint
  cluster.kill(c);
  for (const name of filesOn(c).filter((each) => lost.test(each)))
    world.filesOf(c).remove(`v/${name}`);
  world.startNode(c);
  runFor(world, 8_000);
  const { store } = cluster.nodeOf(c).localMirror("v").open;
  for (const first of [0, 600]) {
    const data = new Uint8Array(16 * BLOCK);
    expect(store.read(first, 16, data, 0)).toBeNull();
    expect(data.every((byte) => byte === 7)).toBeTrue();
  }
  expect(world.trace.marks.get("volume.refilled")).toBe(refills);
});
