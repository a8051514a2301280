/**
 * Reads a log from the packed rows of the `log` database: order, entries, tiles, and the roots and
 * proofs of RFC 6962 section 2.1. Inner nodes come from the stored upper tiles, so a root or proof
 * costs one or two tiles per level at any size. A reader is valid as long as its snapshot and
 * caches only the last few tiles. A range that is not stored is LOG_RANGE. Code that serves entries
 * must check them against the order; the reader does not.
 */
import { concatBytes, sliceOrView } from "../../base/bytes.ts";
import type { Snapshot } from "../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import { HASH_BYTES, type Hash, type LogId } from "../../base/ids.ts";
import { logKeys } from "../../store/keys.ts";
import { VALUE_BYTES_MAX } from "../../store/limits.ts";
import {
  hasContinuation,
  newBundleTail,
  peekBundle,
  readTail,
  sliceBundleRows,
} from "./bundle-rows.ts";
import { BUNDLE_WIDTH, bundleOffsets, sliceBundle } from "./entry.ts";
import { edgeRoot, leafHashes, leafHashesAt, type MerkleEdge, merkleRoot } from "./merkle.ts";
import { TILE_LEVELS, TILE_WIDTH } from "./tile.ts";

/** Tiles cached per reader, 8 KiB each: enough for both ends of a proof on every possible level. */
const TILES_KEPT_MAX = 16;
/** The multiplier that packs a tile's level and number into one cache key. Tile numbers stay below 2^45. */
const LEVEL_STRIDE = 2 ** 45;

export class LogReader {
  private readonly snap: Snapshot;
  private readonly log: LogId;
  private readonly tiles = new Map<number, Uint8Array>();
  /** The last audit path, from the root down. A neighbour's path has nearly the same subtrees. */
  private readonly lastPath: { from: number; to: number; root: Hash }[] = [];

  constructor(snap: Snapshot, log: LogId) {
    this.snap = snap;
    this.log = log;
  }

  /** The stored hashes of a tile, as a shared view; empty if there is none. */
  private stored(level: number, n: number): Uint8Array {
    const slot = level * LEVEL_STRIDE + n;
    const kept = this.tiles.get(slot);
    if (kept !== undefined) {
      this.tiles.delete(slot); // the tile is reinserted as the most recently used
      this.tiles.set(slot, kept);
      return kept;
    }
    const key = level === 0 ? logKeys.order(this.log, n) : logKeys.tile(this.log, level, n);
    const value = this.snap.get("log", key) ?? new Uint8Array(0);
    this.tiles.set(slot, value);
    if (this.tiles.size > TILES_KEPT_MAX)
      for (const oldest of this.tiles.keys()) if (this.tiles.delete(oldest)) break;
    return value;
  }

  /**
   * Makes this reader use these hashes for a tile, to compute the resulting root before storing
   * them.
   */
  overrideTile(level: number, n: number, hashes: Uint8Array): void {
    this.tiles.set(level * LEVEL_STRIDE + n, hashes);
    this.lastPath.length = 0;
  }

  /** Hashes `[from, to)` of one tile, as a view; throws LOG_RANGE. */
  private cut(level: number, n: number, from: number, to: number): Uint8Array {
    const value = this.stored(level, n);
    if (to * HASH_BYTES > value.length)
      throw new EngineError(
        "LOG_RANGE",
        `tile ${level}/${n}: hash ${to - 1} asked for, ${Math.floor(value.length / HASH_BYTES)} are there`,
      );
    return value.subarray(from * HASH_BYTES, to * HASH_BYTES);
  }

  /** Reads leaf hashes `[from, to)`, 32 bytes each. Throws LOG_RANGE if they are not all stored. */
  orderHashes(from: number, to: number): Uint8Array {
    const hashes = new Uint8Array(Math.max(0, to - from) * HASH_BYTES);
    for (let at = from; at < to;) {
      const n = Math.floor(at / TILE_WIDTH);
      const end = Math.min(to, (n + 1) * TILE_WIDTH);
      hashes.set(
        this.cut(0, n, at - n * TILE_WIDTH, end - n * TILE_WIDTH),
        (at - from) * HASH_BYTES,
      );
      at = end;
    }
    return hashes;
  }

  /**
   * Reads leaf hashes `[from, to)` for an index rebuild. If their tiles are damaged, it hashes the
   * entries instead. Lookups still confirm their hits against the tiles alone.
   */
  indexHashes(from: number, to: number): Uint8Array {
    return (
      unlessDamaged(() => this.orderHashes(from, to)) ??
      this.entryHashes(from, to, Number.POSITIVE_INFINITY).hashes
    );
  }

  /** The leaf hash at an index, or null beyond the end of the log. */
  hashAt(index: number): Hash | null {
    const n = Math.floor(index / TILE_WIDTH);
    const at = (index - n * TILE_WIDTH) * HASH_BYTES;
    const value = this.stored(0, n);
    return at + HASH_BYTES <= value.length ? value.slice(at, at + HASH_BYTES) : null;
  }

  /** A tile cut to its first `width` hashes: a copy. Throws LOG_RANGE where it holds fewer. */
  tile(level: number, n: number, width: number): Uint8Array {
    return this.cut(level, n, 0, width).slice();
  }

  /**
   * Entries from `from` as one bundle: up to `to` and at most `bytesMax` bytes, but at least one
   * entry. Throws LOG_RANGE if the first entry is missing.
   */
  entries(from: number, to: number, bytesMax: number): { bundle: Uint8Array; to: number } {
    let bundle = new Uint8Array(0);
    let used = 0;
    const end = this.eachRun(from, to, bytesMax, (run, left) => {
      if (used + run.length > bundle.length)
        bundle = grown(
          bundle,
          used,
          Math.min(bytesMax, used + run.length * left),
          used + run.length,
        );
      bundle.set(run, used);
      used += run.length;
    });
    return { bundle: used === bundle.length ? bundle : bundle.subarray(0, used), to: end };
  }

  /** Hashes the stored entries from `from` on, stopping at `to` or `bytesMax`, without assembling a bundle. */
  entryHashes(from: number, to: number, bytesMax: number): { hashes: Uint8Array; to: number } {
    const hashes = new Uint8Array(Math.max(0, to - from) * HASH_BYTES);
    let used = 0;
    const end = this.eachRun(from, to, bytesMax, (run, _left, offsets) => {
      const found = offsets === null ? leafHashes(run) : leafHashesAt(run, offsets);
      hashes.set(found, used);
      used += found.length;
    });
    return { hashes: hashes.subarray(0, used), to: end };
  }

  /**
   * Calls `take` with runs of consecutive stored entries from `from`, one run per bundle, within
   * the limits. Returns where it stopped. `left` is how many runs of this length remain, including
   * this one. A run is borrowed: `take` must not keep it or read the store. `offsets` is given if
   * the run is a whole bundle.
   */
  private eachRun(
    from: number,
    to: number,
    bytesMax: number,
    take: (run: Uint8Array, left: number, offsets: Uint32Array | null) => void,
  ): number {
    let at = from;
    for (let room = bytesMax; at < to;) {
      const end = Math.min(to, (Math.floor(at / BUNDLE_WIDTH) + 1) * BUNDLE_WIDTH);
      const { found, offsets } = this.records(at, end, room);
      // Avoid splitting a bundle: the receiver would store its first part as single rows, and soon
      // rewrite them.
      if (at - from >= BUNDLE_WIDTH && found.length > room) break;
      let count = offsets.length - 1;
      while (count > (at === from ? 1 : 0) && (offsets[count] as number) > room) count--;
      const bytes = offsets[count] as number;
      if (count > 0)
        take(
          bytes === found.length ? found : found.subarray(0, bytes),
          Math.ceil((to - at) / count),
          bytes === found.length ? offsets : null,
        );
      room -= bytes;
      at += count;
      if (at < end) break; // the byte limit is reached, or the entries have run out
    }
    if (at === from && from < to)
      throw new EngineError("LOG_RANGE", `entry ${from} asked for: it is not stored here`);
    return at;
  }

  /** The entries of one full or partial bundle. Throws LOG_RANGE if fewer are stored. */
  entryBundle(n: number, width: number): Uint8Array {
    const end = n * BUNDLE_WIDTH + width;
    const { found, offsets } = this.records(n * BUNDLE_WIDTH, end);
    if (offsets.length - 1 !== width)
      throw new EngineError(
        "LOG_RANGE",
        `bundle ${n}: ${width} entries asked for, ${offsets.length - 1} are there`,
      );
    // A bundle that fills a row was joined from its parts, so it is already a copy.
    return found.length >= VALUE_BYTES_MAX ? found : found.slice();
  }

  /**
   * The stored entries `[from, to)` of one bundle, up to the first missing one. The bytes are
   * borrowed. Those beyond `bytesMax` may be left out.
   */
  private records(
    from: number,
    to: number,
    bytesMax = Number.POSITIVE_INFINITY,
  ): { found: Uint8Array; offsets: Uint32Array } {
    const n = Math.floor(from / BUNDLE_WIDTH);
    const bundle = peekBundle(this.snap, this.log, n);
    if (bundle === undefined) {
      const tail = newBundleTail(from);
      readTail(this.snap, this.log, tail, { to, bytesMax });
      return withOffsets(sliceOrView(tail.bytes, 0, tail.used));
    }
    const within = { from: from - n * BUNDLE_WIDTH, to: to - n * BUNDLE_WIDTH, bytesMax };
    if (hasContinuation(bundle))
      return withOffsets(sliceBundleRows(this.snap, this.log, n, bundle, within));
    const offsets = bundleOffsets(bundle);
    if (offsets.length !== BUNDLE_WIDTH + 1)
      throw new EngineError(
        "STORE_CORRUPT",
        `bundle ${n}: ${offsets.length - 1} entries, expected ${BUNDLE_WIDTH}`,
      );
    if (to - from === BUNDLE_WIDTH) return { found: bundle, offsets };
    return withOffsets(sliceBundle(bundle, offsets, within));
  }

  // ------------------------------------------------------------------ the tree

  /** Root of the complete subtree of 2^level leaves that begins at leaf index · 2^level. */
  nodeAt(level: number, index: number): Hash {
    const span = 2 ** (level % TILE_LEVELS);
    const n = Math.floor((index * span) / TILE_WIDTH);
    const from = index * span - n * TILE_WIDTH;
    const nodes = this.cut(Math.floor(level / TILE_LEVELS), n, from, from + span);
    return span === 1 ? nodes.slice() : merkleRoot(nodes);
  }

  /**
   * The edge of the tree over leaves `[from, to)`. `from` must be a multiple of a power of two that
   * is at least `to - from`.
   */
  private edgeOver(from: number, to: number): MerkleEdge {
    const nodes: Uint8Array[] = [];
    for (let at = from; at < to;) {
      const level = levelBelow(to - at);
      nodes.push(this.nodeAt(level, at / 2 ** level));
      at += 2 ** level;
    }
    return { size: to - from, nodes: concatBytes(...nodes) };
  }

  private rootOver(from: number, to: number): Hash {
    return edgeRoot(this.edgeOver(from, to));
  }

  /** The right edge of the first `size` leaves, from the tiles. */
  edgeAt(size: number): MerkleEdge {
    return this.edgeOver(0, size);
  }

  /** The root of the first `size` leaves, from the tiles. */
  rootAt(size: number): Hash {
    return this.rootOver(0, size);
  }

  /** RFC 6962 section 2.1.1: the audit path of a leaf, leaf to root, 32 bytes a node. */
  inclusion(index: number, size: number): Uint8Array {
    this.mustHold(size);
    if (!(index >= 0 && index < size))
      throw new EngineError("LOG_RANGE", `index ${index} in a tree of size ${size}`);
    const path: Hash[] = [];
    const addSibling = (from: number, to: number): void => {
      const last = this.lastPath[path.length];
      const root = last?.from === from && last.to === to ? last.root : this.rootOver(from, to);
      this.lastPath[path.length] = { from, to, root };
      path.push(root);
    };
    for (let from = 0, to = size; to - from > 1;) {
      const middle = split(from, to);
      if (index < middle) {
        addSibling(middle, to);
        to = middle;
      } else {
        addSibling(from, middle);
        from = middle;
      }
    }
    return concatBytes(...path.reverse());
  }

  /**
   * RFC 6962 section 2.1.2: proof that the tree of `newSize` extends that of `oldSize`. Empty if
   * `oldSize` is 0 or equals `newSize`.
   */
  consistency(oldSize: number, newSize: number): Uint8Array {
    this.mustHold(newSize);
    if (!(oldSize >= 0 && oldSize <= newSize))
      throw new EngineError("LOG_RANGE", `old size ${oldSize} in a tree of size ${newSize}`);
    if (oldSize === 0) return new Uint8Array(0);
    const proof: Hash[] = [];
    let from = 0;
    let to = newSize;
    while (to !== oldSize) {
      const middle = split(from, to);
      if (oldSize <= middle) {
        proof.push(this.rootOver(middle, to));
        to = middle;
      } else {
        proof.push(this.rootOver(from, middle));
        from = middle;
      }
    }
    if (from > 0) proof.push(this.rootOver(from, to)); // otherwise it is the old root, which the verifier has
    return concatBytes(...proof.reverse());
  }

  private mustHold(size: number): void {
    if (!Number.isSafeInteger(size) || size < 0 || (size > 0 && this.hashAt(size - 1) === null))
      throw new EngineError("LOG_RANGE", `tree size ${size}: the order here ends before it`);
  }
}

/** Copies the first `used` bytes into a new buffer of `hint` bytes, but at least `least`. */
function grown(
  bundle: Uint8Array,
  used: number,
  hint: number,
  least: number,
): Uint8Array<ArrayBuffer> {
  const next = new Uint8Array(Math.max(hint, least));
  next.set(bundle.subarray(0, used));
  return next;
}

const withOffsets = (found: Uint8Array) => ({ found, offsets: bundleOffsets(found) });

/** The height of the largest complete subtree that fits in `count` leaves: ⌊log2(count)⌋. */
function levelBelow(count: number): number {
  let level = 0;
  while (2 ** (level + 1) <= count) level++;
  return level;
}

/** Where RFC 6962 splits leaves `[from, to)`: the left side is the largest power of two below their number. */
const split = (from: number, to: number): number => from + 2 ** levelBelow(to - from - 1);
