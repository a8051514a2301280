/**
 * What the volume and its snapshots show, read at the owner through their chains of layers.
 * A volume of one layer skips all of that. Nothing here checks the lease. Hot path.
 */
import { waitAtMost } from "../../host/host.ts";
import { Future, spawn, type Task, until, whenAll } from "../../host/task.ts";
import { AREA_BLOCKS } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, type BlockRun, DATA, HOLE, UNKNOWN } from "../../wire/volume-messages.ts";
import type { IoDone, IoError } from "../disk.ts";
import { TABLE_QUERY_BLOCKS } from "../mirror/query-queue.ts";
import { compareAt, ENTRY_WORDS, setEntry } from "../mirror/table-page.ts";
import type { OwnerReads } from "../owner/reads.ts";
import { batchesOf, entryWordsOf } from "../owner/spans.ts";
import type { OwnerState } from "../owner/state.ts";
import { addBlock, type BlockRange, type Extent } from "../runs.ts";
import { LAST_STAMP } from "../stamp.ts";
import {
  isDamaged,
  type LayerPiece,
  type LayerRef,
  locate,
  mirrorRangeOf,
  NO_ENTRIES,
} from "./locate.ts";
import { blockStatusOf, copyRuns, type Origin, readPieces } from "./pieces.ts";
import { requestExtents } from "./snapshot-disk.ts";
import { areaStart } from "./tree.ts";

/** The number of blocks (64 MiB) that one step of a layer lookup or merge covers. */
export const REGION_BLOCKS = TABLE_QUERY_BLOCKS;
/** The kinds of extent in a list of changes. */
export const [SAME, CHANGED] = [0, 1];

export class LayerViews {
  private readonly owner: OwnerState;
  private readonly reads: OwnerReads;
  /** The reads in flight. */
  private readonly open = new Set<Future<void>>();

  /** The range in which a clone's origin was last found to have only holes. */
  private emptyOrigin: BlockRange = { first: 0, count: 0 };
  private originRetryMs = 0;

  constructor(owner: OwnerState, reads: OwnerReads) {
    this.owner = owner;
    this.reads = reads;
  }

  read(range: BlockRange, target: Uint8Array, at: number, done: IoDone): void {
    const { chain, tasks } = this.owner;
    const flat = this.flat(range);
    const missing = flat === null ? [] : this.reads.readHere(flat, target, at);
    if (missing === null) done(null);
    else if (flat === null) tasks.run(this.readThrough(chain, range, target, at), done);
    else
      tasks.run(
        this.counted(this.reads.readMissing(missing, target, at - flat.first * BLOCK_BYTES)),
        done,
      );
  }

  /** Reads synchronously, or returns false if the read would have to wait. */
  readNow(range: BlockRange, target: Uint8Array, at: number): boolean {
    const { owner, reads } = this;
    const flat = this.flat(range);
    if (flat !== null) return reads.readHere(flat, target, at) === null;
    const pieces = locate(owner.chain, range, (each) => this.entriesAtHand(each)).next().value;
    const isHere = (piece: LayerPiece): boolean => {
      const to = at + (piece.first - range.first) * BLOCK_BYTES;
      if (piece.kind === DATA) return reads.readHere(mirrorRangeOf(piece), target, to) === null;
      target.fill(0, to, to + piece.count * BLOCK_BYTES);
      return piece.kind !== UNKNOWN && (piece.layer !== null || this.origin === null);
    };
    return Array.isArray(pieces) && pieces.every(isHere);
  }

  /** Whether nothing in the range was ever written, as far as that is known without waiting. */
  isUntouched(range: BlockRange): boolean {
    return !this.mayInherit(range) && this.areLayersUntouched(range);
  }

  /** Whether a clone never wrote this range, so that asking its origin may show the range to be a hole. */
  needsOrigin(range: BlockRange): boolean {
    if (!this.mayInherit(range) || this.owner.host.monotonicMs() < this.originRetryMs) return false;
    return this.areLayersUntouched(range);
  }

  /** Learns how far the origin has holes from this block on. It backs off from a slow origin. */
  *surveyOrigin(first: number): Task {
    const { node, map, host, tasks } = this.owner;
    const { origin } = this;
    if (origin === null) return;
    const range = { first, count: map.sizeBytes / BLOCK_BYTES - first };
    const asking = spawn(requestExtents(node, { ...origin, range }), tasks);
    const extents = (yield* waitAtMost(host, host.limits.leaseMs, asking)) ? asking.result() : null;
    if (extents === null) this.originRetryMs = host.monotonicMs() + host.limits.requestMs;
    else if (extents[0]?.kind === HOLE) this.emptyOrigin = { first, count: extents[0].count };
  }

  /** Returns the block status (data, zero or hole) of the live volume, from the range's start on. */
  extents(range: BlockRange): Task<readonly Extent[] | null> {
    const flat = this.flat(range);
    return flat === null
      ? this.extentsThrough(this.owner.chain, range)
      : this.counted(this.reads.extents(flat));
  }

  readThrough(
    chain: readonly LayerRef[],
    range: BlockRange,
    target: Uint8Array,
    at: number,
  ): Task<IoError | null> {
    const reading = (origin: Origin): Task<IoError | null> =>
      this.reading({ chain, origin }, range, target, at);
    return this.counted(this.fromOrigin(reading, "EIO"));
  }

  /** Returns the block kinds as seen through a chain of layers, perhaps for less than the range. */
  extentsThrough(chain: readonly LayerRef[], range: BlockRange): Task<readonly Extent[] | null> {
    return this.counted(this.fromOrigin((origin) => this.kinds(chain, range, origin), null));
  }

  /** Reports blocks as changed if any of these layers holds them. May cover less than the range. */
  *changesIn(layers: readonly LayerRef[], range: BlockRange): Task<readonly Extent[] | null> {
    const pieces = yield* this.counted(this.survey(layers, range));
    const changes = pieces?.map((each) => ({ ...each, kind: each.layer ? CHANGED : SAME }));
    return changes === undefined ? null : yield* blockStatusOf(this.owner.node, null, changes);
  }

  /** Resolves when the reads now in flight, which may use an older tree, have ended. */
  drained(): Future<void> {
    return whenAll([...this.open]);
  }

  locate(layers: readonly LayerRef[], range: BlockRange): Task<LayerPiece[] | null> {
    return locate(layers, range, (each) => this.entries(each));
  }

  /** The first block of the range that one of the layers may hold, or its end. Null on an error. */
  *firstHeld(layers: readonly LayerRef[], { first, count }: BlockRange): Task<number | null> {
    const { window, map } = this.owner;
    let found = first + count;
    for (const layer of layers) {
      const start = areaStart(layer);
      for (const run of window.runsIn({ first: start + first, count: found - first }))
        found = Math.min(found, Math.max(first, run.first - start));
      if (found === first) break;
      const scan = { volume: map.id, first: start + first, after: layer.born, upTo: LAST_STAMP };
      const answer = yield* this.reads.callMirror(
        () => true,
        (link) => ({ kind: "volume.scan", link, ...scan }),
      );
      if (answer?.reply.kind !== "volume.ranges") return null;
      found = Math.min(found, (answer.reply.ranges[0]?.first ?? answer.reply.next) - start);
    }
    return found;
  }

  private get origin(): Origin {
    return this.owner.map.tree?.origin ?? null;
  }

  private mayInherit({ first, count }: BlockRange): boolean {
    const empty = this.emptyOrigin;
    if (this.origin === null) return false;
    return first < empty.first || first + count > empty.first + empty.count;
  }

  private areLayersUntouched({ first, count }: BlockRange): boolean {
    for (const layer of this.owner.chain)
      if (!this.reads.isUntouched({ first: areaStart(layer) + first, count })) return false;
    return true;
  }

  /** Converts a range to the mirrors' block numbers, if the volume has one layer and no origin; else null. */
  private flat(range: BlockRange): BlockRange | null {
    const { chain } = this.owner;
    if (chain.length > 1 || this.origin !== null) return null;
    const { area } = chain[0];
    return area === 0 ? range : { first: area * AREA_BLOCKS + range.first, count: range.count };
  }

  private *counted<T>(task: Task<T>): Task<T> {
    const ended = new Future<void>();
    this.open.add(ended);
    const result = yield* task;
    this.open.delete(ended);
    ended.resolve();
    return result;
  }

  /** Finds the layers that hold the range's first region. A leading gap that no layer holds is returned whole. */
  private *survey(layers: readonly LayerRef[], range: BlockRange): Task<LayerPiece[] | null> {
    const { first, count } = range;
    const held = count <= REGION_BLOCKS ? first : yield* this.firstHeld(layers, range);
    if (held === null) return null;
    if (held - first >= REGION_BLOCKS)
      return [{ first, count: held - first, layer: null, kind: HOLE }];
    return yield* this.locate(layers, { first, count: Math.min(count, REGION_BLOCKS) });
  }

  /**
   * Runs a task with the clone's current origin, even if the clone is flattened meanwhile. If the task
   * fails, the origin may have been deleted since, and it restarts without one.
   */
  private *fromOrigin<T>(task: (origin: Origin) => Task<T>, failure: T): Task<T> {
    const { origin } = this;
    const result = yield* task(origin);
    return result === failure && origin !== null && this.origin === null
      ? yield* task(null)
      : result;
  }

  private *kinds(
    chain: readonly LayerRef[],
    range: BlockRange,
    origin: Origin,
  ): Task<readonly Extent[] | null> {
    const pieces = yield* this.survey(chain, range);
    return pieces && (yield* blockStatusOf(this.owner.node, origin, pieces));
  }

  private *reading(
    { chain, origin }: { readonly chain: readonly LayerRef[]; readonly origin: Origin },
    range: BlockRange,
    target: Uint8Array,
    at: number,
  ): Task<IoError | null> {
    const { owner, reads } = this;
    function* readPiece(piece: LayerPiece, at: number): Task<boolean> {
      const place = mirrorRangeOf(piece);
      if (piece.kind === DATA)
        return (
          (yield* until<IoError | null>((done) => reads.read(place, target, at, done))) === null
        );
      return copyRuns(yield* reads.fetchRuns([place], owner.window.newest), place, target, at);
    }
    const pieces = yield* this.locate(chain, range);
    const isRead =
      pieces && (yield* readPieces(owner.node, origin, pieces, { target, at, readPiece }));
    return isRead === true ? null : "EIO";
  }

  // biome-ignore lint/correctness/useYield: it has the form of a task, so that `locate` can call it
  private *entriesAtHand(range: BlockRange): Task<Uint32Array | null> {
    const words = this.localEntries(range);
    return words && overlaid(words, range, this.owner.window.runsIn(range));
  }

  private localEntries(range: BlockRange): Uint32Array | null {
    const { host, node, map } = this.owner;
    const peer = this.owner.peerOf(host.self);
    const mirror = node.localMirror(map.name);
    if (peer?.isReadable !== true || mirror === undefined) return null;
    return mirror.isUntouched(peer.link, range)
      ? NO_ENTRIES
      : mirror.entriesDirect(peer.link, range);
  }

  private *entries(range: BlockRange): Task<Uint32Array | null> {
    const { reads } = this;
    const { window, map } = this.owner;
    // A transaction may leave the window while a mirror is being asked.
    const newer = window.runsIn(range);
    let words = this.localEntries(range);
    if (words === null) {
      const answer = yield* reads.callMirror(
        () => true,
        (link) => ({ kind: "volume.sums", volume: map.id, link, ...range, isDeep: false }),
      );
      if (answer?.reply.kind !== "volume.entries") return null;
      words = entryWordsOf(answer.reply.entries);
    }
    words = overlaid(words, range, newer);
    const damaged: { first: number; count: number }[] = [];
    for (let index = 0; index < words.length / ENTRY_WORDS; index++)
      if (isDamaged(words, index)) addBlock(damaged, range.first + index);
    for (const batch of batchesOf(damaged)) {
      const runs = yield* reads.fetchRuns(batch, 0);
      if (runs === null) return null;
      words = overlaid(words, range, runs);
    }
    return words;
  }
}

/** Overlays runs on the table entries of a range, except where an entry is newer. */
function overlaid(
  entries: Uint32Array,
  { first, count }: BlockRange,
  runs: readonly BlockRun[],
): Uint32Array {
  if (runs.length === 0) return entries;
  const words = entries.length === 0 ? new Uint32Array(count * ENTRY_WORDS) : entries;
  for (const run of runs) {
    const end = Math.min(count, run.first + run.count - first);
    for (let index = Math.max(0, run.first - first); index < end; index++)
      if (compareAt(words, index, run) <= 0) setEntry(words, index, run);
  }
  return words;
}
