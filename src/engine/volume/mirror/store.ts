/**
 * One mirror's copy of a volume on disk: the journal, the block table and the extent files.
 * Every change gets a journal record. Large writes put their data straight into free places of the
 * extents; small ones put it into the journal, and `checkpoint.ts` moves it later.
 * The fence is here: for each block, the newer stamp wins. Hot path.
 */

import { crc32 } from "node:zlib";
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { type Future, type Task, type TaskScope, whenAll } from "../../host/task.ts";
import {
  BLOCK_BYTES,
  type BlockRun,
  DATA,
  DATA_BLOCKS_MAX,
  SUM_BYTES,
  UNKNOWN,
} from "../../wire/volume-messages.ts";
import type { MirrorHost } from "../host.ts";
import { txnCost } from "../owner/window.ts";
import { addBlock, type BlockRange, blockSum, blocksIn, dataOffset, sliceRun } from "../runs.ts";
import { compareStamps, type Stamp } from "../stamp.ts";
import type { BlockTable } from "./block-table.ts";
import type { MirrorBudget } from "./budget.ts";
import { type Extents, extentOffset, type Placement } from "./extents.ts";
import { Journal, NO_RUN } from "./journal.ts";
import {
  BLOCKS_RECORD,
  HEADER_BYTES,
  POSITION_RECORD,
  RESYNC_RECORD,
  recordBytes,
} from "./journal-record.ts";
import {
  type MirrorPosition,
  type MirrorState,
  positionRecord,
  writeMirrorState,
} from "./state-file.ts";
import {
  compareAt,
  hasBit,
  kindAt,
  PAGE_BLOCKS,
  sumAt,
  type TablePage,
  takesSpace,
  U32_RANGE,
} from "./table-page.ts";
import { hashTxn, type TxnTrail } from "./trail.ts";
import type { WriteQueue } from "./write-queue.ts";

export type VolumeIdentity = {
  readonly id: number;
  readonly name: string;
  readonly sizeBytes: number;
};
/**
 * The version (stamp) that a write needs to replace a block. A transaction needs a `newer` one. A copy
 * may have an `equal` one, so that it replaces a damaged block. Marking a block unknown takes `any`.
 */
export type OverwriteRule = "newer" | "equal" | "any";
export type PutStatus = "applied" | "stale" | "nospace";

/** What the parts of one mirror share. */
export type MirrorContext = {
  readonly host: MirrorHost;
  readonly budget: MirrorBudget;
  readonly writes: WriteQueue;
  readonly folder: string;
};
/** Blocks of one kind whose data, if any, is contiguous in one file. */
type Stretch = BlockRange & { readonly kind: number; readonly file: string; readonly at: number };

/** The target of reads that only fill the page cache. Nobody looks at it. */
const UNUSED = new Uint8Array(DATA_BLOCKS_MAX * BLOCK_BYTES);

export class BlockStore {
  readonly host: MirrorHost;
  readonly budget: MirrorBudget;
  readonly writes: WriteQueue;
  readonly folder: string;
  /** The content of the state files, as last written. */
  state: MirrorState;
  readonly table: BlockTable;
  readonly extents: Extents;
  readonly journal: Journal;
  readonly trail: TxnTrail;
  position: MirrorPosition; // includes journal records that are not durable yet
  /** Whether this node owns the volume. Its mirror serves the reads, so it keeps its writes in the page cache. */
  isOwners = false;

  constructor(
    { host, budget, writes, folder }: MirrorContext,
    state: MirrorState,
    recovered: {
      table: BlockTable;
      extents: Extents;
      trail: TxnTrail;
      position: MirrorPosition;
      end: number;
    },
  ) {
    this.host = host;
    this.budget = budget;
    this.writes = writes;
    this.folder = folder;
    this.state = state;
    this.table = recovered.table;
    this.extents = recovered.extents;
    this.trail = recovered.trail;
    this.position = recovered.position;
    const roomBytes = (): number => budget.roomBytes();
    this.journal = new Journal(host.files, writes, folder, state, recovered.end, roomBytes);
  }

  /**
   * Writes the blocks of `run` that are new enough for `fence`, and advances the position to `applied`.
   * The body must stay as it is until the journal's `commit` is done.
   */
  put(run: BlockRun, fence: OverwriteRule, applied: number): PutStatus {
    const { position, journal } = this;
    const isNewest = compareStamps(run, position.top) > 0;
    const parts = isNewest || fence === "any" ? [run] : this.winningParts(run, fence);
    const places = parts[0] === run ? this.placesFor(run) : null;
    let bytes = 2 * HEADER_BYTES;
    for (const { count } of places ?? []) bytes += recordBytes(count * SUM_BYTES);
    for (const part of places === null ? parts : []) bytes += recordBytes(part.body.length);
    if (!journal.reserve(bytes, run.kind === DATA)) return "nospace";
    if (takesSpace(run.kind) && !this.canPlace(parts)) return "nospace";
    if (fence === "newer") {
      const hash = hashTxn(run);
      const cost = txnCost(run.count, run.body);
      this.trail.add(run, hash, cost);
      journal.appendHash(run, hash, cost);
    }
    if (isNewest) position.top = { epoch: run.epoch, seq: run.seq };
    let left = (places ?? parts).length;
    const enter = (part: BlockRun, slot: number | null): void => {
      const grown = applyToTable(this.table, part, journal.end, slot);
      position.allocatedBlocks = Math.max(
        0,
        Math.min(U32_RANGE - 1, position.allocatedBlocks + grown),
      );
      if (--left === 0) position.applied = applied; // only the last record completes the transaction
    };
    for (const { first, count, slot } of places ?? []) {
      const [from, to] = [first - run.first, first - run.first + count];
      const sums = {
        ...run,
        first,
        count,
        body: run.body.subarray(from * SUM_BYTES, to * SUM_BYTES),
      };
      const data = run.body.subarray(dataOffset(run, from), dataOffset(run, to));
      enter(sums, slot);
      const file = this.extents.fileOf(first, slot);
      const uncachedFrom = this.isOwners
        ? Number.POSITIVE_INFINITY
        : this.host.limits.uncachedBytesMin;
      journal.place(sums, slot, { file, at: extentOffset(first), uncachedFrom }, data, position);
    }
    for (const part of places === null ? parts : []) {
      enter(part, null);
      journal.append(BLOCKS_RECORD, part, position);
    }
    if (parts.length > 0) return "applied";
    position.applied = applied;
    journal.append(BLOCKS_RECORD, NO_RUN, position);
    return "stale";
  }

  /** Whether `put` could store these blocks without waiting for the disk. */
  isReadyFor(runs: readonly BlockRun[]): boolean {
    return (
      this.journal.isPrepared(bytesMaxOf(runs)) && runs.every((run) => this.table.isInCache(run))
    );
  }

  /** Loads the table pages and allocates journal space for these runs. `put` must follow at once. */
  *getReadyFor(runs: readonly BlockRun[], tasks: TaskScope): Task {
    yield* tasks.all(
      runs.filter((run) => !this.table.isInCache(run)).map((run) => this.table.prefetch(run)),
    );
    yield* this.journal.prepare(bytesMaxOf(runs));
  }

  /** Writes the state file with a change. Returns false if the disk is full. */
  *changeState(change: Partial<MirrorState>): Task<boolean> {
    const state = { ...this.state, ...change };
    if (!(yield* writeMirrorState(this.host.files, this.writes, this.folder, state))) return false;
    this.state = state;
    return true;
  }

  /** Journals a change of the mirror's replication state. Throws STORE_FULL. */
  setPosition(change: Partial<MirrorPosition>): void {
    const next = { ...this.position, ...change };
    invariant(next.epoch >= this.position.epoch, "the epoch of a mirror never falls");
    const body = positionRecord.encode(next);
    this.trail.follow(next);
    if (equalBytes(body, positionRecord.encode(this.position))) return;
    this.requireSpace(recordBytes(body.length));
    this.position = next;
    this.journal.append(POSITION_RECORD, { ...NO_RUN, first: crc32(body), body }, next);
    this.journal.commit();
  }

  /** Journals the end of a resync, with the last transaction that its copies covered. Throws STORE_FULL. */
  setResynced(cut: Stamp): void {
    this.requireSpace(HEADER_BYTES);
    this.trail.resynced = cut;
    this.journal.append(RESYNC_RECORD, { ...NO_RUN, ...cut }, null);
  }

  /**
   * Reads blocks to `target` at `at`. Returns the blocks that have no good copy here, or null.
   * It waits for the disk unless `prefetch` came first.
   */
  read(first: number, count: number, target: Uint8Array, at: number): number[] | null {
    let bad: number[] | null = null;
    for (let block = first; block < first + count;) {
      const stretch = this.stretchAt(block, first + count);
      const to = at + (block - first) * BLOCK_BYTES;
      // A read-ahead during an uncached write may have left old bytes in the cache, which are no damage.
      const isGood =
        this.readStretch(stretch, target, to, "readNow") ||
        this.readStretch(stretch, target, to, "readUncached");
      // After a short or failed read, the blocks are tried one by one.
      for (let step = 0; !isGood && step < stretch.count; step++) {
        const one = this.stretchAt(block + step, block + step + 1);
        if (this.readStretch(one, target, to + step * BLOCK_BYTES, "readNow")) continue;
        bad ??= [];
        bad.push(block + step);
      }
      block += stretch.count;
    }
    return bad;
  }

  /** Reads from the page cache. Returns false unless every block is good and needed no disk access. */
  readCached(range: BlockRange, target: Uint8Array, at: number): boolean {
    const { first, count } = range;
    if (!this.table.isInCache(range)) return false;
    for (let block = first; block < first + count;) {
      const stretch = this.stretchAt(block, first + count);
      if (!this.readStretch(stretch, target, at + (block - first) * BLOCK_BYTES, "readCached"))
        return false;
      block += stretch.count;
    }
    return true;
  }

  /** Brings the data of these ranges into the page cache, with concurrent reads. */
  *prefetch(ranges: readonly BlockRange[]): Task {
    const { files } = this.host;
    const reads: Future<number>[] = [];
    for (const range of ranges) {
      yield* this.table.prefetch(range);
      for (let block = range.first; block < range.first + range.count;) {
        const { kind, file, at, count } = this.stretchAt(block, range.first + range.count);
        if (kind === DATA && files.readCached(file, at, UNUSED, 0, count * BLOCK_BYTES) === null)
          reads.push(files.read(file, at, UNUSED.subarray(0, count * BLOCK_BYTES)));
        block += count;
      }
    }
    yield* whenAll(reads);
  }

  /** Returns the longest range from `first` that has one kind and is contiguous on disk, within one table page. */
  stretchAt(first: number, end: number): Stretch {
    const page = this.table.pageOf(first);
    const index = first & 255;
    const kind = kindAt(page.words, index);
    const offset = journalOffset(page, index);
    const slot = page.slots[index] as number;
    const countMax = Math.min(end - first, PAGE_BLOCKS - index);
    let count = 1;
    while (
      count < countMax &&
      kindAt(page.words, index + count) === kind &&
      (kind !== DATA ||
        (offset === 0
          ? journalOffset(page, index + count) === 0 && page.slots[index + count] === slot
          : journalOffset(page, index + count) === offset + count * BLOCK_BYTES))
    )
      count++;
    const file = offset === 0 ? this.extents.fileOf(first, slot) : this.journal.fileOf(offset);
    const at = offset === 0 ? extentOffset(first) : offset % this.journal.segmentBytes;
    return { first, count, kind, file, at };
  }

  private requireSpace(bytes: number): void {
    if (!this.journal.reserve(bytes, false))
      throw new EngineError("STORE_FULL", `no space left for the journal of ${this.folder}`);
  }

  /** Reads blocks that are contiguous on disk. Returns whether all were read and match their checksums. */
  private readStretch(
    stretch: Stretch,
    into: Uint8Array,
    to: number,
    how: "readCached" | "readNow" | "readUncached",
  ): boolean {
    const { first, count, kind, file, at } = stretch;
    const { files } = this.host;
    const bytes = count * BLOCK_BYTES;
    if (kind !== DATA) {
      into.fill(0, to, to + bytes);
      return kind !== UNKNOWN;
    }
    const read = files[how](file, at, into, to, bytes);
    const isQueued = !this.writes.isEmpty && this.writes.overlay(file, at, into, to, bytes);
    if (read !== bytes && !isQueued) return false;
    const { words } = this.table.pageOf(first);
    for (let step = 0; step < count; step++) {
      const sum = blockSum(this.state.volume, first + step, into, to + step * BLOCK_BYTES);
      if (sum !== sumAt(words, (first & 255) + step)) return false;
    }
    return true;
  }

  /** Picks the extent slots for a large write that bypasses the journal, or returns null to journal its data. */
  private placesFor(run: BlockRun): Placement[] | null {
    const isLarge = run.kind === DATA && run.count * BLOCK_BYTES >= this.host.limits.directBytesMin;
    return isLarge && this.table.hasSlots && this.budget.canUseSpareSlots()
      ? this.extents.freePlaces(run, this.journal.synced)
      : null;
  }

  /** Whether the disk has space for these blocks without using the node's reserve. */
  private canPlace(runs: readonly BlockRun[]): boolean {
    const roomBlocks = Math.max(0, this.budget.roomBytes() / BLOCK_BYTES);
    return (
      blocksIn(runs) <= roomBlocks ||
      runs.reduce((sum, run) => sum + this.table.unplacedIn(run), 0) <= roomBlocks
    );
  }

  private winningParts(run: BlockRun, fence: OverwriteRule): BlockRun[] {
    const ranges: { first: number; count: number }[] = [];
    for (let block = run.first; block < run.first + run.count; block++) {
      const order = compareAt(this.table.pageOf(block).words, block & 255, run);
      if (order < 0 || (order === 0 && fence === "equal")) addBlock(ranges, block);
    }
    return ranges.map((range) => sliceRun(run, range));
  }
}

function bytesMaxOf(runs: readonly BlockRun[]): number {
  let bytes = 0;
  for (const { body } of runs) bytes += 2 * HEADER_BYTES + recordBytes(body.length);
  return bytes;
}

/** Where the journal has a block's data, or 0 if an extent has it. */
const journalOffset = ({ journalAt, journaled }: TablePage, index: number): number =>
  journaled !== null && hasBit(journaled, index) ? (journalAt?.[index] ?? 0) : 0;

/** Applies the journal record at `offset` to the block table. Returns the growth in the number of data blocks. */
export function applyToTable(
  table: BlockTable,
  run: BlockRun,
  offset: number,
  slot: number | null,
): number {
  const hasData = run.kind === DATA && slot === null;
  return table.set(run, hasData ? offset + HEADER_BYTES + run.count * SUM_BYTES : offset, slot);
}
