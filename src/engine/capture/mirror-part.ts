/**
 * Reads a mirror's folder into the records of a capture (docs/design/capture.md): the kind and write
 * stamp (epoch and sequence number) of each block, without its data or checksum. The mirror may be in
 * use, so its files are read as a recovery would read them, and again if a checkpoint ended meanwhile.
 */
import { closeSync, openSync, readdirSync, readSync, statSync } from "node:fs";
import { join } from "node:path";
import { readU32be } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { Future, toPromise } from "../host/task.ts";
import { errnoOf, isFileMissing } from "../store/os/file-system.ts";
import { VOLUME_NAME } from "../volume/map.ts";
import { extentFile, extentOffset } from "../volume/mirror/extents.ts";
import { segmentFile, segmentsIn } from "../volume/mirror/journal.ts";
import {
  BLOCKS_RECORD,
  DIRECT_RECORD,
  END_RECORD,
  HEADER_BYTES,
  POSITION_RECORD,
  recordBytes,
} from "../volume/mirror/journal-record.ts";
import { type ReplayedRecord, recordsIn } from "../volume/mirror/replay.ts";
import {
  encodeStateFile,
  type MirrorState,
  positionRecord,
  readMirrorState,
} from "../volume/mirror/state-file.ts";
import {
  blankPage,
  EXTENT_BLOCKS,
  hasBit,
  kindAt,
  PAGE_BLOCKS,
  PAGES_PER_EXTENT,
  pageFileParts,
  pageNumberOf,
  setBit,
  stampAt,
  sumAt,
  verifyEntrySums,
} from "../volume/mirror/table-page.ts";
import { blockSum } from "../volume/runs.ts";
import { compareStamps, laterStamp, NO_STAMP, type Stamp } from "../volume/stamp.ts";
import { AREA_BLOCKS, END_BLOCK } from "../wire/volume-layers.ts";
import { BLOCK_BYTES, DATA, NO_BODY, SUM_BYTES, UNKNOWN } from "../wire/volume-messages.ts";
import {
  type BlockTableRun,
  batchForRecords,
  blockRunsRecord,
  type CaptureRecord,
  type RecordOf,
} from "./format.ts";

type PageRuns = RecordOf<"pages">["pages"][number];
/** Where the data of a block is. */
type BlockLocation = {
  readonly file: string;
  readonly at: number;
  readonly sum: number;
  stamp: Stamp;
};

const TRIES = 5;
/** The page of the block table that covers the volume's snapshot tree (`volume/layers/record.ts`). */
const TREE_PAGE = pageNumberOf(END_BLOCK - AREA_BLOCKS);

export function listFolderNames(folder: string): string[] {
  try {
    return readdirSync(folder);
  } catch (error) {
    if (isFileMissing(error) || errnoOf(error) === "ENOTDIR") return [];
    throw error;
  }
}

function readNow(file: string, at: number, into: Uint8Array): number {
  let fd: number | null = null;
  try {
    fd = openSync(file, "r");
    return readSync(fd, into, 0, into.length, at);
  } catch (error) {
    if (isFileMissing(error)) return 0;
    throw error;
  } finally {
    if (fd !== null) closeSync(fd);
  }
}

const files = {
  list: listFolderNames,
  size: (file: string) => statSync(file, { throwIfNoEntry: false })?.size ?? 0,
  readNow,
  read: (file: string, at: number, into: Uint8Array) =>
    new Future<number>().resolve(readNow(file, at, into)),
};

/** Each volume's mirror folder. If a mirror is on two disks, the one with the newer state is used. */
export function mirrorFolders(disks: readonly string[]): Map<string, string> {
  const found = disks.flatMap((disk) =>
    listFolderNames(join(disk, "volumes")).flatMap((name) => {
      const folder = join(disk, "volumes", name);
      if (!VOLUME_NAME.test(name) || !listFolderNames(folder).includes("state.1")) return [];
      return { name, folder, changedMs: statSync(join(folder, "state.1")).mtimeMs };
    }),
  );
  found.sort((a, b) => a.changedMs - b.changedMs);
  return new Map(found.map(({ name, folder }) => [name, folder]));
}

/** Reads a mirror into records. Throws STORE_CORRUPT, or NOT_READY if it keeps changing during the read. */
export async function* mirrorRecords(name: string, folder: string): AsyncGenerator<CaptureRecord> {
  for (let tries = 1; tries <= TRIES; tries++) {
    const state = readMirrorState(files, folder);
    if (state === null) throw new EngineError("STORE_CORRUPT", "both state files are damaged");
    const mirror = new MirrorReading(folder, state);
    yield { kind: "pages", isFirst: true, pages: [] };
    for (const pages of batchForRecords(mirror.storedPages()))
      yield { kind: "pages", isFirst: false, pages };
    const journal = await mirror.journal();
    for (const pages of batchForRecords(mirror.replay(journal)))
      yield { kind: "pages", isFirst: false, pages };
    const { kept, lost } = mirror.treeBlocks();
    const seemsDamaged = mirror.isDamaged || lost.length > 0;
    const hasMoved = readMirrorState(files, folder)?.replayFrom !== state.replayFrom;
    if (hasMoved || (seemsDamaged && tries < TRIES)) continue;
    yield { kind: "pages", isFirst: false, pages: lost };
    return yield { kind: "mirror", name, state: encodeStateFile(mirror.finalState()), kept };
  }
  throw new EngineError("NOT_READY", "it is being written too fast");
}

class MirrorReading {
  /** A durable record of the journal is unreadable. */
  isDamaged = false;
  private readonly folder: string;
  private readonly state: MirrorState;
  private position: MirrorState["position"];
  private readonly extents: Map<number, MirrorState["extents"][number]>;
  private readonly treePlaces = new Map<number, BlockLocation>();

  constructor(folder: string, state: MirrorState) {
    this.folder = folder;
    this.state = state;
    this.position = state.position;
    this.extents = new Map(state.extents.map((row) => [row.number, row]));
  }

  *storedPages(): Generator<PageRuns> {
    for (const { number: extent, stored } of this.state.extents)
      for (let at = 0; at < PAGES_PER_EXTENT; at++)
        if (hasBit(stored, at)) yield this.storedPage(extent, extent * PAGES_PER_EXTENT + at);
  }

  /** Reads the mirror's journal, newest segment first, so that whatever a record declares synced is read after it. */
  async journal(): Promise<{ readonly record: ReplayedRecord; readonly isWhole: boolean }[]> {
    const { folder, state } = this;
    const parts = [];
    for (const segment of segmentsIn(files, folder).reverse())
      if ((segment + 1) * state.segmentBytes > state.replayFrom)
        parts.push(await toPromise(recordsIn(files, segmentFile(folder, segment), segment, state)));
    return parts.reverse().flat();
  }

  /** Replays the journal's records, and stops at a torn tail. */
  *replay(found: readonly { record: ReplayedRecord; isWhole: boolean }[]): Generator<PageRuns> {
    const { segmentBytes, replayFrom } = this.state;
    const synced = found.reduce((most, { record }) => Math.max(most, record.synced), replayFrom);
    let expected = replayFrom;
    for (const { record, isWhole } of found) {
      const { offset, type } = record;
      if (offset !== expected || !isWhole) {
        if (expected >= synced) return;
        this.isDamaged ||= offset !== expected || type !== BLOCKS_RECORD;
      }
      const next = (Math.floor(offset / segmentBytes) + 1) * segmentBytes;
      expected = type === END_RECORD ? next : offset + recordBytes(record.bodyBytes);
      if (type === POSITION_RECORD && isWhole) this.position = positionRecord.decode(record.body);
      if (type === BLOCKS_RECORD || type === DIRECT_RECORD) yield* this.journaledPages(record);
    }
  }

  /** Reads the snapshot tree's blocks. A block with a bad checksum may hold user data, so it is marked unknown. */
  treeBlocks(): { kept: RecordOf<"mirror">["kept"]; lost: PageRuns[] } {
    const kept = [];
    const lost = [];
    for (const [block, { file, at, sum, stamp }] of this.treePlaces) {
      const data = new Uint8Array(BLOCK_BYTES);
      readNow(file, at, data);
      const runs = [{ index: block % PAGE_BLOCKS, count: 1, kind: UNKNOWN, stamp }];
      if (blockSum(this.state.volume, block, data, 0) === sum) kept.push({ block, data });
      else lost.push({ number: TREE_PAGE, runs: blockRunsRecord.encode({ runs }) });
    }
    return { kept, lost };
  }

  /** The mirror's state as if just checkpointed. `trail` has content hashes, so it only keeps whether it is damaged. */
  finalState(): MirrorState {
    const { volume, sizeBytes, segmentBytes, spare, trail } = this.state;
    return {
      volume,
      sizeBytes,
      segmentBytes,
      salt: 0,
      replayFrom: segmentBytes,
      position: this.position,
      extents: [...this.extents.values()],
      spare: spare && [],
      trail: trail === null || this.isDamaged ? null : NO_BODY,
    };
  }

  private storedPage(extent: number, number: number): PageRuns {
    const page = blankPage();
    for (const [at, bytes] of pageFileParts(number, page))
      readNow(`${this.folder}/table.${extent}`, at, bytes);
    verifyEntrySums(number, page);
    const runs: (BlockTableRun & { count: number })[] = [];
    for (let index = 0; index < PAGE_BLOCKS; index++) {
      const kind = kindAt(page.words, index);
      const stamp = stampAt(page.words, index);
      const last = runs.at(-1);
      if (last?.kind === kind && compareStamps(last.stamp, stamp) === 0) last.count++;
      else runs.push({ index, count: 1, kind, stamp });
      if (number !== TREE_PAGE || kind !== DATA) continue;
      const block = number * PAGE_BLOCKS + index;
      const file = extentFile(this.folder, extent, page.slots[index] as number);
      const sum = sumAt(page.words, index);
      this.treePlaces.set(block, { file, at: extentOffset(block), sum, stamp });
    }
    return { number, runs: blockRunsRecord.encode({ runs }) };
  }

  private *journaledPages(record: ReplayedRecord): Generator<PageRuns> {
    const { first, count, kind, epoch, seq, applied, allocatedBlocks } = record;
    const stamp = { epoch, seq };
    const top = laterStamp(this.position.top, stamp);
    this.position = { ...this.position, applied, allocatedBlocks, top };
    for (let block = first; block < first + count;) {
      const number = pageNumberOf(block);
      const end = Math.min(first + count, (number + 1) * PAGE_BLOCKS);
      const extent = Math.floor(block / EXTENT_BLOCKS);
      const row = this.extents.get(extent);
      const stored = row?.stored ?? new Uint8Array(PAGES_PER_EXTENT / 8);
      setBit(stored, number % PAGES_PER_EXTENT, true);
      this.extents.set(extent, {
        number: extent,
        stored,
        top: laterStamp(row?.top ?? NO_STAMP, stamp),
      });
      for (let each = block; number === TREE_PAGE && each < end; each++)
        if (kind === DATA) this.treePlaces.set(each, this.placeIn(record, each));
        else this.treePlaces.delete(each);
      const runs = [{ index: block % PAGE_BLOCKS, count: end - block, kind, stamp }];
      yield { number, runs: blockRunsRecord.encode({ runs }) };
      block = end;
    }
  }

  private placeIn(record: ReplayedRecord, block: number): BlockLocation {
    const { folder, state } = this;
    const { first, count, epoch, seq, offset, slot, body } = record;
    const known = { sum: readU32be(body, (block - first) * SUM_BYTES), stamp: { epoch, seq } };
    if (slot !== null) {
      const file = extentFile(folder, Math.floor(block / EXTENT_BLOCKS), slot);
      return { ...known, file, at: extentOffset(block) };
    }
    const dataAt = (offset % state.segmentBytes) + HEADER_BYTES + count * SUM_BYTES;
    const file = segmentFile(folder, Math.floor(offset / state.segmentBytes));
    return { ...known, file, at: dataAt + (block - first) * BLOCK_BYTES };
  }
}
