/**
 * An owner whose own slow links throttle the clients of other nodes hands its volume over
 * (docs/design/progress.md). Its acks look the same if every link or disk is slow, so it first measures
 * its links against those between the other mirrors.
 */
import type { NodeId } from "../../base/ids.ts";
import { allOf, type Task } from "../../host/task.ts";
import { PADDING_BYTES } from "../../wire/volume-messages.ts";
import { timeOwnLink, timePeerLink } from "../link-timing.ts";
import type { Peer } from "./peer.ts";
import type { OwnerState } from "./state.ts";

/** The rate below which a link counts as slow: 50 Mbit/s. */
const THIN_BYTES_PER_MS = 6_250;
const THIN_MS = PADDING_BYTES / THIN_BYTES_PER_MS;
/** The owner measures its links if each had this much in flight for a quarter of `PERIOD_MS`. */
const BUSY_BYTES = 32 * 1_024;
const PERIOD_MS = 2_000;
/** The owner hands over only if the other mirrors' links are this many times as fast as its own. */
const FASTER_FACTOR = 4;
const ROUND_COUNT = 3;
/** The minimum time between two measurements of the links' speed. */
const REST_MS = 30_000;
/** Before a handover, writes in flight get this long to reach the mirrors, which would else need a resync. */
const DRAIN_MS = 15_000;

export class SlowLinkDetector {
  private readonly owner: OwnerState;
  private readonly newestRemoteWrite: () => number;
  /** The current period of throughput sampling. `seq` and `bytes` are the epoch's totals at its start. */
  private period = { ms: 0, busyMs: 0, seq: 0, bytes: 0 };
  private restsUntilMs = 0;

  constructor(owner: OwnerState, newestRemoteWrite: () => number) {
    this.owner = owner;
    this.newestRemoteWrite = newestRemoteWrite;
  }

  tick(nowMs: number, elapsedMs: number): void {
    const { window, tasks } = this.owner;
    const { period } = this;
    const isBusy = ({ sent, applied }: Peer): boolean =>
      window.bytesUpTo(sent) - window.bytesUpTo(applied) >= BUSY_BYTES;
    period.ms += elapsedMs;
    if (window.count > 0 && this.others().every(isBusy)) period.busyMs += elapsedMs;
    if (period.ms < PERIOD_MS) return;
    this.period = { ms: 0, busyMs: 0, seq: window.newest, bytes: window.bytesUpTo(window.newest) };
    const isSlow = this.period.bytes - period.bytes < THIN_BYTES_PER_MS * period.ms;
    const isPaced = isSlow && period.busyMs >= period.ms / 4;
    // The writes of this node's own clients would cross its links under any owner.
    if (!isPaced || this.newestRemoteWrite() <= period.seq || nowMs < this.restsUntilMs) return;
    // Only a measurement starts a rest, so that one follows as soon as a stale mirror is back.
    if (!this.hasEnoughMirrors()) return;
    this.restsUntilMs = nowMs + REST_MS;
    tasks.run(this.leaveIfThin());
  }

  private others(): Peer[] {
    const { peers, host } = this.owner;
    return peers.filter((peer) => peer.isReadable && peer.node !== host.self);
  }

  private hasEnoughMirrors(): boolean {
    const { map } = this.owner;
    return this.others().length >= Math.max(2, map.writeQuorum);
  }

  private *leaveIfThin(): Task {
    const { node, map } = this.owner;
    for (let round = 0; round < ROUND_COUNT; round++) if (!(yield* this.isThin())) return;
    node.handOver(map.id, DRAIN_MS);
  }

  /**
   * Whether this node's links are the slow ones. Each other mirror, a possible owner, measures its link
   * to the next.
   */
  private *isThin(): Task<boolean> {
    if (!this.hasEnoughMirrors()) return false;
    const { node } = this.owner;
    const ring = this.others().map((peer) => peer.node);
    const timesMs = yield* allOf([
      ...ring.map((from, at) => timePeerLink(node, from, ring.at(at - 1) as NodeId)),
      ...ring.map((to) => timeOwnLink(node, to)),
    ]);
    const otherMs = Math.max(...timesMs.slice(0, ring.length));
    const ownMs = Math.min(...timesMs.slice(ring.length));
    return otherMs < THIN_MS && ownMs > THIN_MS && ownMs > FASTER_FACTOR * otherMs;
  }
}
