/**
 * The owner's own writes, which copy and trim the blocks of layers while clients go on
 * (docs/design/snapshots.md). One task uses it at a time. Its steps throw VOLUME_SUSPENDED if they
 * cannot be done now.
 */
import { sleep } from "../../host/host.ts";
import { type Task, until } from "../../host/task.ts";
import { AREA_BLOCKS } from "../../wire/volume-layers.ts";
import {
  BLOCK_BYTES,
  type BlockRun,
  EMPTY_BLOCKS_MAX,
  HOLE,
  NO_BODY,
} from "../../wire/volume-messages.ts";
import { type IoError, WRITE_BLOCKS_MAX } from "../disk.ts";
import { PAGE_BLOCKS } from "../mirror/table-page.ts";
import type { WindowShare } from "../owner/window.ts";
import { type BlockRange, type Extent, overlaps, sliceRun } from "../runs.ts";
import { NO_STAMP } from "../stamp.ts";
import { flushAll, type OwnerParts, POLL_MS, suspendedError } from "./changing.ts";
import type { LayerRef } from "./locate.ts";
import { areaStart } from "./tree.ts";

/** One step copies the spare space divided by this. Until a checkpoint, data takes its space twice. */
const SPACE_DIVISOR = 4;

/** Writes a range of blocks, at the same offset, into the layer that is being filled. */
export type BlockWriter = (run: BlockRun) => Task;

export class LayerMover {
  /** The share of the write window (transactions in flight) that these background writes use. */
  readonly share: WindowShare;
  private readonly owner: OwnerParts;
  private whenAdmitted: () => void = () => {};

  constructor(owner: OwnerParts) {
    this.owner = owner;
    const resume = (): void => this.whenAdmitted();
    const client = { id: "owner", unreadBytes: () => 0, resume, close() {} };
    this.share = { client, bytes: 0, isSlowed: false };
  }

  /** Returns the free blocks of the fullest clean mirror, less one segment that is reserved for clients. */
  spareBlocks(): number {
    const { peers, host } = this.owner.state;
    const rooms = peers.filter(({ isReadable }) => isReadable).map(({ roomBytes }) => roomBytes);
    const spareBytes = rooms.length === 0 ? 0 : Math.min(...rooms) - host.limits.segmentBytes;
    return Math.max(0, Math.floor(spareBytes / BLOCK_BYTES));
  }

  /** The blocks that one step has space for. */
  stepBlocks(): number {
    return Math.floor(this.spareBlocks() / SPACE_DIVISOR);
  }

  /** Returns as many leading blocks as one step has space for. A hole takes only a table entry. */
  fitting<T extends BlockRange & Extent>(wanted: readonly T[]): T[] {
    let left = this.stepBlocks();
    if (left === 0 && wanted.length > 0)
      throw suspendedError("its mirrors have no room for more blocks");
    return wanted.flatMap((each) => {
      const perBlock = each.kind === HOLE ? PAGE_BLOCKS : 1;
      const count = Math.min(each.count, left * perBlock);
      left -= Math.ceil(count / perBlock);
      return count === 0 ? [] : { ...each, count };
    });
  }

  /**
   * Runs `copying`, which writes the blocks that a layer lacks in this range. Returns false if some
   * were skipped because a client wrote them meanwhile.
   */
  *fill(layer: LayerRef, range: BlockRange, copying: (put: BlockWriter) => Task): Task<boolean> {
    const { writes } = this.owner;
    const target = { first: areaStart(layer) + range.first, count: range.count };
    const overtaken = new Uint8Array(range.count);
    writes.watcher = (run) => {
      const from = run.first - target.first;
      if (overlaps(run, target)) overtaken.fill(1, Math.max(0, from), from + run.count);
    };
    const isWanted = ({ first, count }: BlockRange): boolean =>
      !overtaken.subarray(first - target.first, first - target.first + count).includes(1);
    const write = (copy: BlockRun): Task<boolean> => this.write(copy, () => isWanted(copy));
    let isWhole = true;
    try {
      yield* copying(function* (run) {
        for (const part of partsOf(run, WRITE_BLOCKS_MAX)) {
          const first = areaStart(layer) + (part.first % AREA_BLOCKS);
          if (!(yield* write({ ...part, first }))) isWhole = false;
        }
      });
    } finally {
      writes.watcher = null;
    }
    return isWhole;
  }

  /** Trims blocks of a layer, once their replacements are durable and no read of them is in flight. */
  *trim(layer: LayerRef, ranges: readonly BlockRange[]): Task {
    if (ranges.length === 0) return;
    yield* flushAll(this.owner);
    yield* this.owner.views.drained();
    for (const { first, count } of ranges) {
      const run = {
        kind: HOLE,
        first: areaStart(layer) + first,
        count,
        ...NO_STAMP,
        body: NO_BODY,
      };
      for (const part of partsOf(run, EMPTY_BLOCKS_MAX)) yield* this.write(part, () => true);
    }
  }

  /** Waits until every transaction so far is durable, and every up-to-date mirror has it. */
  *settle(): Task {
    const { window, host } = this.owner.state;
    const { newest } = window;
    yield* flushAll(this.owner);
    while (window.released < newest) yield* sleep(host, 5 * POLL_MS, "layers");
  }

  /** Submits a write and waits for its admission. Returns false if it was no longer wanted. */
  private *write({ kind, first, count, body }: BlockRun, isWanted: () => boolean): Task<boolean> {
    let error = null as IoError | null;
    const done = (found: IoError | null): void => {
      error = found;
    };
    const write = { kind, first, count, body, keepHead: 0, keepTail: 0, done };
    if (!this.owner.writes.submit(this.share, write, isWanted))
      yield* until((resume) => {
        this.whenAdmitted = resume;
      });
    if (error !== null && error !== "EPERM") throw suspendedError(`a write failed with ${error}`);
    return error === null;
  }
}

/** Splits a run into parts of at most `blocksMax` blocks, each with its own body. */
function partsOf(run: BlockRun, blocksMax: number): BlockRun[] {
  return Array.from({ length: Math.ceil(run.count / blocksMax) }, (_, at) => {
    const count = Math.min(blocksMax, run.count - at * blocksMax);
    const part = sliceRun(run, { first: run.first + at * blocksMax, count });
    return part === run ? { ...run, body: run.body.slice() } : part;
  });
}
