/** Creating a volume beside members that are slow to answer. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { VolumeCluster } from "../../src/engine/sim/volume/cluster.ts";
import { VOLUME_LIMITS } from "../../src/engine/volume/host.ts";
import { createVolume } from "../../src/engine/volume/operator/operator.ts";

const [a, c] = [nodeId("a"), nodeId("c")];

/** Returns the mirrors that are reported as down, if the answers of c take this long. */
function downAfter(delayMs: number): string[] {
  const cluster = new VolumeCluster({
    seed: 1,
    nodeCount: 3,
    recording: false,
    limits: VOLUME_LIMITS,
  });
  cluster.boot();
  cluster.world.network.changeLink(c, a, { delayMs: [delayMs, delayMs] });
  const draft = { name: "v", sizeBytes: 1_024 * 1_024 };
  const status = cluster.finish(a, 10_000, (node) => createVolume(node, draft, 10_000));
  return status!.mirrors.filter(({ reason }) => reason !== null).map(({ id }) => id);
}

test("a member that takes seconds to answer is waited for", () => {
  expect(downAfter(3_000)).toEqual([]);
});

test("a silent member leaves time to create the volume without it", () => {
  expect(downAfter(60_000)).toEqual(["c"]);
});
