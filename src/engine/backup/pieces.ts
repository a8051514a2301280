/**
 * The pieces of a backup's chunks. The manifest lists their blobs in the order of the chunks' IDs,
 * so a reader that knows the chunks finds each piece by counting.
 */
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";
import type { ChunkSpan } from "../s3/chunks/transfer/reader.ts";
import type { SizedChunk } from "./chunk-list.ts";
import type { BlobStore } from "./repository/blobs.ts";
import type { BlobId } from "./repository/keys.ts";
import { readBlobList } from "./repository/lists.ts";
import type { Manifest } from "./repository/manifest.ts";

/** The piece size is part of the backup format, and a multiple of the chunk store's block size. */
const PIECE_BYTES = 1_024 * 1_024;

export type ChunkPiece = ChunkSpan & { readonly blob: BlobId };

export function* pieceSpansOf({ id, size }: SizedChunk): Generator<ChunkSpan> {
  for (let from = 0; from < size; from += PIECE_BYTES)
    yield { id, size, from, to: Math.min(size, from + PIECE_BYTES) };
}

/** Returns a lookup of a chunk's pieces, which must be called for every chunk in order. Throws BACKUP_DAMAGED. */
export function pieceFinder(
  blobs: BlobStore,
  { objects }: Pick<Manifest, "objects">,
): (chunk: SizedChunk) => Promise<ChunkPiece[]> {
  const ids = readBlobList(blobs, objects.list);
  return async (chunk) => {
    const pieces: ChunkPiece[] = [];
    for (const span of pieceSpansOf(chunk)) {
      const next = await ids.next();
      if (next.done)
        throw new EngineError("BACKUP_DAMAGED", `the backup lists no data of chunk ${chunk.id}`);
      pieces.push({ ...span, blob: next.value });
    }
    return pieces;
  };
}

/** Yields each piece with its data. Throws BACKUP_DAMAGED. */
export async function* readPieces<Piece extends ChunkPiece>(
  blobs: BlobStore,
  pieces: Iterable<Piece> | AsyncIterable<Piece>,
  width?: number,
): AsyncGenerator<{ readonly piece: Piece; readonly data: Uint8Array }> {
  const requests: Piece[] = [];
  async function* ids(): AsyncGenerator<BlobId> {
    for await (const piece of pieces) {
      requests.push(piece);
      yield piece.blob;
    }
  }
  for await (const data of blobs.read(ids(), width)) {
    const piece = requests.shift();
    invariant(piece !== undefined, "every blob that is read was asked for");
    if (data.length !== piece.to - piece.from)
      throw new EngineError("BACKUP_DAMAGED", `a piece of chunk ${piece.id} has the wrong length`);
    yield { piece, data };
  }
}
