/**
 * The chunks and mirrors of a capture as files (docs/design/capture.md). Their content is made when it
 * is read: a chunk is zeros, and a volume block is its write's epoch and sequence number, then zeros.
 * Both have the right checksums, and the parity of a chunk is computed from those zeros.
 */
import { type ImageFile, OWN_DISK_KEY } from "../assembly/image.ts";
import { writeU32be, writeU64be } from "../base/bytes.ts";
import { blockBytesIn, CHECKSUM_BYTES, makeBlock } from "../s3/chunks/blocks.ts";
import { blocksOfFile, blocksOfSpan } from "../s3/chunks/coding/file-blocks.ts";
import { CHUNKS_FOLDER, chunkPath, DAMAGED_FOLDER } from "../s3/chunks/storage/chunks.ts";
import { chunkOfFile, isParity, shardPlaceOf } from "../s3/metadata/codes.ts";
import type { ChunkId } from "../s3/metadata/schema.ts";
import { extentFile } from "../volume/mirror/extents.ts";
import { newSegmentBytes, segmentFile } from "../volume/mirror/journal.ts";
import { readMirrorState, stateFilesIn } from "../volume/mirror/state-file.ts";
import {
  addEntrySums,
  blankPage,
  ENTRY_WORDS,
  kindAt,
  PAGE_BLOCKS,
  PAGES_PER_EXTENT,
  setEntry,
  stampAt,
  type TablePage,
} from "../volume/mirror/table-page.ts";
import { blockSum } from "../volume/runs.ts";
import { BLOCK_BYTES, DATA } from "../wire/volume-messages.ts";
import { factsIn } from "./facts.ts";
import { blockRunsRecord, type CaptureRecord, type RecordOf } from "./format.ts";

type Chunk = RecordOf<"chunks">["chunks"][number];
type Named = readonly [path: string, file: ImageFile];

const PAGE_BYTES = PAGE_BLOCKS * BLOCK_BYTES;
const TABLE_PAGE_BYTES = PAGE_BLOCKS * ENTRY_WORDS * 4;
const NOTHING = new Uint8Array(0);

/** A virtual file made of pieces that are generated on demand. Each is padded with zeros to `stride` bytes. */
export function generatedFile(
  size: number,
  stride: number,
  pieceAt: (index: number) => Uint8Array,
  dataRanges: ImageFile["dataRanges"] = () => [[0, size]],
): ImageFile {
  return {
    size,
    dataRanges,
    read(at, into) {
      into.fill(0);
      for (let done = 0; done < into.length;) {
        const from = (at + done) % stride;
        const length = Math.min(stride - from, into.length - done);
        into.set(pieceAt(Math.floor((at + done) / stride)).subarray(from, from + length), done);
        done += length;
      }
    },
  };
}

export const imageFileOf = (content: Uint8Array, size = content.length): ImageFile =>
  generatedFile(size, size, () => content);

/** What the content of stand-in chunks depends on. `codedSizeOf` is undefined for a chunk without a row. */
export type ChunkShapes = {
  readonly blockBytes: number;
  codedSizeOf(id: ChunkId): number | undefined;
};

const strideOf = ({ id }: Chunk, { blockBytes }: ChunkShapes): number =>
  blockBytesIn(id, blockBytes) + CHECKSUM_BYTES;

/** Generates one block of a stand-in copy or shard. The block of a damaged one fails its checksum. */
export function standInChunkBlock(file: Chunk, index: number, shapes: ChunkShapes): Uint8Array {
  const stride = strideOf(file, shapes);
  const length = Math.min(stride, file.bytes - index * stride);
  if (file.isDamaged || length <= CHECKSUM_BYTES) return new Uint8Array(length);
  return (
    parityBlock(file.id, index, shapes) ?? makeBlock(file.id, index, [], length - CHECKSUM_BYTES)
  );
}

/** Computes a block of a parity shard, which covers the checksums of its stripe. Null for any other file, and for garbage. */
function parityBlock(id: ChunkId, index: number, shapes: ChunkShapes): Uint8Array | null {
  const place = shardPlaceOf(id);
  if (place === null || !isParity(place)) return null;
  const { blockBytes } = shapes;
  const stripeBytes = place.dataCount * blockBytes;
  const from = index * stripeBytes;
  const leftBytes = (shapes.codedSizeOf(chunkOfFile(id)) ?? 0) - from;
  if (leftBytes <= 0) return null;
  const zeros = new Uint8Array(Math.min(stripeBytes, leftBytes));
  const stripe = blocksOfSpan(chunkOfFile(id), from, zeros, blockBytes);
  return blocksOfFile(id, from / blockBytes, stripe).blocks[0] ?? null;
}

export function* standInFiles(
  records: readonly CaptureRecord[],
  shapes: ChunkShapes,
): Generator<Named> {
  let pages = new Map<number, Uint8Array[]>();
  let disk: string | undefined;
  const onDisk = ([path, file]: Named): Named => [path, { ...file, disk }];
  for (const record of records) {
    disk = factsIn("disk", [record])[0]?.key ?? disk;
    if (record.kind === "mirror") yield* new StandInMirror(record, pages).files().map(onDisk);
    if (record.kind === "pages") {
      if (record.isFirst) pages = new Map();
      for (const { number, runs } of record.pages) pages.getOrInsert(number, []).push(runs);
    }
    for (const chunk of record.kind === "chunks" ? record.chunks : []) {
      const { id, bytes, isRow, isDamaged } = chunk;
      if (isDamaged)
        yield [
          `${CHUNKS_FOLDER}/${DAMAGED_FOLDER}/${id}`,
          { ...imageFileOf(NOTHING, 1), disk: OWN_DISK_KEY },
        ];
      if (isRow) continue;
      const blockAt = (index: number): Uint8Array => standInChunkBlock(chunk, index, shapes);
      yield onDisk([
        `${CHUNKS_FOLDER}/${chunkPath(id)}`,
        generatedFile(bytes, strideOf(chunk, shapes), blockAt),
      ]);
    }
  }
}

/** Generates a mirror's files from its captured metadata, as after a checkpoint, with all blocks in slot 0. */
class StandInMirror {
  private readonly record: RecordOf<"mirror">;
  private readonly pages: ReadonlyMap<number, readonly Uint8Array[]>;
  private readonly block = new Uint8Array(BLOCK_BYTES);
  private last: { readonly number: number; readonly page: TablePage } | null = null;

  constructor(record: RecordOf<"mirror">, pages: ReadonlyMap<number, readonly Uint8Array[]>) {
    this.record = record;
    this.pages = pages;
  }

  *files(): Generator<Named> {
    const folder = `volumes/${this.record.name}`;
    const stateFile = imageFileOf(this.record.state);
    const readNow = (_: string, at: number, into: Uint8Array): number => {
      stateFile.read(at, into);
      return into.length;
    };
    const state = readMirrorState({ size: () => stateFile.size, readNow }, folder);
    if (state === null) throw new Error(`the state of ${folder} is damaged`);
    for (const path of stateFilesIn(folder)) yield [path, stateFile];
    yield [segmentFile(folder, 1), imageFileOf(NOTHING, newSegmentBytes(state.segmentBytes))];
    const numbers = [...this.pages.keys()].sort((a, b) => a - b);
    for (const [extent, own] of Map.groupBy(numbers, (n) => Math.floor(n / PAGES_PER_EXTENT))) {
      const firstPage = extent * PAGES_PER_EXTENT;
      const pageCount = (own.at(-1) as number) + 1 - firstPage;
      const rangesOf = (bytes: number) => () =>
        own.map((n) => [(n - firstPage) * bytes, (n + 1 - firstPage) * bytes] as const);
      const tableAt = (index: number) => this.tablePage(state.volume, firstPage + index);
      const blockAt = (index: number) => this.blockAt(firstPage * PAGE_BLOCKS + index);
      yield [
        `${folder}/table.${extent}`,
        generatedFile(
          pageCount * TABLE_PAGE_BYTES,
          TABLE_PAGE_BYTES,
          tableAt,
          rangesOf(TABLE_PAGE_BYTES),
        ),
      ];
      yield [
        extentFile(folder, extent, 0),
        generatedFile(pageCount * PAGE_BYTES, BLOCK_BYTES, blockAt, rangesOf(PAGE_BYTES)),
      ];
    }
  }

  /** Builds a page of block metadata, without checksums. */
  private pageAt(number: number): TablePage {
    if (this.last?.number === number) return this.last.page;
    const page = blankPage();
    for (const encoded of this.pages.get(number) ?? [])
      for (const { index, count, kind, stamp } of blockRunsRecord.decode(encoded).runs)
        for (let at = index; at < Math.min(PAGE_BLOCKS, index + count); at++)
          setEntry(page.words, at, { ...stamp, kind });
    this.last = { number, page };
    return page;
  }

  /** Generates a block's content. The buffer is valid until the next call. */
  private blockAt(block: number): Uint8Array {
    const { words } = this.pageAt(Math.floor(block / PAGE_BLOCKS));
    if (kindAt(words, block % PAGE_BLOCKS) !== DATA) return NOTHING;
    const { epoch, seq } = stampAt(words, block % PAGE_BLOCKS);
    writeU32be(this.block, 0, epoch);
    writeU64be(this.block, 4, seq);
    return this.record.kept.find((each) => each.block === block)?.data ?? this.block;
  }

  private tablePage(volume: number, number: number): Uint8Array {
    const page = { ...blankPage(), words: this.pageAt(number).words.slice() };
    for (let index = 0; index < PAGE_BLOCKS; index++) {
      const block = number * PAGE_BLOCKS + index;
      if (kindAt(page.words, index) === DATA)
        page.words[index * ENTRY_WORDS] = blockSum(volume, block, this.blockAt(block), 0);
    }
    addEntrySums(number, page);
    return new Uint8Array(page.words.buffer);
  }
}
