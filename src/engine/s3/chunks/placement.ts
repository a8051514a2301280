/**
 * Which chunk stores answer, and which of them get a new chunk. The order for a chunk is a
 * rendezvous hash of its ID and the node names, weighted by capacity and spread over the zones. It
 * only picks targets: the nodes that acknowledged are recorded in the chunk's row, and readers use that row.
 */

import type { NodeId } from "../../base/ids.ts";
import { LatencyByName } from "../../base/recent-times.ts";
import {
  addsSecondZone,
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
import { codingIn } from "../metadata/chunk-table.ts";
import { copyCountAmong, type LayoutRules } from "../metadata/layout.ts";
import { type ChunkId, COPY_COUNT } from "../metadata/schema.ts";
import type { S3Deps } from "./deps.ts";
import { askRoom } from "./room.ts";

/** Durable copies before a PUT is committed, in a cluster with at least that many members. */
const ACK_COUNT = 2;

/** The most nodes that a write tries besides its targets. Each that is silent costs it a timeout. */
const STANDBY_COUNT = 2;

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

/** Returns the nodes that should hold a chunk, by rendezvous hash and spread over the zones. */
export const preferredNodes = (
  nodes: readonly NodeId[],
  id: ChunkId,
  places = NO_TOPOLOGY,
  count = COPY_COUNT,
): NodeId[] => spreadOverZones(places, byScore(places, nodes, id)).slice(0, count);

export class Placement {
  /** The round-trip times of pings to the other stores. */
  readonly roundTrips = new LatencyByName();
  /** The nodes that failed their last ping. A node that is only slow counts as down, but is not listed here. */
  readonly silent = new Set<NodeId>();
  private readonly deps: S3Deps;
  /** Stores that failed or were slow, with the time of the first failure. */
  private readonly downSinceMs = new Map<NodeId, number>();
  /** Those of `downSinceMs` that were only slow. They still get a write that needs their zone. */
  private readonly slow = new Set<NodeId>();
  /** Stores that answered their last probe, but are low on space, with the bytes that they have left. */
  private readonly lowOnSpace = new Map<NodeId, number>();

  constructor(deps: S3Deps) {
    this.deps = deps;
  }

  get copyCount(): number {
    return copyCountAmong(this.staying());
  }

  get ackCount(): number {
    return Math.min(ACK_COUNT, this.staying().length);
  }

  get isAnyCrowded(): boolean {
    return (
      this.lowOnSpace.size > 0 && this.deps.members().some((node) => this.lowOnSpace.has(node))
    );
  }

  /** A fingerprint of the node states and topology that decide chunk placement, for detecting a change. */
  get situation(): string {
    const states = this.staying().map((node) => [
      node,
      this.isDown(node),
      this.isGone(node),
      this.roomGradeOf(node),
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

  rules(): LayoutRules {
    return {
      staying: this.staying(),
      places: this.deps.places(),
      coding: this.deps.read(codingIn),
    };
  }

  /** Whether a copy on this node counts towards the copies that a chunk should have. */
  counts(node: NodeId): boolean {
    return !this.isGone(node) && this.staying().includes(node);
  }

  /** Returns the nodes where a chunk belongs while every member is up and has free space. */
  homes(id: ChunkId, count = COPY_COUNT): NodeId[] {
    return preferredNodes(this.staying(), id, this.deps.places(), count);
  }

  /**
   * Returns the holders of a chunk that this node may replace. It prefers holders in its own zone, so
   * that several moves at once never leave a chunk in fewer zones.
   */
  displaced(id: ChunkId, holders: readonly NodeId[]): NodeId[] {
    const places = this.deps.places();
    const homes = this.homes(id);
    const strays = holders.filter((node) => !homes.includes(node));
    const near = strays.filter((node) => zoneOf(places, node) === zoneOf(places, this.deps.self));
    const doubled = strays.filter((node) => countInZone(places, holders, node) > 1);
    return [near, doubled].find(({ length }) => length > 0) ?? strays;
  }

  /** Whether rebalancing may move chunks to this node: all members are up, and it is not a dedicated leader. */
  get isSettled(): boolean {
    const { deps } = this;
    return (
      this.dedicatedLeader() !== deps.self && !deps.members().some((node) => this.isAway(node))
    );
  }

  /** Marks a store as down. It is avoided until it answers a probe. */
  failed(node: NodeId, isSlow = false): void {
    if (!isSlow) this.slow.delete(node);
    else if (!this.isDown(node)) this.slow.add(node);
    if (!this.downSinceMs.has(node)) this.downSinceMs.set(node, this.deps.monotonicMs());
  }

  isDown(node: NodeId): boolean {
    return this.downSinceMs.has(node);
  }

  /** How long a store has been down, or 0. */
  downMs(node: NodeId): number {
    const nowMs = this.deps.monotonicMs();
    return nowMs - (this.downSinceMs.get(node) ?? nowMs);
  }

  /** Whether a node is down for another reason than a write that it had no room for. */
  isAway(node: NodeId): boolean {
    return this.isDown(node) && (this.silent.has(node) || !this.lowOnSpace.has(node));
  }

  /** Whether a file may fit on a node, by its last probe. */
  hasRoomFor(node: NodeId, bytes: number): boolean {
    return bytes < (this.lowOnSpace.get(node) ?? Number.POSITIVE_INFINITY);
  }

  /** The order of magnitude of the room on a node that is low on space, for detecting a change. */
  roomGradeOf(node: NodeId): string {
    const bytes = this.lowOnSpace.get(node);
    return bytes === undefined ? "" : `${String(bytes).length}`;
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

  /** Ranks the nodes for another copy of a chunk, best first. It omits `holders` and members being removed. */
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

  /** Picks the nodes that store a new chunk. Nodes that are down are included only if the others are too few. */
  targets(id: ChunkId): NodeId[] {
    const order = this.order(id);
    const best = order.slice(0, this.copyCount);
    const up = best.filter((node) => !this.isDown(node));
    // A second zone takes priority over avoiding slow or nearly full stores and the dedicated leader.
    const [elsewhere] = this.upElsewhere(up, order);
    if (elsewhere !== undefined) return [...up.slice(0, this.copyCount - 1), elsewhere];
    return up.length >= this.ackCount ? up : best;
  }

  /** Picks the nodes that may replace a target that fails. One that counts as down may be back by then. */
  standbys(id: ChunkId, targets: readonly NodeId[]): NodeId[] {
    if (targets.length === this.staying().length) return [];
    return this.order(id, targets).slice(0, STANDBY_COUNT);
  }

  /** Returns the only target in a second zone, without which all copies would share one zone; or null. */
  vitalAmong(targets: readonly NodeId[]): NodeId | null {
    const places = this.deps.places();
    if (targets.length <= ACK_COUNT || zoneCount(places, targets) !== 2) return null;
    return targets.find((node) => countInZone(places, targets, node) === 1) ?? null;
  }

  /** If all of a chunk's copies are in one zone, returns an untried node that answers in another zone; else null. */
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

  /** Orders a chunk's holders as sources for a repair, so that the reads are spread over all that are up. */
  copySources(id: ChunkId, holders: readonly NodeId[]): NodeId[] {
    const leader = this.dedicatedLeader();
    const rankOf = (node: NodeId): number =>
      (this.isDown(node) ? 2 : 0) + (node === leader ? 1 : 0);
    return byScore(this.deps.places(), holders, id).sort((a, b) => rankOf(a) - rankOf(b));
  }

  /** If all `holders` are in one zone, returns the `nodes` in another zone that are up, or only slow. */
  private upElsewhere(holders: readonly NodeId[], nodes: readonly NodeId[]): NodeId[] {
    const places = this.deps.places();
    if (holders.length < ACK_COUNT) return [];
    const works = (node: NodeId): boolean => !this.isDown(node) || this.slow.has(node);
    return nodes.filter((node) => works(node) && addsSecondZone(places, holders, node));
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
    if (!isLowOnSpace) this.lowOnSpace.delete(node);
    else if (!this.lowOnSpace.has(node)) this.lowOnSpace.set(node, Number.POSITIVE_INFINITY);
    if (answer.kind === "chunk.ack" || isLowOnSpace) this.downSinceMs.delete(node);
    else this.failed(node);
    if (node !== this.deps.self) this.recordPing(node, sentMs);
    const room = isLowOnSpace ? yield* askRoom(this.deps, node) : null;
    if (room !== null && this.lowOnSpace.has(node)) this.lowOnSpace.set(node, room.bytes);
  }

  private recordPing(node: NodeId, sentMs: number): void {
    if (this.isDown(node)) return void this.silent.add(node);
    const nowMs = this.deps.monotonicMs();
    this.silent.delete(node);
    this.roundTrips.of(node).record(nowMs - sentMs, nowMs);
  }
}
