/**
 * Decides whether the owner should go on without a mirror, because it has failed or is slow
 * (docs/design/progress.md). The last mirror in a second zone is given up only if it has failed.
 */
import { adaptiveTimeout, decayedPeakMs } from "../../base/progress.ts";
import { addsSecondZone, ZONE_STALL_MS } from "../../base/zones.ts";
import { isBottleneck, SLOW_MIRROR_REASON } from "./pacing.ts";
import type { Peer } from "./peer.ts";
import type { Replicator } from "./replicator.ts";
import type { OwnerState } from "./state.ts";

/** The lag allowed for a mirror whose link is known to be broken. A merely silent mirror gets longer. */
const DOWN_MS = 50;
/** The timeout for an idle mirror's silence, as a multiple of `lagMs`. */
const IDLE_FACTOR = 4;
/** The timeout for a sync of a mirror's disk, as a multiple of `lagMs`. */
const SYNC_FACTOR = 20;

export class MirrorJudge {
  private readonly owner: OwnerState;
  private readonly replicator: Replicator;

  constructor(owner: OwnerState, replicator: Replicator) {
    this.owner = owner;
    this.replicator = replicator;
  }

  /** Returns why the owner should go on without this mirror, or null if it should wait for it. */
  troubleOf(peer: Peer): string | null {
    const trouble = this.usualTroubleOf(peer);
    return trouble !== null && this.isSecondZone(peer) && this.isWorking(peer) ? null : trouble;
  }

  /** Whether the volume needs this mirror to be in two zones: the others that keep up share one. */
  isSecondZone(peer: Peer): boolean {
    const { peers, host } = this.owner;
    const others = peers
      .filter((other) => other !== peer && other.isReadable && this.usualTroubleOf(other) === null)
      .map(({ node }) => node);
    return addsSecondZone(host.layout().places, others, peer.node);
  }

  /** Whether a mirror answers and makes progress, however slowly. */
  private isWorking(peer: Peer): boolean {
    const silenceMs = IDLE_FACTOR * this.owner.host.limits.lagMs + this.replicator.transitMs(peer);
    return (
      !peer.isFull &&
      !peer.isDown &&
      peer.silentMs < silenceMs &&
      Math.max(peer.lagMs, peer.syncLagMs) < ZONE_STALL_MS
    );
  }

  private usualTroubleOf(peer: Peer): string | null {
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
}
