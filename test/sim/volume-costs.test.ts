/** What resyncs and comparisons cost, in virtual time and in calls. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { prng } from "../../src/engine/base/prng.ts";
import { FinalVolumeCheck } from "../../src/engine/sim/volume/audit.ts";
import { VolumeCluster } from "../../src/engine/sim/volume/cluster.ts";
import { injectBitRot } from "../../src/engine/sim/volume/rot.ts";
import { Workload } from "../../src/engine/sim/volume/workload.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { VOLUME_LIMITS, type VolumeLimits } from "../../src/engine/volume/host.ts";
import { EXTENT_BLOCKS } from "../../src/engine/volume/mirror/table-page.ts";
import { compareRegion } from "../../src/engine/volume/owner/verify.ts";
import { BLOCK, MIB } from "../volume/raw-nbd.ts";

const [a, c] = [nodeId("a"), nodeId("c")];

function newCluster(change: Partial<VolumeLimits> = {}): VolumeCluster {
  const limits = { ...VOLUME_LIMITS, ...change };
  const cluster = new VolumeCluster({ seed: 1, nodeCount: 3, recording: false, limits });
  cluster.boot();
  return cluster;
}

/** A volume that node a owns. */
function newVolume(cluster: VolumeCluster, name: string, blocks: number) {
  const map = cluster.create({ name, sizeBytes: blocks * BLOCK, on: ["a", "b", "c"] });
  const regions = [{ first: 0, count: 8 }];
  const setting = { cluster, map, rng: prng(1), regions, visited: { first: 100, count: 1 } };
  const workload = new Workload({ ...setting, keepsAnswered: false });
  const audit = new FinalVolumeCheck(cluster, map, workload, new Set());
  const write = (first: number, count: number): unknown =>
    audit.succeed({ ...workload.writeOf({ first, count }), isFua: true });
  audit.awaitWhole();
  const { state } = cluster.activeOwner(map.id)!;
  expect(state.host.self).toBe(a);
  return { write, state };
}

test("the resyncs of one owner share its rate", () => {
  const cluster = newCluster({ resyncBytesPerSecond: MIB });
  const { world } = cluster;
  const volumes = ["v", "w"].map((name) => newVolume(cluster, name, 768));
  for (const { write } of volumes) for (let first = 0; first < 768; first += 64) write(first, 64);
  cluster.kill(c);
  world.filesOf(c).restore(new Map());
  world.startNode(c);
  const copiedMib = (): number =>
    volumes.reduce((sum, { state }) => sum + state.counters.resyncBytes, 0) / MIB;
  runFor(world, 10_000, () => copiedMib() > 0);
  let seconds = 0;
  for (const ms of [500, 1_000, 1_000, 3_000]) {
    runFor(world, ms);
    seconds += ms / 1_000;
    expect(Math.abs(copiedMib() - seconds)).toBeLessThan(0.5);
  }
  runFor(world, 1_000);
  expect(copiedMib()).toBe(6);
});

test("one comparison covers many written spots of a thin volume, and finds a damaged one", () => {
  const cluster = newCluster();
  const blocks = 40 * EXTENT_BLOCKS;
  const { write, state } = newVolume(cluster, "v", blocks);
  for (let first = 7; first < blocks; first += EXTENT_BLOCKS) write(first, 1);
  runFor(cluster.world, 3_000);
  const damaged = { first: 31 * EXTENT_BLOCKS + 7, count: 1 };
  const files = cluster.world.filesOf(c);
  expect(injectBitRot(cluster.nodeOf(c)!, files, "v", damaged.first * BLOCK)).not.toBeNull();
  const how = { first: 0, isDeep: true, repairs: true };
  expect(cluster.finish(a, 10_000, () => compareRegion(state, state.peers, how))).toEqual({
    next: blocks,
    differing: [damaged],
    repaired: 1,
    lost: 0,
  });
});
