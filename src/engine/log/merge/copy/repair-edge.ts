/**
 * Repairs a damaged row at the right edge of a log copy's tree. The last tile of the order is
 * rebuilt from its entries, an upper tile from the tiles below, and the edge from the tiles. The
 * result is stored only if it yields the root that this node has verified. The unverified tail is
 * dropped and copied again. Never used on the primary, whose order is the original.
 */
import { concatBytes, equalBytes, toHex } from "../../../base/bytes.ts";
import type { Op, Snapshot } from "../../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../../base/errors.ts";
import type { LogId } from "../../../base/ids.ts";
import { logKeys } from "../../../store/keys.ts";
import { truncateLogOps } from "../../format/append.ts";
import { edgeRoot, merkleRoot } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import { TILE_WIDTH, tilesOf } from "../../format/tile.ts";
import { mergeRows, putEdge, readEdge } from "../records.ts";

/**
 * Rolls the copy back to its verified size and repairs the rows that the next entry extends. Throws
 * if too little is intact.
 */
export function repairEdgeOps(snap: Snapshot, log: LogId): Op[] {
  const sizes = mergeRows.copy(snap, log);
  const edge = unlessDamaged(() => readEdge(snap, log));
  const { size, root } =
    edge === undefined
      ? { size: sizes.verifiedSize, root: sizes.verifiedRoot }
      : { size: edge.size, root: edgeRoot(edge) };
  const reader = new LogReader(snap, log);
  const tiles = tileOps(snap, log, reader, size);
  const mended = reader.edgeAt(size);
  if (!equalBytes(edgeRoot(mended), root))
    throw new EngineError(
      "STORE_CORRUPT",
      `the rest of the tree of size ${size} has root ${toHex(edgeRoot(mended))}, but ${toHex(root)} was verified`,
    );
  if (edge !== undefined && tiles.length === 0 && sizes.orderSize <= size) return [];
  const kept = { ...sizes, orderSize: size, storedSize: Math.min(sizes.storedSize, size) };
  return [
    ...truncateLogOps(snap, log, size, sizes.orderSize),
    ...tiles,
    putEdge(log, mended),
    mergeRows.putCopy(log, kept),
  ];
}

/**
 * Rebuilds the unreadable partial tiles, from the leaves up. The reader uses the rebuilt ones from
 * then on.
 */
function tileOps(snap: Snapshot, log: LogId, reader: LogReader, size: number): Op[] {
  const ops: Op[] = [];
  for (const { level, fullCount: n, width } of tilesOf(size)) {
    const key = level === 0 ? logKeys.order(log, n) : logKeys.tile(log, level, n);
    if (width === 0 || unlessDamaged(() => snap.get("log", key) ?? null) !== undefined) continue;
    const value =
      level === 0
        ? reader.entryHashes(n * TILE_WIDTH, size, Number.POSITIVE_INFINITY).hashes
        : childTileRoots(reader, level, n, width);
    reader.overrideTile(level, n, value);
    ops.push({ op: "put", key, value });
  }
  return ops;
}

export const childTileRoots = (
  reader: LogReader,
  level: number,
  n: number,
  width: number,
): Uint8Array =>
  concatBytes(
    ...Array.from({ length: width }, (_, i) =>
      merkleRoot(reader.tile(level - 1, n * TILE_WIDTH + i, TILE_WIDTH)),
    ),
  );
