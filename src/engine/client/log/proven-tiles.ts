/**
 * Fetches the tiles of a published log and verifies them before use. A head's partial tiles are its
 * right edge and must yield the signed root. Every full tile must hash to its entry in a verified
 * tile above. Any entry, proof or older root thus costs a few tiles at any log size, and the server
 * cannot forge one. Only the partial tiles and the last few full ones stay in memory.
 */
import { concatBytes, equalBytes, readU64be, toHex } from "../../base/bytes.ts";
import type { Db, Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES, type Hash, type LogId } from "../../base/ids.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import {
  BUNDLE_WIDTH,
  bundleOffsets,
  encodeBundle,
  entryAt,
  entryCountOf,
} from "../../log/format/entry.ts";
import {
  EMPTY_EDGE,
  edgeRoot,
  extendEdge,
  leafHashes,
  merkleRoot,
} from "../../log/format/merkle.ts";
import { LogReader } from "../../log/format/reader.ts";
import { TILE_WIDTH, type TileLevel, tilePath, tilesOf, tileWidth } from "../../log/format/tile.ts";
import type { LogSource } from "../../log/format/verify.ts";

/** Full tiles cached, 8 KiB each. A proof touches two per level. */
const TILES_KEPT_MAX = 64;
/** A dummy log ID for `LogReader`, which prefixes its keys with one. */
const ONLY_LOG: LogId = new Uint8Array(8);
const ORDER_TAG = 0x6f;

export type ProvenEntry = {
  readonly index: number;
  readonly leafHash: Hash;
  readonly entry: Uint8Array;
};

export class ProvenTiles {
  readonly head: Checkpoint;
  private readonly source: LogSource;
  /** The tile caches, by path. Partial tiles are kept, and full ones are evicted. */
  private readonly partial = new Map<string, Uint8Array>();
  private readonly full = new Map<string, Uint8Array>();

  private constructor(source: LogSource, head: Checkpoint) {
    this.source = source;
    this.head = head;
  }

  /**
   * Reads the right edge of a head whose signature was verified. Throws LOG_ROOT_MISMATCH if it
   * gives a different root.
   */
  static async open(source: LogSource, head: Checkpoint): Promise<ProvenTiles> {
    const tiles = new ProvenTiles(source, head);
    const edges: Uint8Array[] = [];
    for (const { level, fullCount, width } of tilesOf(head.size)) {
      if (width === 0) continue;
      const hashes = await tiles.fetchTile(level, fullCount, width);
      tiles.partial.set(tilePath(level, fullCount), hashes);
      edges.unshift(extendEdge(EMPTY_EDGE, hashes).nodes);
    }
    const root = edgeRoot({ size: head.size, nodes: concatBytes(...edges) });
    if (!equalBytes(root, head.root))
      throw new EngineError(
        "LOG_ROOT_MISMATCH",
        `size ${head.size}: the right edge of the tiles gives ${toHex(root)}, the checkpoint says ${toHex(head.root)}`,
      );
    return tiles;
  }

  /** Entries `[from, to)` of one bundle, each checked against its leaf hash. */
  async entries(from: number, to: number): Promise<readonly ProvenEntry[]> {
    const n = Math.floor(from / BUNDLE_WIDTH);
    const [bundle, hashes] = await Promise.all([this.fetchBundle(n), this.tile(0, n)]);
    const found = leafHashes(bundle);
    const offsets = bundleOffsets(bundle);
    return Array.from({ length: to - from }, (_, i) => {
      const at = from + i - n * BUNDLE_WIDTH;
      const leafHash = hashAt(found, at);
      const wanted = hashAt(hashes, at);
      if (!equalBytes(leafHash, wanted))
        throw new EngineError(
          "LOG_ENTRY_MISMATCH",
          `entry ${from + i} hashes to ${toHex(leafHash)}, ${tilePath(0, n)} says ${toHex(wanted)}`,
        );
      return { index: from + i, leafHash, entry: entryAt(bundle, offsets, at) };
    });
  }

  /** The verified bytes of tile or bundle `n`, cut to its width under the checkpoint `head`. */
  async file(level: TileLevel, n: number): Promise<Uint8Array> {
    if (level !== "entries") return this.tile(level, n);
    const from = n * BUNDLE_WIDTH;
    const entries = await this.entries(from, from + tileWidth(level, n, this.head.size));
    return encodeBundle(entries.map(({ entry }) => entry));
  }

  async leafHash(index: number): Promise<Hash> {
    if (index >= this.head.size)
      throw new EngineError("LOG_RANGE", `index ${index} is not below size ${this.head.size}`);
    return hashAt(await this.tile(0, Math.floor(index / TILE_WIDTH)), index % TILE_WIDTH);
  }

  /**
   * Runs a computation over the tree. If it needs a missing tile, the tile is fetched and verified
   * and the computation restarts.
   */
  async compute<T>(work: (reader: LogReader) => T): Promise<T> {
    for (;;) {
      try {
        return work(new LogReader(this.rows(), ONLY_LOG));
      } catch (error) {
        if (!(error instanceof MissingTile)) throw error;
        await this.tile(error.level, error.n);
      }
    }
  }

  /** Presents the cached tiles as rows for a LogReader. */
  private rows(): Snapshot {
    const get = (_db: Db, key: Uint8Array): Uint8Array | undefined => {
      const [level, n] =
        key[8] === ORDER_TAG ? [0, readU64be(key, 9) ?? 0] : [key[9] ?? 0, readU64be(key, 10) ?? 0];
      const path = tilePath(level, n);
      const hashes = this.partial.get(path) ?? this.full.get(path);
      if (hashes === undefined && tileWidth(level, n, this.head.size) > 0)
        throw new MissingTile(level, n);
      return hashes;
    };
    return {
      get,
      peek: get,
      row: () => undefined,
      wroteAt: () => undefined,
      range: () => [],
      fileSize: () => null,
      fileRead: () => null,
    };
  }

  private async tile(level: number, n: number): Promise<Uint8Array> {
    const path = tilePath(level, n);
    const known = this.partial.get(path) ?? this.full.get(path);
    if (known !== undefined) return known;
    const [hashes, above] = await Promise.all([
      this.fetchTile(level, n, TILE_WIDTH),
      this.tile(level + 1, Math.floor(n / TILE_WIDTH)),
    ]);
    const root = merkleRoot(hashes);
    const wanted = hashAt(above, n % TILE_WIDTH);
    if (!equalBytes(root, wanted))
      throw new EngineError(
        "LOG_ROOT_MISMATCH",
        `${path} folds to ${toHex(root)}, the tile above it says ${toHex(wanted)}`,
      );
    this.full.set(path, hashes);
    if (this.full.size > TILES_KEPT_MAX)
      for (const oldest of this.full.keys()) if (this.full.delete(oldest)) break;
    return hashes;
  }

  private async fetchTile(level: number, n: number, width: number): Promise<Uint8Array> {
    const { path, bytes } = await this.fetch(level, n, width);
    if (bytes.length < width * HASH_BYTES || bytes.length % HASH_BYTES !== 0)
      throw new EngineError(
        "LOG_ENCODING",
        `${path}: ${bytes.length} bytes, expected ${width * HASH_BYTES}`,
      );
    return bytes.subarray(0, width * HASH_BYTES);
  }

  private async fetchBundle(n: number): Promise<Uint8Array> {
    const width = tileWidth("entries", n, this.head.size);
    const { path, bytes } = await this.fetch("entries", n, width);
    const count = entryCountOf(bytes);
    if (count < width)
      throw new EngineError("LOG_ENCODING", `${path}: ${count} entries, expected ${width}`);
    return bytes;
  }

  /**
   * Fetches a partial tile or bundle, or the full one that replaced it as the log grew, which has
   * the same prefix.
   */
  private async fetch(
    level: TileLevel,
    n: number,
    width: number,
  ): Promise<{ path: string; bytes: Uint8Array }> {
    for (const each of width === TILE_WIDTH ? [TILE_WIDTH] : [width, TILE_WIDTH]) {
      const path = tilePath(level, n, each);
      const bytes = await this.source.read(path);
      if (bytes !== null) return { path, bytes };
    }
    throw new EngineError(
      "LOG_ENCODING",
      `${tilePath(level, n, width)}: missing; the checkpoint's size ${this.head.size} needs it`,
    );
  }
}

/** The tile that a computation needs next. Never escapes this file. */
class MissingTile extends Error {
  readonly level: number;
  readonly n: number;
  constructor(level: number, n: number) {
    super(`tile ${level}/${n}`);
    this.level = level;
    this.n = n;
  }
}

const hashAt = (hashes: Uint8Array, at: number): Hash =>
  hashes.slice(at * HASH_BYTES, (at + 1) * HASH_BYTES);
