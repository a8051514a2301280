/**
 * Steps shared by the seed runs of every area: advancing time between actions, replaying old
 * messages, ending persistent faults, comparing stores, and reporting the result. Each area decides
 * what it draws from the seed, and in which order.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextOf, type Prng } from "../../base/prng.ts";
import type { SeedReport } from "../story/area.ts";
import { diffDisks } from "../world/disk.ts";
import { PERFECT_LINK } from "../world/network.ts";
import { doDeeds, type Tape } from "../world/tape.ts";
import type { World } from "../world/world.ts";

/** Runs up to `count` events that are due before `endMs`. Stops at a broken invariant. */
function drift<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  count: number,
  endMs?: number,
): void {
  for (let i = 0; i < count && world.violations.length === 0 && world.step(endMs); i++);
}

/** The safety phase, before a seed heals: actions, each followed by up to `driftMax` events. */
export type Safety = {
  readonly dice: Prng;
  readonly eventsMax: number;
  readonly tape: Tape | undefined;
  readonly driftMax: number;
  /** Maximum time that passes between two actions. */
  readonly driftMs?: number;
  act(): void;
};

export function safetyPhase<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  { dice, eventsMax, tape, driftMax, driftMs, act }: Safety,
): void {
  const deeds = {
    dice,
    isOpen: () => world.eventCount < eventsMax,
    isBroken: () => world.violations.length > 0,
    act,
    drift: () =>
      drift(
        world,
        nextBelow(dice, driftMax),
        driftMs === undefined ? undefined : world.nowMs + driftMs,
      ),
  };
  doDeeds(deeds, tape);
}

/**
 * Redelivers the newest message of a random kind, as if it had been in a socket buffer of a process
 * that may be gone.
 */
export function replayOne<In, Ans, Send, Reply>(
  { network, courier }: World<In, Ans, Send, Reply>,
  dice: Prng,
  { kinds, withinMs }: { readonly kinds: readonly string[]; readonly withinMs: number },
): void {
  const frame = network.lastDelivered({ kind: nextOf(dice, kinds), from: "*", to: "*" });
  if (frame !== undefined) courier.launch(courier.copyOf(frame), nextBelow(dice, withinMs));
}

/** Ends one fault of a running node; if it has none, heals the links. */
export function endOneFault<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  id: NodeId,
): void {
  const { paused, faults } = world.node(id);
  if (paused) world.resumeNode(id);
  else if (faults.paused) world.resumeDisk(id);
  else if (faults.full) faults.full = false;
  else world.network.heal();
}

export function healLinks<In, Ans, Send, Reply>({ network }: World<In, Ans, Send, Reply>): void {
  network.faults = PERFECT_LINK;
  network.heal();
}

/** Clears the faults of a node and its disk. Does not start the node. */
export function healNode<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  id: NodeId,
): void {
  const { faults, paused } = world.node(id);
  Object.assign(faults, { full: false, fullNext: 0, failNext: 0 });
  if (paused) world.resumeNode(id);
  if (faults.paused) world.resumeDisk(id);
}

export function storesEqual<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  ids: readonly NodeId[],
): boolean {
  const [one, ...others] = ids.map((id) => world.node(id).disk);
  return (
    one !== undefined &&
    others.every((other) => diffDisks(one, other, "replicated", 1).length === 0)
  );
}

export function seedReport<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  seed: number,
): SeedReport {
  const [violation] = world.violations;
  return {
    seed,
    events: world.eventCount,
    traceHash: world.trace.hash,
    violation: violation ?? null,
    marks: world.trace.marks,
  };
}
