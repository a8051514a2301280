/**
 * Which chunk stores answer, and which of them get a new chunk. The order for a chunk is a
 * rendezvous hash of its ID and the node names, weighted by capacity and spread over the zones. It
 * only picks targets: the nodes that acknowledged are recorded in the chunk's row, and readers use that row.
 */

import type { NodeId } from "../../base/ids.ts";
import { LatencyByName } from "../../base/recent-times.ts";
import {
  countInZone,
  NO_TOPOLOGY,
  spreadOverZones,
  type Topology,
  weightOf,
  zoneCount,
  zoneOf,
} from "../../base/zones.ts";
import { waitAtMost } from "../../host/host.ts";
import { forEachTask, spawn, type Task } from "../../host/task.ts";
import { type ChunkId, COPY_COUNT } from "../metadata/schema.ts";
import type { S3Deps } from "./deps.ts";

/** Durable copies before a PUT is committed, in a cluster with at least that many members. */
const ACK_COUNT = 2;

/** A write whose copies lie in one zone waits this long to learn whether another zone answers. */
const ELSEWHERE_MS = 2_000;

/**
 * Sorts nodes by rendezvous hash, the best first. The scores are exponentially distributed, so a
 * node comes first in proportion to its weight. With equal weights they have the order of the
 * hashes.
 */
function byScore(places: Topology, nodes: readonly NodeId[], id: ChunkId): NodeId[] {
  const scoreOf = (node: NodeId): number =>
    -Math.log1p(-Bun.hash.xxHash32(`${id}/${node}`) / 2 ** 32) / weightOf(places, node);
  return nodes
    .map((node) => ({ node, score: scoreOf(node) }))
    .sort((a, b) => a.score - b.score)
    .map(({ node }) => node);
}

/** Where a chunk belongs among these nodes. */
export const preferredNodes = (
  nodes: readonly NodeId[],
  id: ChunkId,
  places = NO_TOPOLOGY,
): NodeId[] => spreadOverZones(places, byScore(places, nodes, id)).slice(0, COPY_COUNT);

export class Placement {
  /** The round-trip times of pings to the other stores. */
  readonly roundTrips = new LatencyByName();
  /** Stores that did not answer their last ping. One that is only slow is down, but not silent. */
  readonly silent = new Set<NodeId>();
  private readonly deps: S3Deps;
  /** Stores that failed or were slow, with the time of the first failure. */
  private readonly downSinceMs = new Map<NodeId, number>();
  /** Stores that answered their last probe, but are low on space. */
  private readonly lowOnSpace = new Set<NodeId>();

  constructor(deps: S3Deps) {
    this.deps = deps;
  }

  get copyCount(): number {
    return Math.min(COPY_COUNT, this.staying().length);
  }

  get ackCount(): number {
    return Math.min(ACK_COUNT, this.staying().length);
  }

  get isAnyCrowded(): boolean {
    return (
      this.lowOnSpace.size > 0 && this.deps.members().some((node) => this.lowOnSpace.has(node))
    );
  }

  /** A fingerprint of the inputs of `order`, for detecting a change. */
  get situation(): string {
    const states = this.staying().map((node) => [
      node,
      this.isDown(node),
      this.isGone(node),
      this.lowOnSpace.has(node),
    ]);
    return JSON.stringify([states, this.deps.places(), this.dedicatedLeader()]);
  }

  /** The members that are not being removed, or all of them if none would be left. */
  staying(): readonly NodeId[] {
    const members = this.deps.members();
    const leaving = this.deps.leaving();
    if (leaving.length === 0) return members;
    const staying = members.filter((node) => !leaving.includes(node));
    return staying.length > 0 ? staying : members;
  }

  /** Whether a copy on this node counts towards the copies that a chunk should have. */
  counts(node: NodeId): boolean {
    return !this.isGone(node) && this.staying().includes(node);
  }

  /** Returns the nodes where a chunk belongs while every member is up and has free space. */
  homes(id: ChunkId): NodeId[] {
    return preferredNodes(this.staying(), id, this.deps.places());
  }

  /**
   * The holders whose place this node may take. Those of its own zone come first, so that several
   * moves at once never leave a chunk in fewer zones.
   */
  displaced(id: ChunkId, holders: readonly NodeId[]): NodeId[] {
    const places = this.deps.places();
    const homes = this.homes(id);
    const strays = holders.filter((node) => !homes.includes(node));
    const near = strays.filter((node) => zoneOf(places, node) === zoneOf(places, this.deps.self));
    const doubled = strays.filter((node) => countInZone(places, holders, node) > 1);
    return [near, doubled].find(({ length }) => length > 0) ?? strays;
  }

  /** Whether this node may take over chunks that have all their copies elsewhere. */
  get isSettled(): boolean {
    const { deps } = this;
    return (
      this.dedicatedLeader() !== deps.self && !deps.members().some((node) => this.isDown(node))
    );
  }

  /** Marks a store as down. It is avoided until it answers a probe. */
  failed(node: NodeId): void {
    if (!this.downSinceMs.has(node)) this.downSinceMs.set(node, this.deps.monotonicMs());
  }

  isDown(node: NodeId): boolean {
    return this.downSinceMs.has(node);
  }

  isLowOnSpace(node: NodeId): boolean {
    return this.lowOnSpace.has(node);
  }

  /** Whether a node was removed, or has been unreachable so long that its chunks are copied elsewhere. */
  isGone(node: NodeId): boolean {
    const { settings } = this.deps;
    const sinceMs = this.downSinceMs.get(node);
    if (!this.deps.members().includes(node)) return true;
    return sinceMs !== undefined && this.deps.monotonicMs() - sinceMs >= settings.goneAfterMs;
  }

  *probe(nodes: readonly NodeId[]): Task<void> {
    yield* forEachTask(nodes, nodes.length, (node) => this.ping(node));
  }

  /** The members that stay and are not among `holders`, the best place for a further copy first. */
  order(id: ChunkId, holders: readonly NodeId[] = []): NodeId[] {
    const places = this.deps.places();
    const leader = this.dedicatedLeader();
    const rankOf = (node: NodeId): number =>
      (this.isDown(node) ? 4 : this.lowOnSpace.has(node) ? 2 : 0) + (node === leader ? 1 : 0);
    const others = this.staying().filter((node) => !holders.includes(node));
    const ranks = Map.groupBy(byScore(places, others, id), rankOf);
    const held = holders.filter((node) => this.counts(node));
    const order: NodeId[] = [];
    for (const [, nodes] of [...ranks].sort(([a], [b]) => a - b))
      order.push(...spreadOverZones(places, nodes, [...held, ...order]));
    return order;
  }

  /** Where a new chunk goes. Stores that are down are tried only if the others are too few. */
  targets(id: ChunkId): NodeId[] {
    const order = this.order(id);
    const best = order.slice(0, this.copyCount);
    // A copy in a second zone takes priority over avoiding nearly full stores and the dedicated leader.
    const [elsewhere] = this.upElsewhere(best, order);
    if (elsewhere !== undefined) best.splice(-1, 1, elsewhere);
    const up = best.filter((node) => !this.isDown(node));
    return up.length >= this.ackCount ? up : best;
  }

  /** The target without which the others would lie in one zone. */
  vitalAmong(targets: readonly NodeId[]): NodeId | null {
    const places = this.deps.places();
    if (targets.length <= ACK_COUNT || zoneCount(places, targets) !== 2) return null;
    return targets.find((node) => countInZone(places, targets, node) === 1) ?? null;
  }

  /** Returns a reachable store in a second zone that was not a target, if all holders are in one zone. */
  *missedZone(holders: readonly NodeId[], targets: readonly NodeId[]): Task<NodeId | null> {
    const untried = this.staying().filter((node) => !targets.includes(node));
    const answering: NodeId[] = [];
    const others = this.upElsewhere(holders, untried);
    yield* forEachTask(others, others.length, (node) => this.pingBriefly(node, answering));
    return answering[0] ?? null;
  }

  /** Holders in the order to read from: this node first, then followers, then the leader. */
  sources(holders: readonly NodeId[]): NodeId[] {
    const { self } = this.deps;
    const leader = this.deps.leader();
    const rankOf = (node: NodeId): number =>
      node === self ? 0 : 1 + (this.isDown(node) ? 2 : 0) + (node === leader ? 1 : 0);
    return holders.toSorted((a, b) => rankOf(a) - rankOf(b));
  }

  /** The order for a background copy, which spreads the reads over all holders that answer. */
  copySources(id: ChunkId, holders: readonly NodeId[]): NodeId[] {
    const leader = this.dedicatedLeader();
    const rankOf = (node: NodeId): number =>
      (this.isDown(node) ? 2 : 0) + (node === leader ? 1 : 0);
    return byScore(this.deps.places(), holders, id).sort((a, b) => rankOf(a) - rankOf(b));
  }

  /** If `holders` lie in one zone, those of `nodes` that are up in another. */
  private upElsewhere(holders: readonly NodeId[], nodes: readonly NodeId[]): NodeId[] {
    const places = this.deps.places();
    if (holders.length < ACK_COUNT || zoneCount(places, holders) > 1) return [];
    return nodes.filter((node) => !this.isDown(node) && countInZone(places, holders, node) === 0);
  }

  private *pingBriefly(node: NodeId, roomy: NodeId[]): Task<void> {
    if (!(yield* waitAtMost(this.deps, ELSEWHERE_MS, spawn(this.ping(node))))) this.failed(node);
    if (!this.isDown(node) && !this.lowOnSpace.has(node)) roomy.push(node);
  }

  private dedicatedLeader(): NodeId | null {
    return this.deps.settings.gateway === "slaves-only" ? this.deps.leader() : null;
  }

  private *ping(node: NodeId): Task<void> {
    const sentMs = this.deps.monotonicMs();
    const answer = yield* this.deps.call(node, { kind: "chunk.ping" });
    const isLowOnSpace = answer.kind === "refused" && answer.code === "CHUNK_FULL";
    if (isLowOnSpace) this.lowOnSpace.add(node);
    else this.lowOnSpace.delete(node);
    if (answer.kind === "chunk.ack" || isLowOnSpace) this.downSinceMs.delete(node);
    else this.failed(node);
    if (node !== this.deps.self) this.recordPing(node, sentMs);
  }

  private recordPing(node: NodeId, sentMs: number): void {
    if (this.isDown(node)) return void this.silent.add(node);
    const nowMs = this.deps.monotonicMs();
    this.silent.delete(node);
    this.roundTrips.of(node).record(nowMs - sentMs, nowMs);
  }
}
