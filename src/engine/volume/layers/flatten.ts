/**
 * Frees a clone from its origin (docs/design/snapshots.md). The owner copies the origin's data into
 * the clone's lowest layer wherever that holds nothing, and then commits the tree without the origin.
 * No copy changes what the clone or one of its snapshots shows, so it can stop at any point. It copies
 * only while every mirror has room for all that is left, since a part of a copy frees nothing.
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { sizeText } from "../../base/text.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { Layer, LayerTree } from "../../wire/volume-layers.ts";
import { BLOCK_BYTES, bodyBytes, DATA, UNKNOWN } from "../../wire/volume-messages.ts";
import { batchesOf } from "../owner/spans.ts";
import {
  type BlockRange,
  blocksIn,
  dataOffset,
  type Extent,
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
/** A range that one step takes, and where the origin has data from its start on. */
type Region = { readonly range: BlockRange; readonly data: readonly BlockRange[] };
type Missing = BlockRange & Extent;

/** A flatten request is answered after this long, with the progress so far. */
const ANSWER_MS = 500;
/** A copy that has begun waits for room for this many idle times of a mirror, which then frees its journal. */
const PATIENCE_FACTOR = 1.5;

export class Flattener {
  /** Why the last step of flattening, or of a layer merge that precedes it, has failed; or null. */
  problem: string | null = null;
  private readonly owner: OwnerParts;
  private readonly mover: LayerMover;
  /** The next block to copy from the clone's origin. All earlier blocks are done. */
  private first = 0;
  /** The blocks that are still to be copied, as far as they have been counted. The count goes on at `next`. */
  private left = { blocks: 0, next: 0 };
  /** Since when the mirrors have lacked room, or null if they have it. */
  private shortSinceMs: number | null = null;
  /** Whether blocks were copied since the last refusal. */
  private hasCopied = false;
  /** The answer to the next request, once flattening has given up for lack of room. */
  private refusal: EngineError | null = null;
  private wantedUntilMs = 0;

  constructor(owner: OwnerParts, mover: LayerMover) {
    this.owner = owner;
    this.mover = mover;
  }

  /** Whether flattening should continue, which it does only while it keeps being requested. */
  get isWanted(): boolean {
    const { map, host } = this.owner.state;
    const isAsked = host.monotonicMs() < this.wantedUntilMs && this.refusal === null;
    return isAsked && treeOf(map).origin !== null;
  }

  /** Requests flattening, which starts at the owner's next tick. Throws VOLUME_FULL, or VOLUME_SUSPENDED while it is failing. */
  *request(): Task<FlattenProgress> {
    const { state } = this.owner;
    const { host } = state;
    const untilMs = host.monotonicMs() + ANSWER_MS;
    if (host.monotonicMs() >= this.wantedUntilMs) this.refusal = null;
    this.wantedUntilMs = untilMs + host.limits.leaseMs;
    while (this.isWanted && host.monotonicMs() < untilMs)
      yield* sleep(host, host.limits.tickMs, "layers");
    if (this.refusal !== null) {
      this.wantedUntilMs = 0;
      throw this.refusal;
    }
    const { sizeBytes } = state.map;
    const isFlat = treeOf(state.map).origin === null;
    if (isFlat) yield* flushAll(this.owner);
    else if (this.problem !== null) throw suspendedError(this.problem);
    return { isFlat, doneBytes: isFlat ? sizeBytes : this.first * BLOCK_BYTES, sizeBytes };
  }

  /** Counts or copies one region of the clone's origin. No layer merge may be pending. */
  *step({ layers, origin }: LayerTree): Task {
    const { state } = this.owner;
    const lowest = layers.find(({ parent }) => parent === 0);
    invariant(origin !== null && lowest !== undefined, "only a clone is flattened");
    invariant(
      layers.every((layer) => layer === lowest || layer.area !== lowest.area),
      "a copy into the lowest layer counts for no other",
    );
    if (this.first * BLOCK_BYTES >= state.map.sizeBytes) return yield* this.finish();
    if (this.left.next * BLOCK_BYTES < state.map.sizeBytes) yield* this.count(origin, lowest);
    else if (yield* this.hasRoom()) yield* this.copy(origin, lowest);
  }

  private *count(origin: Origin, lowest: Layer): Task {
    const region = yield* this.nextData(origin, this.left.next);
    const blocks = this.left.blocks + blocksIn(yield* this.missingIn(lowest, region));
    this.left = { blocks, next: region.range.first + region.range.count };
  }

  /** Whether every mirror has room for all that is left. Otherwise it waits a little, or sets the refusal. */
  private *hasRoom(): Task<boolean> {
    const { node, host, peers, map } = this.owner.state;
    const bytes = this.left.blocks * BLOCK_BYTES;
    if (bytes <= 0) return true;
    const nodes = peers.filter(({ isReadable }) => isReadable).map((peer) => peer.node);
    const full = yield* node.presence.withoutSpace(nodes, bytes);
    // A node's space is that of all its disks, and a mirror is on one of them.
    if (full.length === 0 && this.mover.stepBlocks() > 0) {
      this.shortSinceMs = null;
      return true;
    }
    // Clients may have written some of the blocks meanwhile.
    this.left = { blocks: 0, next: this.first };
    this.shortSinceMs ??= host.monotonicMs();
    const untilMs = this.shortSinceMs + PATIENCE_FACTOR * host.limits.checkpointIdleMs;
    if ((this.hasCopied || full.length === 0) && host.monotonicMs() < untilMs) {
      yield* sleep(host, host.limits.leaseMs, "layers");
      return false;
    }
    this.refusal = noRoomError(map.name, full, `${sizeText(bytes)} of its snapshot`);
    [this.hasCopied, this.shortSinceMs] = [false, null];
    return false;
  }

  private *copy(origin: Origin, lowest: Layer): Task {
    const { mover } = this;
    const { state } = this.owner;
    const region = yield* this.nextData(origin, this.first);
    const { range } = region;
    const locating = (): Task<Missing[]> => this.missingIn(lowest, region);
    let next = range.first + range.count;
    let copiedBlocks = 0;
    const isWhole = yield* mover.fill(lowest, range, function* (put) {
      const missing = yield* locating();
      const copied = mover.fitting(missing);
      copiedBlocks = blocksIn(copied);
      if (copiedBlocks < blocksIn(missing)) next = endOfLast(copied);
      for (const part of [...batchesOf(copied)].flat()) {
        const body = new Uint8Array(bodyBytes(DATA, part.count));
        const from = { ...origin, range: part };
        if (!(yield* readSnapshot(state.node, from, body, dataOffset(part, 0))))
          throw suspendedError(`${nameOf(origin)} cannot be read in ${rangeText(part)}`);
        yield* put({ kind: DATA, ...part, ...NO_STAMP, body });
      }
    });
    this.left.blocks -= copiedBlocks;
    this.hasCopied = true;
    if (isWhole) this.first = next;
  }

  /** The origin's data in a region where the lowest layer holds nothing. */
  private *missingIn(lowest: Layer, { range, data }: Region): Task<Missing[]> {
    const { views } = this.owner;
    const pieces = range.count === 0 ? [] : requireReply(yield* views.locate([lowest], range));
    const gaps = pieces.filter(({ layer }) => layer === null);
    return intersection(data, gaps).map((each) => ({ ...each, kind: DATA }));
  }

  /** The next region in which the origin has data, and where. The region may be empty. */
  private *nextData(origin: Origin, from: number): Task<Region> {
    const { node, map } = this.owner.state;
    const rest = { first: from, count: map.sizeBytes / BLOCK_BYTES - from };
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

/** The refusal to copy `what` into a clone. `nodes` are those that lack the room, if they are known. */
export function noRoomError(clone: string, nodes: readonly string[], what: string): EngineError {
  const where =
    nodes.length === 0 ? "on the disk of a mirror" : `on the node ${nodes.join(" and ")}`;
  return new EngineError(
    "VOLUME_FULL",
    `${clone} needs a copy of ${what}, and there is no room for that ${where}`,
  );
}

const nameOf = ({ volumeName, snapshotName }: Origin): string => `${volumeName}:${snapshotName}`;
