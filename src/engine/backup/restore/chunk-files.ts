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
import { CHECKSUM_BYTES, makeBlock } from "../../s3/chunks/blocks.ts";
import { DEFAULT_SETTINGS, SMALL_CHUNK_BYTES } from "../../s3/chunks/deps.ts";
import { preferredNodes } from "../../s3/chunks/placement.ts";
import { CHUNKS_FOLDER, chunkPath } from "../../s3/chunks/storage/chunks.ts";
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

type ChunkPlaces = {
  readonly root: string;
  readonly homes: ReadonlyMap<NodeId, ChunkDestination>;
  readonly step: RestorePhase<number>;
};

/** Writes the chunks to the nodes' directories in `root`, resuming after the pieces that `step` has recorded. */
export async function restoreChunks(
  blobs: BlobStore,
  pieces: AsyncIterable<ChunkPiece>,
  { root, homes, step }: ChunkPlaces,
  advance: ReportBytes,
): Promise<void> {
  const nodes = [...homes.keys()];
  const homesOf = (piece: ChunkPiece): ChunkDestination[] =>
    preferredNodes(nodes, piece.id).flatMap((id) => homes.get(id) ?? []);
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
  const openIn = async ({ dir }: ChunkDestination, { id }: ChunkPiece): Promise<FileHandle> => {
    const path = join(dir, CHUNKS_FOLDER, chunkPath(id));
    if (!folders.has(dirname(path))) {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 });
      for (let folder = dirname(path); folder.length >= dir.length; folder = dirname(folder))
        folders.add(folder);
    }
    return open(path, constants.O_WRONLY | constants.O_CREAT, 0o600);
  };
  const write = async ({
    piece,
    data,
  }: {
    piece: ChunkPiece;
    data: Uint8Array;
  }): Promise<number> => {
    const blocks = blocksOf(piece, data);
    const first = piece.from / blockBytes;
    const { length } = data;
    freeBuffer(data);
    if (piece.size <= SMALL_CHUNK_BYTES) {
      const put = {
        op: "put",
        key: Uint8Array.fromHex(piece.id),
        value: blocks[0] as Uint8Array,
      } as const;
      for (const { disk } of homesOf(piece)) small.getOrInsert(disk, []).push(put);
      smallBytes += piece.size + 256;
      return length;
    }
    for (const home of homesOf(piece)) {
      await using file = await openIn(home, piece);
      await writeAll(file, blocks, first * (blockBytes + CHECKSUM_BYTES));
      if (syncsEach) await file.sync();
    }
    for (const block of blocks) freeBuffer(block);
    return length;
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
  async function* read(): AsyncGenerator<{ piece: ChunkPiece; data: Uint8Array }> {
    try {
      for await (const each of readPieces(blobs, after(first, pieces, advance))) {
        advance(each.data.length);
        yield each;
      }
    } catch (error) {
      readFailures.push(error);
    }
  }
  for await (const length of mapInOrder(read(), WRITES_MAX, write)) {
    count++;
    unsaved = { bytes: unsaved.bytes + length, count: unsaved.count + 1 };
    if (unsaved.bytes >= SAVE_BYTES || unsaved.count >= SAVE_PIECES) await save();
    else if (smallBytes >= SMALL_BATCH_BYTES) await commitSmall();
  }
  await save();
  if (readFailures.length > 0) throw readFailures[0];
}

async function* after(
  count: number,
  pieces: AsyncIterable<ChunkPiece>,
  advance: ReportBytes,
): AsyncGenerator<ChunkPiece> {
  let at = 0;
  for await (const piece of pieces)
    if (at++ < count) advance(piece.to - piece.from, 0);
    else yield piece;
}

function blocksOf({ id, from }: ChunkPiece, data: Uint8Array): Uint8Array[] {
  return Array.from({ length: Math.ceil(data.length / blockBytes) }, (_, at) => {
    const part = data.subarray(at * blockBytes, (at + 1) * blockBytes);
    return makeBlock(id, from / blockBytes + at, [part], part.length);
  });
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
