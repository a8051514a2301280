/**
 * Checks this node's copies and shards of given chunks, and makes those that it should hold. A new file is
 * made durable first and listed after. A damaged one is replaced in place, block by block, from whichever
 * files have or give that block intact. Files that fail are remembered, and tried again by themselves.
 */

import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import { forEachTask, type Task, TaskMutex } from "../../../host/task.ts";
import { isCommittable } from "../../metadata/change.ts";
import { chunkAt } from "../../metadata/chunk-table.ts";
import {
  chunkOfFile,
  codeOf,
  isParity,
  possibleFilesOf,
  shardIdOf,
  shardPlaceOf,
} from "../../metadata/codes.ts";
import {
  filesOn,
  isFileListed,
  keptOn,
  type LayoutRules,
  nodesOf,
  nodesOfForm,
  strongestForm,
} from "../../metadata/layout.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import { type Chunk, type ChunkId, chunkName, fileText, rowKeys } from "../../metadata/schema.ts";
import { type ChunkFile, fileBytesOf, fileOf } from "../blocks.ts";
import type { ChunkIdAllocator } from "../chunk-ids.ts";
import { batchesOf, scanChunks } from "../chunk-rows.ts";
import { type ChunkSources, commit, PAGE_ROWS, type S3Deps } from "../deps.ts";
import type { CheckDepth } from "../lane.ts";
import type { Placement } from "../placement.ts";
import { needsRepair, planRepair } from "../shard-placement.ts";
import type { ChunkStore } from "../storage/store.ts";
import type { ChunkMover } from "../transfer/mover.ts";
import { WideningGate } from "./widening.ts";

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

/** A failed attempt to copy a chunk here. */
type Failure = {
  /** Whether no holder has an intact copy. */
  readonly isLost: boolean;
  /** Whether the chunk's row may list this node for the file. Otherwise the file would have been a further one. */
  readonly isListed: boolean;
  readonly triedMs: number;
  /** The attempts of this process, and the error of the last. */
  readonly tryCount: number;
  readonly why: string;
};
/** Marks a new copy as replacing a holder: `lacking`, which lacks its copy or room, or else a misplaced holder. */
type Move = { readonly lacking?: NodeId | undefined };

/** A copy or a shard, with the row of its chunk. */
export type FileOfRow = ChunkFile<Chunk>;

type Parts = {
  readonly deps: S3Deps;
  readonly placement: Placement;
  readonly chunkIds: ChunkIdAllocator;
  readonly store: ChunkStore;
  readonly mover: Pick<ChunkMover, "transferCount">;
};

export class Repairer {
  /** Held while chunks are copied or deleted, so that the collector never races a copy. */
  readonly lock = new TaskMutex();
  /** Held for a batch of conversions or moves and the pause after it, so that they share one rate. */
  readonly pace = new TaskMutex();
  readonly widening: WideningGate;
  /** Copies that this node should have and could not make. `retryFailures` takes them in turn. */
  readonly unrestored = new Map<ChunkId, Failure>();
  /** Called when a reader or the scrubber finds a copy missing that this node did not know to be missing. */
  onMissing: (chunk: Chunk) => void = () => {};
  private readonly deps: S3Deps;
  private readonly placement: Placement;
  private readonly chunkIds: ChunkIdAllocator;
  private readonly store: ChunkStore;
  private readonly mover: Parts["mover"];
  /** The chunks of which another node has built the shard that this one meant to. */
  private readonly contested = new Set<ChunkId>();
  private hasOverflowed = false; // a failure did not fit into `unrestored`
  /** The number of full repair passes in progress. While one runs, a missing copy need not trigger another. */
  private passCount = 0;
  /** The fencing token of this process's latest `placed` command: a chunk ID that the commit floor can void. */
  private lastGuard: ChunkId | null = null;

  constructor({ deps, placement, chunkIds, store, mover }: Parts) {
    this.deps = deps;
    this.placement = placement;
    this.chunkIds = chunkIds;
    this.store = store;
    this.mover = mover;
    this.widening = new WideningGate({ deps, placement, store });
  }

  /**
   * Whether a `placed` command of this node could still be committed after the state in `rows`.
   * While one could, an unlisted copy must stay: the command would list a copy that is gone.
   */
  mayStillPlace(rows: S3Rows): boolean {
    const boot = this.chunkIds.bootNumber;
    if (boot === null || !rows.has(rowKeys.boot(boot))) return true;
    return this.lastGuard !== null && isCommittable(rows, this.lastGuard);
  }

  /** Returns the chunks that this node failed to copy: with `isLost`, those with no intact copy; else the rest. */
  failures(isLost: boolean): ChunkId[] {
    const failed = [...this.unrestored].filter(([, each]) => each.isLost === isLost);
    return [...new Set(failed.map(([id]) => chunkOfFile(id)))];
  }

  /** Returns those of `failures(false)` of which this node lacks no file that their row lists. */
  failedAdditions(): ChunkId[] {
    const listed = [...this.unrestored].filter(([, { isListed }]) => isListed);
    const lacking = new Set(listed.map(([id]) => chunkOfFile(id)));
    return this.failures(false).filter((id) => !lacking.has(id));
  }

  /** Returns true, once, when the list of failed copies has overflowed and is half empty again. */
  takeOverflow(): boolean {
    const isDue = this.hasOverflowed && this.unrestored.size <= UNRESTORED_MAX / 2;
    if (isDue) this.hasOverflowed = false;
    return isDue;
  }

  /** Loads the failed copies that earlier processes have marked on disk. */
  *loadFailures(): Task {
    const untried = { isLost: false, isListed: true, triedMs: -RETRY_MS, tryCount: 0, why: "" };
    for (const id of yield* this.store.lane.call("markedDamaged")) this.unrestored.set(id, untried);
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
    const rested = page.filter(([, { triedMs }]) => triedMs <= restedMs);
    const due = new Set(rested.map(([id]) => chunkOfFile(id)));
    const chunks = this.chunksOf(page.map(([id]) => id)).filter(({ id }) => due.has(id));
    yield* this.visit(chunks, report, { reads: true });
  }

  /** Checks the files that readers reported, and the chunks whose repair met that of another node. */
  *checkSuspects(report: RepairReport): Task {
    for (const id of [...this.store.suspects]) {
      yield* this.visit(this.chunksOf([id]), report, { reads: true });
      yield* this.replaceFullHolder(id, report);
      this.store.suspects.delete(id);
    }
    const contested = [...this.contested];
    this.contested.clear();
    yield* this.visit(this.chunksOf(contested), report, null);
  }

  /** Returns the chunks of which a local file is missing, and was not known to be. */
  *newlyMissing(chunks: readonly Chunk[]): Task<Chunk[]> {
    const isUnknown = ({ id }: FileOfRow): boolean => !this.unrestored.has(id);
    const own = chunks.flatMap((chunk) => this.ownFilesOf(chunk)).filter(isUnknown);
    const lacking = this.stillOwn(yield* this.store.lacking(own));
    return lacking.filter(isUnknown).map(({ chunk }) => chunk);
  }

  /** Checks and repairs all chunks, or only those that `node` holds. */
  *pass(report: RepairReport, depth: CheckDepth, node?: NodeId): Task {
    const isChosen = (chunk: Chunk): boolean => node === undefined || nodesOf(chunk).includes(node);
    this.passCount++;
    try {
      yield* scanChunks(this.deps, (batch) => this.visit(batch.filter(isChosen), report, depth));
    } finally {
      this.passCount--;
    }
  }

  /** Adds a local file to each under-replicated chunk that belongs here. `depth` also checks existing files. */
  *visit(
    chunks: readonly Chunk[],
    report: RepairReport,
    depth: CheckDepth | null,
    readWidth = READ_WIDTH,
  ): Task {
    const { deps, placement } = this;
    if (chunks.length === 0) return;
    const rules = placement.rules();
    const own: FileOfRow[] = [];
    const wanted: FileOfRow[] = [];
    for (const chunk of chunks) {
      const id = this.fileToRepair(rules, chunk);
      if (id !== null) wanted.push(fileOf(chunk, id, deps.settings.blockBytes));
      own.push(...this.ownFilesOf(chunk));
      for (const other of this.unrestored.size === 0 ? [] : possibleFilesOf(chunk.id))
        if (other !== id && !isFileListed(chunk, other, deps.self)) this.forget(other);
    }
    if (depth !== null) wanted.push(...(yield* this.badAmong(own, report, depth, readWidth)));
    for (const batch of batchesOf(wanted)) yield* this.lock.hold(this.restore(batch, report, null));
  }

  /** Returns the file that this node should add to a chunk that lacks some, or null. */
  fileToRepair(rules: LayoutRules, chunk: Chunk): ChunkId | null {
    const { deps, placement } = this;
    if (!needsRepair(placement, chunk)) return null;
    const code = strongestForm(chunk);
    for (const { form, added } of planRepair(placement, rules, chunk)) {
      const own = added.find(({ node }) => node === deps.self);
      const isWidening = code !== null && form !== code;
      if (own !== undefined && (!isWidening || this.widening.allows(chunk, form))) return own.id;
    }
    return null;
  }

  /**
   * Builds files that no repair needs: for a conversion, or each in the place of `replaced` or of a holder where
   * it does not belong. Returns false if that failed, or if another node took such a place first.
   */
  *takeOver(files: readonly FileOfRow[], report: RepairReport, replaced?: NodeId): Task<boolean> {
    yield* this.lock.hold(this.restore(files, report, { lacking: replaced }));
    return this.withNewestRows(files).every((file) => this.isOwn(file));
  }

  /** Looks up the chunks of these files. Deleted chunks are omitted, and their recorded failures are forgotten. */
  chunksOf(ids: readonly ChunkId[]): Chunk[] {
    const chunks =
      ids.length === 0
        ? []
        : this.deps.read((rows) => ids.map((id) => chunkAt(rows, chunkOfFile(id))));
    for (const [at, id] of ids.entries()) if (chunks[at] === null) this.forget(id);
    const found = chunks.filter((chunk) => chunk !== null);
    return [...new Map(found.map((chunk) => [chunk.id, chunk])).values()];
  }

  private ownFilesOf(chunk: Chunk): FileOfRow[] {
    const { self, settings } = this.deps;
    return filesOn(chunk, self).map((id) => fileOf(chunk, id, settings.blockBytes));
  }

  private isOwn({ id, chunk }: FileOfRow): boolean {
    return isFileListed(chunk, id, this.deps.self);
  }

  /** Returns the files of chunks that still exist, with their present rows. */
  private withNewestRows(files: readonly FileOfRow[]): FileOfRow[] {
    const rows = new Map(this.chunksOf(files.map(({ id }) => id)).map((row) => [row.id, row]));
    return files.flatMap((file) => {
      const chunk = rows.get(file.chunk.id);
      return chunk === undefined ? [] : { ...file, chunk };
    });
  }

  private stillOwn(files: readonly FileOfRow[]): FileOfRow[] {
    return this.withNewestRows(files).filter((file) => this.isOwn(file));
  }

  /** Takes over a file from a holder that has lost it and has no space to restore it. */
  private *replaceFullHolder(id: ChunkId, report: RepairReport): Task {
    const { deps } = this;
    const [chunk] = this.chunksOf([id]);
    if (chunk === undefined) return;
    const file = fileOf(chunk, id, deps.settings.blockBytes);
    if (siblingsOf(file).includes(deps.self)) return;
    for (const node of holdersOf(file)) {
      const answer = yield* deps.call(node, { kind: "chunk.read", id, index: 0 });
      if (answer.kind === "chunk.block" && answer.block === null)
        return yield* this.lock.hold(this.restore([file], report, { lacking: node }));
    }
  }

  private askStandIn(file: FileOfRow): void {
    const { deps, placement } = this;
    const others = siblingsOf(file).filter((node) => node !== deps.self);
    const other = placement.order(file.chunk.id, others).find((node) => node !== deps.self);
    if (other !== undefined && this.isOwn(file))
      deps.call(other, { kind: "chunk.suspect", id: file.id });
  }

  private *badAmong(
    own: readonly FileOfRow[],
    report: RepairReport,
    depth: CheckDepth,
    readWidth: number,
  ): Task<FileOfRow[]> {
    const { deps, store } = this;
    const doubted = depth.reads ? [] : yield* store.lacking(own);
    const forget = (id: ChunkId): void => this.forget(id);
    const isGood = (file: FileOfRow): Task<boolean> => this.isGood(file, depth);
    yield* forEachTask(depth.reads ? own : [], readWidth, function* (file) {
      if (yield* isGood(file)) forget(file.id);
      else doubted.push(file);
    });
    report.chunks += own.length;
    for (const { size } of own) report.bytes += size;
    // The collector may have deleted a file since its row was read.
    const bad = this.stillOwn(doubted);
    report.damaged += bad.length;
    for (const { id } of bad) deps.mark("table.bad-copy", `${fileText(id)} is damaged or missing`);
    // After `unrestored` has overflowed, known losses would look like new ones.
    if (depth.reads && this.passCount === 0 && !this.hasOverflowed)
      for (const chunk of yield* this.newlyMissing(bad.map((file) => file.chunk)))
        this.onMissing(chunk);
    return bad;
  }

  /** Reads a file. Only parity can be wrong behind right checksums, so one of its stripes is computed again. */
  private *isGood(file: FileOfRow, depth: CheckDepth): Task<boolean> {
    if (!(yield* this.store.isWhole(file, depth))) return false;
    const place = shardPlaceOf(file.id);
    if (place === null || !isParity(place)) return true;
    return yield* this.store.isParityRight(file, this.sourcesOf(file));
  }

  /** Makes files here durably, and then registers this node as their holder. The caller holds the lock. */
  private *restore(wanted: readonly FileOfRow[], report: RepairReport, move: Move | null): Task {
    const stateOf = (file: FileOfRow): string =>
      shardPlaceOf(file.id) === null ? `${this.isOwn(file)}` : `${holdersOf(file)}`;
    const planned = new Map(wanted.map((file) => [file.id, stateOf(file)]));
    // Other work may have listed a file while this waited for the lock.
    const files = this.withNewestRows(wanted).filter((file) => {
      const isAsPlanned = stateOf(file) === planned.get(file.id);
      if (!isAsPlanned && move === null) this.planAgain(file);
      return isAsPlanned;
    });
    const durable: FileOfRow[] = [];
    const width = this.mover.transferCount > 0 ? COPY_WIDTH.busy : COPY_WIDTH.idle;
    yield* forEachTask(files, width, (file) => {
      const work = this.isOwn(file) ? this.replace(file, report) : this.obtain(file, durable);
      return this.attempt(work, file, report, move);
    });
    yield* forEachTask(durable, LIST_WIDTH, (file) =>
      this.attempt(this.list(file, report, move), file, report, move),
    );
  }

  /** Has a chunk looked at again if another node has taken this shard's position, or it needs a second file from here. */
  private planAgain(file: FileOfRow): void {
    if (shardPlaceOf(file.id) === null) return;
    if (this.isOwn(file) && this.fileToRepair(this.placement.rules(), file.chunk) === null) return;
    if (this.contested.size < UNRESTORED_MAX) this.contested.add(file.chunk.id);
    else this.hasOverflowed = true;
  }

  private *attempt(work: Task, file: FileOfRow, report: RepairReport, move: Move | null): Task {
    try {
      yield* work;
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      report.failed++;
      if (error.code === "CHUNK_FULL") this.askStandIn(file);
      if (move === null) yield* this.remember(file, error);
      this.deps.mark("table.repair-failed", error.message);
    }
  }

  private *replace(file: FileOfRow, report: RepairReport): Task {
    yield* this.store.copy(file, this.sourcesOf(file));
    this.forget(file.id);
    report.repaired++;
    this.deps.mark("table.repaired", `${fileText(file.id)} is replaced`);
  }

  private *obtain(file: FileOfRow, durable: FileOfRow[]): Task {
    if (yield* this.store.isWhole(file, { reads: true })) yield* this.store.adopt(file);
    else {
      yield* this.store.copy(file, this.sourcesOf(file));
      const bytes = fileBytesOf(file, this.deps.settings.blockBytes);
      this.store.recordSealed({ id: file.id, bytes });
    }
    durable.push(file);
  }

  private *remember(file: FileOfRow, error: EngineError): Task {
    const { id, chunk } = file;
    const isNew = !this.unrestored.has(id);
    if (isNew && this.unrestored.size >= UNRESTORED_MAX) {
      this.hasOverflowed = true;
      return;
    }
    this.unrestored.set(id, {
      isLost: error.code === "CHUNK_UNREADABLE",
      isListed: this.isOwn(file),
      triedMs: this.deps.monotonicMs(),
      tryCount: (this.unrestored.get(id)?.tryCount ?? 0) + 1,
      why: error.message,
    });
    // An under-replicated chunk needs no marker file, since the metadata records it across restarts.
    const isRecorded = (rows: S3Rows): boolean =>
      rows.has(rowKeys.owed(chunk.id)) &&
      !isFileListed(chunkAt(rows, chunk.id), id, this.deps.self);
    if (isNew && !this.deps.read(isRecorded)) yield* this.store.lane.call("markDamaged", id);
  }

  private forget(id: ChunkId): void {
    // If the marker file is not removed, it only costs one more check after the next start.
    if (this.unrestored.delete(id)) this.store.lane.call("unmarkDamaged", id);
  }

  /** This node's own files come last: one may have the only intact version of some block. */
  private sourcesOf(file: FileOfRow): ChunkSources {
    const { deps, placement } = this;
    const { id } = file.chunk;
    const { holders, shards } = keptOn(file.chunk, (node) => deps.members().includes(node));
    const others = placement.copySources(
      id,
      holders.filter((node) => node !== deps.self),
    );
    const own = holders.filter((node) => node === deps.self);
    const down = shards.map(({ node }) => node).filter((node) => placement.isDown(node));
    const isOwnCopyGood = file.id !== id;
    return {
      holders: isOwnCopyGood ? [...own, ...others] : [...others, ...own],
      shards,
      doubted: this.isOwn(file) ? [...down, deps.self] : down,
    };
  }

  private *list(file: FileOfRow, report: RepairReport, move: Move | null): Task {
    const { deps, placement } = this;
    const { id } = file.chunk;
    invariant(!this.isOwn(file), "only a node without a listed copy asks to be listed");
    const guard = yield* this.chunkIds.open();
    invariant((this.lastGuard ?? "") < guard, "the floor passes the newest guard last");
    this.lastGuard = guard;
    const shard = shardPlaceOf(file.id);
    const replaces = shard === null ? this.displacedBy(file.chunk, move) : holdersOf(file);
    // The previous release reads no `down`, and a row of copies alone needs none.
    const [newest = file] = this.withNewestRows([file]);
    const hasShards = shard !== null || newest.chunk.shards.length > 0;
    const down = hasShards ? nodesOf(newest.chunk).filter((node) => placement.isDown(node)) : [];
    yield* this.chunkIds.commit(
      guard,
      commit(deps, { kind: "placed", guard, chunk: id, node: deps.self, replaces, shard, down }),
    );
    this.forget(file.id);
    if (shard !== null && move === null)
      for (const each of this.withNewestRows([file])) this.planAgain(each);
    report.copied++;
    const text =
      shard === null
        ? `${chunkName(id)} has a new copy here`
        : `${fileText(file.id)} is built here`;
    deps.mark("table.copied", text);
  }

  /** Returns the holders of which a new copy replaces one, if the chunk has all its copies. */
  private displacedBy({ id, holders }: Chunk, move: Move | null): NodeId[] {
    const { placement } = this;
    const gone = holders.filter((node) => node === move?.lacking || placement.isGone(node));
    const leaving = holders.filter((node) => !placement.staying().includes(node));
    const spare = move === null ? leaving : placement.displaced(id, holders);
    // Replace a holder that is gone before one whose copy is still readable.
    return gone.length > 0 ? gone : spare;
  }
}

/** The nodes that are listed for this very file: those with a copy, or the one with this shard. */
const holdersOf = ({ id, chunk }: FileOfRow): readonly NodeId[] =>
  id === chunk.id
    ? chunk.holders
    : chunk.shards.filter((shard) => shardIdOf(id, shard) === id).map(({ node }) => node);

/** The nodes that have a file of the same form. */
function siblingsOf({ id, chunk }: FileOfRow): readonly NodeId[] {
  const place = shardPlaceOf(id);
  return nodesOfForm(chunk, place && codeOf(place));
}
