/**
 * The state of one epoch of a volume at its owner, and the quorum rules over it
 * (docs/design/volumes.md). The other files of this folder act on it.
 */
import { CLOCK_MARGIN } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import { hasZones, zoneOf } from "../../base/zones.ts";
import { TaskScope } from "../../host/task.ts";
import { BLOCK_BYTES, type VolumeMap, type VolumeMessage } from "../../wire/volume-messages.ts";
import type { VolumeCalls } from "../calls.ts";
import type { VolumeHost } from "../host.ts";
import { headChain, type LayerChain, SINGLE_LAYER, treeOf } from "../layers/tree.ts";
import { cleanNodes } from "../map.ts";
import type { Mirror } from "../mirror/mirror.ts";
import type { PeerPresence } from "../presence.ts";
import { flushQuorum } from "../quorums.ts";
import { NO_STAMP, type Stamp } from "../stamp.ts";
import { Peer } from "./peer.ts";
import { Window, type WindowShare } from "./window.ts";

/** What an owner needs from its node. */
export type OwnerNode = {
  readonly host: VolumeHost;
  readonly calls: VolumeCalls;
  readonly presence: PeerPresence;
  /** The total bytes of transactions in flight, over all volumes of this worker thread. */
  readonly windows: { bytes: number };
  localMirror(name: string): Mirror | undefined;
  maps(): VolumeMap[];
  mapOf(volume: number): VolumeMap | undefined;
  /** Sends like `host.send`, but a message to this node itself is handled at once. */
  notify(to: NodeId, message: VolumeMessage): void;
  /** Starts to give the volume to another clean mirror. */
  handOver(id: number, drainMs?: number): void;
  /** Records a volume's map from Paxos, or null if it was deleted. This may close the volume's owner. */
  learn(id: number, map: VolumeMap | null): void;
  /** Reads the volume maps from Paxos again. */
  refresh(): void;
  /** Closes the owner and starts another epoch, above `epoch`. */
  restart(id: number, epoch: number): void;
};

const ATTEMPTS_PER_VERSION = 2 ** 20;

export class OwnerState {
  readonly node: OwnerNode;
  readonly host: VolumeHost;
  readonly epoch: number;
  readonly tasks = new TaskScope(); // the tasks that stop when the epoch ends
  readonly window: Window;
  readonly shares = new Set<WindowShare>(); // each connected client's share of the window
  readonly counters = {
    resent: 0, // transactions that were sent again
    late: 0, // acks of released transactions, or from an earlier attachment
    stale: 0, // transactions that a mirror acked as `stale`
    repaired: 0, // blocks that were rewritten from a good copy
    resyncBytes: 0,
    transactions: 0,
    acks: 0,
  };
  phase: "attaching" | "active" | "closed" = "attaching"; // `attaching` is the takeover
  /** Whether `volume recover` began this epoch, which then starts from whichever mirrors answer. */
  readonly isForced: boolean;
  readonly startedMs: number; // when the takeover began
  /** When the takeover began, last finished a step of comparing tables, or heard the leader. */
  progressMs: number;
  /** The volume's map as Paxos last committed it. */
  map: VolumeMap;
  /** The changed map that Paxos has been asked to commit, or null if no change is in flight. */
  proposed: VolumeMap | null = null;
  /** When `proposed` was sent to Paxos, or when the Paxos leader last answered since. */
  leaderHeardMs = 0;
  /** The snapshot layers that make up the live volume, from the writable layer down to the oldest. */
  chain: LayerChain = headChain(SINGLE_LAYER);
  peers: Peer[] = []; // one for each of `map.mirrors`, in the same order
  /** The last transaction that this epoch took over from earlier ones. */
  start: Stamp = NO_STAMP;
  /** The newest transaction of an earlier epoch that left blocks in the volume. */
  inherited: Stamp = NO_STAMP;
  /** The sequence number up to which clients have been told that their writes are durable. */
  flushed = 0;
  /** The sequence number up to which clients have been told that a flush quorum applied their writes. */
  promisedApplied = 0;
  /** The newest transaction that a client waits to be durable. */
  syncTo = 0;
  /** The owner answers clients only before this time. */
  leaseUntilMs = 0;
  /** Since when `isServing` has been false, or null while the volume serves. */
  suspendedMs: number | null = null;
  /** When the last scheduled snapshot was taken, on the monotonic clock, and what holds up the next. */
  readonly scheduling: { lastMs: number | null; obstacle: string | null } = {
    lastMs: null,
    obstacle: null,
  };
  isStopping = false; // the node is shutting down
  private readonly firstAttempt: number; // the random base of each `Peer.attempt`

  constructor(node: OwnerNode, map: VolumeMap, isForced: boolean) {
    this.node = node;
    this.host = node.host;
    this.epoch = map.epoch;
    this.window = new Window(node.host, node.windows);
    this.isForced = isForced;
    this.startedMs = node.host.monotonicMs();
    this.progressMs = this.startedMs;
    this.firstAttempt = node.host.random();
    this.map = map;
    this.adopt(map);
  }

  /** Makes a committed map the current one, and updates the peers and the lease to match. */
  adopt(map: VolumeMap): void {
    this.map = map;
    this.proposed = null;
    this.chain = headChain(treeOf(map));
    // A mirror ignores an attempt below the last one, also if it was removed and added in between.
    const attempt = this.firstAttempt + map.version * ATTEMPTS_PER_VERSION;
    this.peers = map.mirrors.map(({ node, isClean, prefix, reason }) => {
      const peer = this.peerOf(node) ?? new Peer(node as NodeId, attempt, prefix);
      if (peer.isClean !== isClean || !isClean) peer.reason = reason;
      if (peer.isClean && !isClean) peer.prefix = prefix;
      peer.isClean = isClean;
      peer.isLeaving = false;
      peer.isJoining = false;
      if (isClean) peer.isEnlisted = false;
      else peer.hasDiverged = false;
      return peer;
    });
    this.renewLease();
  }

  peerOf(node: string): Peer | undefined {
    for (const peer of this.peers) if (peer.node === node) return peer;
    return undefined;
  }

  /** Returns the stamp of transaction `seq`, or for 0 the stamp that the epoch started from. */
  stampOf(seq: number): Stamp {
    return seq === 0 ? this.start : { epoch: this.epoch, seq };
  }

  /** Returns the highest value that a write quorum of up-to-date mirrors has reached, or -1 if there are too few. */
  quorumOf(measure: (peer: Peer) => number): number {
    const count = Math.max(this.map.writeQuorum, this.proposed?.writeQuorum ?? 0);
    return this.highestOf(count, (peer) => (peer.counts ? measure(peer) : -1));
  }

  /**
   * Returns the highest value that the mirrors which a flush waits for have reached, or -1 if there are
   * too few. That must hold under a proposed map too, since the next owner may see either.
   */
  flushQuorumOf(measure: (peer: Peer) => number): number {
    const { map, proposed, peers } = this;
    const count = Math.max(
      flushQuorum(map) + (peers.some((peer) => peer.raisesQuorum) ? 1 : 0),
      flushQuorum(proposed ?? map),
    );
    return this.highestOf(count, (peer) =>
      peer.counts || (peer.raisesQuorum && !peer.hasDiverged) ? measure(peer) : -1,
    );
  }

  /** Whether a mirror has every write that clients were told is durable or applied. */
  hasAllAnswered({ durable, applied }: Peer): boolean {
    return durable >= this.flushed && applied >= this.promisedApplied;
  }

  /**
   * Returns the highest value that a flush quorum has reached, and that mirrors in two zones have
   * reached too. The zones are ignored if all up-to-date, reachable mirrors are in one.
   */
  spreadQuorumOf(measure: (peer: Peer) => number): number {
    const quorum = this.flushQuorumOf(measure);
    const { places } = this.host.layout();
    if (!hasZones(places)) return quorum;
    const up = this.peers.filter((peer) => peer.counts && !peer.isDown);
    let inTwo: number | null = null;
    for (const one of up)
      for (const other of up)
        if (one.node < other.node && zoneOf(places, one.node) !== zoneOf(places, other.node))
          inTwo = Math.max(inTwo ?? -1, Math.min(measure(one), measure(other)));
    return Math.min(quorum, inTwo ?? quorum);
  }

  /** Records a mirror's lease. The owner counts it as shorter than the mirror does, to allow for clock drift. */
  grantLease(peer: Peer, sentMs: number): void {
    const untilMs = sentMs + this.host.limits.leaseMs * (1 - 2 * CLOCK_MARGIN);
    if (untilMs <= peer.leaseUntilMs) return;
    peer.leaseUntilMs = untilMs;
    this.renewLease();
  }

  /** Recomputes the lease. It must hold under a proposed map too, since the next owner may see either. */
  renewLease(): void {
    const untilMs = (map: VolumeMap): number => {
      const clean = cleanNodes(map);
      return this.highestOf(Math.min(flushQuorum(map), clean.length), (peer) =>
        clean.includes(peer.node) && (peer.counts || (peer.isJoining && !peer.hasDiverged))
          ? peer.leaseUntilMs
          : 0,
      );
    };
    this.leaseUntilMs =
      this.phase === "active" ? Math.min(untilMs(this.map), untilMs(this.proposed ?? this.map)) : 0;
  }

  hasLease(): boolean {
    return this.host.monotonicMs() < this.leaseUntilMs;
  }

  /** Bytes of admitted writes that a flush quorum has not synced yet. */
  notDurableBytes(): number {
    const { window } = this;
    return (
      window.bytesUpTo(window.newest) -
      Math.max(
        0,
        this.flushQuorumOf((peer) => peer.durableBytes),
      )
    );
  }

  /** The space that a mirror's data takes; null while none answers. */
  allocatedBytes(): number | null {
    const blocks = this.peers.filter((peer) => peer.isReadable).map((peer) => peer.allocatedBlocks);
    return blocks.length === 0 ? null : Math.max(...blocks) * BLOCK_BYTES;
  }

  /** Whether a flush could be answered now. */
  isServing(): boolean {
    return this.hasLease() && this.flushQuorumOf((peer) => (peer.link === 0 ? -1 : 0)) === 0;
  }

  /** The highest value that `count` peers have reached. */
  private highestOf(count: number, measure: (peer: Peer) => number): number {
    let best = -1;
    for (const peer of this.peers) {
      const value = measure(peer);
      if (value <= best) continue;
      let reached = 0;
      for (const other of this.peers) if (measure(other) >= value) reached++;
      if (reached >= count) best = value;
    }
    return best;
  }
}
