/**
 * The data of objects in a backup. A chunk is saved as the nodes store it, so encrypted data stays
 * encrypted. It never changes, so its pieces are named after its ID, and those that an earlier backup
 * has are not read again.
 */

import { letGo, readU64be, writeU64be } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { inOrder } from "../base/in-order.ts";
import { bytesFrom } from "../client/line-stream.ts";
import { SPAN_BYTES_MAX, SPAN_COUNT_MAX } from "../node/daemon/backup-routes.ts";
import { streamNode } from "../node/http/ask-node.ts";
import type { Span } from "../s3/chunks/reader.ts";
import type { ChunkId } from "../s3/metadata/schema.ts";
import type { Advance } from "./progress.ts";
import type { Blobs } from "./repository/blobs.ts";
import type { BlobId, Keys } from "./repository/keys.ts";
import { type BlobList, writeList } from "./repository/lists.ts";
import type { Source } from "./source.ts";

/** Part of the format. A whole number of the chunk store's blocks. */
const PIECE_BYTES = 1_024 * 1_024;
/** About what it takes to pass over a piece that is saved already. */
const PIECE_GARBAGE_BYTES = 1_024;
const READS_MAX = 4;
/** An ID and a size. */
const ENTRY_BYTES = 24;
const SEGMENT_BYTES = 4_096 * ENTRY_BYTES;

export type SizedChunk = { readonly id: ChunkId; readonly size: number };

/** Holds millions of chunks in little memory. */
export class ChunkList implements Iterable<SizedChunk> {
  /** The sum of their sizes. */
  bytes = 0;
  private readonly segments: Uint8Array[] = [];
  private end = 0;

  add(id: ChunkId, size: number): void {
    const at = this.end % SEGMENT_BYTES;
    if (at === 0) this.segments.push(new Uint8Array(SEGMENT_BYTES));
    const segment = this.segments.at(-1) as Uint8Array;
    segment.set(Uint8Array.fromHex(id), at);
    writeU64be(segment, at + 16, size);
    this.end += ENTRY_BYTES;
    this.bytes += size;
  }

  *[Symbol.iterator](): Generator<SizedChunk> {
    for (let from = 0; from < this.end; from += ENTRY_BYTES) {
      const segment = this.segments[Math.floor(from / SEGMENT_BYTES)] as Uint8Array;
      const at = from % SEGMENT_BYTES;
      yield { id: segment.subarray(at, at + 16).toHex(), size: readU64be(segment, at + 16) ?? 0 };
    }
  }
}

export type Piece = Span & { readonly blob: BlobId };

/** The pieces of these chunks of a cluster, in order. */
export function* piecesOf(
  keys: Keys,
  cluster: string,
  chunks: Iterable<SizedChunk>,
): Generator<Piece> {
  for (const { id, size } of chunks)
    for (let from = 0; from < size; from += PIECE_BYTES) {
      const blob = keys.idOfName(`chunk ${cluster} ${id} ${size} ${from}`);
      yield { id, size, from, to: Math.min(size, from + PIECE_BYTES), blob };
    }
}

/** Each piece with its data. Throws BACKUP_DAMAGED. */
export async function* readPieces(
  blobs: Blobs,
  pieces: Iterable<Piece>,
  width?: number,
): AsyncGenerator<{ readonly piece: Piece; readonly data: Uint8Array }> {
  const asked: Piece[] = [];
  function* ids(): Generator<BlobId> {
    for (const piece of pieces) {
      asked.push(piece);
      yield piece.blob;
    }
  }
  for await (const data of blobs.read(ids(), width)) yield { piece: asked.shift() as Piece, data };
}

export function saveChunks(
  source: Source,
  blobs: Blobs,
  pieces: Iterable<Piece>,
  advance: Advance,
): Promise<BlobList> {
  const read = async ({ all, wanted, length }: Group) => {
    const spans = wanted.map(({ id, size, from, to }) => `${id}:${size}:${from}:${to}`);
    const data =
      length === 0
        ? new Uint8Array(0)
        : await source
            .onAny((node) =>
              bytesFrom(
                node,
                streamNode(node, "POST /backup/chunks", source.timeoutMs, { body: { spans } }),
                length,
              ),
            )
            .catch(explained);
    return { all, wanted, data };
  };
  async function* saved(): AsyncGenerator<BlobId> {
    for await (const { all, wanted, data } of inOrder(groupsOf(blobs, pieces), READS_MAX, read)) {
      let at = 0;
      for (const { blob, from, to } of wanted) {
        await blobs.put(blob, data.subarray(at, at + to - from));
        at += to - from;
      }
      letGo(data);
      const bytes = all.reduce((sum, { from, to }) => sum + to - from, 0);
      advance(bytes, at + all.length * PIECE_GARBAGE_BYTES);
      yield* all.map(({ blob }) => blob);
    }
  }
  return writeList(blobs, saved());
}

function explained(error: unknown): never {
  if (!(error instanceof EngineError) || error.code !== "CHUNK_UNREADABLE") throw error;
  const text =
    "a backup must be complete: `cairn s3 scrub` names the lost objects, which you must delete";
  throw new EngineError(error.code, `${error.message}; ${text}`);
}

/** `wanted` are those that the repository lacks, and fit in one request. */
type Group = { readonly all: Piece[]; readonly wanted: Piece[]; length: number };

function* groupsOf(blobs: Blobs, pieces: Iterable<Piece>): Generator<Group> {
  let group: Group = { all: [], wanted: [], length: 0 };
  for (const piece of pieces) {
    const length = blobs.has(piece.blob) ? 0 : piece.to - piece.from;
    if (group.all.length === SPAN_COUNT_MAX || group.length + length > SPAN_BYTES_MAX) {
      yield group;
      group = { all: [], wanted: [], length: 0 };
    }
    group.all.push(piece);
    if (length > 0) group.wanted.push(piece);
    group.length += length;
  }
  yield group;
}
