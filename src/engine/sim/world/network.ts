/**
 * The simulated network, which decides what happens to each frame. A link is directional and may
 * delay (and so reorder), lose, duplicate or corrupt frames, or be cut. Rules can hold, release or
 * drop single messages. This file keeps the held frames; the world owns time and delivers. A
 * corrupted frame never arrives: links are authenticated, so the link drops instead.
 */
import type { NodeId } from "../../base/ids.ts";
import { nextBelow, nextChance, type Prng } from "../../base/prng.ts";
import { LinkQueues } from "./link-queues.ts";

export type LinkFaults = {
  /** The inclusive range of a frame's delay. A wide range reorders frames. */
  readonly delayMs: readonly [min: number, max: number];
  /** The probability, from 0 to 1, that a frame is lost. The next two are for duplication and corruption. */
  readonly loss: number;
  readonly repeat: number;
  readonly corrupt: number;
  /** The link's bandwidth. If it is unset or 0, a frame's size costs no time. */
  readonly mbitPerSecond?: number;
  /** Larger frames are lost, as in a tunnel with a small MTU. */
  readonly frameBytesMax?: number;
};

export const PERFECT_LINK: LinkFaults = { delayMs: [1, 1], loss: 0, repeat: 0, corrupt: 0 };

/** One request or answer on its way, as bytes. `client` is the process instance that sent the request. */
export type Frame = {
  readonly id: number;
  readonly client: number;
  /** The name the client sent to: a node, or the register. */
  readonly server: NodeId;
  readonly toward: "server" | "client";
  readonly from: NodeId;
  readonly to: NodeId;
  readonly requestId: number;
  /** The body's kind, for rules and listings. */
  readonly kind: string;
  readonly bytes: Uint8Array;
  /** The event in which the frame was sent (`causes.ts`). */
  readonly cause: number;
};

/** Which frames a rule is about: `*` stands for any kind or node. */
export type FrameMatch = { readonly kind: string; readonly from: string; readonly to: string };

export const matchesFrame = (
  match: FrameMatch,
  frame: Pick<Frame, "kind" | "from" | "to">,
): boolean =>
  (match.kind === "*" || match.kind === frame.kind) &&
  (match.from === "*" || match.from === frame.from) &&
  (match.to === "*" || match.to === frame.to);

export const matchText = ({ kind, from, to }: FrameMatch): string => `${kind} ${from}→${to}`;

export type FrameFate =
  | { readonly fate: "arrives"; readonly delaysMs: readonly number[] }
  | { readonly fate: "held" }
  | { readonly fate: "lost" }
  | { readonly fate: "cut" }
  | { readonly fate: "corrupt" };

/** How many delivered frames are remembered, so that they can be delivered again. */
const HISTORY_COUNT_MAX = 256;

const routeOf = (from: string, to: string): string => `${from}→${to}`;

export class Network {
  faults: LinkFaults;
  readonly held: Frame[] = [];
  readonly queues = new LinkQueues();
  private readonly links = new Map<string, LinkFaults>();
  private readonly cuts = new Set<string>();
  private readonly blockedCalls = new Set<string>();
  private holds: FrameMatch[] = [];
  private drops: { match: FrameMatch; left: number }[] = [];
  private readonly delivered: Frame[] = [];
  private deliveredCount = 0;

  constructor(faults: LinkFaults) {
    this.faults = faults;
  }

  /** Faults of one direction of one link; null takes them back to the default. */
  setLink(from: NodeId, to: NodeId, faults: LinkFaults | null): void {
    if (faults === null) this.links.delete(routeOf(from, to));
    else this.links.set(routeOf(from, to), faults);
  }

  changeLink(from: NodeId, to: NodeId, change: Partial<LinkFaults>): void {
    this.setLink(from, to, { ...this.linkOf(from, to), ...change });
  }

  linkOf(from: NodeId, to: NodeId): LinkFaults {
    return (this.links.size === 0 ? undefined : this.links.get(routeOf(from, to))) ?? this.faults;
  }

  /** Cuts one direction. A node always reaches itself. */
  cut(from: NodeId, to: NodeId): void {
    if (from !== to) this.cuts.add(routeOf(from, to));
  }

  /** Cuts both directions between a node and each of the others. */
  isolate(id: NodeId, others: readonly NodeId[]): void {
    for (const other of others) {
      this.cut(id, other);
      this.cut(other, id);
    }
  }

  isCut(from: NodeId, to: NodeId): boolean {
    return this.cuts.size > 0 && this.cuts.has(routeOf(from, to));
  }

  /** Stops the requests of `from`, as a firewall would. It still answers those of `to`. */
  blockCalls(from: NodeId, to: NodeId): void {
    if (from !== to) this.blockedCalls.add(routeOf(from, to));
  }

  areCallsBlocked(from: NodeId, to: NodeId): boolean {
    return this.blockedCalls.size > 0 && this.blockedCalls.has(routeOf(from, to));
  }

  /**
   * Repairs one direction of a link. With no arguments, removes every cut, per-link fault and drop
   * rule.
   */
  heal(from?: NodeId, to?: NodeId): void {
    if (from !== undefined && to !== undefined) {
      this.cuts.delete(routeOf(from, to));
      this.blockedCalls.delete(routeOf(from, to));
      this.links.delete(routeOf(from, to));
      return;
    }
    this.cuts.clear();
    this.blockedCalls.clear();
    this.links.clear();
    this.drops = [];
  }

  /** Describes the faults in effect. */
  faultList(): string[] {
    const slow = [...this.links].map(
      ([route, { delayMs, mbitPerSecond }]) =>
        `${route} takes ${delayMs[0] === delayMs[1] ? delayMs[0] : delayMs.join(" to ")}ms${mbitPerSecond ? ` at ${mbitPerSecond} Mbit/s` : ""}`,
    );
    const drops = this.drops.map(
      ({ match, left }) => `the next ${left} ${matchText(match)} will be lost`,
    );
    const cuts = [...this.cuts].sort().map((route) => `${route} is cut`);
    const blocked = [...this.blockedCalls].sort().map((route) => `${route} carries only answers`);
    return [...drops, ...slow, ...cuts, ...blocked];
  }

  /** From now on matching frames are kept back until `release`. */
  hold(match: FrameMatch): void {
    if (!this.holds.some((each) => matchText(each) === matchText(match))) this.holds.push(match);
  }

  holdList(): string[] {
    return this.holds.map(matchText);
  }

  /**
   * Removes the hold rules that `match` covers and returns the matching held frames, oldest first.
   */
  release(match: FrameMatch): Frame[] {
    this.holds = this.holds.filter(
      (rule) => !(matchesFrame(match, rule as Frame) || matchText(rule) === matchText(match)),
    );
    return this.held
      .filter((frame) => matchesFrame(match, frame))
      .map((frame) => this.unhold(frame));
  }

  unhold(frame: Frame): Frame {
    const at = this.held.indexOf(frame);
    if (at >= 0) this.held.splice(at, 1);
    return frame;
  }

  /** The next `count` matching frames are lost. */
  dropNext(match: FrameMatch, count: number): void {
    this.drops.push({ match, left: count });
  }

  /** Decides what happens to a frame that was just sent. */
  route(frame: Frame, rng: Prng, nowMs: number): FrameFate {
    if (this.isCut(frame.from, frame.to)) return { fate: "cut" };
    if (frame.toward === "server" && this.areCallsBlocked(frame.from, frame.to))
      return { fate: "cut" };
    if (this.drops.length > 0 && this.dropped(frame)) return { fate: "lost" };
    if (this.holds.length > 0 && this.holds.some((match) => matchesFrame(match, frame))) {
      this.held.push(frame);
      return { fate: "held" };
    }
    const faults = this.linkOf(frame.from, frame.to);
    if (frame.bytes.length > (faults.frameBytesMax ?? Infinity)) return { fate: "lost" };
    if (faults.loss > 0 && nextChance(rng, faults.loss)) return { fate: "lost" };
    if (faults.corrupt > 0 && nextChance(rng, faults.corrupt)) return { fate: "corrupt" };
    const queuedMs = faults.mbitPerSecond ? this.queues.add(frame, faults.mbitPerSecond, nowMs) : 0;
    const delaysMs = [queuedMs + drawDelayMs(faults, rng)];
    if (faults.repeat > 0 && nextChance(rng, faults.repeat))
      delaysMs.push(queuedMs + drawDelayMs(faults, rng));
    return { fate: "arrives", delaysMs };
  }

  /** Remembers a delivered frame, so that `dup` can repeat it. */
  remember(frame: Frame): void {
    this.delivered[this.deliveredCount++ % HISTORY_COUNT_MAX] = frame;
  }

  lastDelivered(match: FrameMatch): Frame | undefined {
    for (let back = 1; back <= Math.min(this.deliveredCount, HISTORY_COUNT_MAX); back++) {
      const frame = this.delivered[(this.deliveredCount - back) % HISTORY_COUNT_MAX];
      if (frame !== undefined && matchesFrame(match, frame)) return frame;
    }
    return undefined;
  }

  private dropped(frame: Frame): boolean {
    const rule = this.drops.find(({ match }) => matchesFrame(match, frame));
    if (rule === undefined) return false;
    if (--rule.left === 0) this.drops = this.drops.filter((each) => each !== rule);
    return true;
  }
}

export function drawDelayMs({ delayMs: [min, max] }: LinkFaults, rng: Prng): number {
  return min === max ? min : min + nextBelow(rng, max - min + 1);
}

/** Returns both directions of each link that has one of `ends` at an end. */
export const linksTouching = (
  ends: readonly NodeId[],
  all: readonly NodeId[],
): { from: NodeId; to: NodeId }[] =>
  all
    .flatMap((from) => all.map((to) => ({ from, to })))
    .filter(({ from, to }) => from !== to && (ends.includes(from) || ends.includes(to)));
