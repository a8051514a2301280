/**
 * Writes the chunks of a backup into the directories of a new cluster, as its chunk stores would.
 * Nothing reads those before the restore is complete, so files get their final names at once.
 */

import { constants } from "node:fs";
import { type FileHandle, mkdir, open } from "node:fs/promises";
import { dirname, join } from "node:path";
import { freeBuffer } from "../../base/bytes.ts";
import type { Op } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { mapInOrder } from "../../base/in-order.ts";
import { canSyncFileSystem, syncFileSystem } from "../../node/host/syncfs.ts";
import type { Disk } from "../../node/store/disk.ts";
import { blockBytesIn, CHECKSUM_BYTES } from "../../s3/chunks/blocks.ts";
import { blocksOfFile, blocksOfSpan } from "../../s3/chunks/coding/file-blocks.ts";
import { DEFAULT_SETTINGS, SMALL_CHUNK_BYTES } from "../../s3/chunks/deps.ts";
import { CHUNKS_FOLDER, chunkPath } from "../../s3/chunks/storage/chunks.ts";
import { filesOn, type Layout, strongestForm } from "../../s3/metadata/layout.ts";
import type { ChunkId } from "../../s3/metadata/schema.ts";
import { syncFolder } from "../../store/os/file-system.ts";
import { type ChunkPiece, readPieces } from "../pieces.ts";
import type { ReportBytes } from "../progress.ts";
import type { BlobStore } from "../repository/blobs.ts";
import type { RestorePhase } from "./journal.ts";

const { blockBytes } = DEFAULT_SETTINGS;
const SMALL_BATCH_BYTES = 4 * 1_024 * 1_024;
const WRITES_MAX = 4;
/** The restore saves its progress after this many bytes, or after `SAVE_PIECES` pieces. */
const SAVE_BYTES = 256 * 1_024 * 1_024;
const SAVE_PIECES = 65_536;

export type ChunkDestination = { readonly dir: string; readonly disk: Disk };

/** A piece with the files that the restored row of its chunk lists. */
export type PlacedPiece = ChunkPiece & { readonly layout: Layout };
/** The blocks of consecutive pieces of one chunk. They are whole stripes, or end the chunk. */
type Run = { readonly first: PlacedPiece; blocks: Uint8Array[]; pieceCount: number; bytes: number };

type ChunkPlaces = {
  readonly root: string;
  readonly homes: ReadonlyMap<NodeId, ChunkDestination>;
  readonly step: RestorePhase<number>;
};

/** Writes the chunks to the nodes' directories in `root`, resuming after the pieces that `step` has recorded. */
export async function restoreChunks(
  blobs: BlobStore,
  pieces: AsyncIterable<PlacedPiece>,
  { root, homes, step }: ChunkPlaces,
  advance: ReportBytes,
): Promise<void> {
  const filesOf = ({ id, layout }: PlacedPiece): (ChunkDestination & { readonly id: ChunkId })[] =>
    [...homes].flatMap(([node, { dir, disk }]) =>
      filesOn({ ...layout, id }, node).map((file) => ({ dir, disk, id: file })),
    );
  await using rootFile = await open(root, "r");
  const syncsEach = !canSyncFileSystem(root);
  const folders = new Set<string>();
  const small = new Map<Disk, Op[]>();
  let smallBytes = 0;
  const commitSmall = async (): Promise<void> => {
    const batches = [...small];
    small.clear();
    smallBytes = 0;
    for (const [disk, batch] of batches) await disk.write({ db: "small", batch });
  };
  const openIn = async (dir: string, id: ChunkId): Promise<FileHandle> => {
    const path = join(dir, CHUNKS_FOLDER, chunkPath(id));
    if (!folders.has(dirname(path))) {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 });
      for (let folder = dirname(path); folder.length >= dir.length; folder = dirname(folder))
        folders.add(folder);
    }
    return open(path, constants.O_WRONLY | constants.O_CREAT, 0o600);
  };
  const write = async (run: Run): Promise<Run> => {
    const { first: piece, blocks } = run;
    if (piece.size <= SMALL_CHUNK_BYTES) {
      const put = {
        op: "put",
        key: Uint8Array.fromHex(piece.id),
        value: blocks[0] as Uint8Array,
      } as const;
      for (const { disk } of filesOf(piece)) small.getOrInsert(disk, []).push(put);
      smallBytes += piece.size + 256;
      return run;
    }
    const written = new Set(blocks);
    for (const { dir, id } of filesOf(piece)) {
      const own = blocksOfFile(id, piece.from / blockBytes, blocks);
      await using file = await openIn(dir, id);
      await writeAll(file, own.blocks, own.index * (blockBytesIn(id, blockBytes) + CHECKSUM_BYTES));
      if (syncsEach) await file.sync();
      for (const block of own.blocks) written.add(block);
    }
    for (const block of written) freeBuffer(block);
    return run;
  };
  const first = step.position ?? 0;
  let count = first;
  let unsaved = { bytes: 0, count: 0 };
  const save = async (): Promise<void> => {
    unsaved = { bytes: 0, count: 0 };
    await commitSmall();
    if (syncsEach) for (const folder of folders) await syncFolder(folder);
    else if (!(await syncFileSystem(root, rootFile.fd)))
      throw new EngineError("STORE_SYNC_FAILED", `${root}: cannot sync its file system`);
    await step.save(count);
  };
  const readFailures: unknown[] = [];
  /** A failed read only ends the stream, so that the pieces before it are still written and saved. */
  async function* read(): AsyncGenerator<{ piece: PlacedPiece; data: Uint8Array }> {
    try {
      for await (const each of readPieces(blobs, after(first, pieces, advance))) {
        advance(each.data.length);
        yield each;
      }
    } catch (error) {
      readFailures.push(error);
    }
  }
  for await (const { pieceCount, bytes } of mapInOrder(runsOf(read()), WRITES_MAX, write)) {
    count += pieceCount;
    unsaved = { bytes: unsaved.bytes + bytes, count: unsaved.count + pieceCount };
    if (unsaved.bytes >= SAVE_BYTES || unsaved.count >= SAVE_PIECES) await save();
    else if (smallBytes >= SMALL_BATCH_BYTES) await commitSmall();
  }
  await save();
  if (readFailures.length > 0) throw readFailures[0];
}

async function* after(
  count: number,
  pieces: AsyncIterable<PlacedPiece>,
  advance: ReportBytes,
): AsyncGenerator<PlacedPiece> {
  let at = 0;
  for await (const piece of pieces)
    if (at++ < count) advance(piece.to - piece.from, 0);
    else yield piece;
}

/** Joins the pieces that share a stripe. Progress is saved only after a run, so a restore resumes at a stripe. */
async function* runsOf(
  pieces: AsyncIterable<{ piece: PlacedPiece; data: Uint8Array }>,
): AsyncGenerator<Run> {
  let run: Run | null = null;
  for await (const { piece, data } of pieces) {
    run ??= { first: piece, blocks: [], pieceCount: 0, bytes: 0 };
    run.blocks.push(...blocksOfSpan(piece.id, piece.from, data, blockBytes));
    run.pieceCount++;
    run.bytes += data.length;
    freeBuffer(data);
    const stripeBytes = (strongestForm(piece.layout)?.dataCount ?? 1) * blockBytes;
    if (piece.to < piece.size && piece.to % stripeBytes !== 0) continue;
    yield run;
    run = null;
  }
}

/** Writes the blocks at `position`. Throws STORE_FULL on a short write, the first sign of a full disk. */
async function writeAll(
  file: FileHandle,
  blocks: readonly Uint8Array[],
  position: number,
): Promise<void> {
  const length = blocks.reduce((sum, block) => sum + block.length, 0);
  const { bytesWritten } = await file.writev(blocks, position);
  if (bytesWritten < length)
    throw new EngineError(
      "STORE_FULL",
      `the disk is full: ${bytesWritten} of ${length} bytes were written`,
    );
}
