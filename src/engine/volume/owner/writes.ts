/**
 * Admission of writes: a write becomes a transaction once its client's share has room, the mirrors
 * have space and keep up, and its partial blocks are merged with their current content. Until then
 * it waits, and its connection is not read. Mirrors only ever see whole blocks. Hot path.
 */

import { windowBytes } from "../../base/progress.ts";
import type { LayerTree } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, type BlockRun, DATA, HOLE, ZERO } from "../../wire/volume-messages.ts";
import type { Client, IoError, Write } from "../disk.ts";
import type { VolumeLimits } from "../host.ts";
import { encodeTreeBlocks } from "../layers/record.ts";
import { areaStart } from "../layers/tree.ts";
import type { LayerViews } from "../layers/views.ts";
import { dataOffset, fillSums, overlaps, rangeText } from "../runs.ts";
import { stampText } from "../stamp.ts";
import { FlushGuess } from "./flush-guess.ts";
import type { Peer } from "./peer.ts";
import { isOverdue, type PendingReplies, type ReplyCondition } from "./pending-replies.ts";
import type { OwnerReads } from "./reads.ts";
import type { Replicator } from "./replicator.ts";
import type { OwnerState } from "./state.ts";
import { txnCost, type WindowShare } from "./window.ts";

/** Why a write is not admitted yet. `waits.ts` says who can end that. */
type Obstacle = "mirrors" | "window" | "far-ahead" | "mirror-behind" | "space" | "origin" | "edges";

type Waiting = {
  readonly share: WindowShare;
  readonly write: Write;
  /**
   * For the owner's own write, which uses the mirrors' block numbers: whether it is still wanted. Null
   * for a client's.
   */
  readonly isWanted: (() => boolean) | null;
  readonly sinceMs: number;
  obstacle: Obstacle;
  /** The state of the read-modify-write of partial blocks. An overlapping write restarts it. */
  edges: "unread" | "reading" | "overtaken" | "merged" | "failed";
  /** The state of a clone's query whether its origin has data in a trimmed range. If not, the trim is skipped. */
  origin: "unasked" | "asking" | "asked";
};
type Parts = {
  readonly answers: PendingReplies;
  readonly reads: OwnerReads;
  readonly views: LayerViews;
  readonly replicator: Replicator;
};

const freeBytesOfPeer = (peer: Peer): number => peer.roomBytes;
export const isNearlyFull = (roomBytes: number, { windowBytes }: VolumeLimits): boolean =>
  roomBytes < 4 * windowBytes;

/** How many send windows clients may write ahead of a flush quorum, which is a few seconds of its work. */
const SEND_WINDOWS_AHEAD = 16;

export class OwnerWrites {
  /** A callback for each transaction of a client. */
  watcher: ((run: BlockRun) => void) | null = null;
  readonly flushGuess = new FlushGuess();
  private readonly owner: OwnerState;
  private readonly parts: Parts;
  /** The writes that await admission, oldest first. Each client has at most one. */
  private waiting: Waiting[] = [];
  private isRetrying = false;
  /** The newest tree of snapshot layers that this epoch has written into the volume. */
  private recorded: LayerTree | undefined;

  constructor(owner: OwnerState, parts: Parts) {
    this.owner = owner;
    this.parts = parts;
  }

  get isAnyWaiting(): boolean {
    return this.waiting.length > 0;
  }

  /** Why this client's waiting write was not admitted at the last attempt. */
  obstacleOf(client: Client): Obstacle {
    return this.waiting.find(({ share }) => share.client === client)?.obstacle ?? "mirrors";
  }

  /** Whether long writes are allowed. Short ones share a busy window better, and fit a full disk's small journal. */
  takesLongOnes(): boolean {
    const { window, peers, host } = this.owner;
    return (
      window.hasHeadroom() &&
      peers.every((peer) => !peer.holds || !isNearlyFull(peer.roomBytes, host.limits))
    );
  }

  /** Admits, fails or queues a write. Returns false if it was queued. */
  submit(share: WindowShare, write: Write, isWanted: Waiting["isWanted"] = null): boolean {
    const hasEdges = write.keepHead + write.keepTail > 0;
    const entry: Waiting = {
      share,
      write,
      isWanted,
      sinceMs: this.owner.host.monotonicMs(),
      obstacle: "mirrors",
      edges: hasEdges ? "unread" : "merged",
      origin: write.kind === HOLE && isWanted === null ? "unasked" : "asked",
    };
    if (this.attempt(entry)) return true;
    share.isSlowed = true;
    this.waiting.push(entry);
    return false;
  }

  /**
   * Writes the snapshot layer tree to the mirrors, unless that was done. On a full disk it is left for
   * later, because it would hold up the trims behind it. Returns false if the window has no room.
   */
  record(share: WindowShare, isRepeated = false): boolean {
    const { owner } = this;
    const { map, window, host } = owner;
    if (map.tree === undefined || (map.tree === this.recorded && !isRepeated)) return true;
    if (owner.quorumOf(freeBytesOfPeer) <= 0) return true;
    const run = encodeTreeBlocks(map, map.tree, { epoch: owner.epoch, seq: window.newest + 1 });
    if (!window.fits(share, txnCost(run.count, run.body))) return false;
    this.recorded = map.tree;
    window.add(run, share, host.monotonicMs()).isAnswered = true;
    this.parts.replicator.plan(false);
    return true;
  }

  retry(): void {
    if (this.waiting.length === 0 || this.isRetrying) return;
    this.isRetrying = true;
    for (const entry of [...this.waiting])
      if (this.waiting.includes(entry) && this.attempt(entry)) this.resume(entry);
    this.isRetrying = false;
  }

  expire(nowMs: number): void {
    for (const entry of this.waiting.filter(({ sinceMs }) =>
      isOverdue(this.owner, sinceMs, nowMs),
    )) {
      entry.write.done("EIO");
      this.resume(entry);
    }
  }

  forget(share: WindowShare): void {
    this.waiting = this.waiting.filter((entry) => entry.share !== share);
  }

  private resume({ share }: Waiting): void {
    this.forget(share);
    share.isSlowed = false;
    share.client.resume();
  }

  /** Tries to admit a write. Returns true if it was admitted or has failed, and false if it must wait. */
  private attempt(entry: Waiting): boolean {
    const { owner } = this;
    const { write, share } = entry;
    const { window } = owner;
    const bytes = txnCost(write.count, write.body);
    const roomBytes = owner.quorumOf(freeBytesOfPeer);
    if (entry.isWanted?.() === false) return fail(write, "EPERM");
    if (owner.phase !== "active" || roomBytes < 0) return hold(entry, "mirrors");
    if (!this.record(share) || !window.fits(share, bytes)) return hold(entry, "window");
    if (this.isFarAhead()) return hold(entry, "far-ahead");
    for (const peer of owner.peers)
      if (peer.isBehind && peer.holds) return hold(entry, "mirror-behind");
    if (write.kind !== HOLE && !this.hasSpace(entry, bytes, roomBytes)) {
      const isStuck = owner.quorumOf((peer) => (peer.isFull ? -1 : 0)) < 0;
      return window.count === 0 || isStuck ? fail(write, "ENOSPC") : hold(entry, "space");
    }
    if (entry.origin === "unasked" && this.parts.views.needsOrigin(write)) this.askOrigin(entry);
    if (entry.origin === "asking") return hold(entry, "origin");
    if (entry.edges === "unread") this.readEdges(entry);
    if (entry.edges === "failed") return fail(write, "EIO");
    if (entry.edges !== "merged") return hold(entry, "edges");
    this.admit(entry, this.needOf(write, roomBytes));
    return true;
  }

  /** Whether clients are too far ahead of a quorum: on slow links, a flush would then time out. */
  private isFarAhead(): boolean {
    const { window, host } = this.owner;
    const nowMs = host.monotonicMs();
    const limitOf = ({ applied, sendWindow }: Peer): number =>
      window.bytesUpTo(applied) + SEND_WINDOWS_AHEAD * windowBytes(sendWindow, nowMs);
    return window.bytesUpTo(window.newest) > this.owner.flushQuorumOf(limitOf);
  }

  /** Whether the mirrors have space for a write. With any free space, they take overwrites one at a time. */
  private hasSpace(entry: Waiting, bytes: number, roomBytes: number): boolean {
    const { window } = this.owner;
    const { write } = entry;
    const zeroBytes = window.zeroBytes + (write.kind === ZERO ? write.count * BLOCK_BYTES : 0);
    // Until a checkpoint, data takes space twice: in the journal and in an extent.
    if (roomBytes >= 2 * (window.bytes + bytes) + zeroBytes) return true;
    const range = { first: this.firstOf(entry), count: write.count };
    return roomBytes > 0 && window.count === 0 && this.parts.reads.isPlaced(range);
  }

  /** Where the mirrors put the write's first block, if it is admitted now. */
  private firstOf({ write, isWanted }: Waiting): number {
    return write.first + (isWanted === null ? areaStart(this.owner.chain[0]) : 0);
  }

  /** Returns when a write may be answered. On a nearly full disk it must be applied, so that ENOSPC is reported. */
  private needOf({ kind }: Write, roomBytes: number): ReplyCondition {
    const { map, host } = this.owner;
    if (map.answer === "durable") return "durable";
    return map.answer === "applied" || kind === ZERO || isNearlyFull(roomBytes, host.limits)
      ? "applied"
      : "lease";
  }

  private admit(entry: Waiting, need: ReplyCondition): void {
    const { owner } = this;
    const { window, host, map } = owner;
    const { answers, replicator } = this.parts;
    const { kind, count, body, done } = entry.write;
    const first = this.firstOf(entry);
    const isClients = entry.isWanted === null;
    // Trimming blocks that were never written changes nothing, and mkfs trims the whole volume.
    if (kind === HOLE && isClients && this.parts.views.isUntouched(entry.write)) {
      answers.when("lease", 0, done);
      return;
    }
    const run = { kind, first, count, epoch: owner.epoch, seq: window.newest + 1, body };
    if (kind === DATA) fillSums(map.id, run);
    const txn = window.add(run, entry.share, entry.sinceMs);
    owner.counters.transactions++;
    if (isClients) this.watcher?.(run);
    for (const other of isClients ? this.waiting : []) {
      if (
        other === entry ||
        other.write.keepHead + other.write.keepTail === 0 ||
        !overlaps(other.write, entry.write)
      )
        continue;
      if (other.edges === "reading") other.edges = "overtaken";
      if (other.edges === "merged") other.edges = "unread";
    }
    if (host.isTracing)
      host.mark(
        "volume.admitted",
        `keeps transaction ${stampText(run)}, bytes ${rangeText(run)}, until every mirror acks it`,
      );
    const isFlushLikely = isClients && this.flushGuess.noteWrite();
    if (isFlushLikely) owner.syncTo = run.seq;
    replicator.plan(need !== "lease" || isFlushLikely);
    answers.when(need, run.seq, (error) => {
      txn.isAnswered = true;
      done(error);
    });
  }

  private askOrigin(entry: Waiting): void {
    let hasReturned = false;
    entry.origin = "asking";
    this.owner.tasks.run(this.parts.views.surveyOrigin(entry.write.first), () => {
      entry.origin = "asked";
      if (hasReturned) this.retry();
    });
    hasReturned = true;
  }

  /** Reads the bytes of partial blocks that the write preserves. It usually completes synchronously. */
  private readEdges(entry: Waiting): void {
    const { first, count, body, keepHead, keepTail } = entry.write;
    const edges = [
      { index: 0, from: 0, to: keepHead },
      { index: count - 1, from: BLOCK_BYTES - keepTail, to: BLOCK_BYTES },
    ].filter(({ from, to }) => from < to);
    let left = edges.length;
    let isFailed = false;
    let hasReturned = false;
    entry.edges = "reading";
    for (const { index, from, to } of edges) {
      const block = new Uint8Array(BLOCK_BYTES);
      this.parts.views.read({ first: first + index, count: 1 }, block, 0, (error) => {
        body.set(block.subarray(from, to), dataOffset(entry.write, index) + from);
        isFailed ||= error !== null;
        if (--left > 0) return;
        entry.edges = entry.edges === "overtaken" ? "unread" : isFailed ? "failed" : "merged";
        if (hasReturned) this.retry();
      });
    }
    hasReturned = true;
  }
}

function hold(entry: Waiting, obstacle: Obstacle): false {
  entry.obstacle = obstacle;
  return false;
}

function fail({ done }: Write, error: IoError): true {
  done(error);
  return true;
}
