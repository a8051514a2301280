/**
 * The faults that stay for the rest of a seed (docs/design/progress.md). Some make every node slow, up
 * to a bound. The others hit one node, and have no bound.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextOf, type Prng } from "../../base/prng.ts";
import { routesOf } from "../story/slow-verb.ts";
import type { AnyWorld } from "../world/any-world.ts";
import type { LinkFaults } from "../world/network.ts";

export type LastingFault = {
  readonly name: string;
  /** Starts the fault, and returns the nodes whose own clients may go unserved. */
  start(world: AnyWorld, dice: Prng): NodeId[];
};

type NodeFault = (world: AnyWorld, node: NodeId, dice: Prng) => void;

const onEveryNode = (name: string, make: NodeFault): LastingFault => ({
  name,
  start(world, dice) {
    for (const node of world.nodeIds()) make(world, node, dice);
    return [];
  },
});

const onOneNode = (name: string, make: NodeFault): LastingFault => ({
  name,
  start(world, dice) {
    const node = nextOf(dice, world.nodeIds());
    make(world, node, dice);
    return [node];
  },
});

const flushes =
  (choicesMs: readonly number[]): NodeFault =>
  (world, node, dice) => {
    world.diskFaults(node).flushMs = nextOf(dice, choicesMs);
  };

const links =
  (change: Partial<LinkFaults>): NodeFault =>
  (world, node) => {
    for (const { from, to } of routesOf([node], world.nodeIds()))
      world.network.changeLink(from, to, change);
  };

function cutOneLink(world: AnyWorld, dice: Prng): NodeId[] {
  const { from, to } = nextOf(dice, routesOf(world.nodeIds(), world.nodeIds()));
  world.network.cut(from, to);
  world.network.cut(to, from);
  return [from, to];
}

export const LASTING_FAULTS: readonly LastingFault[] = [
  onEveryNode("flushes of 1 s", flushes([1_000])),
  onEveryNode("flushes of up to 1 s", flushes([0, 300, 600, 1_000])),
  onEveryNode("round trips of 200 ms", links({ delayMs: [100, 100] })),
  onEveryNode("links of 20 Mbit/s", links({ mbitPerSecond: 20 })),
  onEveryNode("a tenth of a core", (world, node) => world.setCpuShare(node, 10)),
  onOneNode("one stuck disk", (world, node) => world.pauseDisk(node)),
  onOneNode("one very slow disk", flushes([3_000, 8_000, 30_000])),
  onOneNode("one node behind 10 Mbit/s", links({ mbitPerSecond: 10 })),
  { name: "one cut link", start: cutOneLink },
];
