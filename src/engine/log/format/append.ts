/**
 * Computes the changes to the `log` database for appending to a log and for truncating its
 * unverified tail (docs/design/log.md). Each function reads a snapshot and returns operations for
 * one atomic batch. Call each at most once per batch: two calls on one snapshot would not see each
 * other. Rows depend only on the entries, never on how they were batched. Hot path: values are
 * written per tile and bundle, except for the up to 255 entries after the last full bundle.
 */
import { concatBytes, equalBytes, readU64be, u64be } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import { HASH_BYTES, type LogId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { logKeys } from "../../store/keys.ts";
import {
  type BundleTail,
  dropBundles,
  dropEntryRows,
  newBundleTail,
  putBundle,
  putEntryRows,
  readBundle,
  readTail,
} from "./bundle-rows.ts";
import { BUNDLE_WIDTH, bundleOffsets, joinBundles, sliceBundle } from "./entry.ts";
import { edgeBytes, edgeRoot, extendEdge, type MerkleEdge } from "./merkle.ts";
import { LogReader } from "./reader.ts";
import { hashCount, TILE_LEVELS, TILE_WIDTH } from "./tile.ts";

const TILE_BYTES = TILE_WIDTH * HASH_BYTES;

/**
 * Appends hashes to the tiles of one level, after its first `count` hashes. Any hashes that the first
 * tile holds beyond `count` belong to a replaced end of the log, and are dropped.
 */
function appendHashes(
  snap: Snapshot,
  keyOf: (n: number) => Uint8Array,
  count: number,
  hashes: Uint8Array,
): Op[] {
  const ops: Op[] = [];
  let n = Math.floor(count / TILE_WIDTH);
  let kept = (count % TILE_WIDTH) * HASH_BYTES;
  for (let at = 0; at < hashes.length; n++) {
    const key = keyOf(n);
    const added = hashes.subarray(at, at + TILE_BYTES - kept);
    const value = new Uint8Array(kept + added.length);
    if (kept > 0) value.set(storedPrefix(snap, key, kept));
    value.set(added, kept);
    ops.push({ op: "put", key, value });
    at += added.length;
    kept = 0;
  }
  return ops;
}

function storedPrefix(snap: Snapshot, key: Uint8Array, length: number): Uint8Array {
  const stored = snap.get("log", key) ?? new Uint8Array(0);
  if (stored.length < length)
    throw new EngineError(
      "LOG_RANGE",
      `cannot append to a tile of ${stored.length / HASH_BYTES} hashes at position ${length / HASH_BYTES}`,
    );
  return stored.subarray(0, length);
}

/** Returns the writes that store leaf hashes from index `start` on, replacing the rest of that tile. */
export function putLeafHashOps(
  snap: Snapshot,
  log: LogId,
  start: number,
  hashes: Uint8Array,
): Op[] {
  return appendHashes(snap, (n) => logKeys.order(log, n), start, hashes);
}

/**
 * The upper tiles and the edge after appending these leaves. Each level from 1 up gets the roots of
 * the tiles that filled up below it.
 */
export function growTreeOps(
  snap: Snapshot,
  log: LogId,
  edge: MerkleEdge,
  hashes: Uint8Array,
): { ops: Op[]; edge: MerkleEdge } {
  const ops: Op[] = [];
  const grown = extendEdge(edge, hashes, (height, nodes) => {
    if (height === 0 || height % TILE_LEVELS !== 0) return;
    const level = height / TILE_LEVELS;
    ops.push(
      ...appendHashes(snap, (n) => logKeys.tile(log, level, n), hashCount(level, edge.size), nodes),
    );
  });
  return { ops, edge: grown };
}

/**
 * Writes entries from `start`, where the stored ones end: full bundles, then one row per entry
 * after the last full bundle. `tail` is what the caller has read of the bundle in which `start` lies.
 */
export function putEntriesOps(
  snap: Snapshot,
  log: LogId,
  start: number,
  bundle: Uint8Array,
  offsets: Uint32Array = bundleOffsets(bundle),
  tail: BundleTail = newBundleTail(start - (start % BUNDLE_WIDTH)),
): Op[] {
  const end = start + offsets.length - 1;
  const foldedTo = Math.floor(end / BUNDLE_WIDTH) * BUNDLE_WIDTH;
  const ops: Op[] = [];
  for (let first = start - (start % BUNDLE_WIDTH); first < foldedTo; first += BUNDLE_WIDTH) {
    const from = Math.max(first, start);
    const added = sliceBundle(bundle, offsets, {
      from: from - start,
      to: first + BUNDLE_WIDTH - start,
    });
    if (from > first) ops.push(dropEntryRows(log, first, from));
    ops.push(
      ...putBundle(
        log,
        first / BUNDLE_WIDTH,
        from > first ? afterStored(snap, log, tail, from, added) : added,
      ),
    );
  }
  ops.push(
    ...putEntryRows(log, bundle, offsets, { start, from: Math.max(start, foldedTo), to: end }),
  );
  return ops;
}

/** Joins a bundle's stored entries below index `to` with the new entries in `added`. */
function afterStored(
  snap: Snapshot,
  log: LogId,
  tail: BundleTail,
  to: number,
  added: Uint8Array,
): Uint8Array {
  readTail(snap, log, tail, { to, bytesMax: Number.POSITIVE_INFINITY, spareBytes: added.length });
  if (tail.next === to) {
    tail.bytes.set(added, tail.used);
    return tail.bytes.subarray(0, tail.used + added.length);
  }
  const from = to - (to % BUNDLE_WIDTH);
  const stored = new LogReader(snap, log).entries(from, to, Number.POSITIVE_INFINITY);
  if (stored.to !== to)
    throw new EngineError(
      "LOG_RANGE",
      `cannot store entries after ${to}: entry ${stored.to} is missing`,
    );
  return joinBundles([stored.bundle, added]);
}

/**
 * Truncates the log: drops the leaf hashes, entries and upper tiles of `[from, to)`, the end of the
 * log. A tile keeps its prefix, and a bundle that is cut in the middle becomes single rows again. The
 * result equals a log that never had that end.
 */
export function truncateLogOps(snap: Snapshot, log: LogId, from: number, to: number): Op[] {
  invariant(from <= to, `a cut of [${from}, ${to})`);
  if (from === to) return [];
  return [
    ...cutHashes(snap, (n) => logKeys.order(log, n), from, to),
    ...cutTiles(snap, log, from, to),
    ...cutEntries(snap, log, from, to),
  ];
}

/** Truncates one tile level from `to` hashes to `from`. */
function cutHashes(
  snap: Snapshot,
  keyOf: (n: number) => Uint8Array,
  from: number,
  to: number,
): Op[] {
  const ops: Op[] = [];
  const firstDropped = Math.ceil(from / TILE_WIDTH);
  const end = Math.ceil(to / TILE_WIDTH);
  const kept = (from % TILE_WIDTH) * HASH_BYTES;
  const stored =
    kept === 0 ? undefined : unlessDamaged(() => snap.get("log", keyOf(firstDropped - 1)));
  if (stored !== undefined && stored.length > kept)
    ops.push({ op: "put", key: keyOf(firstDropped - 1), value: stored.subarray(0, kept) });
  if (firstDropped < end) ops.push({ op: "delRange", key: keyOf(firstDropped), end: keyOf(end) });
  return ops;
}

function cutTiles(snap: Snapshot, log: LogId, from: number, to: number): Op[] {
  const ops: Op[] = [];
  for (let level = 1; hashCount(level, to) > 0; level++)
    if (hashCount(level, from) < hashCount(level, to))
      ops.push(
        ...cutHashes(
          snap,
          (n) => logKeys.tile(log, level, n),
          hashCount(level, from),
          hashCount(level, to),
        ),
      );
  return ops;
}

function cutEntries(snap: Snapshot, log: LogId, from: number, to: number): Op[] {
  const n = Math.floor(from / BUNDLE_WIDTH);
  const end = Math.floor(to / BUNDLE_WIDTH);
  const ops: Op[] =
    n < end
      ? [dropBundles(log, n, end), dropEntryRows(log, from, to)]
      : [dropEntryRows(log, from, to)];
  const inside = from % BUNDLE_WIDTH;
  // A copy discards a damaged bundle by truncating it, and requests the missing entries again.
  const cut = inside === 0 ? undefined : unlessDamaged(() => readBundle(snap, log, n));
  if (cut !== undefined)
    ops.push(
      ...putEntryRows(log, cut, bundleOffsets(cut), {
        start: n * BUNDLE_WIDTH,
        from: from - inside,
        to: from,
      }),
    );
  return ops;
}

/**
 * Encodes the `edge` row: size, root, nodes. The root follows from the nodes and serves as a check.
 */
export function encodeEdge(edge: MerkleEdge): Uint8Array {
  return concatBytes(u64be(edge.size), edgeRoot(edge), edge.nodes);
}

/** Decodes the `edge` row. Throws STORE_CORRUPT if size, root and nodes are inconsistent. */
export function decodeEdge(raw: Uint8Array): MerkleEdge {
  const size = raw.length >= 8 + HASH_BYTES ? readU64be(raw) : null;
  if (size === null)
    throw new EngineError("STORE_CORRUPT", `edge: ${raw.length} bytes without a size and a root`);
  const nodes = raw.slice(8 + HASH_BYTES);
  if (nodes.length !== edgeBytes(size))
    throw new EngineError(
      "STORE_CORRUPT",
      `edge of size ${size}: ${nodes.length} bytes of nodes, expected ${edgeBytes(size)}`,
    );
  const edge = { size, nodes };
  if (!equalBytes(edgeRoot(edge), raw.subarray(8, 8 + HASH_BYTES)))
    throw new EngineError(
      "STORE_CORRUPT",
      `edge of size ${size}: its nodes do not lead to its root`,
    );
  return edge;
}
