/** Two defences against a second owner of a volume: the margin of the lease, and the session of an epoch. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { VolumeCluster } from "../../src/engine/sim/volume/cluster.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { VOLUME_LIMITS } from "../../src/engine/volume/host.ts";

const [a, b, c] = [nodeId("a"), nodeId("b"), nodeId("c")];
const MIB = 1_024 * 1_024;

/** Node a owns the volume. */
function served(clockRate = 1) {
  const limits = { ...VOLUME_LIMITS, segmentBytes: MIB, checkpointBytes: 4 * MIB };
  const cluster = new VolumeCluster({ seed: 1, nodeCount: 3, recording: false, limits });
  cluster.world.node(a).clockRate = clockRate;
  cluster.boot();
  const map = cluster.create({ name: "v", sizeBytes: MIB });
  runFor(cluster.world, 1_000);
  const { state } = cluster.activeOwner(map.id)!;
  expect(state.host.self).toBe(a);
  return { cluster, world: cluster.world, map, state };
}

test("an owner with a slow clock gives up its lease before the mirrors follow another", () => {
  const { cluster, world, map, state } = served(0.91);
  world.network.cut(a, b);
  world.network.cut(a, c);
  const grantedUntilMs = (): number =>
    Math.max(
      ...[b, c].map((id) => cluster.nodeOf(id)?.localMirror(map.name)?.["lease"].untilMs ?? 0),
    );
  runFor(world, 10);
  expect(state.hasLease()).toBe(true);
  runFor(world, grantedUntilMs() - world.nowMs);
  expect(state.hasLease()).toBe(false);
});

test("a mirror refuses a second owner of its epoch", () => {
  const { cluster, world, map, state } = served();
  const { id: volume, name, sizeBytes } = map;
  const { epoch } = state;
  const attach = { volume, name, sizeBytes, epoch, attempt: 1_000, sentMs: 0, hasQuorum: true };
  const session = state.map.session + 1;
  cluster.act(b, (node) => node.receive(c, { kind: "volume.attach", ...attach, session }));
  runFor(world, 0);
  expect(world.trace.marks.get("volume.old-epoch")).toBe(1);
  expect(cluster.nodeOf(b)?.localMirror(name)?.attachment?.owner).toBe(a);
});
