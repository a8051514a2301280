/**
 * The owner of a volume for one epoch: the primary, which numbers each write as a transaction and
 * replicates it to the mirrors (docs/design/volumes.md). The volume's map, a row in Paxos, names
 * the owner and calls each mirror clean (in sync) or stale. It follows the transaction model of
 * DST, a distributed block device for Linux. These rules always hold:
 *
 * - A request succeeds only while the owner has leases from enough clean mirrors (state.ts).
 * - A transaction stays in memory, in the window, until every mirror that the committed map calls
 *   clean has applied it. So any clean mirror can serve a block that is not in the window.
 * - A flush succeeds only when a flush quorum of clean mirrors has synced all earlier transactions.
 * - An epoch starts from a mirror with every flushed write, unless it is forced (takeover.ts).
 * - At most one change of the map is in flight (swap.ts).
 *
 * This file connects the parts and gives clients their `Disk`. A `Disk` ends with the epoch: an
 * answered but unflushed write may be gone, and only the client's gateway can replay it.
 */
import type { NodeId } from "../../base/ids.ts";
import type { Task } from "../../host/task.ts";
import type { VolumeMap, VolumeMessageOf } from "../../wire/volume-messages.ts";
import type { Client, Disk, IoDone } from "../disk.ts";
import { LayerCleanup } from "../layers/cleanup.ts";
import { SnapshotScheduler } from "../layers/scheduler.ts";
import { LayerViews } from "../layers/views.ts";
import { Gateways } from "./clients/gateways.ts";
import { isFlushUnrecorded } from "./flush-record.ts";
import { MirrorGrower } from "./growing.ts";
import { hasForeignWrites } from "./histories.ts";
import { MapChanges } from "./map-changes.ts";
import { SlowMirrorDetector } from "./pacing.ts";
import type { Peer } from "./peer.ts";
import { PendingReplies } from "./pending-replies.ts";
import { OwnerReads } from "./reads.ts";
import { Replicator } from "./replicator.ts";
import { startResync } from "./resync.ts";
import { ZoneSpreader } from "./spreading.ts";
import { type OwnerNode, OwnerState } from "./state.ts";
import { takeOver } from "./takeover.ts";
import { SlowLinkDetector } from "./thin-links.ts";
import type { WindowShare } from "./window.ts";
import { OwnerWrites } from "./writes.ts";

export type OwnerMessage = VolumeMessageOf<"volume.attached" | "volume.refused" | "volume.ack">;

export class Owner {
  readonly state: OwnerState;
  readonly reads: OwnerReads;
  readonly replicator: Replicator;
  readonly gateways: Gateways;
  readonly views: LayerViews;
  readonly writes: OwnerWrites;
  readonly cleanup: LayerCleanup;
  readonly answers: PendingReplies;
  readonly scheduler: SnapshotScheduler = new SnapshotScheduler(this);
  private readonly changes: MapChanges;
  private readonly pacing: SlowMirrorDetector;
  private readonly thinLinks: SlowLinkDetector;
  private readonly spreading = new ZoneSpreader(this);
  private readonly growing = new MirrorGrower(this);

  /** `map` must be the committed map that names this node and its new epoch. */
  constructor(node: OwnerNode, map: VolumeMap, isForced: boolean) {
    const state = new OwnerState(node, map, isForced);
    this.state = state;
    this.reads = new OwnerReads(state);
    this.views = new LayerViews(state, this.reads);
    this.replicator = new Replicator(state);
    this.answers = new PendingReplies(state);
    this.writes = new OwnerWrites(state, {
      answers: this.answers,
      reads: this.reads,
      views: this.views,
      replicator: this.replicator,
    });
    this.changes = new MapChanges(state, this.replicator, this.changed);
    this.pacing = new SlowMirrorDetector(state);
    this.thinLinks = new SlowLinkDetector(state, () => this.gateways.newestRemoteWrite);
    this.gateways = new Gateways(state, {
      connect: (client) => this.connect(client),
      flush: (done) => this.flush(done),
    });
    this.cleanup = new LayerCleanup(this);
    for (const peer of state.peers) this.replicator.tick(peer, state.startedMs, 0);
    state.tasks.run(takeOver(state), (clean) => {
      if (clean === null) return;
      state.phase = "active";
      for (const peer of state.peers) {
        const isUnchanged = clean.some((each) => each.peer === peer && each.report === peer.report);
        if (isUnchanged) this.replicator.startAt(peer, 0);
        else this.replicator.detach(peer, peer.reason);
        this.replicator.tick(peer, state.host.monotonicMs(), 0);
      }
      state.renewLease();
      this.gateways.activate();
    });
  }

  /** Gives a client its `Disk`, and a share of the buffer for writes in flight. The epoch must be active. */
  connect(client: Client): Disk {
    const { state, answers, views, writes } = this;
    const share: WindowShare = { client, bytes: 0, isSlowed: false };
    state.shares.add(share);
    return {
      read: (range, target, at, done) =>
        views.read(range, target, at, (error) =>
          error === null ? answers.when("lease", 0, done) : done(error),
        ),
      readNow: (range, target, at) => views.readNow(range, target, at) && state.hasLease(),
      isKnownHole: (range) => views.isUntouched(range) && state.hasLease(),
      takesLongWrites: () => writes.takesLongOnes(),
      write: (write) => writes.submit(share, write),
      flush: (done) => this.flush(done),
      extents: (range, done) =>
        state.tasks.run(views.extents(range), (extents) =>
          answers.when("lease", 0, (error) => done(error === null ? extents : null)),
        ),
      close() {
        state.shares.delete(share);
        writes.forget(share);
      },
    };
  }

  /** Calls back when a flush quorum has made every transaction so far durable. */
  flush(done: IoDone): void {
    this.writes.flushGuess.noteFlush();
    this.answers.when("durable", this.state.window.newest, done);
    this.replicator.plan(true);
  }

  receive(from: NodeId, message: OwnerMessage): void {
    const { state, replicator } = this;
    const peer = state.peerOf(from);
    if (peer === undefined) return;
    if (message.kind === "volume.refused") this.onRefused(peer, message);
    else if (message.kind === "volume.attached") state.tasks.run(this.onAttached(peer, message));
    else if (message.link === peer.link) replicator.onAck(peer, message);
    else if (message.entries.length > 0) {
      state.counters.late += message.entries.length;
      state.host.mark("volume.late-answer", `ignores an ack of an earlier attachment of ${from}`);
    }
    this.advance();
  }

  lost(node: NodeId): void {
    const peer = this.state.peerOf(node);
    this.gateways.lost(node);
    if (peer === undefined) return;
    if (peer.link !== 0) this.replicator.detach(peer, "the connection to it broke");
    peer.isDown = true;
    peer.reason ||= "it is unreachable";
    this.advance();
  }

  /** Runs the owner's periodic work. `elapsedMs` excludes time in which this node was stalled. */
  tick(nowMs: number, elapsedMs: number): void {
    const { state } = this;
    for (const peer of state.peers) this.replicator.tick(peer, nowMs, elapsedMs);
    this.pacing.tick(elapsedMs, this.writes.isAnyWaiting);
    this.thinLinks.tick(nowMs, elapsedMs);
    this.gateways.tick(elapsedMs);
    this.cleanup.wake();
    this.spreading.tick(nowMs);
    this.growing.tick(nowMs);
    this.scheduler.tick(nowMs);
    if (this.isAtRest(nowMs)) {
      this.gateways.sessions.pumpHeld();
      return;
    }
    state.suspendedMs = state.isServing() ? null : (state.suspendedMs ?? nowMs);
    this.changed();
    this.answers.expire(nowMs);
    this.writes.expire(nowMs);
  }

  close(): void {
    const { state } = this;
    state.phase = "closed";
    state.renewLease();
    state.tasks.stop();
    this.gateways.close();
    for (const { client } of [...state.shares]) client.close();
    for (const peer of state.peers) {
      // This owner answers no client any more, so the next one need not wait for the lease.
      if (peer.link !== 0)
        state.host.send(peer.node, {
          kind: "volume.release",
          volume: state.map.id,
          link: peer.link,
        });
      this.replicator.detach(peer, "the epoch is over");
    }
    state.window.release(state.window.newest);
  }

  /** Acts on a change of the map or of a mirror's state. */
  readonly changed = (): void => {
    this.changes.review();
    this.advance();
  };

  /** Whether no request can be waiting, and no change of the map can be due. */
  private isAtRest(nowMs: number): boolean {
    const { state } = this;
    if (state.suspendedMs !== null || nowMs >= state.leaseUntilMs || isFlushUnrecorded(state))
      return false;
    for (const peer of state.peers) if (!this.replicator.isIdle(peer)) return false;
    return true;
  }

  private *onAttached(peer: Peer, report: VolumeMessageOf<"volume.attached">): Task {
    const { state, replicator } = this;
    if (!peer.awaits(report)) return;
    const isForeign = yield* hasForeignWrites(state, peer, report);
    if (isForeign === null || !peer.awaits(report) || !state.peers.includes(peer)) return;
    replicator.onAttached(peer, report, isForeign);
    if (state.phase === "active" && !peer.isClean && !peer.isJoining)
      startResync(state, peer, { reads: this.reads, replicator, changed: this.changed });
    if (peer.hasDiverged) this.changes.review();
    this.advance();
  }

  private onRefused(
    peer: Peer,
    { link, promised, reason }: VolumeMessageOf<"volume.refused">,
  ): void {
    const { state } = this;
    if (link !== (peer.link || peer.attempt)) return;
    const wasAttached = peer.link !== 0;
    this.replicator.detach(peer, reason);
    if (!wasAttached) {
      peer.isDown = true;
      peer.sentMs = state.host.monotonicMs();
    }
    if (promised === 0) return;
    // If the map still names this owner, the store was rolled back. Only `volume recover` may continue.
    if (state.isForced && state.phase === "attaching") state.node.restart(state.map.id, promised);
    else state.node.refresh();
  }

  /** Frees the transactions that every mirror has applied, and then answers and admits the waiting requests. */
  private advance(): void {
    const { state } = this;
    const { window, host } = state;
    if (state.phase !== "active") return;
    let upTo = window.newest;
    for (const peer of state.peers) if (peer.holds) upTo = Math.min(upTo, peer.applied);
    if (upTo > window.released) {
      if (host.isTracing)
        host.mark(
          "volume.released",
          `frees the transactions up to ${state.epoch}.${upTo}, which need no resend`,
        );
      window.release(upTo);
    }
    this.answers.settle();
    this.writes.retry();
    this.gateways.sessions.pumpHeld();
  }
}
