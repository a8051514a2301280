/**
 * Gives back the space of deleted snapshots, and keeps chains short (docs/design/snapshots.md).
 * The owner does it with ordinary transactions, one region at a time. The progress is in the
 * blocks themselves, so a new owner goes on where the last one stopped.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { Layer, LayerTree } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, HOLE } from "../../wire/volume-messages.ts";
import { takesSpace } from "../mirror/table-page.ts";
import { batchesOf } from "../owner/spans.ts";
import { type BlockRange, blocksIn, endOfLast, intersection } from "../runs.ts";
import { NO_STAMP } from "../stamp.ts";
import { commitTree, completeSnapshot, type OwnerParts, requireReply } from "./changing.ts";
import { Flattener } from "./flatten.ts";
import { type LayerPiece, type LayerRef, mirrorRangeOf } from "./locate.ts";
import { LayerMover } from "./mover.ts";
import {
  childrenOf,
  isLayerInUse,
  layerOf,
  needsCleanup,
  treeOf,
  updateTree,
  withLayerAbove,
  withoutLayer,
} from "./tree.ts";
import { REGION_BLOCKS } from "./views.ts";

/** An unreferenced layer and its only child. */
type Pair = { readonly lower: Layer; readonly upper: Layer };
/** How far a pass over the volume has come, and how many blocks that take space it has counted. */
type Progress = { first: number; blocks: number };

export class LayerCleanup {
  readonly mover: LayerMover;
  /** Copies a clone's inherited blocks. It runs only after all merges, which would move the layer that it fills. */
  readonly flattening: Flattener;
  private readonly owner: OwnerParts;
  private readonly passes = new Map<string, Progress>();
  private isRunning = false;
  /** The last layer tree that was found to need no cleanup. */
  private tidy: LayerTree | undefined;
  /** The last layer tree for which all reads through older trees have ended. */
  private drained: LayerTree | undefined;

  constructor(owner: OwnerParts) {
    this.owner = owner;
    this.mover = new LayerMover(owner);
    this.flattening = new Flattener(owner, this.mover);
  }

  /** Starts merging or flattening layers if needed, but not before the last epoch's lost writes are replayed. */
  wake(): void {
    const { state, gateways } = this.owner;
    if (this.isRunning || !gateways.sessions.isOpen) return;
    if (state.map.tree === this.tidy && !this.flattening.isWanted) return;
    this.isRunning = true;
    state.tasks.run(this.run(), () => {
      this.isRunning = false;
    });
  }

  private *run(): Task {
    const { state } = this.owner;
    const { host } = state;
    const { flattening } = this;
    for (let tree = treeOf(state.map); !state.isStopping; tree = treeOf(state.map)) {
      const isTidy = !needsCleanup(tree) && tree.snapshots.every(({ isReady }) => isReady);
      if (isTidy) {
        this.tidy = tree;
        this.passes.clear();
        if (!flattening.isWanted) return;
      }
      try {
        yield* isTidy ? flattening.step(tree) : this.step(tree);
        flattening.problem = null;
        yield* sleep(host, 0, "layers");
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        flattening.problem = error.message;
        yield* sleep(host, host.limits.leaseMs, "layers");
      }
    }
  }

  /** Runs one cleanup step. Steps that free space come first. Only this task adds and removes lower layers. */
  private *step(tree: LayerTree): Task {
    const { owner } = this;
    const unready = tree.snapshots.find(({ isReady }) => !isReady);
    if (unready !== undefined) return yield* completeSnapshot(owner, unready.id);
    if (this.drained !== tree) yield* owner.views.drained();
    this.drained = tree;
    if (tree.freed[0] !== undefined) return yield* this.empty(tree.freed[0]);
    const loose = tree.layers.filter((layer) => !isLayerInUse(tree, layer));
    const leaf = loose.find((layer) => childrenOf(tree, layer).length === 0);
    if (leaf !== undefined) return yield* this.remove(leaf);
    const pairs = loose.flatMap((lower) => {
      const [upper, ...others] = childrenOf(tree, lower);
      return upper === undefined || others.length > 0 ? [] : { lower, upper };
    });
    const joined = pairs.find(({ lower, upper }) => lower.area === upper.area);
    if (joined !== undefined) return yield* this.remove(joined.lower);
    const isShared = (layer: Layer): boolean =>
      tree.layers.some((other) => other !== layer && other.area === layer.area);
    const untrimmed = pairs.find(
      (pair) => !isShared(pair.lower) && !this.isOver(this.passOf("trim", pair)),
    );
    if (untrimmed !== undefined) return yield* this.trimHidden(untrimmed);
    const begun = pairs.find(
      ({ lower, upper }) => layerOf(tree, lower.parent)?.area === upper.area,
    );
    // On a full disk, merge the head first: that may copy nothing, and allows overwrites again.
    const isFull = this.mover.spareBlocks() === 0;
    const pair = begun ?? pairs.find(({ upper }) => isFull && upper.id === tree.head) ?? pairs[0];
    invariant(pair !== undefined, "an untidy tree has an area to empty or a layer to merge");
    // A full disk takes overwrites only of the blocks that the head holds. So a layer leaves its area
    // only if there is space to move all its blocks.
    const mustStay = this.mover.spareBlocks() < 2 * this.passOf("trim", pair).blocks;
    const isUpwards = pair === begun || mustStay || (yield* this.isLowerSmaller(pair));
    if (isUpwards === true) yield* this.merge(pair);
    else if (isUpwards === false)
      yield* commitTree(owner, (now, born) =>
        withLayerAbove(now, pair.upper, pair.lower.area, born),
      );
  }

  private passOf(name: string, { lower, upper }: Pair): Progress {
    return this.progressOf(`${name} ${lower.id} ${upper.id}`);
  }

  private progressOf(key: string): Progress {
    return this.passes.getOrInsertComputed(key, () => ({ first: 0, blocks: 0 }));
  }

  private isOver({ first }: Progress): boolean {
    return first * BLOCK_BYTES >= this.owner.state.map.sizeBytes;
  }

  /** The next region in which the layer may hold blocks. It is empty at the end of the volume. */
  private *regionOf(layer: LayerRef, { first: from }: Progress): Task<BlockRange> {
    const { state, views } = this.owner;
    const end = state.map.sizeBytes / BLOCK_BYTES;
    const first = requireReply(yield* views.firstHeld([layer], { first: from, count: end - from }));
    return { first, count: Math.min(REGION_BLOCKS, end - first) };
  }

  private *piecesOf(layers: readonly LayerRef[], range: BlockRange): Task<LayerPiece[]> {
    return range.count === 0 ? [] : requireReply(yield* this.owner.views.locate(layers, range));
  }

  /** Frees one region of the lower layer's blocks that the upper hides. Only the deleted snapshot needed them. */
  private *trimHidden(pair: Pair): Task {
    const { lower, upper } = pair;
    const pass = this.passOf("trim", pair);
    const range = yield* this.regionOf(upper, pass);
    const above = (yield* this.piecesOf([upper], range)).filter(({ layer }) => layer !== null);
    const below = (yield* this.piecesOf([lower], range)).filter(({ kind }) => kind !== HOLE);
    yield* this.mover.trim(lower, intersection(above, below));
    pass.blocks += blocksIn(above.filter(({ kind }) => takesSpace(kind)));
    pass.first = range.first + range.count;
  }

  /** Counts one more region, and returns whether the lower layer is the smaller, or null while that is unknown. */
  private *isLowerSmaller(pair: Pair): Task<boolean | null> {
    const pass = this.passOf("count", pair);
    if (pass.blocks > this.passOf("trim", pair).blocks) return false;
    if (this.isOver(pass)) return true;
    const range = yield* this.regionOf(pair.lower, pass);
    const pieces = yield* this.piecesOf([pair.lower], range);
    pass.blocks += blocksIn(pieces.filter(({ kind }) => takesSpace(kind)));
    pass.first = range.first + range.count;
    return null;
  }

  /** Moves one region of the lower layer's blocks into the upper one, unless that has them. */
  private *merge(pair: Pair): Task {
    const { mover } = this;
    const { state, reads } = this.owner;
    const { lower, upper } = pair;
    const pass = this.passOf("merge", pair);
    if (this.isOver(pass)) return yield* this.remove(lower);
    const range = yield* this.regionOf(lower, pass);
    const locating = (): Task<LayerPiece[]> => this.piecesOf([upper, lower], range);
    let next = range.first + range.count;
    let isWhole: boolean;
    try {
      isWhole = yield* mover.fill(upper, range, function* (put) {
        const seq = state.window.newest;
        const missing = (yield* locating()).filter(({ layer }) => layer === lower);
        const copied = mover.fitting(missing);
        if (blocksIn(copied) < blocksIn(missing)) next = endOfLast(copied);
        for (const batch of batchesOf(copied.map(mirrorRangeOf)))
          for (const run of requireReply(yield* reads.fetchRuns(batch, seq))) yield* put(run);
      });
    } finally {
      // Trim even if a full disk stopped the copy: that frees space for the rest.
      const above = (yield* this.piecesOf([upper], range)).filter(({ layer }) => layer !== null);
      const below = (yield* this.piecesOf([lower], range)).filter(({ kind }) => kind !== HOLE);
      yield* mover.trim(lower, intersection(above, below));
    }
    if (isWhole) pass.first = next;
  }

  private *empty(area: number): Task {
    const { owner } = this;
    const layer = { area, born: NO_STAMP };
    const pass = this.progressOf(`empty ${area}`);
    if (this.isOver(pass)) {
      yield* this.mover.settle();
      yield* commitTree(owner, (tree) =>
        updateTree(tree, { freed: tree.freed.filter((each) => each !== area) }),
      );
      this.passes.delete(`empty ${area}`);
      return;
    }
    const range = yield* this.regionOf(layer, pass);
    const pieces = yield* this.piecesOf([layer], range);
    yield* this.mover.trim(
      layer,
      pieces.filter(({ kind }) => kind !== HOLE),
    );
    pass.first = range.first + range.count;
  }

  private *remove(layer: Layer): Task {
    const { state } = this.owner;
    yield* this.mover.settle();
    yield* commitTree(this.owner, (tree) => withoutLayer(tree, layer));
    state.host.mark(
      "volume.layer-removed",
      `${state.map.name}: merged a layer that no snapshot needs`,
    );
  }
}
