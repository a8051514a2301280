/**
 * Brings a stale mirror up to date while writes go on. No dirty map is stored: the blocks that it
 * lacks are those whose stamp on a clean mirror is newer than its prefix. It gets every new
 * transaction meanwhile, and each copy carries its block's own stamp, so a new write beats a late
 * copy in any order and nothing is locked. The stamps are also the progress: a resync that was
 * interrupted, under this owner or an earlier one, skips the blocks that the mirror has by now.
 */

import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import { type Task, TaskScope } from "../../host/task.ts";
import { nodeToReplace } from "../../wire/released-sentences.ts";
import { AREA_BLOCKS, END_BLOCK } from "../../wire/volume-layers.ts";
import {
  BLOCK_BYTES,
  DATA,
  DATA_BLOCKS_MAX,
  HOLE,
  NO_BODY,
  UNKNOWN,
} from "../../wire/volume-messages.ts";
import { reasonOf, type VolumeReply, type VolumeRpc } from "../calls.ts";
import { SHARED_COUNTER } from "../lanes.ts";
import { deadStampOfArea, endBlockOf } from "../layers/tree.ts";
import { survivingStamp } from "../map.ts";
import { TABLE_QUERY_BLOCKS } from "../mirror/query-queue.ts";
import { addBlock, type BlockRange, blocksIn, intersection } from "../runs.ts";
import {
  compareStamps,
  earlierStamp,
  LAST_STAMP,
  NO_STAMP,
  type Stamp,
  stampText,
} from "../stamp.ts";
import { CopySize } from "./copy-size.ts";
import { deferIfSlow } from "./pacing.ts";
import type { Peer, Resync } from "./peer.ts";
import type { OwnerReads } from "./reads.ts";
import type { Replicator } from "./replicator.ts";
import {
  type BlockPredicate,
  isBlockMissing,
  isDeadBlock,
  isDivergentBlock,
  isMissedTrim,
} from "./resync-rules.ts";
import { type BlockSpan, batchesOf, coverWithSpans, entryWordsOf } from "./spans.ts";
import type { OwnerNode, OwnerState } from "./state.ts";

const COPIES_IN_FLIGHT = 4;
const CALL_MS = 10_000;
/**
 * The interval at which a reset request is repeated. A reset has no deadline: it reads every changed
 * extent's table.
 */
const RESET_MS = 2_000;
const POLL_MS = 5;
const RETRY_MAX_MS = 10_000;
const NO_SPACE = "no space left";

/** The rate limiter of resyncs: the time at which each lane (worker thread) may send its next copy. */
const pacedUntilMs = new WeakMap<OwnerNode, number>();
/** A second limiter, for mirrors that move to another zone: their lower rate must not delay others. */
const spreadUntilMs = new WeakMap<OwnerNode, number>();

type Parts = { readonly reads: OwnerReads; readonly replicator: Replicator; changed(): void };

/** Starts the resync of a stale mirror, which must have just been attached. */
export function startResync(owner: OwnerState, peer: Peer, parts: Parts): void {
  const { host, map } = owner;
  const guard = (step: () => void): void => {
    try {
      step();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      host.mark("volume.resync-failed", {
        volume: map.name,
        detail: `the resync of ${peer.node} failed: ${error.message}`,
      });
      abandonResync(owner, peer, parts.replicator, error.message);
      parts.changed();
    }
  };
  const resync: Resync = {
    tasks: new TaskScope(guard),
    startedMs: host.monotonicMs(),
    phase: "resetting",
    changedBytes: 0,
    sentBytes: 0,
    ms: 0,
  };
  peer.resync = resync;
  peer.isEnlisted = false;
  // A refusal that ended the last resync must not end this one, which may free the space.
  peer.isFull = false;
  resync.tasks.run(new Resyncing(owner, peer, resync, parts).run(), parts.changed);
}

/** Ends a resync and detaches the mirror. The resync is tried again later, with backoff. */
export function abandonResync(
  owner: OwnerState,
  peer: Peer,
  replicator: Replicator,
  reason: string,
): void {
  const { host } = owner;
  replicator.detach(peer, reason);
  deferIfSlow(owner, peer);
  peer.retryMs =
    host.monotonicMs() + Math.min(RETRY_MAX_MS, host.limits.pingMs * 2 ** peer.failures++);
}

/** Counts the blocks last written by a transaction in `(after, upTo]`. Null if no up-to-date mirror answers. */
export function* countChanged(
  owner: OwnerState,
  reads: OwnerReads,
  after: Stamp,
  upTo: number,
): Task<number | null> {
  let blocks = 0;
  for (let first = 0; first < endBlockOf(owner.map);) {
    const found = yield* scanClean(owner, reads, first, after, upTo);
    if (found === null) return null;
    blocks += blocksIn(found.ranges);
    first = found.next;
  }
  return blocks;
}

type Scanned = { readonly ranges: readonly BlockRange[]; readonly next: number };

function* scanClean(
  { map, epoch }: OwnerState,
  reads: OwnerReads,
  first: number,
  after: Stamp,
  seq: number,
): Task<Scanned | null> {
  const answer = yield* reads.callMirror(
    (source) => source.applied >= seq,
    (link) => ({ kind: "volume.scan", volume: map.id, link, first, after, upTo: { epoch, seq } }),
  );
  return answer?.reply.kind === "volume.ranges" ? answer.reply : null;
}

class Resyncing {
  private readonly owner: OwnerState;
  private readonly peer: Peer;
  private readonly resync: Resync;
  private readonly parts: Parts;
  private readonly linked: { volume: number; link: number };
  /** The transaction up to which the stale mirror has everything. The resync copies from there up to `cut`. */
  private readonly base: Stamp;
  private cut = 0;
  private readonly size: CopySize;

  constructor(owner: OwnerState, peer: Peer, resync: Resync, parts: Parts) {
    this.owner = owner;
    this.peer = peer;
    this.resync = resync;
    this.parts = parts;
    this.size = new CopySize(owner.host.limits.lagMs / 4);
    this.linked = { volume: owner.map.id, link: peer.link };
    const known = owner.map.mirrors.find(({ node }) => node === peer.node)?.prefix ?? NO_STAMP;
    // Trust no more than the map records: after a rollback of the other machines, later IDs were
    // reused.
    this.base = earlierStamp(
      survivingStamp(owner.map, peer.prefix),
      survivingStamp(owner.map, known),
    );
  }

  /** Runs the resync. Throws UNAVAILABLE. */
  *run(): Task {
    const { owner, peer, resync, base, linked } = this;
    const { host, map, window } = owner;
    const hasLaterBlocks = compareStamps(peer.report?.top ?? NO_STAMP, base) > 0;
    const isShortOfSpace = peer.roomBytes < host.limits.segmentBytes || peer.reason === NO_SPACE;
    yield* this.reset(hasLaterBlocks && (yield* this.hasForeignBlocks()));
    if (isShortOfSpace) yield* this.freeSpace();
    const cut = window.newest;
    this.cut = cut;
    resync.phase = "streaming";
    this.parts.replicator.startAt(peer, cut);
    resync.changedBytes =
      ((yield* countChanged(owner, this.parts.reads, base, cut)) ?? 0) * BLOCK_BYTES;
    host.mark("volume.resync-start", {
      volume: map.name,
      detail: `resyncs ${peer.node} from ${stampText(base)}, ${resync.changedBytes} bytes changed`,
    });
    yield* this.copyAll((first) => this.scanChanged(first, hasLaterBlocks ? isBlockMissing : null));
    // Blocks that the mirror wrote in an abandoned history are still unknown.
    yield* this.caughtUp();
    yield* this.copyAll((first) => this.scanHeld(first, base, base));
    if (owner.map.tree !== undefined) yield* this.trimDead();
    // A write during the resync may hide an older one that was not copied, so wait until the mirror has
    // it.
    yield* this.caughtUp();
    yield* this.call({ kind: "volume.join", ...linked, start: owner.start, cut }, CALL_MS);
    resync.changedBytes = Math.max(resync.changedBytes, resync.sentBytes);
    resync.ms = Math.round(host.monotonicMs() - resync.startedMs);
    resync.phase = "done";
  }

  /** Whether the mirror has a block after `base` that this history did not write, and a rewind would keep. */
  private *hasForeignBlocks(): Task<boolean> {
    const { map, window } = this.owner;
    // An interrupted resync has compared the content already.
    const byContent = this.peer.report?.isJoined === true;
    this.cut = window.newest;
    for (let first = 0; first < END_BLOCK;) {
      const held = yield* this.scanHeld(first, this.base, LAST_STAMP);
      for (const span of coverWithSpans(
        held.ranges,
        byContent ? DATA_BLOCKS_MAX : TABLE_QUERY_BLOCKS,
      ))
        if ((yield* this.select(span, isDivergentBlock(map), byContent)).length > 0) return true;
      first = held.next;
    }
    return false;
  }

  /** Has the mirror invalidate its blocks from abandoned histories. The call is repeated until it is answered. */
  private *reset(isForeign: boolean): Task {
    const { host, node, map } = this.owner;
    const fields = { ...this.linked, base: this.base };
    const call: VolumeRpc = isForeign
      ? { kind: "volume.reset", ...fields }
      : { kind: "volume.rewind", ...fields, history: map.history };
    for (;;) {
      const untilMs = host.monotonicMs() + RESET_MS;
      const reply = yield* node.calls.reply(this.peer.node, call, RESET_MS);
      if (reply.kind !== "volume.failed") return;
      if (host.monotonicMs() < untilMs) throw unavailable(reply.reason);
    }
  }

  /** Copies the trims that a full mirror has missed, before it is sent anything that takes space. */
  private *freeSpace(): Task {
    const { owner, peer } = this;
    this.cut = owner.window.released;
    yield* this.copyAll((first) => this.scanChanged(first, isMissedTrim));
    while (peer.isBehind) yield* sleep(owner.host, owner.host.limits.tickMs, "resync");
    if (peer.roomBytes === 0) throw unavailable(NO_SPACE);
  }

  /** Trims the blocks that no layer holds, where the clean mirrors have forgotten their trims. */
  private *trimDead(): Task {
    const { map, epoch } = this.owner;
    for (let first = 0; first < END_BLOCK;) {
      const area = Math.floor(first / AREA_BLOCKS);
      const end = (area + 1) * AREA_BLOCKS;
      const dead = earlierStamp(deadStampOfArea(map, area), { epoch, seq: this.cut });
      if (compareStamps(dead, this.base) <= 0) {
        first = end;
        continue;
      }
      const held = yield* this.scanHeld(first, NO_STAMP, LAST_STAMP);
      const inArea = intersection(held.ranges, [{ first, count: end - first }]);
      for (const span of coverWithSpans(inArea, TABLE_QUERY_BLOCKS))
        for (const batch of batchesOf(yield* this.select(span, isDeadBlock(dead)))) {
          const runs = batch.map((range) => ({ kind: HOLE, ...range, ...dead, body: NO_BODY }));
          yield* this.call({ kind: "volume.copy", ...this.linked, runs }, CALL_MS);
        }
      const beyond = held.ranges.find((range) => range.first + range.count > end);
      first = beyond === undefined ? held.next : Math.max(end, beyond.first);
    }
  }

  private *caughtUp(): Task {
    const { newest } = this.owner.window;
    while (this.peer.applied < newest) yield* sleep(this.owner.host, POLL_MS, "resync");
  }

  private *scanChanged(first: number, wants: BlockPredicate | null): Task<Scanned | null> {
    const { owner, resync } = this;
    const found = yield* scanClean(owner, this.parts.reads, first, this.base, this.cut);
    if (found === null || wants === null) return found;
    const spans = coverWithSpans(found.ranges, TABLE_QUERY_BLOCKS);
    const ranges = (yield* resync.tasks.all(spans.map((span) => this.select(span, wants)))).flat();
    const skippedBytes = (blocksIn(found.ranges) - blocksIn(ranges)) * BLOCK_BYTES;
    resync.changedBytes = Math.max(0, resync.changedBytes - skippedBytes);
    return { ranges, next: found.next };
  }

  private *select(
    { first, count, parts }: BlockSpan,
    wants: BlockPredicate,
    byContent = false,
  ): Task<BlockRange[]> {
    const call = byContent
      ? ({ kind: "volume.hashes", ...this.linked, first, count } as const)
      : ({ kind: "volume.sums", ...this.linked, first, count, isDeep: false } as const);
    const source = yield* this.parts.reads.callMirror(
      ({ applied }) => applied >= this.cut,
      (link) => ({ ...call, link }),
    );
    const held = yield* this.call(call, CALL_MS);
    if (source?.reply.kind !== "volume.entries" || held.kind !== "volume.entries")
      throw unavailable("no clean mirror answers");
    const [sourceWords, heldWords] = [
      entryWordsOf(source.reply.entries),
      entryWordsOf(held.entries),
    ];
    const wanted: { first: number; count: number }[] = [];
    for (const part of parts)
      for (let block = part.first; block < part.first + part.count; block++)
        if (wants(sourceWords, heldWords, block - first)) addBlock(wanted, block);
    return wanted;
  }

  /** Asks the stale mirror for its blocks that are unknown, or were written by a transaction in `(after, upTo]`. */
  private *scanHeld(first: number, after: Stamp, upTo: Stamp): Task<Scanned> {
    const scan = { kind: "volume.scan", ...this.linked, first, after, upTo } as const;
    const reply = yield* this.call(scan, CALL_MS);
    if (reply.kind !== "volume.ranges") throw unavailable(reasonOf(reply));
    return reply;
  }

  private *copyAll(scan: (first: number) => Task<Scanned | null>): Task {
    for (let first = 0; first < endBlockOf(this.owner.map);) {
      const found = yield* scan(first);
      if (found === null) throw unavailable("no clean mirror answers");
      const batches = batchesOf(found.ranges, () => this.size.blocks);
      yield* this.resync.tasks.all(
        Array.from({ length: COPIES_IN_FLIGHT }, () => this.copy(batches)),
      );
      first = found.next;
    }
  }

  /** Copies batches until none is left. */
  private *copy(batches: Iterator<BlockRange[], undefined>): Task {
    const { owner, peer, resync, size } = this;
    for (let ranges = batches.next().value; ranges !== undefined; ranges = batches.next().value) {
      const allowed = size.blocks;
      while (peer.isBehind) yield* sleep(owner.host, owner.host.limits.tickMs, "resync");
      const fetched = yield* this.parts.reads.fetchRuns(ranges, this.cut, true);
      if (fetched === null) throw unavailable("no clean mirror answers");
      // A block that is lost everywhere must still replace the mirror's older content.
      const lost = { epoch: owner.epoch, seq: this.cut };
      const runs = fetched.map((run) =>
        run.kind === UNKNOWN && run.epoch === 0 ? { ...run, ...lost } : run,
      );
      const bytes = blocksIn(runs.filter(({ kind }) => kind === DATA)) * BLOCK_BYTES;
      const { resyncBytesPerSecond, spreadBytesPerSecond } = owner.host.limits;
      const row = owner.map.mirrors.find(({ node }) => node === peer.node);
      if (row !== undefined && nodeToReplace(row) !== null)
        yield* this.pace(bytes, spreadBytesPerSecond, spreadUntilMs);
      yield* this.pace(bytes, resyncBytesPerSecond, pacedUntilMs);
      const sentMs = owner.host.monotonicMs();
      yield* this.call({ kind: "volume.copy", ...this.linked, runs }, CALL_MS);
      size.answered(allowed, owner.host.monotonicMs() - sentMs);
      peer.failures = 0;
      resync.sentBytes += bytes;
      owner.counters.resyncBytes += bytes;
    }
  }

  /** Waits until the rate limit, which all resyncs of this node share, allows `bytes` more. */
  private *pace(bytes: number, bytesPerSecond: number, untilMs: typeof pacedUntilMs): Task {
    const { host, node } = this.owner;
    const rate = bytesPerSecond / host.lane.total(SHARED_COUNTER.resyncing, 1);
    if (rate === 0) return;
    const nowMs = host.monotonicMs();
    const turnMs = Math.max(nowMs, untilMs.get(node) ?? 0);
    untilMs.set(node, turnMs + (1_000 * bytes) / rate);
    if (turnMs > nowMs) yield* sleep(host, Math.ceil(turnMs - nowMs), "resync");
  }

  private *call(body: VolumeRpc, timeoutMs: number): Task<VolumeReply> {
    const reply = yield* this.owner.node.calls.reply(this.peer.node, body, timeoutMs);
    if (reply.kind === "volume.failed") throw unavailable(reasonOf(reply));
    return reply;
  }
}

const unavailable = (reason: string): EngineError => new EngineError("UNAVAILABLE", reason);
