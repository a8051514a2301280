/**
 * Streams one chunk from a gateway to its chunk stores. Blocks go to all targets at once, within a
 * window. The last block seals the chunk, and its acknowledgement means that the copy is durable.
 * A store that fails or falls behind is dropped. If too few are left, a standby gets a copy at the end.
 */

import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import { adaptiveTimeout } from "../../../base/progress.ts";
import type { Wait } from "../../../base/waits.ts";
import { waitAtMost } from "../../../host/host.ts";
import { Future, type Task, until, type Waiter } from "../../../host/task.ts";
import type { TransferQueue } from "../../../host/transfer-queue.ts";
import { type Chunk, type ChunkId, chunkName } from "../../metadata/schema.ts";
import { CHECKSUM_BYTES, finishBlock } from "../blocks.ts";
import {
  type ChunkRouter,
  type MoverDeps,
  SMALL_CHUNK_BYTES,
  type TransferContext,
  type WaitingTransfer,
} from "../deps.ts";
import type { BlockPool } from "./block-pool.ts";
import { Standbys } from "./standbys.ts";
import type { StoreSpeed } from "./store-paces.ts";
import type { TransferWindow } from "./transfer-window.ts";

/** The time for which stores beyond the required number may delay a chunk, before they are dropped. */
const LAG_MS = 500;
/** A store that lags by more than this is late. A store known to be slow is dropped after this long. */
const BRIEF_LAG_MS = 50;
/** Lagging stores may additionally delay a chunk by this fraction of the time that it takes without them. */
const LAG_SHARE = 0.5;
/** A block that takes this long shows that the links are congested. */
const CONGESTED_MS = 1_000;
/** An upload on congested links keeps its place in the queue for this many blocks: a usual part. */
const TICKET_BLOCKS = 32;
const NO_BUFFER = new Uint8Array(0);

/** A newly allocated chunk: its ID, the nodes to write it to, and how many of them must acknowledge it. */
export type NewChunk = {
  readonly id: ChunkId;
  readonly targets: readonly NodeId[];
  /** The nodes that may replace a target that fails, the best first. */
  readonly standbys: readonly NodeId[];
  readonly ackCount: number;
  /** The only target in a second zone. It is dropped if it fails, but not for being slow. */
  readonly requiredTarget: NodeId | null;
};

type Target = {
  readonly node: NodeId;
  readonly pace: StoreSpeed;
  pending: number; // blocks that the store has not answered
  /** How long the upload has waited for this store after enough others had answered. */
  laggedMs: number;
  lastCall: Waiter | null; // the request with its newest block
  failure: string | null; // why the store was dropped
};

export class ChunkWriter {
  readonly id: ChunkId;
  private readonly deps: MoverDeps;
  private readonly waiting: Set<WaitingTransfer>;
  private readonly router: ChunkRouter;
  private readonly ackCount: number;
  private readonly requiredTarget: NodeId | null;
  /** Unacknowledged blocks allowed per store. It shrinks when the node has many transfers. */
  private readonly window: TransferWindow;
  private readonly targets: readonly Target[];
  private readonly standbys: Standbys;
  private readonly uploads: TransferQueue;
  /** This upload's place in `uploads`, or null while it has met no congested link. */
  private ticket: number | null = null;
  private readonly spare: BlockPool;
  /** The next block. Only its first `heldBytes` are this chunk's: the rest may be another client's data. */
  private buffer: Uint8Array = NO_BUFFER;
  private heldBytes = 0;
  private size = 0; // the bytes of the chunk so far
  private index = 0; // the index of the next block
  private readonly startedMs: number;
  /** How long the upload has waited for lagging stores after enough others had answered. */
  private laggedMs = 0;
  private changed = new Future<void>(); // resolves at the next answer of a store

  constructor(context: TransferContext, chunk: NewChunk, window: TransferWindow) {
    const { deps, router, paces, uploads, spare } = context;
    this.id = chunk.id;
    this.deps = deps;
    this.startedMs = deps.monotonicMs();
    this.router = router;
    this.waiting = context.waiting;
    this.ackCount = chunk.ackCount;
    this.requiredTarget = chunk.requiredTarget;
    this.window = window;
    this.uploads = uploads;
    this.spare = spare;
    this.standbys = new Standbys(context, chunk.standbys);
    this.targets = chunk.targets.map((node) => ({
      node,
      pace: paces.of(node),
      pending: 0,
      laggedMs: 0,
      lastCall: null,
      failure: null,
    }));
    for (const target of this.targets) if (this.isSkipped(target)) this.dropSlow(target);
  }

  /** Appends a copy of the data. Waits while the window is full. */
  *write(data: Uint8Array): Task<void> {
    const { blockBytes } = this.deps.settings;
    for (let rest = data; rest.length > 0; ) {
      // A full block is held until more data comes, because it may be the last one.
      if (this.heldBytes === blockBytes) {
        yield* this.drainTo(0, this.window);
        if (this.ticket === null && this.window.slowestMs < CONGESTED_MS) this.send(false);
        else yield* this.sendQueued();
      }
      const piece = rest.subarray(0, blockBytes - this.heldBytes);
      this.makeRoom(this.heldBytes + piece.length);
      this.buffer.set(piece, this.heldBytes);
      this.heldBytes += piece.length;
      this.size += piece.length;
      rest = rest.subarray(piece.length);
    }
  }

  /** Sends the last block, and waits until enough copies are durable. Throws CHUNK_FULL or UNAVAILABLE. */
  *finish(): Task<Chunk> {
    yield* this.drainTo(0);
    this.send(true);
    yield* this.drainTo(0);
    for (const { pace, laggedMs } of this.live())
      if (laggedMs <= BRIEF_LAG_MS + LAG_SHARE * this.neededMs()) pace.keptUp();
      else pace.wasLate(this.startedMs, this.deps.monotonicMs());
    const holders = this.live().map(({ node }) => node);
    const chunk = { id: this.id, size: this.size };
    if (holders.length < this.ackCount) {
      const standby = yield* this.standbys.copy(chunk, holders, this.window.blockCount);
      if (standby === null) throw this.failure();
      holders.push(standby);
    }
    invariant(holders.length >= this.ackCount, "a finished chunk has enough durable copies");
    return { ...chunk, holders };
  }

  /** Names the stores that owe an acknowledgement. */
  wait(): Wait {
    const owing = this.live().filter(({ pending }) => pending > 0);
    const timesMs = owing.flatMap(({ lastCall }) => lastCall?.wait()?.leftMs ?? []);
    return {
      reason: "chunk-copies",
      subject: `${chunkName(this.id)} on ${this.ackCount} nodes`,
      from: owing.map(({ node }) => node),
      leftMs: timesMs.length === 0 ? null : Math.max(...timesMs),
    };
  }

  abandon(): void {
    this.deps.mark("table.abandoned", `chunk ${chunkName(this.id)} is abandoned`);
    for (const target of this.live()) this.drop(target, "abandoned");
    this.spare.release(this.buffer);
    this.buffer = NO_BUFFER;
  }

  /** Grows the next block's buffer to hold `bytes` of data. A small chunk takes no whole block. */
  private makeRoom(bytes: number): void {
    const { buffer, heldBytes } = this;
    if (bytes + CHECKSUM_BYTES <= buffer.length) return;
    const { blockBytes } = this.deps.settings;
    const doubled = Math.max(bytes, 2 * heldBytes);
    const isSmall = this.index === 0 && doubled <= Math.min(blockBytes, SMALL_CHUNK_BYTES);
    this.buffer = this.spare.take((isSmall ? doubled : blockBytes) + CHECKSUM_BYTES);
    if (heldBytes > 0) this.buffer.set(buffer.subarray(0, heldBytes));
  }

  private live(): Target[] {
    return this.targets.filter(({ failure }) => failure === null);
  }

  /** Whether to skip a slow store that has a backlog. It gets no more blocks if the other stores suffice. */
  private isSkipped({ node, pace }: Target): boolean {
    if (!pace.isSlow || pace.droppedCount === 0 || node === this.requiredTarget) return false;
    const others = this.live().filter((other) => other.node !== node && !other.pace.hasFailed);
    return others.length >= this.ackCount;
  }

  /** Sends a block through the upload queue. If uploads shared a slow link evenly, all their clients would time out. */
  private *sendQueued(): Task {
    const { uploads } = this;
    if (this.ticket === null || this.index % TICKET_BLOCKS === 0)
      this.ticket = uploads.takeTicket();
    yield* uploads.start(
      this.heldBytes,
      until((done) => this.send(false, done)),
      this.ticket,
    );
  }

  /** Sends the next block. `arrived` is called once enough stores have replied, or at once if none is left. */
  private send(isLast: boolean, arrived?: () => void): void {
    const { id } = this;
    const index = this.index++;
    const block = finishBlock(id, index, this.buffer, this.heldBytes);
    this.buffer = NO_BUFFER;
    this.heldBytes = 0;
    const live = this.live();
    const sentMs = this.deps.monotonicMs();
    const neededCount = Math.min(this.ackCount, live.length);
    if (neededCount === 0) arrived?.();
    let unanswered = live.length;
    for (const target of live) {
      target.pending++;
      const call = this.deps.call(target.node, { kind: "chunk.write", id, index, isLast, block });
      target.lastCall = call;
      call.onDone(() => {
        const answer = call.result();
        target.pending--;
        target.pace.hasFailed = answer.kind === "refused";
        if (target.failure !== null) target.pace.droppedCount--;
        if (--unanswered === 0) this.spare.release(block);
        if (live.length - unanswered === neededCount) {
          this.window.arrived(sentMs);
          arrived?.();
        }
        if (answer.kind === "refused") {
          this.router.failed(target.node);
          this.drop(target, answer.code);
        }
        this.changed.resolve();
      });
    }
  }

  private drop(target: Target, failure: string): void {
    if (target.failure !== null) return;
    target.failure = failure;
    target.pace.droppedCount += target.pending;
    if (this.index > 0) this.deps.call(target.node, { kind: "chunk.abandon", id: this.id });
  }

  private dropSlow(target: Target): void {
    const { deps } = this;
    deps.mark("table.slow-store", `${target.node} is too slow for ${chunkName(this.id)}`);
    target.pace.wasLate(this.startedMs, deps.monotonicMs());
    this.router.failed(target.node, true);
    this.drop(target, "TIMEOUT");
    this.standbys.addSlow(target.node);
  }

  /** Waits until every remaining store has at most `count` unacknowledged blocks, or room in `window`. */
  private *drainTo(count: number, window?: TransferWindow): Task<void> {
    const { deps, ackCount } = this;
    const sinceMs = deps.monotonicMs();
    let deadlineMs: number | null = null;
    for (let limit = count; ; ) {
      // The window grows with the acks that come meanwhile.
      if (window !== undefined) limit = Math.max(limit, window.blockCount - 1);
      const live = this.live();
      if (live.length === 0) throw this.failure();
      if (live.length < ackCount && !this.standbys.isChosen) {
        if (yield* this.standbys.choose()) continue;
        throw this.failure();
      }
      const behind = live.filter(({ pending }) => pending > limit);
      if (behind.length === 0) return;
      this.changed = new Future();
      this.changed.awaits = this;
      if (
        live.length - behind.length < ackCount ||
        behind.some(({ node }) => node === this.requiredTarget)
      ) {
        const listed = { request: "S3 upload", sinceMs, wait: (): Wait => this.wait() };
        this.waiting.add(listed);
        yield* this.changed;
        this.waiting.delete(listed);
        continue;
      }
      const nowMs = deps.monotonicMs();
      deadlineMs ??= nowMs + this.allowedLagMs(behind, nowMs - sinceMs);
      const hasChanged = yield* waitAtMost(deps, Math.max(0, deadlineMs - nowMs), this.changed);
      const waitedMs = deps.monotonicMs() - nowMs;
      this.laggedMs += waitedMs;
      for (const target of behind) {
        target.laggedMs += waitedMs;
        if (!hasChanged) this.dropSlow(target);
      }
    }
  }

  /** Returns how much longer to wait for lagging stores, after enough others have answered in `tookMs`. */
  private allowedLagMs(behind: readonly Target[], tookMs: number): number {
    const lagMs = behind.every(({ pace }) => pace.isSlow) ? BRIEF_LAG_MS : LAG_MS;
    const stepMs = Math.max(adaptiveTimeout(LAG_MS, this.window.slowestMs), tookMs);
    return Math.min(stepMs, lagMs + LAG_SHARE * this.neededMs() - this.laggedMs);
  }

  /** Returns the time that the chunk has taken so far, without the waits for stores that were not needed. */
  private neededMs(): number {
    return this.deps.monotonicMs() - this.startedMs - this.laggedMs;
  }

  private failure(): EngineError {
    const failed = this.targets.filter(({ failure }) => failure !== null);
    const reasons = failed.map(({ node, failure }) => `${node}: ${failure}`).join(", ");
    const isFull = failed.some(({ failure }) => failure === "CHUNK_FULL");
    return new EngineError(
      isFull ? "CHUNK_FULL" : "UNAVAILABLE",
      `fewer than ${this.ackCount} nodes could store the data (${reasons})`,
    );
  }
}
