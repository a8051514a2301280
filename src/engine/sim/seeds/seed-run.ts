/**
 * The driver of every seed, and steps that areas share: replaying old messages, ending faults and
 * comparing stores. Each area decides what it draws from the seed, and in which order.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { nextBelow, nextChance, type Prng, pickRandom } from "../../base/prng.ts";
import { DEAD_LINK_MS, IDLE_LINK_MS } from "../../host/link-watch.ts";
import type { SeedOptions, SeedReport } from "../scenario/area.ts";
import { diffDisks } from "../world/disk.ts";
import { PERFECT_LINK } from "../world/network.ts";
import { runFor } from "../world/steer.ts";
import { runFaultPhase } from "../world/tape.ts";
import type { World } from "../world/world.ts";

/** The clients and faults of one service. A seed has one part, or several on the same nodes. */
export type SeedPart = {
  /** Sends a request, makes a fault or ends one. */
  act(): void;
  /**
   * Ends the part's faults, and checks that the service recovers and has lost nothing. Returns what is
   * wrong, or throws BrokenInvariant.
   */
  recover(): string | null;
};

export type SeedPlan = {
  readonly seed: number;
  readonly rng: Prng;
  /** The default number of events before the faults stop. */
  readonly events: number;
  /** The most events, and the most time, that pass between two actions. */
  readonly driftMax: number;
  readonly driftMs?: number;
  /** Starts the nodes and services that are not running yet, and returns the run's clients and faults. */
  begin(): SeedPart;
};

/** In one of this many seeds, every pause is a suspend, and routers forget their connections. */
const SMALL_SITE_EVERY = 8;
/** In such a seed, the chance that a router forgets before an action. */
const FORGET_CHANCE = 0.01;
/** The longest life of a forgotten link, which is first used just before TCP would end it, on a slow clock. */
const REDIAL_MS = 1.05 * (IDLE_LINK_MS + 2 * DEAD_LINK_MS);

export function runSeed<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  how: SeedOptions,
  { seed, rng, events, driftMax, driftMs = Number.POSITIVE_INFINITY, begin }: SeedPlan,
): SeedReport {
  const isOpen = (): boolean => world.eventCount < (how.eventsMax ?? events);
  const isBroken = (): boolean => world.violations.length > 0;
  const drift = (): void => {
    const endMs = world.nowMs + driftMs;
    for (let left = nextBelow(rng, driftMax); left > 0 && !isBroken() && world.step(endMs); left--);
  };
  let wrong: string | null;
  let hasForgotten = false;
  how.onWorld?.(world);
  const isSmallSite = seed % SMALL_SITE_EVERY === 0;
  world.arePausesSuspends = isSmallSite;
  try {
    const part = begin();
    const act = (): void => {
      if (isSmallSite && nextChance(rng, FORGET_CHANCE)) {
        world.forgetConnections(world.nodeIds().filter(() => nextChance(rng, 0.7)));
        hasForgotten = true;
      }
      part.act();
    };
    runFaultPhase({ rng, isOpen, isBroken, drift, act }, how.tape);
    if (hasForgotten) awaitRedials(world);
    wrong = isBroken() ? null : part.recover();
  } catch (error) {
    if (!(error instanceof BrokenInvariant || error instanceof EngineError)) throw error;
    wrong = error instanceof EngineError ? `L1 ${error.message}` : error.message;
  }
  if (wrong !== null) world.violations.push({ invariant: wrong, at: world.eventCount });
  const { eventCount, trace, violations } = world;
  const violation = violations[0] ?? null;
  return { seed, events: eventCount, traceHash: trace.hash, violation, marks: trace.marks };
}

/** No healing brings a forgotten connection back, so the nodes get the time to find the last dead link. */
function awaitRedials<In, Ans, Send, Reply>(world: World<In, Ans, Send, Reply>): void {
  for (const { id, paused } of world.nodes.values()) if (paused) world.resumeNode(id);
  runFor(world, REDIAL_MS, () => world.violations.length > 0);
}

/** Makes each node's clock run up to 3% fast or slow. */
export function drawClockRates<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  rng: Prng,
): void {
  for (const node of world.nodes.values()) node.clockRate = 0.97 + nextBelow(rng, 61) / 1_000;
}

/**
 * Redelivers the newest message of a random kind, as if it had been in a socket buffer of a process
 * that may be gone.
 */
export function replayOldMessage<In, Ans, Send, Reply>(
  { network, courier }: World<In, Ans, Send, Reply>,
  rng: Prng,
  { kinds, withinMs }: { readonly kinds: readonly string[]; readonly withinMs: number },
): void {
  const frame = network.lastDelivered({ kind: pickRandom(rng, kinds), from: "*", to: "*" });
  if (frame !== undefined) courier.launch(courier.copyOf(frame), nextBelow(rng, withinMs));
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
