/**
 * Streams one chunk from a gateway to its chunk stores. Blocks go to all targets at once, within a
 * window. The last block seals the chunk, and its acknowledgement means that the copy is durable.
 * A store that fails or falls behind is dropped. If too few are left, a standby gets a copy at the end.
 *
 * A chunk with a code goes out as shards instead, a stripe at a time, unless one of their stores is slow.
 * If the shards that were finished would not survive a lost disk or zone, they are decoded into copies.
 */

import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import { adaptiveTimeout } from "../../../base/progress.ts";
import type { Wait } from "../../../base/waits.ts";
import type { Topology } from "../../../base/zones.ts";
import { waitAtMost } from "../../../host/host.ts";
import { Future, type Task, until, type Waiter } from "../../../host/task.ts";
import type { TransferQueue } from "../../../host/transfer-queue.ts";
import { codeOf, shardIdOf } from "../../metadata/codes.ts";
import { vitalZones } from "../../metadata/layout.ts";
import { type ChunkId, chunkName, type Shard, type WrittenChunk } from "../../metadata/schema.ts";
import type { ChunkRouter, MoverDeps, TransferContext, WaitingTransfer } from "../deps.ts";
import type { BlockPool } from "./block-pool.ts";
import { ChunkReader } from "./reader.ts";
import { Standbys } from "./standbys.ts";
import type { StoreSpeed } from "./store-paces.ts";
import { StripeBuffer } from "./stripe-buffer.ts";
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

/** A newly allocated chunk: its ID, the nodes to write it to, and how many of them must acknowledge it. */
export type NewChunk = {
  readonly id: ChunkId;
  readonly targets: readonly NodeId[];
  /** The nodes that may replace a target that fails, the best first. */
  readonly standbys: readonly NodeId[];
  readonly ackCount: number;
  /** The only target in a second zone. It is dropped if it fails, but not for being slow. */
  readonly requiredTarget: NodeId | null;
  /** All shards of the chunk's code, to be written in the place of those copies, or null. */
  readonly coded: { readonly shards: readonly Shard[]; readonly places: Topology } | null;
};

type Target = {
  readonly node: NodeId;
  /** The target's shard, or null if it gets a whole copy. */
  readonly shard: Shard | null;
  readonly file: ChunkId;
  readonly pace: StoreSpeed;
  pending: number; // blocks that the store has not answered
  /** How long the upload has waited for this store after enough others had answered. */
  laggedMs: number;
  lastCall: Waiter | null; // the request with its newest block
  failure: string | null; // why the store was dropped
};

export class ChunkWriter {
  readonly id: ChunkId;
  private readonly context: TransferContext;
  private readonly plan: NewChunk;
  private readonly isCoded: boolean;
  private readonly deps: MoverDeps;
  private readonly waiting: Set<WaitingTransfer>;
  private readonly router: ChunkRouter;
  /** How many stores the writer waits for without a limit. */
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
  private readonly stripe: StripeBuffer;
  private readonly startedMs: number;
  /** How long the upload has waited for lagging stores after enough others had answered. */
  private laggedMs = 0;
  private changed = new Future<void>(); // resolves at the next answer of a store

  constructor(context: TransferContext, chunk: NewChunk, window: TransferWindow) {
    const { deps, router, paces, uploads, spare } = context;
    const isAnySlow = chunk.coded?.shards.some(({ node }) => paces.of(node).isSlow);
    const shards = chunk.coded === null || isAnySlow ? [] : chunk.coded.shards;
    const code = shards[0] === undefined ? null : codeOf(shards[0]);
    this.id = chunk.id;
    this.context = context;
    this.plan = chunk;
    this.isCoded = code !== null;
    this.stripe = new StripeBuffer(chunk.id, code, deps.settings.blockBytes, spare);
    this.deps = deps;
    this.startedMs = deps.monotonicMs();
    this.router = router;
    this.waiting = context.waiting;
    this.ackCount = code?.dataCount ?? chunk.ackCount;
    this.requiredTarget = code === null ? chunk.requiredTarget : null;
    this.window = window;
    this.uploads = uploads;
    this.spare = spare;
    this.standbys = new Standbys(context, chunk.standbys);
    const targetOf = (node: NodeId, shard: Shard | null): Target => ({
      node,
      shard,
      file: shard === null ? chunk.id : shardIdOf(chunk.id, shard),
      pace: paces.of(node),
      pending: 0,
      laggedMs: 0,
      lastCall: null,
      failure: null,
    });
    this.targets =
      code === null
        ? chunk.targets.map((node) => targetOf(node, null))
        : shards.map((shard) => targetOf(shard.node, shard));
    for (const target of this.targets) if (this.isSkipped(target)) this.dropSlow(target);
  }

  /** Appends a copy of the data. Waits while the window is full. */
  *write(data: Uint8Array): Task<void> {
    for (let rest = data; rest.length > 0;) {
      // A full stripe is held until more data comes, because it may be the last one.
      if (this.stripe.isFull) {
        yield* this.drainTo(0, this.window);
        if (this.ticket === null && this.window.slowestMs < CONGESTED_MS) this.send(false);
        else yield* this.sendQueued();
      }
      rest = rest.subarray(this.stripe.add(rest));
    }
  }

  /** Sends the last block, and waits until enough files are durable. Throws CHUNK_FULL or UNAVAILABLE. */
  *finish(): Task<WrittenChunk> {
    const { size, width } = this.stripe;
    const isLongEnough = !this.isCoded || size >= width * this.deps.settings.blockBytes;
    invariant(isLongEnough, "a coded chunk has a whole block for each data shard");
    yield* this.drainTo(0);
    this.send(true);
    yield* this.drainTo(0);
    for (const { pace, laggedMs } of this.live())
      if (laggedMs <= BRIEF_LAG_MS + LAG_SHARE * this.neededMs()) pace.keptUp();
      else pace.wasLate(this.startedMs, this.deps.monotonicMs());
    if (this.isCoded) return yield* this.finishShards();
    const holders = this.live().map(({ node }) => node);
    const chunk = { id: this.id, size };
    if (holders.length < this.ackCount) {
      const standby = yield* this.standbys.copy(chunk, holders, this.window.blockCount);
      if (standby === null) throw this.failure();
      holders.push(standby);
    }
    invariant(holders.length >= this.ackCount, "a finished chunk has enough durable copies");
    return { ...chunk, holders, shards: [] };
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
    this.stripe.discard();
  }

  /** Returns the sealed shards, with whole copies if the loss of one disk or zone would leave too few. */
  private *finishShards(): Task<WrittenChunk> {
    const { context, plan, window } = this;
    const shards = this.live().flatMap(({ shard }) => shard ?? []);
    const chunk = { id: this.id, size: this.stripe.size, holders: [], shards };
    if (vitalZones(plan.coded?.places ?? [], chunk).length === 0) return chunk;
    this.deps.mark("table.fallback", `decodes the shards of ${chunkName(this.id)} into copies`);
    const dropped = this.targets.filter(({ failure }) => failure !== null).map(({ node }) => node);
    const others = plan.targets.filter(
      (node) => node === plan.requiredTarget || !dropped.includes(node),
    );
    const targets = others.length >= plan.ackCount ? others : plan.targets;
    const writer = new ChunkWriter(context, { ...plan, targets, coded: null }, window);
    const span = { ...chunk, from: 0, to: chunk.size };
    const reader = new ChunkReader(context, [span], window, { ...chunk, doubted: [] });
    try {
      for (let piece = yield* reader.next(); piece !== null; piece = yield* reader.next()) {
        yield* writer.write(piece);
        this.spare.release(piece);
      }
      return { ...(yield* writer.finish()), shards };
    } catch (error) {
      writer.abandon();
      throw error;
    }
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
    if (
      this.ticket === null ||
      (this.stripe.index * this.stripe.width) % TICKET_BLOCKS < this.stripe.width
    )
      this.ticket = uploads.takeTicket();
    yield* uploads.start(
      this.stripe.heldBytes,
      until((done) => this.send(false, done)),
      this.ticket,
    );
  }

  /** Sends the next stripe. `arrived` is called once enough stores have replied, or at once if none is left. */
  private send(isLast: boolean, arrived?: () => void): void {
    const { index, width } = this.stripe;
    const blocks = this.stripe.take();
    const live = this.live();
    const sentMs = this.deps.monotonicMs();
    const neededCount = Math.min(this.ackCount, live.length);
    if (neededCount === 0) arrived?.();
    let unanswered = live.length;
    for (const target of live) {
      const { file: id, shard } = target;
      const block = blocks[shard?.position ?? 0];
      invariant(block !== undefined, "a stripe has a block for each target");
      target.pending++;
      const call = this.deps.call(target.node, { kind: "chunk.write", id, index, isLast, block });
      target.lastCall = call;
      call.onDone(() => {
        const answer = call.result();
        target.pending--;
        target.pace.hasFailed = answer.kind === "refused";
        if (target.failure !== null) target.pace.droppedCount--;
        if (--unanswered === 0) for (const sent of blocks) this.spare.release(sent);
        if (live.length - unanswered === neededCount) {
          this.window.arrived(sentMs, width);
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
    if (this.stripe.index > 0)
      this.deps.call(target.node, { kind: "chunk.abandon", id: target.file });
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
    for (let limit = count; ;) {
      // The window grows with the acks that come meanwhile.
      if (window !== undefined)
        limit = Math.max(limit, Math.ceil(window.blockCount / this.stripe.width) - 1);
      const live = this.live();
      if (live.length < this.stripe.width) throw this.failure();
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
