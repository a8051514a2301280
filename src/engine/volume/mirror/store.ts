/**
 * One mirror's copy of a volume on disk: the journal, the block table and the extent files.
 * Every change goes to the journal first; `checkpoint.ts` moves it to the extents later.
 * The fence is here: for each block, the newer stamp wins. Hot path.
 */
import { crc32 } from "node:zlib";
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Task } from "../../host/task.ts";
import { BLOCK_BYTES, DATA, type Run, SUM_BYTES, UNKNOWN } from "../../wire/volume-messages.ts";
import type { VolumeHost } from "../host.ts";
import { addBlock, blockSum, blocksIn, sliceRun } from "../runs.ts";
import { compareStamps, NO_STAMP } from "../stamp.ts";
import {
  BlockTable,
  compareAt,
  EXTENT_BLOCKS,
  kindAt,
  PAGE_BLOCKS,
  sumAt,
  takesSpace,
} from "./block-table.ts";
import type { MirrorBudget } from "./budget.ts";
import { firstFileBytes, Journal, NO_RUN, segmentFile } from "./journal.ts";
import { HEADER_BYTES, POSITION, RUN, recordBytes } from "./journal-record.ts";
import { replay } from "./replay.ts";
import {
  hadState,
  type MirrorState,
  type Position,
  positionRecord,
  readState,
  writeState,
} from "./state-file.ts";

export type VolumeIdentity = {
  readonly id: number;
  readonly name: string;
  readonly sizeBytes: number;
};
/** `newer`: a transaction. `equal`: a copy, which also replaces a damaged block. `any`: a demotion. */
export type Fence = "newer" | "equal" | "any";
export type PutStatus = "applied" | "stale" | "nospace";

export class BlockStore {
  readonly host: VolumeHost;
  readonly budget: MirrorBudget;
  readonly folder: string;
  /** As it was when the store was opened. */
  readonly state: MirrorState;
  readonly blockCount: number;
  readonly table: BlockTable;
  readonly journal: Journal;
  position: Position;
  private readonly extentFiles: string[] = [];

  constructor(
    host: VolumeHost,
    budget: MirrorBudget,
    folder: string,
    state: MirrorState,
    recovered: { table: BlockTable; position: Position; end: number },
  ) {
    this.host = host;
    this.budget = budget;
    this.folder = folder;
    this.state = state;
    this.blockCount = state.sizeBytes / BLOCK_BYTES;
    this.table = recovered.table;
    this.position = recovered.position;
    this.journal = new Journal(host.files, folder, state, recovered.end, () => budget.roomBytes());
  }

  /** Journals the blocks of a run that pass the fence. `applied` is the position's value after it. */
  put(run: Run, fence: Fence, applied: number): PutStatus {
    const { position, journal } = this;
    const isNewest = compareStamps(run, position.top) > 0;
    const parts = isNewest || fence === "any" ? [run] : this.winningParts(run, fence);
    let bytes = HEADER_BYTES;
    for (const part of parts) bytes += recordBytes(part.body.length);
    if (!journal.makeRoom(bytes, run.kind === DATA)) return "nospace";
    if (takesSpace(run.kind) && !this.canPlace(parts)) return "nospace";
    if (isNewest) position.top = { epoch: run.epoch, seq: run.seq };
    let left = parts.length;
    for (const part of parts) {
      const grown = enter(this.table, part, journal.end);
      position.allocatedBlocks = Math.max(0, position.allocatedBlocks + grown);
      if (--left === 0) position.applied = applied; // only the last record completes the transaction
      journal.append(RUN, part, position);
    }
    if (parts.length > 0) return "applied";
    position.applied = applied;
    journal.append(RUN, NO_RUN, position);
    return "stale";
  }

  /** Journals a change of the position. Throws STORE_FULL. */
  setPosition(change: Partial<Position>): void {
    const next = { ...this.position, ...change };
    const body = positionRecord.encode(next);
    if (equalBytes(body, positionRecord.encode(this.position))) return;
    if (!this.journal.makeRoom(recordBytes(body.length), false))
      throw new EngineError("STORE_FULL", `no space left for the journal of ${this.folder}`);
    this.position = next;
    this.journal.append(POSITION, { ...NO_RUN, first: crc32(body), body }, next);
    this.journal.commit();
  }

  /** Reads blocks to `target` at `at`. Returns the blocks that have no good copy here, or null. */
  read(first: number, count: number, target: Uint8Array, at: number): number[] | null {
    let bad: number[] | null = null;
    for (let block = first; block < first + count; ) {
      const { words, journalAt } = this.table.pageOf(block);
      const index = block & 255;
      const kind = kindAt(words, index);
      const offset = journalAt?.[index] ?? 0;
      const lengthMax = Math.min(first + count - block, PAGE_BLOCKS - index);
      let length = 1;
      while (
        length < lengthMax &&
        kindAt(words, index + length) === kind &&
        (kind !== DATA ||
          (journalAt?.[index + length] ?? 0) === (offset === 0 ? 0 : offset + length * BLOCK_BYTES))
      )
        length++;
      const to = at + (block - first) * BLOCK_BYTES;
      const isRead =
        kind === DATA && this.readData(block, offset, target, to, length * BLOCK_BYTES);
      if (kind !== DATA) target.fill(0, to, to + length * BLOCK_BYTES);
      for (let step = 0; step < length && (kind === DATA || kind === UNKNOWN); step++) {
        const from = to + step * BLOCK_BYTES;
        // After a short or failed read, the other blocks are tried one by one.
        const isThere =
          isRead ||
          (kind === DATA &&
            this.readData(
              block + step,
              offset && offset + step * BLOCK_BYTES,
              target,
              from,
              BLOCK_BYTES,
            ));
        if (
          isThere &&
          blockSum(this.state.volume, block + step, target, from) === sumAt(words, index + step)
        )
          continue;
        bad ??= [];
        bad.push(block + step);
      }
      block += length;
    }
    return bad;
  }

  extentFile(block: number): string {
    const extent = Math.floor(block / EXTENT_BLOCKS);
    this.extentFiles[extent] ??= `${this.folder}/extent.${extent}`;
    return this.extentFiles[extent];
  }

  private readData(
    block: number,
    offset: number,
    into: Uint8Array,
    at: number,
    length: number,
  ): boolean {
    if (offset !== 0) return this.journal.read(offset, into, at, length);
    return (
      this.host.files.readNow(this.extentFile(block), extentOffset(block), into, at, length) ===
      length
    );
  }

  /** Whether the extents can take these runs without the node's reserve. */
  private canPlace(runs: readonly Run[]): boolean {
    const roomBlocks = Math.max(0, this.budget.roomBytes() / BLOCK_BYTES);
    return (
      blocksIn(runs) <= roomBlocks ||
      runs.reduce((sum, run) => sum + this.table.unplacedIn(run), 0) <= roomBlocks
    );
  }

  private winningParts(run: Run, fence: Fence): Run[] {
    const ranges: { first: number; count: number }[] = [];
    for (let block = run.first; block < run.first + run.count; block++) {
      const order = compareAt(this.table.pageOf(block).words, block & 255, run);
      if (order < 0 || (order === 0 && fence === "equal")) addBlock(ranges, block);
    }
    return ranges.map((range) => sliceRun(run, range));
  }
}

export const extentOffset = (block: number): number => (block % EXTENT_BLOCKS) * BLOCK_BYTES;

/** Enters the run of the record at `offset` into the table. */
const enter = (table: BlockTable, run: Run, offset: number): number =>
  run.kind === DATA
    ? table.set(run, offset + HEADER_BYTES + run.count * SUM_BYTES, BLOCK_BYTES)
    : table.set(run, offset, 0);

/** Opens the mirror's folder, or creates it. Throws STORE_FULL, STORE_CORRUPT, NOT_ALLOWED. */
export function* openStore(
  host: VolumeHost,
  budget: MirrorBudget,
  volume: VolumeIdentity,
): Task<{ store: BlockStore; isDamaged: boolean }> {
  const folder = volume.name;
  const found = readState(host.files, folder);
  const state = found ?? (yield* createState(host, budget, volume));
  if (state.volume !== volume.id)
    throw new EngineError(
      "NOT_ALLOWED",
      `volumes/${folder} on ${host.self} holds another volume of the same name; move it away`,
    );
  // A killed checkpoint may have left this state in the page cache, or in one copy only. Both must
  // have it durably before the segments that it makes unnecessary are recycled.
  if (found !== null && !(yield* writeState(host.files, folder, found)))
    throw new EngineError("STORE_FULL", `no space left for the state of volumes/${folder}`);
  const table = new BlockTable(host.files, budget, folder, state.extents);
  let position: Position = { ...state.position };
  const { end, isDamaged } = yield* replay(host, folder, state, (record) => {
    if (record.type === POSITION) position = { ...positionRecord.decode(record.body) };
    if (record.type !== RUN) return;
    enter(table, record, record.offset);
    position.applied = record.applied;
    position.allocatedBlocks = record.allocatedBlocks;
    if (compareStamps(record, position.top) > 0)
      position.top = { epoch: record.epoch, seq: record.seq };
  });
  return {
    store: new BlockStore(host, budget, folder, state, { table, position, end }),
    isDamaged,
  };
}

function* createState(
  host: VolumeHost,
  budget: MirrorBudget,
  { id, name, sizeBytes }: VolumeIdentity,
): Task<MirrorState> {
  const { files, limits } = host;
  if (hadState(files, name))
    throw new EngineError(
      "STORE_CORRUPT",
      `both state files of volumes/${name} on ${host.self} are damaged; move the folder away to get a full copy`,
    );
  files.removeFolder(name); // left by a creation that was interrupted
  const state: MirrorState = {
    volume: id,
    sizeBytes,
    salt: host.random() >>> 0,
    segmentBytes: limits.segmentBytes,
    replayFrom: limits.segmentBytes,
    position: {
      incarnation: host.random(),
      epoch: 0,
      session: 0,
      isJoined: true,
      base: NO_STAMP,
      applied: 0,
      top: NO_STAMP,
      allocatedBlocks: 0,
    },
    extents: [],
  };
  const segment = segmentFile(name, 1);
  const fileBytes = firstFileBytes(limits.segmentBytes);
  if (budget.roomBytes() >= fileBytes && files.allocate(segment, fileBytes)) {
    yield* files.sync(segment);
    if (yield* writeState(files, name, state)) return state;
  }
  files.removeFolder(name);
  throw new EngineError("STORE_FULL", `no space left on ${host.self} for a mirror of ${name}`);
}
