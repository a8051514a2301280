/**
 * Frees a clone from its origin (docs/design/snapshots.md). The owner copies the origin's data into
 * the clone's lowest layer wherever that holds nothing, and then commits the tree without the origin.
 * No copy changes what the clone or one of its snapshots shows, so it can stop at any point.
 */
import { invariant } from "../../base/invariant.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { LayerTree } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, bodyBytes, DATA, UNKNOWN } from "../../wire/volume-messages.ts";
import { batchesOf } from "../owner/spans.ts";
import {
  type BlockRange,
  blocksIn,
  dataOffset,
  endOfLast,
  intersection,
  rangeText,
} from "../runs.ts";
import { NO_STAMP } from "../stamp.ts";
import { commitTree, flushAll, type OwnerParts, requireReply, suspendedError } from "./changing.ts";
import { flagRecovered, isCloneBaseIntact } from "./descent.ts";
import type { LayerMover } from "./mover.ts";
import { readSnapshot, requestExtents } from "./snapshot-disk.ts";
import { flattenedBranch, treeOf, updateTree } from "./tree.ts";
import { REGION_BLOCKS } from "./views.ts";

export type FlattenProgress = {
  /** Whether the volume no longer reads from an origin. */
  readonly isFlat: boolean;
  /** How far through the volume the copying has come. */
  readonly doneBytes: number;
  readonly sizeBytes: number;
};

type Origin = NonNullable<LayerTree["origin"]>;

/** A flatten request is answered after this long, with the progress so far. */
const ANSWER_MS = 500;

export class Flattener {
  /** Why the last step of flattening, or of a layer merge that precedes it, has failed; or null. */
  problem: string | null = null;
  private readonly owner: OwnerParts;
  private readonly mover: LayerMover;
  /** The next block to copy from the clone's origin. All earlier blocks are done. */
  private first = 0;
  private wantedUntilMs = 0;

  constructor(owner: OwnerParts, mover: LayerMover) {
    this.owner = owner;
    this.mover = mover;
  }

  /** Whether flattening should continue, which it does only while it keeps being requested. */
  get isWanted(): boolean {
    const { map, host } = this.owner.state;
    return host.monotonicMs() < this.wantedUntilMs && treeOf(map).origin !== null;
  }

  /** Requests flattening, which starts at the owner's next tick. Throws VOLUME_SUSPENDED while it is failing. */
  *request(): Task<FlattenProgress> {
    const { state } = this.owner;
    const { host } = state;
    const untilMs = host.monotonicMs() + ANSWER_MS;
    this.wantedUntilMs = untilMs + host.limits.leaseMs;
    while (this.isWanted && host.monotonicMs() < untilMs)
      yield* sleep(host, host.limits.tickMs, "layers");
    const { sizeBytes } = state.map;
    const isFlat = treeOf(state.map).origin === null;
    if (isFlat) yield* flushAll(this.owner);
    else if (this.problem !== null) throw suspendedError(this.problem);
    return { isFlat, doneBytes: isFlat ? sizeBytes : this.first * BLOCK_BYTES, sizeBytes };
  }

  /** Copies one region from the clone's origin. No layer merge may be pending. */
  *step({ layers, origin }: LayerTree): Task {
    const { owner, mover } = this;
    const { state, views } = owner;
    const lowest = layers.find(({ parent }) => parent === 0);
    invariant(origin !== null && lowest !== undefined, "only a clone is flattened");
    invariant(
      layers.every((layer) => layer === lowest || layer.area !== lowest.area),
      "a copy into the lowest layer counts for no other",
    );
    if (this.first * BLOCK_BYTES >= state.map.sizeBytes) return yield* this.finish();
    const { range, data } = yield* this.nextData(origin);
    let next = range.first + range.count;
    const isWhole = yield* mover.fill(lowest, range, function* (put) {
      const pieces = range.count === 0 ? [] : requireReply(yield* views.locate([lowest], range));
      const gaps = pieces.filter(({ layer }) => layer === null);
      const missing = intersection(data, gaps).map((each) => ({ ...each, kind: DATA }));
      const copied = mover.fitting(missing);
      if (blocksIn(copied) < blocksIn(missing)) next = endOfLast(copied);
      for (const part of [...batchesOf(copied)].flat()) {
        const body = new Uint8Array(bodyBytes(DATA, part.count));
        const from = { ...origin, range: part };
        if (!(yield* readSnapshot(state.node, from, body, dataOffset(part, 0))))
          throw suspendedError(`${nameOf(origin)} cannot be read in ${rangeText(part)}`);
        yield* put({ kind: DATA, ...part, ...NO_STAMP, body });
      }
    });
    if (isWhole) this.first = next;
  }

  /** The next region in which the origin has data, and where. The region may be empty. */
  private *nextData(origin: Origin): Task<{ range: BlockRange; data: BlockRange[] }> {
    const { node, map } = this.owner.state;
    const rest = { first: this.first, count: map.sizeBytes / BLOCK_BYTES - this.first };
    const extents = yield* requestExtents(node, { ...origin, range: rest });
    if (extents === null) throw suspendedError(`${nameOf(origin)} cannot be read`);
    const data: BlockRange[] = [];
    let end = rest.first;
    for (const { kind, count } of extents) {
      if (kind === DATA || kind === UNKNOWN) data.push({ first: end, count });
      end += count;
    }
    const first = data[0]?.first ?? end;
    return { range: { first, count: Math.min(REGION_BLOCKS, end - first) }, data };
  }

  private *finish(): Task {
    const { state } = this.owner;
    yield* this.mover.settle();
    yield* commitTree(this.owner, (tree) => {
      if (isCloneBaseIntact(state.node, state.map)) return updateTree(tree, { origin: null });
      const branch = flattenedBranch(tree.branch);
      return updateTree(tree, { origin: null, branch, snapshots: flagRecovered(tree) });
    });
  }
}

const nameOf = ({ volumeName, snapshotName }: Origin): string => `${volumeName}:${snapshotName}`;
