/**
 * Finds the moments at which a fault is likeliest to matter: a node has just done something that no
 * node has done for a while. Such are the steps of an election, a store sync or a takeover.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextChance, type Prng } from "../../base/prng.ts";

/** A mark or a kind of message is unusual after this many events without it. */
const QUIET_EVENTS = 200;

export class Moments {
  /** The node at which a chosen moment has come. The driver clears it. */
  node: NodeId | null = null;
  private readonly rng: Prng;
  private readonly chance: number;
  private readonly lastSeenAt = new Map<string, number>();

  /** Each unusual moment is chosen with this chance. */
  constructor(rng: Prng, chance: number) {
    this.rng = rng;
    this.chance = chance;
  }

  /** Notes a mark or a message of this node, and returns whether it is unusual. */
  see(node: NodeId, what: string, eventCount: number): boolean {
    const isUnusual = eventCount - (this.lastSeenAt.get(what) ?? -Infinity) > QUIET_EVENTS;
    this.lastSeenAt.set(what, eventCount);
    if (isUnusual && nextChance(this.rng, this.chance)) this.node = node;
    return isUnusual;
  }
}
