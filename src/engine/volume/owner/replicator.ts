/**
 * The owner's side of the links to the mirrors: attaches them, sends transactions in batches, takes
 * their acks and resends what stays unacked, with backoff. A resend is the same bytes, which the mirror
 * recognises and skips. Hot path.
 */

import { recordAck, recordResponse, transferMs, windowBytes } from "../../base/progress.ts";
import { isForLackOfSpace } from "../../wire/released-sentences.ts";
import type { BlockRun, VolumeMessageOf } from "../../wire/volume-messages.ts";
import { compareStamps, earlierStamp, stampText } from "../stamp.ts";
import type { Peer } from "./peer.ts";
import type { OwnerState } from "./state.ts";

/** A batch is sent without waiting for more writes once it has this many bytes. */
const BATCH_BYTES = 1_024 * 1_024;
/** A batch below this size crosses any link within the usual timeouts. */
const QUICK_BYTES_MAX = 128 * 1_024;
/** An owner with a pending map change asks the mirrors to replace it after this long without a Paxos leader. */
const UNCOMMITTED_MS = 10_000;
/** An owner that is still attaching tells the mirrors for this long not to replace it. */
const ATTACH_GRACE_MS = 5_000;

export class Replicator {
  private readonly owner: OwnerState;
  private isSoonPlanned = false; // a timer will send the batch at once
  private isLaterPlanned = false; // a timer will send the batch after `batchMs`
  /** The sequence number of the newest transaction that has been released for sending to the mirrors. */
  private batched = 0;

  constructor(owner: OwnerState) {
    this.owner = owner;
  }

  /** Schedules the next batch: at once if a client waits or the batch is full, else after `batchMs`. */
  plan(isAwaited: boolean): void {
    const { host, window } = this.owner;
    if (this.isSoonPlanned) return;
    if (
      isAwaited ||
      window.bytesUpTo(window.newest) - window.bytesUpTo(this.batched) >= BATCH_BYTES
    ) {
      this.isSoonPlanned = true;
      host.timer(0, "send", () => {
        this.isSoonPlanned = false;
        this.sendAll();
      });
    } else if (!this.isLaterPlanned) {
      this.isLaterPlanned = true;
      host.timer(host.limits.batchMs, "send", () => {
        this.isLaterPlanned = false;
        this.sendAll();
      });
    }
  }

  /** Sends a mirror the transactions and the sync request that it has not had yet. */
  send(peer: Peer): void {
    const { window, host, syncTo, phase } = this.owner;
    if (phase !== "active" || !peer.isStreaming) return;
    const aheadBytes = windowBytes(peer.sendWindow, host.monotonicMs());
    const limitBytes =
      window.bytesUpTo(peer.applied) + Math.min(aheadBytes, host.limits.inFlightBytes);
    peer.sent = Math.max(peer.sent, peer.applied, window.released);
    while (peer.sent < this.batched && window.bytesUpTo(peer.sent) < limitBytes) {
      const runs: BlockRun[] = [];
      const endBytes = window.bytesUpTo(peer.sent) + Math.min(aheadBytes / 2, BATCH_BYTES);
      while (peer.sent < this.batched && window.bytesUpTo(peer.sent) < endBytes)
        runs.push(window.at(++peer.sent).run);
      this.write(peer, runs);
    }
    if (peer.syncRequested < syncTo && peer.sent >= syncTo) this.sync(peer);
  }

  resend(peer: Peer, seqs: readonly number[]): void {
    const { window, counters, host } = this.owner;
    const txns = seqs.map((seq) => window.at(seq));
    for (const txn of txns) {
      txn.resent ??= new Map();
      txn.resent.set(peer.node, (txn.resent.get(peer.node) ?? 0) + 1);
    }
    const runs = txns.map(({ run }) => run);
    if (runs[0] === undefined) return;
    counters.resent += runs.length;
    const more = runs.length > 1 ? ` and ${runs.length - 1} more` : "";
    host.mark("volume.resend", `resends ${stampText(runs[0])}${more} to ${peer.node}`);
    this.write(peer, runs);
  }

  onAck(peer: Peer, ack: VolumeMessageOf<"volume.ack">): void {
    const { owner } = this;
    owner.counters.acks++;
    // An ack from the future means that this machine's memory was rolled back to a snapshot. The
    // next attach shows what the mirror has.
    if (ack.sentMs > owner.host.monotonicMs() || (peer.isStreaming && ack.applied > peer.sent)) {
      this.detach(peer, "it acked what was never sent");
      return;
    }
    peer.silentMs = 0;
    this.takePressure(peer, ack);
    if (peer.isStreaming) this.takeProgress(peer, ack);
    owner.grantLease(peer, ack.sentMs);
    this.send(peer);
  }

  /** Handles the answer to an attach. `isForeign` says that the mirror has writes of another history. */
  onAttached(peer: Peer, report: VolumeMessageOf<"volume.attached">, isForeign: boolean): void {
    const { owner } = this;
    peer.link = report.link;
    peer.report = report;
    const acked = peer.prefix;
    peer.prefix = report.prefix;
    peer.isDown = false;
    peer.silentMs = 0;
    this.takePressure(peer, report);
    if (owner.phase === "active" && (peer.isClean || peer.isJoining))
      this.reattach(peer, report, isForeign);
    if (peer.hasDiverged) peer.prefix = earlierStamp(report.prefix, acked);
    owner.grantLease(peer, report.sentMs);
  }

  /** Ends the session with a mirror, and any resync. The calls in flight to that mirror fail. */
  detach(peer: Peer, reason: string): void {
    const wasAttached = peer.link !== 0;
    peer.link = 0;
    peer.attempt++;
    peer.report = null;
    peer.isBehind = false;
    peer.sentMs = Number.NEGATIVE_INFINITY;
    if (!peer.hasDiverged) peer.reason = reason;
    peer.resync?.tasks.stop();
    peer.resync = null;
    if (wasAttached) this.owner.node.calls.abandon(peer.node, reason, this.owner.map.id);
  }

  /** Sends the resends, pings and attaches that are due. `elapsedMs` excludes time in which this node was stalled. */
  tick(peer: Peer, nowMs: number, elapsedMs: number): void {
    const { owner } = this;
    const { host, window, map, syncTo } = owner;
    peer.silentMs += elapsedMs;
    const isFull = !peer.isClean && isForLackOfSpace(peer.reason);
    peer.fullMs = isFull ? peer.fullMs + elapsedMs : 0;
    const hasWork = peer.holds && peer.applied < this.batched;
    if (hasWork) peer.lagMs += elapsedMs;
    else this.progressed(peer);
    peer.syncLagMs = peer.holds && peer.durable < peer.applied ? peer.syncLagMs + elapsedMs : 0;
    const isPingDue = this.isPingDue(peer, nowMs);
    const isResendDue =
      peer.isStreaming && hasWork && peer.lagMs >= peer.resendAtMs + this.transitMs(peer);
    // A backlog delays resends but not pings: a slow link is backlogged for as long as reads use it.
    if (isResendDue && !host.isBacklogged(peer.node)) {
      const seqs: number[] = [];
      const endBytes = window.bytesUpTo(peer.applied) + BATCH_BYTES;
      for (
        let seq = Math.max(peer.applied, window.released) + 1;
        seq <= peer.sent && window.bytesUpTo(seq - 1) < endBytes;
        seq++
      )
        if (!peer.has(seq)) seqs.push(seq);
      this.resend(peer, seqs);
      peer.backoffMs = Math.min(2 * peer.backoffMs, host.limits.resendMaxMs);
      peer.resendAtMs = peer.lagMs + peer.backoffMs * (0.75 + (host.random() % 512) / 1_024);
    }
    if (!isPingDue || peer.sentMs >= nowMs) return;
    if (peer.link !== 0) {
      if (peer.isStreaming && peer.durable < syncTo) this.sync(peer);
      else
        host.send(peer.node, {
          kind: "volume.ping",
          volume: map.id,
          link: peer.link,
          ...this.beat(peer),
        });
    } else if (
      nowMs >= peer.retryMs &&
      peer.deferredMs === 0 &&
      (owner.phase === "active" || peer.isClean || owner.isForced)
    ) {
      const { id: volume, name, sizeBytes, session } = map;
      host.send(peer.node, {
        kind: "volume.attach",
        volume,
        name,
        sizeBytes,
        session,
        attempt: peer.attempt,
        ...this.beat(peer),
      });
    }
  }

  /** Estimates how long a mirror's oldest unacknowledged batch may take to cross a slow but working link. */
  transitMs(peer: Peer): number {
    const { window } = this.owner;
    const bytes = window.bytesUpTo(peer.sent) - window.bytesUpTo(peer.applied);
    return bytes < QUICK_BYTES_MAX ? 0 : transferMs(Math.min(bytes, BATCH_BYTES));
  }

  /** Whether the mirror is clean, has synced everything, and answers. */
  isIdle(peer: Peer): boolean {
    const { host, window, phase } = this.owner;
    return (
      phase === "active" &&
      peer.isReadable &&
      peer.durable === window.newest &&
      !peer.isBehind &&
      peer.silentMs < 2 * host.limits.lagMs
    );
  }

  /** Starts to stream the transactions after `seq` to the mirror. */
  startAt(peer: Peer, seq: number): void {
    peer.cut = seq;
    peer.sent = seq;
    peer.applied = seq;
    peer.durable = seq;
    peer.durableBytes = this.owner.window.bytesUpTo(seq);
    peer.acked = [];
    peer.syncRequested = 0;
    peer.isFull = false;
    peer.ahead.clear();
    this.progressed(peer);
    this.send(peer);
  }

  /** Whether to ping a mirror now. Idle mirrors are pinged less often, and all in the same tick. */
  private isPingDue(peer: Peer, nowMs: number): boolean {
    const { pingMs, leaseMs, lagMs } = this.owner.host.limits;
    if (!this.isIdle(peer)) return nowMs - peer.sentMs >= pingMs;
    const periodMs = Math.min(leaseMs / 4, lagMs);
    return Math.floor(nowMs / periodMs) > Math.floor(peer.sentMs / periodMs);
  }

  private sendAll(): void {
    this.batched = this.owner.window.newest;
    for (const peer of this.owner.peers) this.send(peer);
  }

  /** Resumes a clean mirror, or marks it `hasDiverged`. Its earlier acks are void: it may have lost power. */
  private reattach(
    peer: Peer,
    { prefix, isJoined, incarnation }: VolumeMessageOf<"volume.attached">,
    isForeign: boolean,
  ): void {
    const { owner } = this;
    const { window, map, proposed } = owner;
    const row = (peer.isJoining && proposed !== null ? proposed : map).mirrors.find(
      ({ node }) => node === peer.node,
    );
    const seq = prefix.epoch === owner.epoch ? prefix.seq : 0;
    const isSame = row?.incarnation === incarnation && isJoined;
    if (
      !isForeign &&
      isSame &&
      seq >= window.released &&
      compareStamps(prefix, owner.stampOf(seq)) === 0 &&
      !peer.hasDiverged
    ) {
      peer.reason = "";
      this.startAt(peer, seq);
      return;
    }
    peer.hasDiverged = true;
    peer.reason = isSame
      ? `it came back at ${stampText(prefix)}, ${isForeign ? "with writes that were never made here" : "without writes that it had acked"}`
      : "its copy was replaced or damaged";
    owner.host.mark("volume.short-prefix", `${map.name}: ${peer.node}: ${peer.reason}`);
    owner.renewLease();
  }

  private takeProgress(
    peer: Peer,
    { applied, durable, entries }: VolumeMessageOf<"volume.ack">,
  ): void {
    const { owner } = this;
    for (const { seq, count, status } of entries) {
      if (seq + count <= owner.window.released + 1) owner.counters.late += count;
      if (status === "stale") owner.counters.stale += count;
      if (status === "nospace") peer.isFull ||= seq + count - 1 > Math.max(applied, peer.applied);
      else if (status === "badsum") peer.resendAtMs = Math.min(peer.resendAtMs, peer.lagMs);
      else
        for (let each = Math.max(seq, applied + 1, peer.applied + 1); each < seq + count; each++)
          peer.ahead.add(each);
    }
    if (applied > peer.applied) {
      const { window, host } = owner;
      recordAck(
        peer.sendWindow,
        window.bytesUpTo(applied) - window.bytesUpTo(peer.applied),
        host.monotonicMs(),
      );
      recordResponse(peer.ackTime, peer.lagMs, host.monotonicMs());
      peer.applied = applied;
      peer.acked.push({ seq: applied, bytes: owner.window.bytesUpTo(applied) });
      if (peer.isClean) peer.prefix = owner.stampOf(applied);
      if (!entries.some(({ status }) => status === "nospace")) peer.isFull = false;
      for (const seq of peer.ahead) if (seq <= applied) peer.ahead.delete(seq);
      this.progressed(peer);
    }
    if (durable > peer.durable) {
      peer.durable = durable;
      const later = peer.acked.findIndex(({ seq }) => seq > durable);
      const synced = peer.acked.splice(0, later < 0 ? peer.acked.length : later);
      peer.durableBytes = synced.at(-1)?.bytes ?? peer.durableBytes;
      peer.syncLagMs = 0;
    }
  }

  private takePressure(peer: Peer, from: VolumeMessageOf<"volume.ack" | "volume.attached">): void {
    peer.roomBytes = from.roomBytes;
    peer.isBehind = from.isBehind;
    peer.allocatedBlocks = from.allocatedBlocks;
  }

  /** As in TCP, progress restarts the resend timer: a long queue is not a loss. */
  private progressed(peer: Peer): void {
    peer.lagMs = 0;
    peer.backoffMs = this.owner.host.limits.resendMs;
    peer.resendAtMs = peer.backoffMs;
  }

  private write(peer: Peer, runs: readonly BlockRun[]): void {
    const { host, map } = this.owner;
    // Request a sync only with its last transaction, or the mirror would sync once for each batch.
    const syncTo = peer.sent >= this.owner.syncTo ? this.owner.syncTo : peer.syncRequested;
    const { epoch, sentMs, hasQuorum } = this.beat(peer);
    peer.syncRequested = syncTo;
    host.send(peer.node, {
      kind: "volume.write",
      volume: map.id,
      link: peer.link,
      epoch,
      sentMs,
      hasQuorum,
      syncTo,
      cut: peer.cut,
      runs,
    });
  }

  private sync(peer: Peer): void {
    const { host, map, syncTo } = this.owner;
    peer.syncRequested = syncTo;
    host.send(peer.node, {
      kind: "volume.sync",
      volume: map.id,
      link: peer.link,
      ...this.beat(peer),
      syncTo,
    });
  }

  private beat(peer: Peer): { epoch: number; sentMs: number; hasQuorum: boolean } {
    const { host, epoch, leaseUntilMs, progressMs, proposed, leaderHeardMs } = this.owner;
    const nowMs = host.monotonicMs();
    const isStuck = proposed !== null && nowMs - leaderHeardMs >= UNCOMMITTED_MS;
    peer.sentMs = nowMs;
    return {
      epoch,
      sentMs: Math.floor(nowMs),
      hasQuorum: !isStuck && (nowMs < leaseUntilMs || nowMs - progressMs < ATTACH_GRACE_MS),
    };
  }
}
