/**
 * Finds a mirror that keeps acking, but so slowly that clients wait for it alone
 * (docs/design/progress.md). Such a mirror becomes stale. A resync would hold the clients up in the
 * same way, so it is put off while they go on writing.
 */
import { backedOffMs } from "../../base/progress.ts";
import type { Peer } from "./peer.ts";
import type { OwnerState } from "./state.ts";

/** A mirror is marked stale once writes have waited for it alone for this long, less the time that it kept up. */
const PACING_MS_MAX = 2_000;
/** A slow mirror's resync is delayed by this long under load, and twice as long each further time. */
const DEFER_MS = 30_000;
/** The delay of a resync runs down this many times as fast while nothing is written. */
const QUIET_FACTOR = 15;
/** The backoff is reset for a mirror that has kept up for this long. */
const FORGET_MS = 600_000;
/** How many mirrors must be faster. The owner's local mirror needs no link, so it alone proves nothing. */
const FASTER_COUNT_MIN = 2;

export const SLOW_MIRROR_REASON = "it is much slower than the other mirrors";

export const isBottleneck = (peer: Peer): boolean => peer.pacingMs >= PACING_MS_MAX;

/** Whether a mirror counts as keeping up. One that is busy with its resync's copies does not. */
const keepsUp = (peer: Peer): boolean =>
  peer.isClean ? !peer.isLeaving : peer.holds && !peer.isBehind;

export class SlowMirrorDetector {
  private readonly owner: OwnerState;
  /** The newest transaction at the last tick. */
  private newest = 0;

  constructor(owner: OwnerState) {
    this.owner = owner;
  }

  /** Updates each mirror's slowness. `isWriteWaiting` means that some write awaits admission. */
  tick(elapsedMs: number, isWriteWaiting: boolean): void {
    const { owner } = this;
    const isQuiet = owner.window.newest === this.newest && owner.window.count === 0;
    this.newest = owner.window.newest;
    for (const peer of owner.peers) {
      if (peer.deferredMs > 0) this.countDown(peer, elapsedMs * (isQuiet ? QUIET_FACTOR : 1));
      else if (isWriteWaiting && this.isAwaitedAlone(peer))
        peer.pacingMs = Math.min(PACING_MS_MAX, peer.pacingMs + elapsedMs);
      else if (keepsUp(peer)) peer.pacingMs = Math.max(0, peer.pacingMs - elapsedMs);
    }
  }

  /** Counts down a resync's delay. A volume that cannot serve needs the mirror at once, however slow it is. */
  private countDown(peer: Peer, ms: number): void {
    const { owner } = this;
    const isStalled =
      owner.quorumOf(({ lagMs }) => (lagMs < owner.host.limits.leaseMs ? 0 : -1)) < 0;
    peer.deferredMs = owner.isServing() && !isStalled ? Math.max(0, peer.deferredMs - ms) : 0;
    // A deferred mirror is sent nothing, so its silence is no reason to replace it.
    peer.silentMs = 0;
  }

  /** Whether the mirror has work left, while a write quorum of the others has none. */
  private isAwaitedAlone(peer: Peer): boolean {
    const { peers, window, map } = this.owner;
    if (!peer.isStreaming) return false;
    const isAhead = (other: Peer): boolean =>
      peer.isBehind ? this.syncsFaster(other, peer) : peer.applied < window.newest;
    const idle = peers.filter(
      (other) =>
        other.isReadable && other.applied === window.newest && !other.isBehind && isAhead(other),
    );
    return idle.length >= Math.max(FASTER_COUNT_MIN, map.writeQuorum);
  }

  /** Whether the disk of `one` syncs faster. Backpressure proves nothing: among equal disks, some disk is first. */
  private syncsFaster(one: Peer, other: Peer): boolean {
    const { syncBytes, syncMs } = this.owner.host.limits;
    if (one.durableBytes - other.durableBytes > 2 * syncBytes) return true;
    return one.durable === one.applied && other.syncLagMs >= syncMs;
  }
}

/** Defers the resync of a mirror that just became stale, if it slowed the writes or lags again after doing so. */
export function deferIfSlow({ host }: OwnerState, peer: Peer): void {
  const nowMs = host.monotonicMs();
  const count = nowMs - peer.deferrals.atMs < FORGET_MS ? peer.deferrals.count : 0;
  const lagsAgain = count > 0 && !peer.isDown && peer.lagMs >= host.limits.lagMs;
  if (!isBottleneck(peer) && !lagsAgain) return;
  peer.deferredMs = backedOffMs(DEFER_MS, count);
  peer.deferrals = { count: count + 1, atMs: nowMs };
  // The mirror becomes clean only after it has kept up long enough to bring this back to 0.
  peer.pacingMs = PACING_MS_MAX / 2;
}
