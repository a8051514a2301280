/**
 * Which chunk stores answer, and which of them get a new chunk. The order for a chunk is a
 * rendezvous hash of its ID and the node names. It only picks targets: the nodes that acknowledged
 * are recorded in the chunk's row, and readers use that row.
 */
import type { NodeId } from "../../base/ids.ts";
import { eachOf, type Task } from "../../host/task.ts";
import { type ChunkId, COPY_COUNT } from "../metadata/schema.ts";
import type { S3Ports } from "./ports.ts";

/** Durable copies before a PUT is committed, in a cluster with at least that many members. */
const ACK_COUNT = 2;

const scoreOf = (id: ChunkId, node: NodeId): number => Bun.hash.xxHash32(`${id}/${node}`);

/** Where a chunk belongs among these nodes. */
export const homesAmong = (nodes: readonly NodeId[], id: ChunkId): NodeId[] =>
  nodes.toSorted((a, b) => scoreOf(id, a) - scoreOf(id, b)).slice(0, COPY_COUNT);

export class Placement {
  private readonly ports: S3Ports;
  /** Stores that failed or were slow, with the time of the first failure. */
  private readonly downSinceMs = new Map<NodeId, number>();
  /** Stores that answered their last probe, but have little or no room. */
  private readonly crowded = new Set<NodeId>();

  constructor(ports: S3Ports) {
    this.ports = ports;
  }

  get copyCount(): number {
    return Math.min(COPY_COUNT, this.staying().length);
  }

  get ackCount(): number {
    return Math.min(ACK_COUNT, this.staying().length);
  }

  get isAnyCrowded(): boolean {
    return this.crowded.size > 0 && this.ports.members().some((node) => this.crowded.has(node));
  }

  /** The members that are not being removed, or all of them if none would be left. */
  staying(): readonly NodeId[] {
    const [members, leaving] = [this.ports.members(), this.ports.leaving()];
    if (leaving.length === 0) return members;
    const staying = members.filter((node) => !leaving.includes(node));
    return staying.length > 0 ? staying : members;
  }

  /** Whether a copy on this node counts towards the copies that a chunk should have. */
  counts(node: NodeId): boolean {
    return !this.isGone(node) && this.staying().includes(node);
  }

  /** Where a chunk belongs while every member is up and has room. */
  homes(id: ChunkId): NodeId[] {
    return homesAmong(this.staying(), id);
  }

  /** Whether this node may take over chunks that have all their copies elsewhere. */
  get isSettled(): boolean {
    const { ports } = this;
    return (
      this.dedicatedMaster() !== ports.self && !ports.members().some((node) => this.isDown(node))
    );
  }

  /** The store is avoided until it answers a probe. */
  failed(node: NodeId): void {
    if (!this.downSinceMs.has(node)) this.downSinceMs.set(node, this.ports.upMs());
  }

  isDown(node: NodeId): boolean {
    return this.downSinceMs.has(node);
  }

  /** Removed from the cluster, or unreachable for so long that its chunks are copied elsewhere. */
  isGone(node: NodeId): boolean {
    const { settings } = this.ports;
    const sinceMs = this.downSinceMs.get(node);
    if (!this.ports.members().includes(node)) return true;
    return sinceMs !== undefined && this.ports.upMs() - sinceMs >= settings.goneAfterMs;
  }

  *probe(nodes: readonly NodeId[]): Task<void> {
    yield* eachOf(nodes, nodes.length, (node) => this.ping(node));
  }

  /** The members that stay, the best place for this chunk first. */
  order(id: ChunkId): NodeId[] {
    const master = this.dedicatedMaster();
    return this.staying()
      .map((node) => ({
        node,
        rank: (this.isDown(node) ? 4 : this.crowded.has(node) ? 2 : 0) + (node === master ? 1 : 0),
        score: scoreOf(id, node),
      }))
      .sort((a, b) => a.rank - b.rank || a.score - b.score)
      .map(({ node }) => node);
  }

  /** Where a new chunk goes. Stores that are down are tried only if the others are too few. */
  targets(id: ChunkId): NodeId[] {
    const best = this.order(id).slice(0, this.copyCount);
    const up = best.filter((node) => !this.isDown(node));
    return up.length >= this.ackCount ? up : best;
  }

  /** Holders in the order to read from: this node first, then slaves, then the master. */
  sources(holders: readonly NodeId[]): NodeId[] {
    const { self } = this.ports;
    const leader = this.ports.leader();
    const rankOf = (node: NodeId): number =>
      node === self ? 0 : 1 + (this.isDown(node) ? 2 : 0) + (node === leader ? 1 : 0);
    return holders.toSorted((a, b) => rankOf(a) - rankOf(b));
  }

  private dedicatedMaster(): NodeId | null {
    return this.ports.settings.gateway === "slaves-only" ? this.ports.leader() : null;
  }

  private *ping(node: NodeId): Task<void> {
    const answer = yield* this.ports.call(node, { kind: "chunk.ping" });
    const isCrowded = answer.kind === "refused" && answer.code === "CHUNK_FULL";
    if (isCrowded) this.crowded.add(node);
    else this.crowded.delete(node);
    if (answer.kind === "chunk.ack" || isCrowded) this.downSinceMs.delete(node);
    else this.failed(node);
  }
}
