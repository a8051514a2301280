/**
 * The driver of every seed, and steps that areas share: replaying old messages, ending faults and
 * comparing stores. Each area decides what it draws from the seed, and in which order.
 */

import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { nextBelow, nextChance, type Prng, pickRandom, prng } from "../../base/prng.ts";
import { DEAD_LINK_MS, IDLE_LINK_MS } from "../../host/link-watch.ts";
import { diffDisks } from "../world/disk.ts";
import { PERFECT_LINK } from "../world/network.ts";
import { runFor } from "../world/steer.ts";
import { runFaultPhase } from "../world/tape.ts";
import type { World } from "../world/world.ts";
import { Moments } from "./moments.ts";
import type { SeedOptions, SeedReport } from "./seed-options.ts";
import { Stragglers } from "./stragglers.ts";
import { Swarm } from "./swarm.ts";

/** The clients and faults of one service. A seed has one part, or several on the same nodes. */
export type SeedPart = {
  /** Gives the service the history of an old cluster, before the faults begin. Throws BrokenInvariant. */
  age?(): void;
  /** Sends a request, makes a fault or ends one. */
  act(): void;
  /** Makes a fault at this node, which has just done something unusual (`moments.ts`). */
  strike?(node: NodeId): void;
  /** The kinds of request that may come back much later (`stragglers.ts`). */
  readonly lateKinds?: readonly string[];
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
/** One of this many seeds begins with the history of an old cluster. */
const AGED_EVERY = 8;
/** The chances that a seed strikes at an unusual moment. */
const STRIKE_CHANCES = [0, 0.03, 0.1];
/** The longest life of a forgotten link, which is first used just before TCP would end it, on a slow clock. */
const REDIAL_MS = 1.05 * (IDLE_LINK_MS + 2 * DEAD_LINK_MS);

export const isSmallSiteSeed = (seed: number): boolean => seed % SMALL_SITE_EVERY === 0;

export const isAgedSeed = (seed: number): boolean => new Swarm(seed).isOneIn("aged", AGED_EVERY);

export function runSeed<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  how: SeedOptions,
  { seed, rng, events, driftMax, driftMs = Number.POSITIVE_INFINITY, begin }: SeedPlan,
): SeedReport {
  let eventsMax = how.eventsMax ?? events;
  const isOpen = (): boolean => world.eventCount < eventsMax;
  const isBroken = (): boolean => world.violations.length > 0;
  let moments: Moments | null = null;
  const drift = (): void => {
    const endMs = world.nowMs + driftMs;
    if (moments !== null) moments.node = null;
    const goesOn = (): boolean => moments?.node == null && !isBroken();
    for (let left = nextBelow(rng, driftMax); left > 0 && goesOn() && world.step(endMs); left--);
  };
  let wrong: string | null;
  let hasForgotten = false;
  how.onWorld?.(world);
  const isSmallSite = isSmallSiteSeed(seed);
  world.arePausesSuspends = isSmallSite;
  try {
    const part = begin();
    if (isAgedSeed(seed)) eventsMax += age(world, part);
    moments = watchMoments(world, seed, part);
    const act = (): void => {
      if (isSmallSite && nextChance(rng, FORGET_CHANCE)) {
        world.forgetConnections(world.nodeIds().filter(() => nextChance(rng, 0.7)));
        hasForgotten = true;
      }
      if (moments?.node == null) part.act();
      else part.strike?.(moments.node);
    };
    runFaultPhase({ rng, isOpen, isBroken, drift, act }, how.tape);
    world.onBoundary = null;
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

/** Lets the part age, without the seed's faults of the network. Returns the number of events that this took. */
function age<In, Ans, Send, Reply>(world: World<In, Ans, Send, Reply>, part: SeedPart): number {
  if (part.age === undefined) return 0;
  const { network, eventCount } = world;
  const { faults } = network;
  network.faults = PERFECT_LINK;
  part.age();
  network.faults = faults;
  world.trace.mark("aged");
  return world.eventCount - eventCount;
}

/** Shows each mark and message to the moments and the stragglers. Returns null if the part uses neither. */
function watchMoments<In, Ans, Send, Reply>(
  world: World<In, Ans, Send, Reply>,
  seed: number,
  part: SeedPart,
): Moments | null {
  const { lateKinds } = part;
  if (part.strike === undefined && lateKinds === undefined) return null;
  const [swarm, rng] = [new Swarm(seed), prng(~seed)];
  const chance = part.strike === undefined ? 0 : swarm.deal("strikes", STRIKE_CHANCES);
  const moments = new Moments(rng, chance);
  const stragglers =
    lateKinds === undefined || swarm.isOneIn("no stragglers", 3)
      ? null
      : new Stragglers(world, rng, lateKinds, swarm.deal("withheld", lateKinds));
  world.onBoundary = ({ node, kind, what, when }) => {
    if (when === "before" || (kind !== "mark" && kind !== "send" && kind !== "answer")) return;
    const isUnusual = moments.see(node, what, world.eventCount);
    if (kind === "send") stragglers?.onSent(node, what, isUnusual);
  };
  return moments;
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

/** Delays each message that is on its way from this node, so that it may arrive after the next election. */
export function delayMessages<In, Ans, Send, Reply>(
  { courier }: World<In, Ans, Send, Reply>,
  rng: Prng,
  { from, withinMs }: { readonly from: NodeId; readonly withinMs: number },
): void {
  for (const { frame, atMs } of courier.frames()) {
    if (frame.from !== from || atMs === null) continue;
    courier.pluck(frame);
    courier.launch(frame, nextBelow(rng, withinMs));
  }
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
