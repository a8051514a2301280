/**
 * Saves the data of objects (docs/design/backup.md). A chunk is saved as the nodes store it, so
 * encrypted data stays encrypted. It is not read again if the previous backup has it with the same
 * content fingerprint.
 */

import { equalBytes, freeBuffer } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { mapInOrder } from "../base/in-order.ts";
import { invariant } from "../base/invariant.ts";
import { SPAN_BYTES_MAX, SPAN_COUNT_MAX } from "../node/daemon/admin/backup-routes.ts";
import type { ChunkSpan } from "../s3/chunks/transfer/reader.ts";
import { chunkName } from "../s3/metadata/schema.ts";
import { type ChunkList, decodeChunkPage, type ListedChunk, NO_FINGERPRINT } from "./chunk-list.ts";
import { type ChunkPiece, pieceFinder, pieceSpansOf } from "./pieces.ts";
import type { ReportBytes } from "./progress.ts";
import type { FullBackupCheck } from "./recheck.ts";
import type { BlobStore } from "./repository/blobs.ts";
import type { BlobId, RepositoryKeys } from "./repository/keys.ts";
import { type BlobList, readBlobList, writeBlobList } from "./repository/lists.ts";
import type { Manifest } from "./repository/manifest.ts";
import { damageOrRethrow } from "./repository/repository.ts";

/** The approximate heap garbage from skipping a piece that is already saved. Saving one makes twice that. */
const PIECE_GARBAGE_BYTES = 3 * 1_024;
const READS_MAX = 4;

export type SaveChunksOptions = {
  readonly blobs: BlobStore;
  readonly keys: RepositoryKeys;
  readonly previous: Pick<Manifest, "objects" | "cluster"> | null;
  /** Set for a full backup, which reads every piece and compares it with the repository. */
  readonly recheck: FullBackupCheck | null;
  readonly advance: ReportBytes;
  /** Reads these spans from the cluster, concatenated. */
  read(spans: readonly ChunkSpan[], length: number): Promise<Uint8Array>;
};

/** One piece of a chunk to save. `known` is its existing blob, if any; `isWanted` means that it must be read. */
type Planned = { readonly span: ChunkSpan; known: BlobId | null; readonly isWanted: boolean };
/** Consecutive chunk pieces. Those that must be read total `length` bytes, and fit in one request. */
type Group = { readonly pieces: Planned[]; length: number };

export async function saveChunks(
  chunks: ChunkList,
  saving: SaveChunksOptions,
): Promise<{ readonly list: BlobList; readonly chunks: BlobList }> {
  const { blobs, advance } = saving;
  async function* saved(): AsyncGenerator<BlobId> {
    const groups = groupsOf(chunks, saving);
    const read = (group: Group) => readGroup(group, saving);
    for await (const { pieces, data, parts } of mapInOrder(groups, READS_MAX, read)) {
      for (const piece of pieces) {
        const part = parts.get(piece);
        if (piece.known !== null) yield piece.known;
        else {
          invariant(part !== undefined, "a piece that the repository lacks has been read");
          yield await blobs.putContent(part);
        }
      }
      const bytes = pieces.reduce((sum, { span }) => sum + span.to - span.from, 0);
      advance(bytes, data.length + (pieces.length + parts.size) * PIECE_GARBAGE_BYTES);
      freeBuffer(data);
    }
  }
  async function* pages(): AsyncGenerator<BlobId> {
    for (const page of chunks.pages()) yield blobs.putContent(page);
  }
  return { list: await writeBlobList(blobs, saved()), chunks: await writeBlobList(blobs, pages()) };
}

async function* groupsOf(chunks: ChunkList, saving: SaveChunksOptions): AsyncGenerator<Group> {
  const { blobs, recheck } = saving;
  const earlierOf = await earlierBlobs(saving);
  let group: Group = { pieces: [], length: 0 };
  for (const chunk of chunks) {
    const earlier = (await earlierOf(chunk)).values();
    for (const span of pieceSpansOf(chunk)) {
      const blob = earlier.next().value;
      const known = blob !== undefined && blobs.has(blob) ? blob : null;
      const isWanted = known === null || recheck !== null;
      const length = isWanted ? span.to - span.from : 0;
      if (group.pieces.length === SPAN_COUNT_MAX || group.length + length > SPAN_BYTES_MAX) {
        yield group;
        group = { pieces: [], length: 0 };
      }
      group.pieces.push({ span, known, isWanted });
      group.length += length;
    }
  }
  yield group;
}

/** Returns a lookup of the repository's blobs for a chunk. It must be called in ascending chunk order. */
async function earlierBlobs({
  blobs,
  keys,
  previous,
  recheck,
}: SaveChunksOptions): Promise<(chunk: ListedChunk) => Promise<BlobId[]>> {
  if (previous === null) return async () => [];
  const { cluster, objects } = previous;
  if (objects.chunks === undefined) {
    // Format 1 derived blob IDs from chunk IDs, which can be reused, so the blobs' data must be
    // compared.
    invariant(recheck !== null, "a backup after one of format 1 is a full one");
    const nameOf = ({ id, size, from }: ChunkSpan): string =>
      `chunk ${cluster} ${id} ${size} ${from}`;
    return async (chunk) => Array.from(pieceSpansOf(chunk), (span) => keys.idOfName(nameOf(span)));
  }
  const saved = savedChunks(blobs, previous, objects.chunks);
  let next = await saved.next();
  return async ({ id, size, evidence }) => {
    while (!next.done && next.value.id < id) next = await saved.next();
    if (next.done || evidence === NO_FINGERPRINT) return [];
    const { value } = next;
    const isSame = value.id === id && value.size === size && value.evidence === evidence;
    return isSame ? value.pieces.map(({ blob }) => blob) : [];
  };
}

/** Yields an earlier backup's chunks. It stops where the lists are damaged, so later chunks are read again. */
async function* savedChunks(
  blobs: BlobStore,
  manifest: Pick<Manifest, "objects">,
  pages: BlobList,
): AsyncGenerator<ListedChunk & { readonly pieces: readonly ChunkPiece[] }> {
  const piecesOf = pieceFinder(blobs, manifest);
  try {
    for await (const page of blobs.read(readBlobList(blobs, pages), 1))
      for (const chunk of decodeChunkPage(page)) yield { ...chunk, pieces: await piecesOf(chunk) };
  } catch (error) {
    damageOrRethrow(error);
  }
}

/** Reads the wanted pieces from the cluster. Afterwards `known` is set only where it matches the data. */
async function readGroup({ pieces, length }: Group, saving: SaveChunksOptions) {
  const wanted = pieces.filter(({ isWanted }) => isWanted);
  const spans = wanted.map(({ span }) => span);
  const data = length === 0 ? new Uint8Array(0) : await saving.read(spans, length).catch(explained);
  const parts = new Map<Planned, Uint8Array>();
  let at = 0;
  for (const piece of wanted) {
    const end = at + piece.span.to - piece.span.from;
    parts.set(piece, data.subarray(at, end));
    at = end;
  }
  if (saving.recheck !== null) await compare(parts, saving, saving.recheck);
  return { pieces, data, parts };
}

/** Compares pieces with their blobs. A blob whose ID is the content's hash matches, and any other is read. */
async function compare(
  parts: ReadonlyMap<Planned, Uint8Array>,
  { blobs, keys }: SaveChunksOptions,
  recheck: FullBackupCheck,
): Promise<void> {
  const doubted = [...parts].flatMap(([piece, data]) =>
    piece.known === null || piece.known === keys.idOf(data)
      ? []
      : [{ piece, data, blob: piece.known }],
  );
  const stored = blobs.read(doubted.map(({ blob }) => blob));
  for (const { piece, data } of doubted) {
    const next = await stored.next().catch((error: unknown) => void damageOrRethrow(error));
    if (next?.done === false && equalBytes(next.value, data)) continue;
    recheck.foundWrong(`chunk ${chunkName(piece.span.id)}`);
    piece.known = null;
  }
}

function explained(error: unknown): never {
  if (!(error instanceof EngineError) || error.code !== "CHUNK_UNREADABLE") throw error;
  const text =
    "a backup must be complete: `cairn s3 scrub` names the lost objects, which you must delete";
  throw new EngineError(error.code, `${error.message}; ${text}`);
}
