/**
 * Gives back the space of deleted snapshots, and keeps chains short (docs/design/snapshots.md).
 * The owner does it with ordinary transactions, one region at a time. The progress is in the
 * blocks themselves, so a new owner goes on where the last one stopped.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { sleep } from "../../host/host.ts";
import { type Task, until } from "../../host/task.ts";
import { AREA_BLOCKS, type Layer, type Tree } from "../../wire/volume-layers.ts";
import {
  BLOCK_BYTES,
  DATA,
  EMPTY_BLOCKS_MAX,
  HOLE,
  NO_BODY,
  type Run,
} from "../../wire/volume-messages.ts";
import { type IoError, WRITE_BLOCKS_MAX } from "../disk.ts";
import { batchesOf } from "../owner/spans.ts";
import type { Share } from "../owner/window.ts";
import { blocksIn, overlaps, type Range, sliceRun } from "../runs.ts";
import { NO_STAMP } from "../stamp.ts";
import {
  answered,
  commitTree,
  completeSnapshot,
  flushAll,
  notNow,
  type OwnerParts,
  POLL_MS,
} from "./changing.ts";
import { type Level, type Piece, placeOf } from "./locate.ts";
import {
  changed,
  childrenOf,
  isHeld,
  isUntidy,
  layerOf,
  startOf,
  treeOf,
  withLayerAbove,
  withoutLayer,
} from "./tree.ts";
import { REGION_BLOCKS } from "./views.ts";

/** A layer that nothing names, and its only child. */
type Pair = { readonly lower: Layer; readonly upper: Layer };
/** How far a pass over the volume has come, and the blocks of data that it has counted. */
type Progress = { first: number; blocks: number };

export class Cleanup {
  /** The owner's own part of the window. */
  readonly share: Share;
  private readonly owner: OwnerParts;
  private readonly passes = new Map<string, Progress>();
  private isRunning = false;
  /** The last tree that needed nothing, and the last one that every open read goes by. */
  private tidy: Tree | undefined;
  private drained: Tree | undefined;
  private whenAdmitted: () => void = () => {};

  constructor(owner: OwnerParts) {
    this.owner = owner;
    const resume = (): void => this.whenAdmitted();
    const client = { id: "owner", unreadBytes: () => 0, resume, close() {} };
    this.share = { client, bytes: 0, isSlowed: false };
  }

  /** Starts the work, if there is any. Lost writes of the last epoch must be replayed first. */
  wake(): void {
    const { state, gateways } = this.owner;
    if (this.isRunning || state.map.tree === this.tidy || !gateways.guests.isOpen) return;
    this.isRunning = true;
    state.tasks.run(this.run(), () => {
      this.isRunning = false;
    });
  }

  private *run(): Task {
    const { state } = this.owner;
    const { host } = state;
    for (let tree = treeOf(state.map); !state.isStopping; tree = treeOf(state.map)) {
      if (!isUntidy(tree) && tree.snapshots.every(({ isReady }) => isReady)) {
        this.tidy = tree;
        this.passes.clear();
        return;
      }
      try {
        yield* this.step(tree);
        yield* sleep(host, 0, "layers");
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        yield* sleep(host, host.limits.leaseMs, "layers");
      }
    }
  }

  /** Whatever frees space comes before whatever needs it. Only this task adds and removes lower layers. */
  private *step(tree: Tree): Task {
    const { owner } = this;
    const unready = tree.snapshots.find(({ isReady }) => !isReady);
    if (unready !== undefined) return yield* completeSnapshot(owner, unready.id);
    if (this.drained !== tree) yield* owner.views.drained();
    this.drained = tree;
    if (tree.freed[0] !== undefined) return yield* this.empty(tree.freed[0]);
    const loose = tree.layers.filter((layer) => !isHeld(tree, layer));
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
    const pair = begun ?? pairs[0];
    invariant(pair !== undefined, "an untidy tree has an area to empty or a layer to merge");
    const isUpwards = pair === begun || (yield* this.isLowerSmaller(pair));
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
    const pass = this.passes.get(key) ?? { first: 0, blocks: 0 };
    this.passes.set(key, pass);
    return pass;
  }

  private isOver({ first }: Progress): boolean {
    return first * BLOCK_BYTES >= this.owner.state.map.sizeBytes;
  }

  /** The next region in which the layer may hold blocks. It is empty at the end of the volume. */
  private *regionOf(layer: Level, { first: from }: Progress): Task<Range> {
    const { state, views } = this.owner;
    const end = state.map.sizeBytes / BLOCK_BYTES;
    const first = answered(yield* views.firstHeld([layer], { first: from, count: end - from }));
    return { first, count: Math.min(REGION_BLOCKS, end - first) };
  }

  private *piecesOf(layers: readonly Level[], range: Range): Task<Piece[]> {
    return range.count === 0 ? [] : answered(yield* this.owner.views.locate(layers, range));
  }

  /** Frees what the upper layer hides. That is the space which the deleted snapshot held. */
  private *trimHidden(pair: Pair): Task {
    const { lower, upper } = pair;
    const pass = this.passOf("trim", pair);
    const range = yield* this.regionOf(upper, pass);
    const above = (yield* this.piecesOf([upper], range)).filter(({ layer }) => layer !== null);
    const below = (yield* this.piecesOf([lower], range)).filter(({ kind }) => kind !== HOLE);
    yield* this.trim(lower, intersection(above, below));
    pass.blocks += blocksIn(above.filter(({ kind }) => kind === DATA));
    pass.first = range.first + range.count;
  }

  /** Counts one more region of the lower layer. Null while that does not decide it. */
  private *isLowerSmaller(pair: Pair): Task<boolean | null> {
    const pass = this.passOf("count", pair);
    if (pass.blocks > this.passOf("trim", pair).blocks) return false;
    if (this.isOver(pass)) return true;
    const range = yield* this.regionOf(pair.lower, pass);
    const pieces = yield* this.piecesOf([pair.lower], range);
    pass.blocks += blocksIn(pieces.filter(({ kind }) => kind === DATA));
    pass.first = range.first + range.count;
    return null;
  }

  /** Moves one region of the lower layer's blocks into the upper one, unless that has them. */
  private *merge(pair: Pair): Task {
    const { state, reads, writes } = this.owner;
    const { lower, upper } = pair;
    const pass = this.passOf("merge", pair);
    if (this.isOver(pass)) return yield* this.remove(lower);
    const range = yield* this.regionOf(lower, pass);
    const target = { first: startOf(upper) + range.first, count: range.count };
    // A copy must not replace a client's write that was admitted after the blocks were located.
    const overtaken = new Uint8Array(range.count);
    writes.watcher = (run) => {
      const from = run.first - target.first;
      if (overlaps(run, target)) overtaken.fill(1, Math.max(0, from), from + run.count);
    };
    const isWanted = ({ first, count }: Range): boolean =>
      !overtaken.subarray(first - target.first, first - target.first + count).includes(1);
    let isWhole = true;
    try {
      const seq = state.window.newest;
      const pieces = yield* this.piecesOf([upper, lower], range);
      for (const batch of batchesOf(pieces.filter(({ layer }) => layer === lower).map(placeOf)))
        for (const run of answered(yield* reads.fetchRuns(batch, seq)))
          for (const part of partsOf(run, WRITE_BLOCKS_MAX)) {
            const copy = { ...part, first: startOf(upper) + (part.first % AREA_BLOCKS) };
            if (yield* this.write(copy, () => isWanted(copy))) continue;
            isWhole = false;
          }
    } finally {
      writes.watcher = null;
      // Also after a full disk has stopped it: what was copied then makes room for the rest.
      const above = (yield* this.piecesOf([upper], range)).filter(({ layer }) => layer !== null);
      const below = (yield* this.piecesOf([lower], range)).filter(({ kind }) => kind !== HOLE);
      yield* this.trim(lower, intersection(above, below));
    }
    if (isWhole) pass.first = range.first + range.count;
  }

  private *empty(area: number): Task {
    const { owner } = this;
    const [layer, pass] = [{ area, born: NO_STAMP }, this.progressOf(`empty ${area}`)];
    if (this.isOver(pass)) {
      yield* this.settle();
      yield* commitTree(owner, (tree) =>
        changed(tree, { freed: tree.freed.filter((each) => each !== area) }),
      );
      this.passes.delete(`empty ${area}`);
      return;
    }
    const range = yield* this.regionOf(layer, pass);
    const pieces = yield* this.piecesOf([layer], range);
    yield* this.trim(
      layer,
      pieces.filter(({ kind }) => kind !== HOLE),
    );
    pass.first = range.first + range.count;
  }

  private *remove(layer: Layer): Task {
    const { state } = this.owner;
    yield* this.settle();
    yield* commitTree(this.owner, (tree) => withoutLayer(tree, layer));
    state.host.mark(
      "volume.layer-removed",
      `${state.map.name}: merged a layer that no snapshot needs`,
    );
  }

  /** Every transaction so far is durable, and every clean mirror has it. */
  private *settle(): Task {
    const { window, host } = this.owner.state;
    const { newest } = window;
    yield* flushAll(this.owner);
    while (window.released < newest) yield* sleep(host, 5 * POLL_MS, "layers");
  }

  /** What replaces the blocks must be durable first, and no read may still be on its way to them. */
  private *trim(layer: Level, ranges: readonly Range[]): Task {
    if (ranges.length === 0) return;
    yield* flushAll(this.owner);
    yield* this.owner.views.drained();
    for (const { first, count } of ranges) {
      const run = { kind: HOLE, first: startOf(layer) + first, count, ...NO_STAMP, body: NO_BODY };
      for (const part of partsOf(run, EMPTY_BLOCKS_MAX)) yield* this.write(part, () => true);
    }
  }

  /** Ends once the write is admitted, with false if it was no longer wanted. */
  private *write({ kind, first, count, body }: Run, isWanted: () => boolean): Task<boolean> {
    let error = null as IoError | null;
    const done = (found: IoError | null): void => {
      error = found;
    };
    const write = { kind, first, count, body, keepHead: 0, keepTail: 0, done };
    if (!this.owner.writes.submit(this.share, write, isWanted))
      yield* until((resume) => {
        this.whenAdmitted = resume;
      });
    if (error !== null && error !== "EPERM") throw notNow(`a write failed with ${error}`);
    return error === null;
  }
}

/** Each part has a body of its own. */
function partsOf(run: Run, blocksMax: number): Run[] {
  return Array.from({ length: Math.ceil(run.count / blocksMax) }, (_, at) => {
    const count = Math.min(blocksMax, run.count - at * blocksMax);
    const part = sliceRun(run, { first: run.first + at * blocksMax, count });
    return part === run ? { ...run, body: run.body.slice() } : part;
  });
}

/** Both lists are in ascending order. */
function intersection(left: readonly Range[], right: readonly Range[]): Range[] {
  const both: Range[] = [];
  for (let a = 0, b = 0; ; ) {
    const one = left[a];
    const other = right[b];
    if (one === undefined || other === undefined) return both;
    const first = Math.max(one.first, other.first);
    const end = Math.min(one.first + one.count, other.first + other.count);
    if (end > first) both.push({ first, count: end - first });
    if (end === one.first + one.count) a++;
    else b++;
  }
}
