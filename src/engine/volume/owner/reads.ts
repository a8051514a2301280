/**
 * Reads at the owner. A block whose newest write is still in the window comes from there; every
 * clean mirror has all other blocks. The local mirror serves what it has cached, and the rest too
 * while its disk is fast. Otherwise the clean mirror with the fewest pending reads is asked.
 * A damaged block is fetched from another mirror and
 * repaired. A block with no good copy is an error, never zeros or old data. Hot path.
 */

import { recordAck, windowBytes } from "../../base/progress.ts";
import { sleep, waitAtMost } from "../../host/host.ts";
import { type Task, until } from "../../host/task.ts";
import {
  BLOCK_BYTES,
  type BlockRun,
  EMPTY_BLOCKS_MAX,
  UNKNOWN,
} from "../../wire/volume-messages.ts";
import type { VolumeReply, VolumeRpc } from "../calls.ts";
import type { IoDone, IoError } from "../disk.ts";
import {
  addBlock,
  addExtent,
  type BlockRange,
  blocksIn,
  copyBlocks,
  type Extent,
  overlaps,
  rangeText,
  sumsMatch,
} from "../runs.ts";
import type { Peer } from "./peer.ts";
import { isOverdue } from "./pending-replies.ts";
import type { OwnerState } from "./state.ts";

/** The timeout of a call to one mirror, after which another mirror is tried. */
const CALL_MS = 5_000;
/** The weight of one local read in the running average of their time. */
const AVERAGE_WEIGHT = 1 / 64;
/** The size of read to which `fastReadMs` applies: 128 KiB. */
const FAST_BLOCKS = 32;

export class OwnerReads {
  private readonly owner: OwnerState;
  private localMs = 0; // the moving average of the time of a read from the local disk

  constructor(owner: OwnerState) {
    this.owner = owner;
  }

  /** Reads the range into `target` at offset `at`. Whoever answers a client must check the lease. */
  read(range: BlockRange, target: Uint8Array, at: number, done: IoDone): void {
    const missing = this.readHere(range, target, at);
    if (missing === null) {
      done(null);
      return;
    }
    const origin = at - range.first * BLOCK_BYTES;
    this.owner.tasks.run(this.readMissing(missing, target, origin), done);
  }

  /** Reads the ranges that `readHere` left. `origin` is the offset in `target` at which block 0 would be. */
  *readMissing(
    ranges: readonly BlockRange[],
    target: Uint8Array,
    origin: number,
  ): Task<IoError | null> {
    if (yield* this.readLocalDisk(ranges, target, origin)) return null;
    const runs = yield* this.fetchRuns(ranges, 0);
    for (const run of runs ?? [])
      copyBlocks(run, run.first, run.count, target, origin + run.first * BLOCK_BYTES);
    return runs === null || runs.some(({ kind }) => kind === UNKNOWN) ? "EIO" : null;
  }

  /** Whether nothing in the range was ever written, going by the local mirror and the writes in flight. */
  isUntouched(range: BlockRange): boolean {
    const { host, node, map, window } = this.owner;
    const peer = this.owner.peerOf(host.self);
    if (
      peer?.isReadable !== true ||
      node.localMirror(map.name)?.isUntouched(peer.link, range) !== true
    )
      return false;
    for (let block = range.first; window.count > 0 && block < range.first + range.count; block++)
      if (window.newestOf(block) !== undefined) return false;
    return true;
  }

  /** Whether the local mirror has disk space allocated for the whole range. Writes in flight do not count. */
  isPlaced(range: BlockRange): boolean {
    const { host, node, map } = this.owner;
    const isReadable = this.owner.peerOf(host.self)?.isReadable === true;
    return isReadable && node.localMirror(map.name)?.open?.store.table.unplacedIn(range) === 0;
  }

  /** Reads from the writes in flight and the local mirror's cache. Returns the ranges still unread, or null. */
  readHere(range: BlockRange, target: Uint8Array, at: number): readonly BlockRange[] | null {
    const { window } = this.owner;
    let missing = [range];
    if (window.count > 0) {
      const ranges: { first: number; count: number }[] = [];
      for (let block = range.first; block < range.first + range.count; block++) {
        const txn = window.newestOf(block);
        if (txn === undefined) addBlock(ranges, block);
        else copyBlocks(txn.run, block, 1, target, at + (block - range.first) * BLOCK_BYTES);
      }
      missing = ranges;
    }
    const isDone =
      missing.length === 0 || this.readLocally(missing, target, at - range.first * BLOCK_BYTES);
    return isDone ? null : missing;
  }

  /**
   * Reads blocks and their versions from clean mirrors that have applied `seq`. Blocks without a good
   * copy come back as unknown. Null if no mirror answered in time. `prefersLocal` is for blocks that go
   * on to another node, and should cross only one link.
   */
  *fetchRuns(
    ranges: readonly BlockRange[],
    seq: number,
    prefersLocal = false,
  ): Task<BlockRun[] | null> {
    const { owner } = this;
    const good: BlockRun[] = [];
    const damaged: { peer: Peer; link: number; runs: BlockRun[] }[] = [];
    for (let wanted = ranges; wanted.length > 0;) {
      const last = damaged.at(-1);
      const isLeft = (peer: Peer): boolean => !damaged.some((each) => each.peer === peer);
      if (last !== undefined && !owner.peers.some((peer) => peer.counts && isLeft(peer))) {
        for (const run of last.runs)
          owner.host.mark("volume.block-lost", {
            volume: owner.map.name,
            detail: `no mirror has a good copy of ${rangeText(run)}`,
          });
        this.repair(damaged, good);
        return [...good, ...last.runs];
      }
      const request = yield* this.callMirror(
        (peer) => peer.applied >= seq && isLeft(peer),
        (link) => ({ kind: "volume.read", volume: owner.map.id, link, ranges: wanted }),
        { replyBytes: blocksIn(wanted) * BLOCK_BYTES, prefersLocal },
      );
      if (request?.reply.kind !== "volume.data") return null;
      const bad: BlockRun[] = [];
      for (const run of request.reply.runs)
        if (run.kind !== UNKNOWN && sumsMatch(owner.map.id, run)) good.push(run);
        else bad.push({ ...run, kind: UNKNOWN, body: run.body.subarray(0, 0) });
      if (bad.length > 0) damaged.push({ peer: request.peer, link: request.peer.link, runs: bad });
      wanted = bad.map(({ first, count }) => ({ first, count }));
    }
    this.repair(damaged, good);
    return good;
  }

  /** Returns a range's block status, including the writes in flight. It does not check the lease. */
  *extents(request: BlockRange): Task<readonly Extent[] | null> {
    const { window, map } = this.owner;
    const newer = window.all().flatMap(({ run }) => (overlaps(run, request) ? [run] : []));
    const range =
      newer.length === 0
        ? request
        : { first: request.first, count: Math.min(request.count, 4 * EMPTY_BLOCKS_MAX) };
    const answer = yield* this.callMirror(
      () => true,
      (link) => ({ kind: "volume.extents", volume: map.id, link, ...range }),
    );
    if (answer?.reply.kind !== "volume.kinds") return null;
    if (newer.length === 0) return answer.reply.extents;
    const kinds = new Uint8Array(range.count);
    let covered = 0;
    for (const { kind, count } of answer.reply.extents) {
      kinds.fill(kind, covered, covered + count);
      covered += count;
    }
    for (const { kind, first, count } of newer)
      kinds.fill(kind, Math.max(0, first - range.first), first + count - range.first);
    const extents: { kind: number; count: number }[] = [];
    for (const kind of kinds.subarray(0, covered)) addExtent(extents, kind, 1);
    return extents;
  }

  /** Calls the least busy readable mirror that suits, until one answers. Null at the deadline. */
  *callMirror(
    suits: (peer: Peer) => boolean,
    call: (link: number) => VolumeRpc,
    { replyBytes, prefersLocal } = { replyBytes: 0, prefersLocal: false },
  ): Task<{ peer: Peer; reply: VolumeReply } | null> {
    const { owner } = this;
    const { host } = owner;
    const sinceMs = host.monotonicMs();
    const avoided = new Set<Peer>();
    for (;;) {
      const peer = this.choose(
        (each) => suits(each) && !avoided.has(each) && this.fitsReadWindow(each, replyBytes),
        prefersLocal,
      );
      if (peer === null) {
        avoided.clear();
        yield* sleep(host, host.limits.tickMs, "read");
        if (isOverdue(owner, sinceMs, host.monotonicMs())) return null;
        continue;
      }
      const { link } = peer;
      peer.pending++;
      peer.pendingBytes += replyBytes;
      const reply = yield* until<VolumeReply>((done) =>
        owner.node.calls.request(peer.node, call(link), CALL_MS, (reply) => {
          peer.pending--;
          peer.pendingBytes -= replyBytes;
          if (reply.kind === "volume.data")
            recordAck(peer.readWindow, replyBytes, host.monotonicMs());
          done(reply);
        }),
      );
      peer.reads++;
      if (reply.kind !== "volume.failed" && peer.link === link) return { peer, reply };
      avoided.add(peer);
    }
  }

  /**
   * Whether a mirror's read window fits `bytes` more. Its acks renew the lease, and must not queue
   * behind much data.
   */
  private fitsReadWindow({ node, pendingBytes, readWindow }: Peer, bytes: number): boolean {
    const { host } = this.owner;
    if (node === host.self || bytes === 0 || pendingBytes === 0) return true;
    return pendingBytes + bytes <= windowBytes(readWindow, host.monotonicMs());
  }

  private choose(suits: (peer: Peer) => boolean, prefersLocal: boolean): Peer | null {
    const { peers, host } = this.owner;
    let best: Peer | null = null;
    for (const peer of peers) {
      if (!peer.isReadable || !suits(peer)) continue;
      if (prefersLocal && peer.node === host.self) return peer;
      if (
        best === null ||
        peer.pending < best.pending ||
        (peer.pending === best.pending && peer.node === host.self)
      )
        best = peer;
    }
    return best;
  }

  private readLocally(ranges: readonly BlockRange[], target: Uint8Array, origin: number): boolean {
    const { host, node, map } = this.owner;
    const peer = this.owner.peerOf(host.self);
    const mirror = node.localMirror(map.name);
    if (peer?.isReadable !== true || mirror === undefined || host.limits.fastReadMs === 0)
      return false;
    for (const range of ranges)
      if (!mirror.readDirect(peer.link, range, target, origin + range.first * BLOCK_BYTES))
        return false;
    peer.reads++;
    return true;
  }

  /** Reads from the local mirror's disk. Returns false if it is slow, fails, or lacks a good copy. */
  private *readLocalDisk(
    ranges: readonly BlockRange[],
    target: Uint8Array,
    origin: number,
  ): Task<boolean> {
    const { host, node, map } = this.owner;
    const peer = this.owner.peerOf(host.self);
    const mirror = node.localMirror(map.name);
    if (peer?.isReadable !== true || mirror === undefined) return false;
    if (this.localMs >= host.limits.fastReadMs) {
      this.localMs *= 1 - AVERAGE_WEIGHT / 4; // so that a disk that is fast again gets another try
      return false;
    }
    const startMs = host.monotonicMs();
    const { link } = peer;
    const sharedBy = ++peer.pending * Math.max(1, blocksIn(ranges) / FAST_BLOCKS);
    const isInTime = yield* waitAtMost(host, CALL_MS, mirror.prefetch(ranges));
    peer.pending--;
    const tookMs = (host.monotonicMs() - startMs) / sharedBy;
    // One long pause, such as a garbage collection, must not look like a slow disk.
    this.localMs += (Math.min(tookMs, 8 * host.limits.fastReadMs) - this.localMs) * AVERAGE_WEIGHT;
    if (!isInTime || !peer.isReadable) return false;
    peer.reads++;
    return ranges.every((range) =>
      mirror.readDirect(link, range, target, origin + range.first * BLOCK_BYTES, true),
    );
  }

  private repair(
    damaged: readonly { peer: Peer; link: number; runs: readonly BlockRun[] }[],
    good: readonly BlockRun[],
  ): void {
    for (const { peer, link, runs: bad } of damaged) {
      const runs = good.filter((run) => bad.some((each) => overlaps(each, run)));
      if (runs.length > 0) this.owner.tasks.run(repairBlocks(this.owner, peer, link, runs));
    }
  }
}

/** Rewrites damaged blocks on one mirror with their original versions, so that a newer write still wins. */
export function* repairBlocks(
  owner: OwnerState,
  peer: Peer,
  link: number,
  runs: readonly BlockRun[],
): Task<boolean> {
  const { node, map, host, counters } = owner;
  const reply = yield* node.calls.reply(
    peer.node,
    { kind: "volume.copy", volume: map.id, link, runs },
    CALL_MS,
  );
  if (reply.kind !== "volume.done") return false;
  counters.repaired += blocksIn(runs);
  host.mark("volume.repaired", {
    volume: map.name,
    detail: `repaired ${runs.slice(0, 4).map(rangeText).join(" ")}${runs.length > 4 ? " and more" : ""} on ${peer.node}`,
  });
  return true;
}
