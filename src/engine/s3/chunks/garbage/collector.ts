/**
 * The garbage collector of one chunk store. A stored chunk is garbage if it has no row and is below
 * its writer's commit floor, or if enough other nodes are listed as its holders. Both facts come
 * from this node's own replica: a stale replica collects too little, never too much. The grace
 * period only protects downloads in progress; safety does not depend on it. A recovered store may be
 * older than the chunks, so their garbage from before the recovery is held until the operator
 * releases it. A backup holds whatever becomes garbage while it runs.
 *
 * A round looks only at the queue of garbage and at the chunks that it watches: new ones that did not
 * become live. A sweep lists the disks, and finds what those two have missed.
 */

import { type Obstacle, OWED_PER_JOB_MAX, type OwedWork } from "../../../base/backlog.ts";
import { EngineError } from "../../../base/errors.ts";
import { invariant } from "../../../base/invariant.ts";
import { roundedDuration } from "../../../base/text.ts";
import { sleep } from "../../../host/host.ts";
import { SavedCursor } from "../../../host/saved-cursor.ts";
import type { Task } from "../../../host/task.ts";
import { nullable, struct, text, u53 } from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import { isCommittable } from "../../metadata/change.ts";
import { chunkAt } from "../../metadata/chunk-table.ts";
import { chunkOfFile, shardPlaceOf } from "../../metadata/codes.ts";
import { GC_QUEUE_FORMAT, s3FormatOf } from "../../metadata/format.ts";
import { isFileListed, isUnderReplicated } from "../../metadata/layout.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import {
  bootOf,
  type Chunk,
  type ChunkId,
  COPY_COUNT,
  chunkName,
  gcHoldRow,
  rowKeys,
  versionOf,
} from "../../metadata/schema.ts";
import { fileBytesOf, fileOf, storedBytesOf } from "../blocks.ts";
import { changeDigest, disksDigest, PAGE_ROWS, type S3Deps } from "../deps.ts";
import type { Repairer } from "../repair/repair.ts";
import type { ChunkStore } from "../storage/store.ts";
import { GarbageQueue, type QueuedGarbage } from "./garbage-queue.ts";

/** The most chunks in `watched`. A sweep that finds more is repeated in each round. */
const WATCHED_COUNT_MAX = 1_000_000;
const HOLD_COUNT_MAX = 64;
/** The pause between the pages of a background sweep. */
const SWEEP_PAUSE_MS = 20;
/** While space is short, a round sweeps only this long, so that the queue's garbage need not wait for the whole sweep. */
const SWEEP_SLICE_MS = 1_000;

/**
 * The state of this node's copy or shard of a chunk. It is `live` if the chunk's row lists this node, and
 * `pending` if a command could still make it so, or `unfenced` if only one of this node could. The others are garbage: a `dead` chunk has no row and
 * can never get one, and a `surplus` file is one that its chunk does not need.
 */
export type ChunkState = "live" | "pending" | "unfenced" | "dead" | "surplus";

type Tally = { chunks: number; bytes: number };
/** The chunks that a collection saw. Garbage is `waiting` in its grace period or a backup, `held` after a recovery. */
export type CollectReport = Record<"live" | "pending" | "waiting" | "held" | "deleted", Tally>;

export type CollectOptions = {
  readonly graceMs: number;
  /** Counts what would be deleted, and deletes nothing. */
  readonly isDryRun: boolean;
};

/** When the periodic collections run: the next after `nextMs`, and then one in each period. */
export type CollectSchedule = {
  readonly graceMs: number;
  readonly nextMs: number;
  readonly periodMs: number;
};

export function emptyGcReport(): CollectReport {
  const tally = (): Tally => ({ chunks: 0, bytes: 0 });
  return { live: tally(), pending: tally(), waiting: tally(), held: tally(), deleted: tally() };
}

const tally = struct({ chunks: u53, bytes: u53 });
const collectorRow = record("collector", {
  /** A digest of the disks, recovery state and format at the last sweep. If it changes or is empty, a sweep runs. */
  basis: text(16),
  /** The unfinished sweep of the disks, if any: where it resumes, and its counts so far. */
  sweep: nullable(struct({ from: text(32), stored: tally, held: tally })),
  /** The total of this node's stored chunks: the last sweep's count, adjusted for later writes and deletions. */
  stored: tally,
  held: tally, // the garbage that the last sweep kept because of a recovery
});
type CollectorRow = ReturnType<typeof collectorRow.decode>;
const NONE: Tally = { chunks: 0, bytes: 0 };

const plus = (a: Tally, b: Tally, sign = 1): Tally => ({
  chunks: Math.max(0, a.chunks + sign * b.chunks),
  bytes: Math.max(0, a.bytes + sign * b.bytes),
});
const keptIn = ({ live, pending, waiting, held }: CollectReport): Tally =>
  [pending, waiting, held].reduce((sum, each) => plus(sum, each), live);

const rowOfFile = (rows: S3Rows, id: ChunkId): Chunk | null => chunkAt(rows, chunkOfFile(id));

/** A stored chunk to examine. `sinceMs` is when it was first known as garbage, or null. */
type Candidate = { readonly id: ChunkId; readonly sinceMs: number | null };

export class ChunkCollector {
  /** Whether the last collection kept a surplus copy because a command of this node might still list it as a holder. */
  wantsFence = false;
  private readonly deps: S3Deps;
  private readonly repairer: Repairer;
  private readonly store: ChunkStore;
  private readonly queue: GarbageQueue;
  private readonly saved: SavedCursor<CollectorRow>; // the state that survives a restart
  /** The stored chunks that are not live, each with the time when it was first seen as garbage, or null. */
  private readonly watched = new Map<ChunkId, number | null>();
  /** The version at the start of the last whole pass, which has deleted or watched all garbage up to it. */
  private passedVersion = 0;
  private diskChanges = 0; // `deps.diskChanges()` at the last round
  /** The running backups, by ID. Each keeps the chunks that became garbage from `sinceMs` on from being deleted. */
  private readonly holds = new Map<
    string,
    { readonly sinceMs: number; readonly untilMs: number }
  >();

  constructor(deps: S3Deps, repairer: Repairer, store: ChunkStore) {
    this.deps = deps;
    this.repairer = repairer;
    this.store = store;
    this.queue = new GarbageQueue(deps, store);
    const blank = { basis: "", sweep: null, stored: NONE, held: NONE };
    this.saved = new SavedCursor<CollectorRow>(deps, "s3/collector", collectorRow, blank);
  }

  /** The total size of this node's chunks. It is exact after a sweep; a restart loses the last minutes' changes. */
  get storedBytes(): number {
    return this.saved.value.stored.bytes;
  }

  /** Protects every chunk that is not garbage yet from deletion, for a backup. Renew it within `forMs`. */
  hold(id: string, forMs: number): void {
    const nowMs = this.deps.monotonicMs();
    this.endHolds();
    if (!this.holds.has(id) && this.holds.size >= HOLD_COUNT_MAX)
      throw new EngineError("LOG_BUSY", `${HOLD_COUNT_MAX} backups are running`);
    this.holds.set(id, { sinceMs: this.holds.get(id)?.sinceMs ?? nowMs, untilMs: nowMs + forMs });
  }

  isHeldBy(id: string): boolean {
    this.endHolds();
    return this.holds.has(id);
  }

  private endHolds(): void {
    for (const [id, { untilMs }] of this.holds)
      if (untilMs <= this.deps.monotonicMs()) this.holds.delete(id);
  }

  stateOf(rows: S3Rows, id: ChunkId, row: Chunk | null = rowOfFile(rows, id)): ChunkState {
    if (row === null) {
      // A replica that has not reached the writer's boot yet knows nothing about this chunk.
      if (rows.version < versionOf(bootOf(id))) return "pending";
      return isCommittable(rows, id) ? "pending" : "dead";
    }
    if (isFileListed(row, id, this.deps.self)) return "live";
    if (shardPlaceOf(id) === null && isUnderReplicated(row, COPY_COUNT)) return "pending";
    return this.repairer.mayStillPlace(rows) ? "unfenced" : "surplus";
  }

  /** Says what keeps these stored files from being deleted, or by default the first that it knows as garbage. */
  owed(schedule: CollectSchedule, ids?: readonly ChunkId[]): OwedWork[] {
    const queued = this.queue.peek(this.passedVersion);
    const known = new Set([...this.watched.keys().take(PAGE_ROWS), ...queued.keys()]);
    const owed = Iterator.from(ids ?? known).flatMap((id): OwedWork[] => {
      const state = this.deps.read((rows) => this.stateOf(rows, id));
      if (state === "live") return [];
      const sinceMs = this.watched.get(id) ?? queued.get(id) ?? null;
      const obstacle = this.obstacleOf(id, state, sinceMs, schedule);
      return [{ job: "collection", subject: `chunk ${chunkName(chunkOfFile(id))}`, ...obstacle }];
    });
    return owed.take(OWED_PER_JOB_MAX).toArray();
  }

  private obstacleOf(
    id: ChunkId,
    state: ChunkState,
    sinceMs: number | null,
    { graceMs, nextMs, periodMs }: CollectSchedule,
  ): Obstacle {
    const grace = roundedDuration(graceMs);
    const leftMs = nextMs + periodMs;
    if (state === "pending" || state === "unfenced")
      return {
        reason: `a write or a repair that is under way could still use it; once its writer has ruled that out, a grace period of ${grace} begins`,
        leftMs,
      };
    if (versionOf(bootOf(id)) < this.heldBelow())
      return {
        reason: "it is from before a recovery, whose hold is not released",
        isBlocked: true,
      };
    const next = `the next collection, in ${roundedDuration(nextMs)}`;
    if (sinceMs === null)
      return { reason: `a file that is still here at ${next}, is kept for ${grace} more`, leftMs };
    if (this.isDue(sinceMs, { graceMs })) return { reason: `it is due at ${next}`, leftMs };
    if (!this.isDue(sinceMs, { graceMs: 0 })) return { reason: "a running backup holds it" };
    const age = roundedDuration(this.deps.monotonicMs() - sinceMs);
    return { reason: `it has been garbage for ${age}, and the grace period is ${grace}`, leftMs };
  }

  /** Adds the newly stored chunks to `watched`, unless the metadata already lists this node as their holder. */
  *watchSealed(): Task {
    const { deps, saved } = this;
    const sealed = yield* this.store.takeSealed();
    const bytes = sealed.reduce((sum, each) => sum + each.bytes, 0);
    saved.set({ stored: plus(saved.value.stored, { chunks: sealed.length, bytes }) });
    for (const { id } of sealed) this.watch({ id, sinceMs: null });
    for (let at = 0; at < sealed.length; at += PAGE_ROWS) {
      if (at > 0) yield* sleep(deps, 1, "collect");
      deps.read((rows) => {
        for (const { id } of sealed.slice(at, at + PAGE_ROWS))
          if (isFileListed(rowOfFile(rows, id), id, deps.self)) this.watched.delete(id);
      });
    }
  }

  /** Makes the next collection begin with a sweep, which lists every chunk on the disks. */
  *sweepSoon(): Task {
    yield* this.saved.save({ basis: "" });
  }

  /** Lists every stored chunk and deletes the garbage, without throttling, for `cairn s3 gc`. */
  *pass(report: CollectReport, options: CollectOptions): Task {
    this.wantsFence = false;
    if (!options.isDryRun) yield* this.discardDrafts();
    // A new file that this pass deletes would otherwise be counted and watched afterwards.
    yield* this.watchSealed();
    const { deps, repairer } = this;
    const version = deps.read((rows) => rows.version);
    const collect = (ids: readonly ChunkId[]): Task<unknown> =>
      this.collectWatching(ids, report, options);
    yield* this.store.eachPage("", function* ({ ids }) {
      yield* repairer.lock.hold(collect(ids));
      yield* sleep(deps, 1, "collect");
    });
    if (options.isDryRun) return;
    this.passedVersion = version;
    this.saved.set({ stored: keptIn(report), held: { ...report.held } });
  }

  /** Runs one periodic collection: a sweep if one is due, then the watched chunks, then the queue. */
  *round(report: CollectReport, options: CollectOptions): Task {
    const { deps, saved } = this;
    this.wantsFence = false;
    yield* this.discardDrafts();
    yield* this.watchSealed();
    yield* this.sweepIfDue(report.deleted, options);
    const ids = [...this.watched.keys()];
    for (let at = 0; at < ids.length; at += PAGE_ROWS) {
      const page = ids.slice(at, at + PAGE_ROWS);
      yield* this.repairer.lock.hold(this.collectWatching(page, report, options));
      yield* sleep(deps, 1, "collect");
    }
    yield* this.queue.drain((chunks) => this.collectQueued(chunks, report, options));
    report.held = { ...saved.value.held };
    report.live = plus(saved.value.stored, keptIn({ ...report, live: NONE }), -1);
    yield* saved.save();
  }

  /** Starts or resumes a sweep. */
  private *sweepIfDue(deleted: Tally, options: CollectOptions): Task {
    const { deps, saved, repairer, store } = this;
    const changes = deps.diskChanges();
    // What became garbage before the rows had a queue needs a sweep.
    const hasQueue = deps.read(s3FormatOf) >= GC_QUEUE_FORMAT;
    const basis = changeDigest([disksDigest(deps), this.heldBelow(), hasQueue]);
    const isNew = changes !== this.diskChanges || basis !== saved.value.basis || this.queue.hasGap;
    if (isNew) yield* saved.save({ basis, sweep: { from: "", stored: NONE, held: NONE } });
    this.diskChanges = changes;
    const { sweep } = saved.value;
    if (sweep === null) return;
    const found = { ...emptyGcReport(), deleted };
    const counted = () => ({
      stored: plus(sweep.stored, keptIn(found)),
      held: plus(sweep.held, found.held),
    });
    const collect = (ids: readonly ChunkId[]): Task<boolean> =>
      this.collectWatching(ids, found, options);
    let isComplete = true;
    let isPaused = false;
    const sliceEndMs = deps.monotonicMs() + SWEEP_SLICE_MS;
    yield* store.eachPage(sweep.from, function* ({ ids, position }) {
      if (position !== null) {
        yield* saved.advance({ sweep: { from: position, ...counted() } });
        const isSliceOver = position !== sweep.from && deps.monotonicMs() >= sliceEndMs;
        isPaused = isSliceOver && store.isShortOfSpace;
        if (isPaused) return "stop";
      }
      if (!(yield* repairer.lock.hold(collect(ids)))) isComplete = false;
      return yield* sleep(deps, SWEEP_PAUSE_MS, "collect");
    });
    if (!isComplete) saved.set({ basis: "" });
    if (!isPaused) yield* saved.save({ sweep: null, ...counted() });
  }

  private *discardDrafts(): Task {
    const isOver = (rows: S3Rows, id: ChunkId): boolean =>
      rows.has(rowKeys.chunk(chunkOfFile(id))) || this.stateOf(rows, id) === "dead";
    yield* this.store.discardDrafts((ids) =>
      this.deps.read((rows) => ids.filter((id) => isOver(rows, id))),
    );
  }

  /** Collects these chunks and watches those that may be due later. Returns false if `watched` is full. */
  private *collectWatching(
    ids: readonly ChunkId[],
    report: CollectReport,
    options: CollectOptions,
  ): Task<boolean> {
    const candidates = ids.map((id) => ({ id, sinceMs: this.watched.get(id) ?? null }));
    const kept = yield* this.collect(candidates, report, options);
    for (const id of ids) this.watched.delete(id);
    return kept.filter((each) => !this.watch(each)).length === 0;
  }

  private *collectQueued(
    chunks: readonly QueuedGarbage[],
    report: CollectReport,
    options: CollectOptions,
  ): Task<QueuedGarbage[]> {
    const due: QueuedGarbage[] = [];
    const kept: QueuedGarbage[] = [];
    for (const chunk of chunks)
      if (this.watched.has(chunk.id)) kept.push(chunk);
      else if (this.isDue(chunk.sinceMs, options)) due.push(chunk);
      else {
        kept.push(chunk);
        report.waiting.chunks++;
        report.waiting.bytes += storedBytesOf(chunk.size, this.deps.settings.blockBytes);
      }
    if (due.length === 0) return kept;
    return [...kept, ...(yield* this.repairer.lock.hold(this.collect(due, report, options)))];
  }

  /** Deletes the garbage that is due. Returns the copies that may be due later. The caller holds the lock. */
  private *collect<T extends Candidate>(
    candidates: readonly T[],
    report: CollectReport,
    options: CollectOptions,
  ): Task<T[]> {
    const { deps, store, saved } = this;
    const others: (T & { readonly state: ChunkState })[] = [];
    deps.read((rows) => {
      for (const each of candidates) {
        const row = rowOfFile(rows, each.id);
        const state = this.stateOf(rows, each.id, row);
        if (state !== "live" || row === null) others.push({ ...each, state });
        else {
          report.live.chunks++;
          const { blockBytes } = deps.settings;
          report.live.bytes += fileBytesOf(fileOf(row, each.id, blockBytes), blockBytes);
        }
      }
    });
    const heldBelow = this.heldBelow();
    const nowMs = deps.monotonicMs();
    const sizes = yield* store.bytesOf(others.map(({ id }) => id));
    const doomed: ChunkId[] = [];
    const kept: T[] = [];
    for (const [at, each] of others.entries()) {
      const { id, state } = each;
      const bytes = sizes[at] ?? 0;
      const sinceMs = each.sinceMs ?? nowMs;
      const isHeld = versionOf(bootOf(id)) < heldBelow;
      // An empty file or a damaged row needs no grace period, since no download can be using it.
      const isDue = bytes === 0 || this.isDue(sinceMs, options);
      this.wantsFence ||= state === "unfenced";
      const isPending = state === "pending" || state === "unfenced";
      const fate = isPending ? "pending" : isHeld ? "held" : isDue ? "deleted" : "waiting";
      const isDeleted = fate === "deleted" && !options.isDryRun;
      if (isDeleted) doomed.push(id);
      if (bytes === 0) continue;
      report[fate].chunks++;
      report[fate].bytes += bytes;
      if (isDeleted) {
        saved.set({ stored: plus(saved.value.stored, { chunks: 1, bytes }, -1) });
        const kind = shardPlaceOf(id) === null ? "chunk" : "shard";
        deps.mark("table.collected", `deletes ${kind} ${chunkName(id)}, which no object uses`);
      } else if (fate !== "held")
        kept.push({ ...each, sinceMs: fate === "pending" ? null : sinceMs });
    }
    const isListed = (rows: S3Rows, id: ChunkId): boolean =>
      isFileListed(rowOfFile(rows, id), id, deps.self);
    invariant(
      doomed.length === 0 || !deps.read((rows) => doomed.some((id) => isListed(rows, id))),
      "garbage does not become live while the collector has the lock",
    );
    yield* store.remove(doomed);
    return kept;
  }

  private watch({ id, sinceMs }: Candidate): boolean {
    const hasRoom = this.watched.size < WATCHED_COUNT_MAX;
    if (hasRoom) this.watched.set(id, sinceMs);
    return hasRoom;
  }

  private isDue(sinceMs: number, { graceMs }: Pick<CollectOptions, "graceMs">): boolean {
    this.endHolds();
    const isHeld = this.holds.values().some((hold) => hold.sinceMs <= sinceMs);
    return this.deps.monotonicMs() - sinceMs >= graceMs && !isHeld;
  }

  private heldBelow(): number {
    return this.deps.read((rows) => rows.get(rowKeys.gcHold(), gcHoldRow)?.version ?? 0);
  }
}
