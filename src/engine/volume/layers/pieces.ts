/**
 * Turns located blocks into data, or into their kinds. Those that no layer holds are holes, or in a
 * clone whatever its origin has.
 */
import { allOf, type Task } from "../../host/task.ts";
import {
  BLOCK_BYTES,
  type BlockRun,
  DATA,
  ITEMS_MAX,
  UNKNOWN,
} from "../../wire/volume-messages.ts";
import { addExtent, type BlockRange, copyBlocks, type Extent } from "../runs.ts";
import type { LayerPiece } from "./locate.ts";
import {
  readSnapshot,
  requestExtents,
  type SnapshotRange,
  type SnapshotReader,
} from "./snapshot-disk.ts";

export type Origin = Omit<SnapshotRange, "range"> | null;
type Reading = {
  readonly target: Uint8Array;
  readonly at: number;
  /** Reads a range of one layer into `target`. It is called for data blocks, and for blocks of unknown kind. */
  readPiece(piece: LayerPiece, at: number): Task<boolean>;
};

/** Reads block ranges from their layers or the clone's origin. Returns false if a block cannot be read. */
export function* readPieces(
  node: SnapshotReader,
  origin: Origin,
  pieces: readonly LayerPiece[],
  { target, at, readPiece }: Reading,
): Task<boolean> {
  const placeOf = ({ first }: BlockRange): number =>
    at + (first - (pieces[0]?.first ?? 0)) * BLOCK_BYTES;
  const inherit = (from: NonNullable<Origin>, range: BlockRange): Task<boolean> =>
    readSnapshot(node, { ...from, range }, target, placeOf(range));
  const gap = gapOf(pieces);
  if (origin !== null && gap !== null && !(yield* inherit(origin, gap))) {
    // The origin may have lost a block that the clone no longer needs.
    const needed = pieces.filter(({ layer }) => layer === null);
    if (needed.length === 1) return false;
    for (const piece of needed) if (!(yield* inherit(origin, piece))) return false;
  }
  const reads: Task<boolean>[] = [];
  for (const piece of pieces) {
    const to = placeOf(piece);
    if (piece.kind === DATA || piece.kind === UNKNOWN) reads.push(readPiece(piece, to));
    else if (piece.layer !== null || origin === null)
      target.fill(0, to, to + piece.count * BLOCK_BYTES);
  }
  return !(yield* allOf(reads)).includes(false);
}

/** Copies the blocks that a mirror returned into `target`. Returns false if any block is missing. */
export function copyRuns(
  runs: readonly BlockRun[] | null,
  { first }: BlockRange,
  target: Uint8Array,
  at: number,
): boolean {
  for (const run of runs ?? [])
    copyBlocks(run, run.first, run.count, target, at + (run.first - first) * BLOCK_BYTES);
  return runs?.every(({ kind }) => kind !== UNKNOWN) === true;
}

/** Returns the block status (data, zero or hole) of located ranges, perhaps only of the first. Null on error. */
export function* blockStatusOf(
  node: SnapshotReader,
  origin: Origin,
  pieces: readonly LayerPiece[],
): Task<readonly Extent[] | null> {
  const gap = gapOf(pieces);
  if (origin === null || gap === null) return extentsOf(pieces, 0, null);
  const below = yield* requestExtents(node, { ...origin, range: gap });
  return below && extentsOf(pieces, gap.first, below);
}

/** Returns the shortest range that covers all blocks which no layer holds, or null if there are none. */
function gapOf(pieces: readonly LayerPiece[]): BlockRange | null {
  const isGap = ({ layer }: LayerPiece): boolean => layer === null;
  const [from, to] = [pieces.find(isGap), pieces.findLast(isGap)];
  return from && to ? { first: from.first, count: to.first + to.count - from.first } : null;
}

/** The kinds of the pieces. Those without a layer take theirs from `below`, which starts at `first`. */
function extentsOf(
  pieces: readonly LayerPiece[],
  first: number,
  below: readonly Extent[] | null,
): Extent[] {
  const extents: { kind: number; count: number }[] = [];
  let [at, end] = [0, first + (below?.[0]?.count ?? 0)];
  for (const piece of pieces)
    for (let block = piece.first; block < piece.first + piece.count;) {
      let [kind, count] = [piece.kind, piece.first + piece.count - block];
      if (piece.layer === null && below !== null) {
        while (end <= block && at < below.length) end += below[++at]?.count ?? 0;
        const inherited = below[at];
        if (inherited === undefined) return extents;
        kind = inherited.kind;
        count = Math.min(count, end - block);
      }
      if (extents.length === ITEMS_MAX) return extents;
      addExtent(extents, kind, count);
      block += count;
    }
  return extents;
}
