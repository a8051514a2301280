/** Slow links and counts for tests of three simulated nodes. */
import { type NodeId, nodeId } from "../../src/engine/base/ids.ts";
import type { AnyWorld } from "../../src/engine/sim/world/any-world.ts";
import type { LinkFaults } from "../../src/engine/sim/world/network.ts";
import { linksTouching } from "../../src/engine/sim/world/network.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";

export const [A, B, C] = [nodeId("a"), nodeId("b"), nodeId("c")];
export const ALL = [A, B, C];
export const MIB = 1_024 * 1_024;

export function changeLinks(world: AnyWorld, ends: NodeId[], change: Partial<LinkFaults>): void {
  for (const { from, to } of linksTouching(ends, world.nodeIds()))
    world.network.changeLink(from, to, change);
}

export const markCount = (world: AnyWorld, name: string): number =>
  world.trace.marks.get(name) ?? 0;

/** Returns the simulated time until the condition holds. Throws after two minutes. */
export function msUntil(world: AnyWorld, holds: () => boolean): number {
  const startMs = world.nowMs;
  if (runFor(world, 120_000, holds) !== "met" || world.violations.length > 0)
    throw new Error(world.violations[0]?.invariant ?? `never true: ${holds}`);
  return world.nowMs - startMs;
}
