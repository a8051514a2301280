/**
 * Walks a copy's tree from its right edge down to the entries (docs/design/log.md). A partial tile
 * is right only if it folds into the edge, a full tile only if it folds into its hash in the tile
 * above, and a bundle only if its entries have the hashes of their tile. The same walk scrubs,
 * repairs and fetches: given sources, it replaces whatever is wrong or missing with a piece that
 * passes that test.
 */

import { equalBytes } from "../../../base/bytes.ts";
import type { Op } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import { HASH_BYTES } from "../../../base/ids.ts";
import type { Task } from "../../../host/task.ts";
import { logKeys } from "../../../store/keys.ts";
import { dropBundles, putBundle, putEntryRows } from "../../format/bundle-rows.ts";
import { bundleOffsets } from "../../format/entry.ts";
import {
  EMPTY_EDGE,
  edgeBytes,
  extendEdge,
  leafHashes,
  type MerkleEdge,
  merkleRoot,
} from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import { TILE_WIDTH, tilePath, tilesOf } from "../../format/tile.ts";
import { childTileRoots } from "../copy/repair-edge.ts";
import { FINDING_COUNT_MAX, readOrDamage, type TreeFinding } from "./findings.ts";
import type { RepairRun } from "./run.ts";
import { hashAt, type RepairSources } from "./sources.ts";

/** Repaired tiles and bundles share a commit up to this size. */
const BATCH_BYTES_MAX = 4 * 1_024 * 1_024;

export type WalkOptions = {
  /** The peers that supply replacements. Without them, nothing is written. */
  readonly sources?: RepairSources;
  /** Whether other writers are stopped, so that partial tiles and bundles may be replaced too. */
  readonly isExclusive?: boolean;
  /** Visits only the full tiles over these leaves. Partial tiles are always visited. */
  readonly only?: readonly { readonly from: number; readonly to: number }[];
  /** A progress callback: all leaves before `leaf` are intact. It is not called once damage has been found. */
  readonly reached?: (leaf: number) => Task;
};

type Tile = { readonly level: number; readonly n: number; readonly width: number };
type Test = (hashes: Uint8Array) => boolean;

/** Verifies the tree, repairs it if it has `sources`, and returns the tiles and bundles that remain damaged. */
export function* walkTree(
  run: RepairRun,
  edge: MerkleEdge,
  options: WalkOptions = {},
): Task<TreeFinding[]> {
  const walk = new Walk(run, options);
  let at = 0;
  for (const { level, fullCount: n, width } of tilesOf(edge.size).toReversed()) {
    if (width === 0) continue;
    const nodes = edge.nodes.subarray(at, at + edgeBytes(width));
    at += nodes.length;
    yield* walk.visit({ level, n, width }, (hashes) =>
      equalBytes(extendEdge(EMPTY_EDGE, hashes).nodes, nodes),
    );
  }
  yield* walk.flush();
  return walk.findings;
}

const leavesOf = ({ level, n, width }: Tile): { from: number; to: number } => ({
  from: n * TILE_WIDTH ** (level + 1),
  to: (n * TILE_WIDTH + width) * TILE_WIDTH ** level,
});

class Walk {
  readonly findings: TreeFinding[] = [];
  private readonly run: RepairRun;
  private readonly options: WalkOptions;
  private batch: Op[] = [];
  private batchBytes = 0;

  constructor(run: RepairRun, options: WalkOptions) {
    this.run = run;
    this.options = options;
  }

  *visit(tile: Tile, folds: Test): Task {
    yield* this.run.pause();
    const isRight: Test = (hashes) => hashes.length === tile.width * HASH_BYTES && folds(hashes);
    const hashes = yield* this.provenTile(tile, isRight);
    if (hashes === null) return;
    if (tile.level === 0) return yield* this.visitEntries(tile, hashes);
    for (let i = 0; i < tile.width; i++) {
      const below = { level: tile.level - 1, n: tile.n * TILE_WIDTH + i, width: TILE_WIDTH };
      if (this.isWanted(below))
        yield* this.visit(below, (full) => equalBytes(merkleRoot(full), hashAt(hashes, i)));
    }
  }

  *flush(): Task {
    const { batch } = this;
    this.batch = [];
    this.batchBytes = 0;
    if (batch.length > 0) yield* this.run.write(batch);
  }

  private isWanted(tile: Tile): boolean {
    const { from, to } = leavesOf(tile);
    return this.options.only?.some((range) => range.from < to && from < range.to) ?? true;
  }

  /** The tile's true hashes: as stored, or computed from the level below, or from another copy. */
  private *provenTile(tile: Tile, isRight: Test): Task<Uint8Array | null> {
    const { level, n, width } = tile;
    const stored = this.read((reader) => reader.tile(level, n, width));
    if (stored instanceof Uint8Array && isRight(stored)) return stored;
    const computed = this.read((reader) => computeTile(reader, tile));
    const { sources } = this.options;
    let value = computed instanceof Uint8Array && isRight(computed) ? computed : null;
    if (value === null && sources !== undefined) value = yield* sources.tile(tile, isRight);
    const { log } = this.run.config;
    const key = level === 0 ? logKeys.order(log, n) : logKeys.tile(log, level, n);
    if (value !== null && this.mayWrite(tile)) yield* this.write([{ op: "put", key, value }]);
    else this.found("tile", tile, stored);
    return value;
  }

  private *visitEntries(tile: Tile, hashes: Uint8Array): Task {
    const { n, width } = tile;
    const { sources, reached } = this.options;
    if (reached !== undefined && this.findings.length === 0) yield* reached(n * TILE_WIDTH);
    const stored = this.read((reader) => reader.entryBundle(n, width));
    if (stored instanceof Uint8Array && equalBytes(leafHashes(stored), hashes)) return;
    const { from, to } = leavesOf(tile);
    const bundle = sources && this.mayWrite(tile) ? yield* sources.entries(from, hashes) : null;
    if (!bundle) return this.found("entries", tile, stored);
    const { log } = this.run.config;
    yield* this.write([
      dropBundles(log, n, n + 1),
      ...(width === TILE_WIDTH
        ? putBundle(log, n, bundle)
        : putEntryRows(log, bundle, bundleOffsets(bundle), { start: from, from, to })),
    ]);
  }

  /** Whether a tile may be replaced now. Full tiles never change, but partial ones need the log's writers stopped. */
  private mayWrite({ width }: Tile): boolean {
    const { sources, isExclusive = false } = this.options;
    return sources !== undefined && (isExclusive || width === TILE_WIDTH);
  }

  private read(work: (reader: LogReader) => Uint8Array): Uint8Array | EngineError {
    const { log } = this.run.config;
    return this.run.read((snap) => readOrDamage(() => work(new LogReader(snap, log))));
  }

  private *write(ops: readonly Op[]): Task {
    this.batch.push(...ops);
    for (const op of ops) this.batchBytes += op.op === "put" ? op.value.length : 0;
    if (this.batchBytes >= BATCH_BYTES_MAX) yield* this.flush();
  }

  private found(kind: TreeFinding["kind"], tile: Tile, stored: Uint8Array | EngineError): void {
    if (this.findings.length >= FINDING_COUNT_MAX) return;
    const { from, to } = leavesOf(tile);
    const path = tilePath(kind === "entries" ? kind : tile.level, tile.n, tile.width);
    const why = !(stored instanceof EngineError)
      ? "does not lead to the root"
      : stored.code === "LOG_RANGE"
        ? "is missing"
        : "is unreadable";
    const detail = `${path} (entries ${from} to ${to - 1}) ${why}`;
    this.findings.push({ kind, detail, from, to, isGrowing: tile.width < TILE_WIDTH });
  }
}

function computeTile(reader: LogReader, tile: Tile): Uint8Array {
  const { level, n, width } = tile;
  if (level === 0) return leafHashes(reader.entryBundle(n, width));
  return childTileRoots(reader, level, n, width);
}
