/**
 * Checks this node's copies of given chunks, and makes those that it should hold. A new copy is made
 * durable first and listed after. A damaged copy is replaced in place, block by block, from whichever
 * holder has that block intact. Copies that fail are remembered, and tried again by themselves.
 */

import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import { forEachTask, type Task, TaskMutex } from "../../../host/task.ts";
import { isCommittable } from "../../metadata/change.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import { type Chunk, type ChunkId, chunkName, rowKeys } from "../../metadata/schema.ts";
import { storedBytesOf } from "../blocks.ts";
import type { ChunkIdAllocator } from "../chunk-ids.ts";
import { batchesOf, chunkAt, scanChunks } from "../chunk-rows.ts";
import { commit, PAGE_ROWS, type S3Deps } from "../deps.ts";
import type { CheckDepth } from "../lane.ts";
import type { Placement } from "../placement.ts";
import type { ChunkStore } from "../storage/store.ts";
import type { ChunkMover } from "../transfer/mover.ts";

/** How many chunks a repair copies at once: `busy` while clients move data through this node, else `idle`. */
const COPY_WIDTH = { busy: 8, idle: 32 };
const READ_WIDTH = 8;
/** How many commands that register new copies are sent at once. The leader commits them in a batch or two. */
const LIST_WIDTH = 64;
/** The most failed copies that are tracked. A check finds the others again once the list has shrunk. */
const UNRESTORED_MAX = 10_000;
export const RETRY_MS = 30_000;

export type RepairReport = {
  /** The number of checked chunks that this node should hold. */
  chunks: number;
  bytes: number;
  /** The number of this node's copies that were found damaged or missing. */
  damaged: number;
  repaired: number;
  /** The copies that this node added to chunks with too few. */
  copied: number;
  /** Repairs and copies that did not succeed. */
  failed: number;
};

export const newRepairReport = (): RepairReport => ({
  chunks: 0,
  bytes: 0,
  damaged: 0,
  repaired: 0,
  copied: 0,
  failed: 0,
});

/** A failed attempt to copy a chunk here. `isLost` means that no holder has an intact copy. */
type Failure = { readonly isLost: boolean; readonly triedMs: number };
/** Marks a new copy as replacing a holder: `lacking`, which has lost its copy, or else a misplaced holder. */
type Move = { readonly lacking?: NodeId };

type Parts = {
  readonly deps: S3Deps;
  readonly placement: Placement;
  readonly sessions: ChunkIdAllocator;
  readonly store: ChunkStore;
  readonly mover: Pick<ChunkMover, "transferCount">;
};

export class Repairer {
  /** Held while chunks are copied or deleted, so that the collector never races a copy. */
  readonly lock = new TaskMutex();
  /** Called when a reader or the scrubber finds a copy missing that this node did not know to be missing. */
  onMissing: (chunk: Chunk) => void = () => {};
  private readonly deps: S3Deps;
  private readonly placement: Placement;
  private readonly sessions: ChunkIdAllocator;
  private readonly store: ChunkStore;
  private readonly mover: Parts["mover"];
  /** Copies that this node should have and could not make. `retryFailures` takes them in turn. */
  private readonly unrestored = new Map<ChunkId, Failure>();
  private hasOverflowed = false; // a failure did not fit into `unrestored`
  /** The number of full repair passes in progress. While one runs, a missing copy need not trigger another. */
  private passCount = 0;
  /** The fencing token of this process's latest `placed` command: a chunk ID that the commit floor can void. */
  private lastGuard: ChunkId | null = null;

  constructor({ deps, placement, sessions, store, mover }: Parts) {
    this.deps = deps;
    this.placement = placement;
    this.sessions = sessions;
    this.store = store;
    this.mover = mover;
  }

  /**
   * Whether a `placed` command of this node could still be committed after the state in `rows`.
   * While one could, an unlisted copy must stay: the command would list a copy that is gone.
   */
  mayStillPlace(rows: S3Rows): boolean {
    const boot = this.sessions.bootNumber;
    if (boot === null || !rows.has(rowKeys.boot(boot))) return true;
    return this.lastGuard !== null && isCommittable(rows, this.lastGuard);
  }

  /** Returns the chunks that this node failed to copy: with `isLost`, those with no intact copy; else the rest. */
  failures(isLost: boolean): ChunkId[] {
    return [...this.unrestored].filter(([, each]) => each.isLost === isLost).map(([id]) => id);
  }

  /** Returns true, once, when the list of failed copies has overflowed and is half empty again. */
  takeOverflow(): boolean {
    const isDue = this.hasOverflowed && this.unrestored.size <= UNRESTORED_MAX / 2;
    if (isDue) this.hasOverflowed = false;
    return isDue;
  }

  /** Loads the failed copies that earlier processes have marked on disk. */
  *loadFailures(): Task {
    for (const id of yield* this.store.lane.call("markedDamaged"))
      this.unrestored.set(id, { isLost: false, triedMs: -RETRY_MS });
    this.hasOverflowed ||= this.unrestored.size >= UNRESTORED_MAX;
  }

  /** Forgets the failed copies of deleted chunks. */
  forgetDeleted(): void {
    this.chunksOf([...this.unrestored.keys()]);
  }

  /** Retries the next page of failed copies, each after `RETRY_MS`, and forgets deleted chunks. */
  *retryFailures(report: RepairReport): Task {
    const page = this.unrestored.entries().take(PAGE_ROWS).toArray();
    for (const [id, failure] of page)
      if (this.unrestored.delete(id)) this.unrestored.set(id, failure);
    const restedMs = this.deps.monotonicMs() - RETRY_MS;
    const hasRested = ({ id }: Chunk): boolean =>
      (this.unrestored.get(id)?.triedMs ?? restedMs) <= restedMs;
    const chunks = this.chunksOf(page.map(([id]) => id));
    yield* this.visit(chunks.filter(hasRested), report, { reads: true });
  }

  /** Checks the copies that readers reported. */
  *checkSuspects(report: RepairReport): Task {
    for (const id of [...this.store.suspects]) {
      yield* this.visit(this.chunksOf([id]), report, { reads: true });
      yield* this.replaceFullHolder(id, report);
      this.store.suspects.delete(id);
    }
  }

  /** Returns the chunks whose local copy is missing, and was not known to be. */
  *newlyMissing(chunks: readonly Chunk[]): Task<Chunk[]> {
    const isOwn = ({ id, holders }: Chunk): boolean =>
      holders.includes(this.deps.self) && !this.unrestored.has(id);
    const lacking = yield* this.store.lacking(chunks.filter(isOwn));
    return this.chunksOf(lacking.map(({ id }) => id)).filter(isOwn);
  }

  /** Checks and repairs all chunks, or only those that `node` holds. */
  *pass(report: RepairReport, depth: CheckDepth, node?: NodeId): Task {
    const isChosen = ({ holders }: Chunk): boolean => node === undefined || holders.includes(node);
    this.passCount++;
    try {
      yield* scanChunks(this.deps, (batch) => this.visit(batch.filter(isChosen), report, depth));
    } finally {
      this.passCount--;
    }
  }

  /** Adds a local copy to each under-replicated chunk that belongs here. `depth` also checks existing copies. */
  *visit(
    chunks: readonly Chunk[],
    report: RepairReport,
    depth: CheckDepth | null,
    readWidth = READ_WIDTH,
  ): Task {
    const own: Chunk[] = [];
    const wanted: Chunk[] = [];
    for (const chunk of chunks)
      if (chunk.holders.includes(this.deps.self)) own.push(chunk);
      else if (this.shouldCopy(chunk)) wanted.push(chunk);
      else this.forget(chunk.id);
    if (depth !== null) wanted.push(...(yield* this.badAmong(own, report, depth, readWidth)));
    for (const batch of batchesOf(wanted)) yield* this.lock.hold(this.restore(batch, report, null));
  }

  /**
   * Copies chunks to this node, each in the place of a holder where it does not belong. Returns false
   * if that failed, or if another node took such a place first.
   */
  *takeOver(chunks: readonly Chunk[], report: RepairReport): Task<boolean> {
    yield* this.lock.hold(this.restore(chunks, report, {}));
    const now = this.chunksOf(chunks.map(({ id }) => id));
    return now.every(({ holders }) => holders.includes(this.deps.self));
  }

  /** Looks up chunks in the metadata. Deleted chunks are omitted, and their recorded failures are forgotten. */
  chunksOf(ids: readonly ChunkId[]): Chunk[] {
    const chunks =
      ids.length === 0 ? [] : this.deps.read((rows) => ids.map((id) => chunkAt(rows, id)));
    for (const [at, id] of ids.entries()) if (chunks[at] === null) this.forget(id);
    return chunks.filter((chunk) => chunk !== null);
  }

  /** Takes over a chunk from a holder that has lost its copy and has no space to restore it. */
  private *replaceFullHolder(id: ChunkId, report: RepairReport): Task {
    const { deps } = this;
    const [chunk] = this.chunksOf([id]);
    if (chunk === undefined || chunk.holders.includes(deps.self)) return;
    for (const node of chunk.holders) {
      const answer = yield* deps.call(node, { kind: "chunk.read", id, index: 0 });
      if (answer.kind === "chunk.block" && answer.block === null)
        return yield* this.lock.hold(this.restore([chunk], report, { lacking: node }));
    }
  }

  private askStandIn({ id, holders }: Chunk): void {
    const { deps, placement } = this;
    const others = holders.filter((node) => node !== deps.self);
    const other = placement.order(id, others).find((node) => node !== deps.self);
    if (other !== undefined && holders.includes(deps.self))
      deps.call(other, { kind: "chunk.suspect", id });
  }

  private *badAmong(
    own: readonly Chunk[],
    report: RepairReport,
    depth: CheckDepth,
    readWidth: number,
  ): Task<Chunk[]> {
    const { deps, store } = this;
    const doubted = depth.reads ? [] : yield* store.lacking(own);
    const forget = (id: ChunkId): void => this.forget(id);
    yield* forEachTask(depth.reads ? own : [], readWidth, function* (chunk) {
      if (yield* store.isWhole(chunk, depth)) forget(chunk.id);
      else doubted.push(chunk);
    });
    report.chunks += own.length;
    for (const { size } of own) report.bytes += size;
    // The collector may have deleted a copy since its row was read.
    const current = this.chunksOf(doubted.map(({ id }) => id));
    const bad = current.filter(({ holders }) => holders.includes(deps.self));
    report.damaged += bad.length;
    for (const { id } of bad)
      deps.mark("table.bad-copy", `the copy of ${chunkName(id)} is damaged or missing`);
    // After `unrestored` has overflowed, known losses would look like new ones.
    if (depth.reads && this.passCount === 0 && !this.hasOverflowed)
      for (const chunk of yield* this.newlyMissing(bad)) this.onMissing(chunk);
    return bad;
  }

  /** Whether the chunk lacks copies, and this node is among the best places for them. */
  private shouldCopy({ id, holders }: Chunk): boolean {
    const { placement, deps } = this;
    const lacking = placement.copyCount - holders.filter((node) => placement.counts(node)).length;
    if (lacking <= 0) return false;
    return placement.order(id, holders).slice(0, lacking).includes(deps.self);
  }

  /** Copies chunks here durably, and then registers this node as their holder. The caller holds the lock. */
  private *restore(wanted: readonly Chunk[], report: RepairReport, move: Move | null): Task {
    const isOwn = ({ holders }: Chunk): boolean => holders.includes(this.deps.self);
    const bad = new Set(wanted.filter(isOwn).map(({ id }) => id));
    // Other work may have listed a copy while this waited for the lock.
    const chunks = this.chunksOf(wanted.map(({ id }) => id)).filter(
      (chunk) => isOwn(chunk) === bad.has(chunk.id),
    );
    const durable: Chunk[] = [];
    const width = this.mover.transferCount > 0 ? COPY_WIDTH.busy : COPY_WIDTH.idle;
    yield* forEachTask(chunks, width, (chunk) => {
      const work = isOwn(chunk) ? this.replace(chunk, report) : this.obtain(chunk, durable);
      return this.attempt(work, chunk, report, move);
    });
    yield* forEachTask(durable, LIST_WIDTH, (chunk) =>
      this.attempt(this.list(chunk, report, move), chunk, report, move),
    );
  }

  private *attempt(work: Task, chunk: Chunk, report: RepairReport, move: Move | null): Task {
    try {
      yield* work;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      report.failed++;
      if (error.code === "CHUNK_FULL") this.askStandIn(chunk);
      if (move === null) yield* this.remember(chunk, error.code === "CHUNK_UNREADABLE");
      this.deps.mark("table.repair-failed", error.message);
    }
  }

  private *replace(chunk: Chunk, report: RepairReport): Task {
    yield* this.copy(chunk);
    this.forget(chunk.id);
    report.repaired++;
    this.deps.mark("table.repaired", `the copy of ${chunkName(chunk.id)} is replaced`);
  }

  private *obtain(chunk: Chunk, durable: Chunk[]): Task {
    if (yield* this.store.isWhole(chunk, { reads: true })) yield* this.store.adopt(chunk);
    else {
      yield* this.copy(chunk);
      const bytes = storedBytesOf(chunk.size, this.deps.settings.blockBytes);
      this.store.recordSealed({ id: chunk.id, bytes });
    }
    durable.push(chunk);
  }

  private *remember({ id }: Chunk, isLost: boolean): Task {
    const isNew = !this.unrestored.has(id);
    if (isNew && this.unrestored.size >= UNRESTORED_MAX) {
      this.hasOverflowed = true;
      return;
    }
    this.unrestored.set(id, { isLost, triedMs: this.deps.monotonicMs() });
    // An under-replicated chunk needs no marker file, since the metadata records it across restarts.
    if (isNew && !this.deps.read((rows) => rows.has(rowKeys.owed(id)) && !this.isListed(rows, id)))
      yield* this.store.lane.call("markDamaged", id);
  }

  private isListed(rows: S3Rows, id: ChunkId): boolean {
    return chunkAt(rows, id)?.holders.includes(this.deps.self) === true;
  }

  private forget(id: ChunkId): void {
    // If the marker file is not removed, it only costs one more check after the next start.
    if (this.unrestored.delete(id)) this.store.lane.call("unmarkDamaged", id);
  }

  private *copy(chunk: Chunk): Task {
    const { deps, placement } = this;
    // This node's own copy comes last: it may have the only intact version of some block.
    const isOther = (node: NodeId): boolean => node !== deps.self && deps.members().includes(node);
    const others = placement.copySources(chunk.id, chunk.holders.filter(isOther));
    const sources = chunk.holders.includes(deps.self) ? [...others, deps.self] : others;
    yield* this.store.copy(chunk, sources);
  }

  private *list({ id, holders }: Chunk, report: RepairReport, move: Move | null): Task {
    const { deps, placement } = this;
    invariant(!holders.includes(deps.self), "only a node without a listed copy asks to be listed");
    const guard = yield* this.sessions.open();
    invariant((this.lastGuard ?? "") < guard, "the floor passes the newest guard last");
    this.lastGuard = guard;
    const gone = holders.filter((node) => node === move?.lacking || placement.isGone(node));
    const leaving = holders.filter((node) => !placement.staying().includes(node));
    const spare = move === null ? leaving : placement.displaced(id, holders);
    // Replace a holder that is gone before one whose copy is still readable.
    const replaces = gone.length > 0 ? gone : spare;
    yield* this.sessions.commit(
      guard,
      commit(deps, { kind: "placed", guard, chunk: id, node: deps.self, replaces }),
    );
    this.forget(id);
    report.copied++;
    deps.mark("table.copied", `${chunkName(id)} has a new copy here`);
  }
}
