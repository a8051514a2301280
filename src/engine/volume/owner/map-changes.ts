/**
 * The owner's changes to the volume map, one at a time: a mirror that lags becomes stale, one that has
 * been resynced becomes clean, and one that stays down is replaced. A transaction leaves the window
 * without a mirror's ack only once a committed map calls it stale.
 */

import { adaptiveTimeout, decayedPeakMs } from "../../base/progress.ts";
import type { Task } from "../../host/task.ts";
import { type MirrorRow, reasonWhenClean } from "../map.ts";
import { stampText } from "../stamp.ts";
import { FlushRecord } from "./flush-record.ts";
import { deferIfSlow, isBottleneck, SLOW_MIRROR_REASON } from "./pacing.ts";
import type { Peer } from "./peer.ts";
import { dueForReplacement, replaceMirror } from "./replacing.ts";
import type { Replicator } from "./replicator.ts";
import { abandonResync } from "./resync.ts";
import type { OwnerState } from "./state.ts";
import { swapMap } from "./swap.ts";

/** The lag allowed for a mirror whose link is known to be broken. A merely silent mirror gets longer. */
const DOWN_MS = 50;
/** The timeout for an idle mirror's silence, as a multiple of `lagMs`. */
const IDLE_FACTOR = 4;
/** The timeout for a sync of a mirror's disk, as a multiple of `lagMs`. */
const SYNC_FACTOR = 20;

export class MapChanges {
  private readonly owner: OwnerState;
  private readonly replicator: Replicator;
  private readonly changed: () => void;
  private readonly flushRecord: FlushRecord;
  private isReplacing = false;

  constructor(owner: OwnerState, replicator: Replicator, changed: () => void) {
    this.owner = owner;
    this.replicator = replicator;
    this.changed = changed;
    this.flushRecord = new FlushRecord(owner);
  }

  /** Abandons failing resyncs, and starts the next change of the volume's map that is due. */
  review(): void {
    const { owner } = this;
    if (owner.phase !== "active" || owner.isStopping) return;
    for (const peer of owner.peers) {
      const trouble = peer.resync === null || peer.isJoining ? null : this.troubleOf(peer);
      if (trouble !== null) abandonResync(owner, peer, this.replicator, trouble);
    }
    const change = owner.proposed === null ? this.next() : null;
    if (change !== null) owner.tasks.run(change, this.changed);
  }

  private next(): Task | null {
    const { owner } = this;
    const { peers, host, map } = owner;
    const joining = peers.find(
      ({ resync, pacingMs }) => resync?.phase === "done" && pacingMs === 0,
    );
    if (joining !== undefined) return this.makeClean(joining);
    if (!peers.some((peer) => peer.counts)) {
      host.mark(
        "volume.restart",
        `${map.name}: every clean mirror lost writes; starting a new epoch`,
      );
      owner.node.restart(map.id, 0);
      return null;
    }
    const leaving = this.leaving();
    if (leaving.length > 0) return this.makeStale(leaving);
    if (this.flushRecord.isDue()) return this.recordFlush();
    const due = this.isReplacing ? undefined : dueForReplacement(owner);
    return due === undefined ? null : this.replace(due);
  }

  /** The clean mirrors that can be made stale now without putting a flushed write at risk. */
  private leaving(): Peer[] {
    const { owner } = this;
    const clean = owner.peers.filter((peer) => peer.isClean);
    const short = clean.filter((peer) => peer.hasDiverged);
    const troubled =
      short.length > 0 ? short : clean.filter((peer) => this.troubleOf(peer) !== null);
    if (troubled.length === 0) return [];
    const staying = clean.filter((peer) => peer.isReadable && !troubled.includes(peer));
    // The owner no longer has the transactions that a diverged mirror lacks, so it must not wait for a
    // quorum.
    const needed = short.length > 0 ? 1 : owner.map.writeQuorum;
    const safe = staying.filter(
      (peer) => peer.durable >= owner.flushed && peer.applied >= owner.promisedApplied,
    );
    return safe.length >= needed ? troubled : [];
  }

  private troubleOf(peer: Peer): string | null {
    const { lagMs } = this.owner.host.limits;
    if (peer.isFull) return "no space left";
    if (peer.isDown && (peer.lagMs >= DOWN_MS || peer.silentMs >= lagMs))
      return peer.reason || "it is unreachable";
    // Writes wait for a mirror that is behind, so it has no work that could lag.
    const allowedMs = this.allowedLagMs(peer);
    if (peer.silentMs >= Math.max(allowedMs, peer.isBehind ? 0 : IDLE_FACTOR * lagMs))
      return "it does not answer";
    if (peer.lagMs >= allowedMs) return `it acked no write for ${allowedMs} ms`;
    if (isBottleneck(peer)) return SLOW_MIRROR_REASON;
    return peer.syncLagMs >= SYNC_FACTOR * lagMs
      ? `its disk finished no sync for ${SYNC_FACTOR * lagMs} ms`
      : null;
  }

  /** Returns a mirror's lag limit. It follows the other mirrors' latency, so that none goes stale if all are slow. */
  private allowedLagMs(peer: Peer): number {
    const { host, peers } = this.owner;
    const others = peers.filter((other) => other !== peer && other.counts);
    const tookMs = Math.max(
      0,
      ...others.map(({ ackTime }) => decayedPeakMs(ackTime, host.monotonicMs())),
    );
    // Other traffic may share its link, so large batches get more time unless clients wait for them.
    const transitMs = peer.pacingMs > 0 ? 0 : this.replicator.transitMs(peer);
    return adaptiveTimeout(host.limits.lagMs, tookMs) + transitMs;
  }

  private *makeStale(peers: readonly Peer[]): Task {
    const { owner } = this;
    const reasons = peers.map((peer) =>
      peer.hasDiverged ? peer.reason : (this.troubleOf(peer) ?? ""),
    );
    // These mirrors leave the quorums now: Paxos may commit the change long before the owner knows.
    for (const peer of peers) peer.isLeaving = true;
    const isDone = yield* this.commit((row) => {
      const at = peers.findIndex(({ node }) => node === row.node);
      return at < 0
        ? row
        : {
            ...row,
            isClean: false,
            prefix: peers[at]?.prefix ?? row.prefix,
            reason: reasons[at] ?? "",
          };
    });
    if (!isDone) return;
    for (const peer of peers) {
      owner.host.mark("volume.mirror-stale", {
        volume: owner.map.name,
        detail: `${peer.node} is stale from ${stampText(peer.prefix)}: ${peer.reason}`,
      });
      peer.isFull = false;
      deferIfSlow(owner, peer);
      this.replicator.detach(peer, peer.reason);
    }
  }

  private *makeClean(peer: Peer): Task {
    const { owner } = this;
    const { changedBytes = 0, sentBytes = 0, ms = 0 } = peer.resync ?? {};
    const incarnation = peer.report?.incarnation ?? 0;
    const prefix = owner.stampOf(peer.applied);
    peer.isJoining = true;
    const isDone = yield* this.commit((row) =>
      row.node === peer.node
        ? { ...row, isClean: true, incarnation, prefix, reason: reasonWhenClean(row) }
        : row,
    );
    if (!isDone) return;
    peer.resync = null;
    peer.lastResync = { changedBytes, sentBytes, ms };
    peer.failures = 0;
    peer.dirtyBytes = 0;
    if (!peer.hasDiverged) peer.prefix = owner.stampOf(peer.applied);
    owner.host.mark("volume.resync-done", {
      volume: owner.map.name,
      detail: `${peer.node} is clean again, ${sentBytes} bytes copied`,
    });
  }

  private *replace(peer: Peer): Task {
    this.isReplacing = true;
    yield* replaceMirror(this.owner, peer, this.replicator);
    this.isReplacing = false;
  }

  private *recordFlush(): Task {
    yield* this.commit((row) => row);
  }

  private commit(change: (row: MirrorRow) => MirrorRow): Task<boolean> {
    const { owner } = this;
    // Record how far each mirror has acked. If it misses a takeover, its blocks are compared from there
    // on.
    const acked = (row: MirrorRow): MirrorRow => {
      const peer = owner.peerOf(row.node);
      return peer?.counts === true ? { ...row, prefix: peer.prefix } : row;
    };
    return swapMap(owner, {
      mirrors: owner.map.mirrors.map(acked).map(change),
      flushed: owner.stampOf(owner.flushed),
    });
  }
}
