/**
 * The fsck of a log (`log verify`): reads everything that a published checkpoint covers and
 * recomputes it. It checks signatures, encodings, each tile's width, each entry against its leaf
 * hash, each upper tile against the tiles below, the root (both from the leaves and from the right
 * edge of the stored tiles), and the root at each older head. It stops at the first mismatch, with
 * the location and both values. Never writes or repairs. Memory is bounded by the read-ahead. Hot
 * path: a million entries take a few seconds.
 */
import { concatBytes, equalBytes, toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES, type Hash } from "../../base/ids.ts";
import type { Checkpoint } from "./checkpoint.ts";
import { witnessedAt } from "./cosignature.ts";
import {
  BUNDLE_WIDTH,
  bundleOffsets,
  ENTRY_BYTES_MAX,
  entryCountOf,
  LENGTH_BYTES,
  sliceBundle,
} from "./entry.ts";
import { type LogKey, verifyCheckpoint } from "./log-key.ts";
import {
  EMPTY_EDGE,
  EMPTY_ROOT,
  edgeRoot,
  extendEdge,
  leafHashes,
  type MerkleEdge,
} from "./merkle.ts";
import { noteText, parseNote, signaturesOf, type Vkey } from "./note.ts";
import { checkPolicy, policyLogKey, type TrustPolicy } from "./policy.ts";
import { TILE_LEVELS, TILE_WIDTH, type TileLevel, tilePath } from "./tile.ts";

/**
 * A published log. `read` returns the bytes at a relative path (`checkpoint`, `tile/0/000`), or
 * null if there are none. It is called concurrently.
 */
export type LogSource = { read(path: string): Promise<Uint8Array | null> };

export type VerifyOptions = {
  readonly vkey: LogKey;
  /** An older head of the same log to verify up to, instead of the source's `checkpoint`. */
  readonly checkpoint?: Uint8Array;
  /** Checkpoints seen earlier. The log must extend each of them. */
  readonly old?: readonly Uint8Array[];
  /** The keys that must all have cosigned the checkpoint. */
  readonly cosigners?: readonly Vkey[];
  readonly policy?: TrustPolicy;
  /** Called after each bundle with the number of entries verified and the total. */
  readonly onProgress?: (done: number, size: number) => void;
};

export type VerifyReport = {
  readonly checkpoint: Checkpoint;
  readonly cosigned: readonly { readonly name: string; readonly timeSeconds: number }[];
  readonly bundles: number;
  readonly tiles: number;
  /** Total bytes read, excluding the checkpoint. */
  readonly bytes: number;
};

/** Bundles read ahead of the one being hashed: enough to hide a round trip of 100 ms at 80 thousand entries a second. */
const AHEAD_COUNT_MAX = 32;
/** The read-ahead's byte limit. Memory stays below this plus one bundle. */
const AHEAD_BYTES_MAX = 32 * 1_024 * 1_024;
export const BUNDLE_BYTES_MAX = BUNDLE_WIDTH * (LENGTH_BYTES + ENTRY_BYTES_MAX);

/** A level-0 tile and its entries. */
type Leaves = { readonly bundle: Uint8Array; readonly tile: Uint8Array };
/**
 * One level above the leaves: the tile being filled, with hashes derived from the full tiles below.
 */
type Upper = { n: number; count: number; readonly derived: Uint8Array };
type Walk = {
  readonly source: LogSource;
  readonly head: Checkpoint;
  /** The older checkpoints whose sizes the verification has not reached yet, smallest first. */
  readonly older: Checkpoint[];
  /** The tile being filled at each level above 0. */
  readonly uppers: (Upper | undefined)[];
  /** Stored partial tiles by level, where there is one: the right edge of the tree. */
  readonly rightEdge: (Uint8Array | undefined)[];
  edge: MerkleEdge;
  tiles: number;
  bytes: number;
};

/** Verifies a whole log. Throws at the first mismatch (exit status 7), or NOT_FOUND without a checkpoint. */
export async function verifyLog(source: LogSource, options: VerifyOptions): Promise<VerifyReport> {
  const note = options.checkpoint ?? (await source.read("checkpoint"));
  if (note === null)
    throw new EngineError(
      "NOT_FOUND",
      `checkpoint: there is none here; expected the log ${options.vkey.name}`,
    );
  const head = verifyCheckpoint(note, options.vkey);
  const cosigned = checkCosigners(noteText(note), options);
  const older = (options.old ?? [])
    .map((each) => verifyOldCheckpoint(each, options))
    .sort((a, b) => a.size - b.size);
  for (const each of older) compareHeads(each, head);
  const walk: Walk = {
    source,
    head,
    older: older.filter(({ size }) => size > 0),
    uppers: [],
    rightEdge: [],
    edge: EMPTY_EDGE,
    tiles: 0,
    bytes: 0,
  };
  const bundles = await walkLeaves(walk, options.onProgress);
  await checkLastUppers(walk);
  mustBeRoot(edgeRoot(walk.edge), head.root, "folded from the leaves");
  mustBeRoot(edgeRoot(rightEdgeOf(walk)), head.root, "from the right edge of the tiles");
  return { checkpoint: head, cosigned, bundles, tiles: walk.tiles, bytes: walk.bytes };
}

// ------------------------------------------------------------------ heads

/**
 * Which of the requested cosigners signed the note. Throws LOG_SIGNATURE if one of `cosigners` or
 * the policy's quorum did not.
 */
export function checkCosigners(
  note: string,
  { vkey, cosigners = [], policy }: Pick<VerifyOptions, "vkey" | "cosigners" | "policy">,
): VerifyReport["cosigned"] {
  const cosigned = policy === undefined ? [] : [...checkPolicy(note, policy, vkey).cosigned];
  for (const cosigner of cosigners) {
    const timeSeconds = witnessedAt(note, cosigner);
    if (timeSeconds === null)
      throw new EngineError(
        "LOG_SIGNATURE",
        `no cosignature of ${cosigner.name} on the checkpoint`,
      );
    if (!cosigned.some(({ name }) => name === cosigner.name))
      cosigned.push({ name: cosigner.name, timeSeconds });
  }
  return cosigned;
}

/** Verifies an older checkpoint, which may be signed by another of the policy's keys for the same origin. */
export function verifyOldCheckpoint(
  note: Uint8Array,
  { vkey, policy }: Pick<VerifyOptions, "vkey" | "policy">,
): Checkpoint {
  const text = noteText(note);
  const isOwn = signaturesOf(parseNote(text), vkey).length > 0;
  const listed = isOwn || policy === undefined ? null : policyLogKey(text, policy);
  return verifyCheckpoint(note, { ...(listed ?? vkey), origin: vkey.origin ?? vkey.name });
}

/** Checks two checkpoints for a rollback or fork that shows without reading the tree. */
function compareHeads(old: Checkpoint, head: Checkpoint): void {
  if (old.size > head.size)
    throw new EngineError(
      "LOG_HEAD_ROLLBACK",
      `checkpoint of size ${head.size}, one of size ${old.size} was seen before`,
    );
  if (old.size === head.size && !equalBytes(old.root, head.root))
    throw new EngineError(
      "LOG_HEAD_FORK",
      `size ${head.size}: the checkpoint has root ${toHex(head.root)}, the older one ${toHex(old.root)}`,
    );
  if (old.size === 0 && !equalBytes(old.root, EMPTY_ROOT))
    throw new EngineError(
      "LOG_ROOT_MISMATCH",
      `size 0: the older checkpoint has root ${toHex(old.root)}, an empty tree ${toHex(EMPTY_ROOT)}`,
    );
}

// ------------------------------------------------------------------ leaves

async function walkLeaves(walk: Walk, onProgress: VerifyOptions["onProgress"]): Promise<number> {
  const { size } = walk.head;
  const bundles = Math.ceil(size / TILE_WIDTH);
  const inFlight: Promise<Leaves>[] = [];
  let requested = 0;
  let bytesMax = 1; // largest bundle seen so far
  for (let n = 0; n < bundles; n++) {
    const ahead = Math.min(AHEAD_COUNT_MAX, 2 + n, 1 + Math.floor(AHEAD_BYTES_MAX / bytesMax));
    for (; requested < bundles && requested < n + ahead; requested++)
      inFlight.push(silenced(readLeaves(walk, requested)));
    const leaves = await (inFlight.shift() as Promise<Leaves>);
    bytesMax = Math.max(bytesMax, leaves.bundle.length);
    await checkLeaves(walk, n, leaves);
    onProgress?.(walk.edge.size, size);
  }
  return bundles;
}

/**
 * Keeps a read that is still pending when the walk ends early from becoming an unhandled rejection.
 */
function silenced<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => undefined);
  return promise;
}

async function readLeaves(walk: Walk, n: number): Promise<Leaves> {
  const width = widthOf(walk, 0, n);
  const [bundle, tile] = await Promise.all([
    readBundle(walk, n, width),
    readTile(walk, 0, n, width),
  ]);
  return { bundle, tile };
}

async function checkLeaves(walk: Walk, n: number, { bundle, tile }: Leaves): Promise<void> {
  const hashes = leafHashes(bundle);
  const wrong = firstDifference(hashes, tile);
  if (wrong !== null) {
    const index = n * TILE_WIDTH + wrong;
    throw new EngineError(
      "LOG_ENTRY_MISMATCH",
      `entry ${index} hashes to ${hashText(hashes, wrong)}, ${tilePath(0, n)} says ${hashText(tile, wrong)}`,
    );
  }
  if (tile.length < TILE_WIDTH * HASH_BYTES) walk.rightEdge[0] = tile;
  for (let from = 0; from < hashes.length;) {
    const next = walk.older[0]; // this older head's root is known when the tree reaches its size
    const room = next === undefined ? hashes.length : (next.size - walk.edge.size) * HASH_BYTES;
    const to = Math.min(hashes.length, from + room);
    walk.edge = extendEdge(walk.edge, hashes.subarray(from, to), (level, nodes) =>
      takeNodes(walk, level, nodes),
    );
    from = to;
    while (walk.older[0]?.size === walk.edge.size)
      checkOlder(walk.older.shift() as Checkpoint, walk.edge);
  }
  await checkFullUppers(walk);
}

function checkOlder(old: Checkpoint, edge: MerkleEdge): void {
  const root = edgeRoot(edge);
  if (!equalBytes(root, old.root))
    throw new EngineError(
      "LOG_ROOT_MISMATCH",
      `size ${old.size}: the log's root is ${toHex(root)}, the older checkpoint says ${toHex(old.root)}`,
    );
}

// ------------------------------------------------------------------ upper tiles

/** Collects the computed nodes of the tree levels that upper tiles store (8, 16, 24…), to compare them later. */
function takeNodes(walk: Walk, level: number, nodes: Uint8Array): void {
  if (level === 0 || level % TILE_LEVELS !== 0 || nodes.length === 0) return;
  const slot = level / TILE_LEVELS;
  const upper = walk.uppers[slot] ?? {
    n: 0,
    count: 0,
    derived: new Uint8Array(TILE_WIDTH * HASH_BYTES),
  };
  walk.uppers[slot] = upper;
  upper.derived.set(nodes, upper.count * HASH_BYTES); // one at a time: leaves come by tiles of 256 at most
  upper.count += nodes.length / HASH_BYTES;
}

async function checkFullUppers(walk: Walk): Promise<void> {
  for (const [level, upper] of walk.uppers.entries()) {
    if (upper === undefined || upper.count < TILE_WIDTH) continue;
    await checkUpper(walk, level, upper);
    upper.n++;
    upper.count = 0;
  }
}

async function checkLastUppers(walk: Walk): Promise<void> {
  for (const [level, upper] of walk.uppers.entries()) {
    if (upper === undefined || upper.count === 0) continue;
    walk.rightEdge[level] = await checkUpper(walk, level, upper);
  }
}

async function checkUpper(walk: Walk, level: number, upper: Upper): Promise<Uint8Array> {
  const stored = await readTile(walk, level, upper.n, upper.count);
  const wrong = firstDifference(upper.derived.subarray(0, stored.length), stored);
  if (wrong !== null) {
    const below = tilePath(level - 1, upper.n * TILE_WIDTH + wrong);
    throw new EngineError(
      "LOG_ROOT_MISMATCH",
      `${tilePath(level, upper.n, upper.count)}: hash ${wrong} is ${hashText(stored, wrong)}, ${below} folds to ${hashText(upper.derived, wrong)}`,
    );
  }
  return stored;
}

/** Computes the tree's right edge from the stored partial tiles, by joining each tile's own edge. */
function rightEdgeOf({ head, rightEdge }: Walk): MerkleEdge {
  const parts = [...rightEdge]
    .reverse()
    .flatMap((tile) => (tile === undefined ? [] : extendEdge(EMPTY_EDGE, tile).nodes));
  return { size: head.size, nodes: concatBytes(...parts) };
}

function mustBeRoot(computed: Hash, signed: Hash, how: string): void {
  if (!equalBytes(computed, signed))
    throw new EngineError(
      "LOG_ROOT_MISMATCH",
      `the root ${how} is ${toHex(computed)}, the checkpoint says ${toHex(signed)}`,
    );
}

// ------------------------------------------------------------------ reading

/** Width of tile n of a level in the tree of the checkpoint. */
const widthOf = ({ head }: Walk, level: number, n: number): number =>
  Math.min(TILE_WIDTH, Math.floor(head.size / TILE_WIDTH ** level) - n * TILE_WIDTH);

async function readTile(walk: Walk, level: number, n: number, width: number): Promise<Uint8Array> {
  const { path, bytes, fullWidth } = await readPiece(walk, level, n, width);
  if (bytes.length !== fullWidth * HASH_BYTES)
    throw new EngineError(
      "LOG_ENCODING",
      `${path}: ${bytes.length} bytes, expected ${fullWidth * HASH_BYTES}`,
    );
  walk.tiles++;
  return bytes.subarray(0, width * HASH_BYTES);
}

async function readBundle(walk: Walk, n: number, width: number): Promise<Uint8Array> {
  const { path, bytes, fullWidth } = await readPiece(walk, "entries", n, width);
  if (bytes.length > BUNDLE_BYTES_MAX)
    throw new EngineError(
      "LOG_ENCODING",
      `${path}: ${bytes.length} bytes, at most ${BUNDLE_BYTES_MAX}`,
    );
  const count = countEntries(path, bytes);
  if (count !== fullWidth)
    throw new EngineError("LOG_ENCODING", `${path}: ${count} entries, expected ${fullWidth}`);
  return width === fullWidth
    ? bytes
    : sliceBundle(bytes, bundleOffsets(bytes), { from: 0, to: width });
}

function countEntries(path: string, bundle: Uint8Array): number {
  try {
    return entryCountOf(bundle);
  } catch (cause) {
    throw new EngineError(
      "LOG_ENCODING",
      `${path}: ${cause instanceof Error ? cause.message : "not a bundle"}`,
      { cause },
    );
  }
}

/**
 * Reads a partial tile or bundle, or the full one that replaced it as the log grew, which has the
 * same prefix.
 */
async function readPiece(
  walk: Walk,
  level: TileLevel,
  n: number,
  width: number,
): Promise<{ path: string; bytes: Uint8Array; fullWidth: number }> {
  const path = tilePath(level, n, width);
  let found = { path, bytes: await walk.source.read(path), fullWidth: width };
  if (found.bytes === null && width < TILE_WIDTH) {
    const fullPath = tilePath(level, n);
    found = { path: fullPath, bytes: await walk.source.read(fullPath), fullWidth: TILE_WIDTH };
  }
  const { bytes } = found;
  if (bytes === null)
    throw new EngineError(
      "LOG_ENCODING",
      `${path}: missing; the checkpoint's size ${walk.head.size} needs it`,
    );
  walk.bytes += bytes.length;
  return { ...found, bytes };
}

/** Index of the first hash that differs, or null. */
function firstDifference(a: Uint8Array, b: Uint8Array): number | null {
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return Math.floor(i / HASH_BYTES);
  return null;
}

const hashText = (hashes: Uint8Array, i: number): string =>
  toHex(hashes.subarray(i * HASH_BYTES, (i + 1) * HASH_BYTES));
