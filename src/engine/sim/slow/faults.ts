/**
 * The faults that stay for the rest of a seed (docs/design/progress.md). Some make every node slow, up
 * to a bound. The others hit one node, and have no bound.
 */
import type { NodeId } from "../../base/ids.ts";
import { type Prng, pickRandom } from "../../base/prng.ts";
import { mergeRoundSteps, stepKey } from "../../operations/log/merge-loop.ts";
import type { AnyWorld } from "../world/any-world.ts";
import type { LinkFaults, Network } from "../world/network.ts";
import { linksTouching } from "../world/network.ts";
import type { SlowCluster } from "./cluster.ts";

export type LastingFault = {
  readonly name: string;
  /** Starts the fault, and returns the nodes whose own clients may go unserved. A fault of one node hits `victim`. */
  start(cluster: SlowCluster, rng: Prng, victim: NodeId): NodeId[];
};

type NodeFault = (world: AnyWorld, node: NodeId, rng: Prng) => void;

const onEveryNode = (name: string, make: NodeFault): LastingFault => ({
  name,
  start({ world }, rng) {
    for (const node of world.nodeIds()) make(world, node, rng);
    return [];
  },
});

const onOneNode = (name: string, make: NodeFault): LastingFault => ({
  name,
  start({ world }, rng, victim) {
    make(world, victim, rng);
    return [victim];
  },
});

const flushes =
  (choicesMs: readonly number[]): NodeFault =>
  (world, node, rng) => {
    world.diskFaults(node).flushMs = pickRandom(rng, choicesMs);
  };

const links =
  (change: Partial<LinkFaults>): NodeFault =>
  (world, node) => {
    for (const { from, to } of linksTouching([node], world.nodeIds()))
      world.network.changeLink(from, to, change);
  };

type RouteFault = (network: Network, from: NodeId, to: NodeId) => void;

const onOneLink = (name: string, make: RouteFault): LastingFault => ({
  name,
  start({ world }, rng) {
    const { from, to } = pickRandom(rng, linksTouching(world.nodeIds(), world.nodeIds()));
    make(world.network, from, to);
    make(world.network, to, from);
    return [from, to];
  },
});

function stickOneStep({ world, log }: SlowCluster, rng: Prng): NodeId[] {
  const step = pickRandom(rng, pickRandom(rng, mergeRoundSteps(log.config(log.primary))));
  world.setStuckProcess(log.primary, stepKey(step));
  return [log.primary];
}

export const LOW_BANDWIDTH_NODE: LastingFault = onOneNode(
  "one node behind 10 Mbit/s",
  links({ mbitPerSecond: 10 }),
);

export const LOW_BANDWIDTH_LINKS: LastingFault = onEveryNode(
  "links of 20 Mbit/s",
  links({ mbitPerSecond: 20 }),
);

export const LASTING_FAULTS: readonly LastingFault[] = [
  onEveryNode("flushes of 1 s", flushes([1_000])),
  onEveryNode("flushes of up to 1 s", flushes([0, 300, 600, 1_000])),
  onEveryNode("round trips of 200 ms", links({ delayMs: [100, 100] })),
  LOW_BANDWIDTH_LINKS,
  onEveryNode("a tenth of a core", (world, node) => world.setCpuShare(node, 10)),
  onOneNode("one stuck disk", (world, node) => world.pauseDisk(node)),
  onOneNode("one very slow disk", flushes([3_000, 8_000, 30_000])),
  LOW_BANDWIDTH_NODE,
  onOneNode("one node with a hundredth of a core", (world, node) => world.setCpuShare(node, 1)),
  onOneNode("one paused node", (world, node) => world.pauseNode(node)),
  onOneLink("one cut link", (network, from, to) => network.cut(from, to)),
  onOneLink("one silent link", (network, from, to) => network.changeLink(from, to, { loss: 1 })),
  onOneLink("one link of 1 Mbit/s", (network, from, to) =>
    network.changeLink(from, to, { mbitPerSecond: 1 }),
  ),
  { name: "one stuck merge step", start: stickOneStep },
];
