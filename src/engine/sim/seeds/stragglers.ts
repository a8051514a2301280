/**
 * Old messages that come back at the worst time: just ahead of a newer one of their kind, when the
 * receiver expects such a message. A replay at a random time mostly finds a receiver that does not.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextChance, type Prng } from "../../base/prng.ts";
import type { Frame } from "../world/network.ts";
import type { World } from "../world/world.ts";

/** The most messages that are kept of one kind and receiver. */
const KEPT_MAX = 3;
/** The chance that a usual message meets stragglers and becomes one. An unusual one always does. */
const USUAL_CHANCE = 0.1;

export class Stragglers<In, Ans, Send, Reply> {
  private readonly world: World<In, Ans, Send, Reply>;
  private readonly rng: Prng;
  private readonly kinds: readonly string[];
  /** Stragglers of this kind often do not arrive in time at all. The others are duplicates. */
  private readonly withheldKind: string;
  private readonly kept = new Map<string, Frame[]>();

  constructor(
    world: World<In, Ans, Send, Reply>,
    rng: Prng,
    kinds: readonly string[],
    withheldKind: string,
  ) {
    this.world = world;
    this.rng = rng;
    this.kinds = kinds;
    this.withheldKind = withheldKind;
  }

  /** Called when a node has sent a request. */
  onSent(from: NodeId, kind: string, isUnusual: boolean): void {
    const { rng } = this;
    const { courier } = this.world;
    const isWithheld = kind === this.withheldKind;
    if (!this.kinds.includes(kind) || !(isWithheld || isUnusual || nextChance(rng, USUAL_CHANCE)))
      return;
    const sent = courier
      .frames()
      .findLast(({ frame, atMs }) => atMs !== null && frame.from === from && frame.kind === kind);
    if (sent === undefined) return;
    const kept = this.kept.getOrInsertComputed(`${kind} ${sent.frame.to}`, () => []);
    for (const old of kept) courier.launch(courier.copyOf(old), 0);
    if (kept.push(sent.frame) > KEPT_MAX) kept.shift();
    if (isWithheld && nextChance(rng, isUnusual ? 0.5 : USUAL_CHANCE)) this.withhold(sent.frame);
  }

  /** The request stays in a buffer while its sender gives up: a step is killed, or the connection breaks. */
  private withhold(frame: Frame): void {
    const { world } = this;
    const sender = world.alive(frame.client);
    world.courier.pluck(frame);
    if (sender === null) return;
    const isStep = !world.node(sender.node).services.has(sender.name);
    if (isStep && nextChance(this.rng, 0.5)) world.kill(sender);
    else world.courier.loseLink(sender, frame.server, 0);
  }
}
