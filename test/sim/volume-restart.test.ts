/** A mirror that is killed in a checkpoint, and loses power soon after its restart. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { prng } from "../../src/engine/base/prng.ts";
import { FinalVolumeCheck } from "../../src/engine/sim/volume/audit.ts";
import { VolumeCluster } from "../../src/engine/sim/volume/cluster.ts";
import { Workload } from "../../src/engine/sim/volume/workload.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { VOLUME_LIMITS } from "../../src/engine/volume/host.ts";

test("segments are recycled only when the state that frees them is durable", () => {
  const sizes = {
    segmentBytes: 128 * 1_024,
    checkpointBytes: 512 * 1_024,
    directBytesMin: 64 * 1_024,
  };
  const limits = { ...VOLUME_LIMITS, ...sizes };
  const cluster = new VolumeCluster({ seed: 1, nodeCount: 1, recording: false, limits });
  const { world } = cluster;
  const [a, range] = [nodeId("a"), { first: 0, count: 8 }];
  cluster.boot();
  const map = cluster.create({ name: "v", sizeBytes: 1_024 * 1_024 });
  const setting = {
    cluster,
    map,
    rng: prng(1),
    regions: [range],
    visited: { first: 100, count: 1 },
    keepsAnswered: false,
  };
  const workload = new Workload(setting);
  const audit = new FinalVolumeCheck(cluster, map, workload, new Set());
  const files = world.filesOf(a);
  const write = (): unknown => audit.succeed({ ...workload.writeOf(range), isFua: true });
  const isWritingState = (): boolean => files.isUnsynced("v/state.0");

  runFor(world, 1_000); // the move to format 2 writes the state too
  for (let count = 0; count < 30 && !isWritingState(); count++) {
    write();
    runFor(world, 100, isWritingState);
  }
  expect(isWritingState()).toBe(true);
  cluster.kill(a);
  world.startNode(a);

  const before = files.list("v");
  for (let count = 0; count < 6; count++) write();
  expect(before.filter((file) => !files.list("v").includes(file))).not.toEqual([]);
  world.crashNode(a, "none");
  world.startNode(a);

  audit.checkContent();
  expect(world.trace.marks.has("volume.journal-damaged")).toBe(false);
  expect(world.violations).toEqual([]);
});
