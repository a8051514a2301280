/**
 * Writes the chunks of a backup into the directories of a new cluster, as its chunk stores would.
 * Nothing reads those before the restore is complete, so files get their final names at once.
 */
import { constants } from "node:fs";
import { type FileHandle, mkdir, open } from "node:fs/promises";
import { dirname, join } from "node:path";
import { letGo } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import { inLanes } from "../base/in-order.ts";
import type { Disk } from "../node/disk/disk.ts";
import { canSyncFileSystem, syncFileSystem } from "../node/host/syncfs.ts";
import { SMALL_BYTES_MAX } from "../node/s3/ports.ts";
import { CHECKSUM_BYTES, makeBlock } from "../s3/chunks/blocks.ts";
import { CHUNKS_FOLDER, chunkPath } from "../s3/chunks/chunks.ts";
import { homesAmong } from "../s3/chunks/placement.ts";
import { DEFAULT_SETTINGS } from "../s3/chunks/ports.ts";
import { syncFolder } from "../store/os/file-system.ts";
import { type Piece, readPieces } from "./chunks.ts";
import type { Advance } from "./progress.ts";
import type { Blobs } from "./repository/blobs.ts";

const { blockBytes } = DEFAULT_SETTINGS;
const SMALL_BATCH_BYTES = 4 * 1_024 * 1_024;
const WRITES_MAX = 4;

export type ChunkHome = { readonly dir: string; readonly disk: Disk };

/** `root` contains the nodes' directories. Returns when every chunk is durable. */
export async function restoreChunks(
  blobs: Blobs,
  pieces: Iterable<Piece>,
  { root, homes }: { readonly root: string; readonly homes: ReadonlyMap<NodeId, ChunkHome> },
  advance: Advance,
): Promise<void> {
  const nodes = [...homes.keys()];
  const homesOf = (piece: Piece): ChunkHome[] =>
    homesAmong(nodes, piece.id).flatMap((id) => homes.get(id) ?? []);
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
  const openIn = async ({ dir }: ChunkHome, { id }: Piece): Promise<FileHandle> => {
    const path = join(dir, CHUNKS_FOLDER, chunkPath(id));
    if (!folders.has(dirname(path))) {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 });
      for (let folder = dirname(path); folder.length >= dir.length; folder = dirname(folder))
        folders.add(folder);
    }
    return open(path, constants.O_WRONLY | constants.O_CREAT, 0o600);
  };
  await inLanes(readPieces(blobs, pieces), WRITES_MAX, async ({ piece, data }) => {
    const [blocks, first] = [blocksOf(piece, data), piece.from / blockBytes];
    advance(data.length);
    letGo(data);
    if (piece.size <= SMALL_BYTES_MAX) {
      const put = {
        op: "put",
        key: Uint8Array.fromHex(piece.id),
        value: blocks[0] as Uint8Array,
      } as const;
      for (const { disk } of homesOf(piece)) small.getOrInsert(disk, []).push(put);
      smallBytes += piece.size + 256;
      if (smallBytes >= SMALL_BATCH_BYTES) await commitSmall();
      return;
    }
    for (const home of homesOf(piece)) {
      await using file = await openIn(home, piece);
      await writeAll(file, blocks, first * (blockBytes + CHECKSUM_BYTES));
      if (syncsEach) await file.sync();
    }
    for (const block of blocks) letGo(block);
  });
  await commitSmall();
  if (syncsEach) for (const folder of folders) await syncFolder(folder);
  else if (!(await syncFileSystem(root, rootFile.fd)))
    throw new EngineError("STORE_SYNC_FAILED", `${root}: cannot sync its file system`);
}

function blocksOf({ id, from }: Piece, data: Uint8Array): Uint8Array[] {
  return Array.from({ length: Math.ceil(data.length / blockBytes) }, (_, at) => {
    const part = data.subarray(at * blockBytes, (at + 1) * blockBytes);
    return makeBlock(id, from / blockBytes + at, [part], part.length);
  });
}

/** A full disk first shows as a short write. */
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
