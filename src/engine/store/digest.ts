/**
 * A store's digest tree (docs/design/store-sync.md). Equal rows give equal trees, whatever their
 * history. A key ends a run at level k if the low 4·k bits of its XXH3-64 are zero, so runs and
 * inner nodes average 16 members.
 *
 * Digests are SHA-256 truncated to 16 bytes. A run's covers a 0, then (key length u16, key,
 * checksum 8 bytes, wroteAt u64) of each row. An inner node's covers its level and its children's
 * digests. The tree is kept only in memory: a commit marks the paths of the keys that it touches,
 * and a query recomputes them. Hot path: a scan costs one hash per key and one SHA-256 per run.
 */
import { compareBytes, equalBytes, keySuccessor } from "../base/bytes.ts";
import type { WriteBatch } from "../base/effects.ts";
import { binarySearch } from "../base/search.ts";
import { sha256 } from "../base/sha256.ts";
import type { RangeOptions, StoreSnapshot } from "./types.ts";
import { keyHash32, STORED_HEADER_BYTES } from "./value.ts";

export const DIGEST_BYTES = 16;
const LEVEL_BITS = 4;
/** The highest level, given 32 hash bits. A node of this level covers about 16^8 keys. */
const LEVEL_MAX = 8;
/** The offset of the part of a stored value that the digest covers (its "stamp"): its checksum and version. */
const STAMP_AT = 1;
const STAMP_BYTES = STORED_HEADER_BYTES - STAMP_AT;
const RUN_BYTES = 4_096;

export type DigestNode = {
  /** The node's height. Level 0 is a leaf: a run of rows. */
  readonly level: number;
  /** The node's last key; null in the empty tree. */
  readonly end: Uint8Array | null;
  /** The boundary level of the node's last key. If it exceeds `level`, no later key belongs to this node. */
  readonly endLevel: number;
  readonly rowCount: number;
  readonly digest: Uint8Array;
  readonly children: readonly DigestNode[];
  /** Whether a key below this node has changed since its digest was computed. */
  dirty: boolean;
};

/** A node and the last key before it. */
export type FoundNode = { readonly node: DigestNode; readonly after: Uint8Array | null };

/** A value for `DigestBuild.lowest` that keeps only the root and its children in memory. */
export const DIGEST_TOP_ONLY = LEVEL_MAX + 1;

/** A tree that is being built from rows in key order. Plain data: a scan may be cut into steps. */
export type DigestBuild = {
  readonly seed: number;
  /** The lowest level whose nodes are kept. The root's children always are. */
  readonly lowest: number;
  /** The buffer for the leaf that is being built, filled up to `used`. */
  run: Uint8Array;
  used: number;
  rowCount: number;
  lastKey: Uint8Array | null;
  /** The finished nodes whose parent is not complete yet, by level. */
  groups: DigestNode[][];
};

/** Begins a digest tree. `seed` (u32, from the cluster ID) keeps outsiders from choosing keys that never end a leaf. */
export const newDigestBuild = (seed: number, lowest = 0): DigestBuild => ({
  seed,
  lowest,
  run: new Uint8Array(RUN_BYTES),
  used: 1,
  rowCount: 0,
  lastKey: null,
  groups: [],
});

/** Adds the next row to a build, which keeps `key`. The value is in stored form at `storedAt`. */
export function addDigestRow(
  build: DigestBuild,
  key: Uint8Array,
  stored: Uint8Array,
  storedAt = 0,
): void {
  const end = build.used + 2 + key.length + STAMP_BYTES;
  if (end > build.run.length) build.run = grown(build.run, end);
  const { run } = build;
  let at = build.used;
  run[at++] = key.length >> 8;
  run[at++] = key.length & 0xff;
  run.set(key, at);
  at += key.length;
  for (let i = 0; i < STAMP_BYTES; i++) run[at + i] = stored[storedAt + STAMP_AT + i] as number;
  build.used = end;
  build.rowCount++;
  build.lastKey = key;
  const level = levelOf(key, build.seed);
  if (level > 0) closeRun(build, level);
}

/**
 * Returns the root, raised to at least `levelMin`, like the last node of a larger tree. The build
 * cannot be used again.
 */
export function finishDigest(build: DigestBuild, levelMin = 0): DigestNode {
  if (build.rowCount > 0) closeRun(build, 0);
  for (let level = 0; level < build.groups.length; level++) {
    const group = build.groups[level] as DigestNode[];
    const [only] = group;
    if (only === undefined) continue;
    if (group.length === 1 && level === build.groups.length - 1 && level >= levelMin) return only;
    build.groups[level] = [];
    addNode(build, parentOf(group, build.lowest));
  }
  return {
    level: 0,
    end: null,
    endLevel: 0,
    rowCount: 0,
    digest: digestOf(build.run.subarray(0, 1)),
    children: [],
    dirty: false,
  };
}

/** Builds the digest tree of a whole store from scratch. */
export function digestTreeOf(snapshot: StoreSnapshot, seed: number): DigestNode {
  const build = newDigestBuild(seed);
  for (const [key, stored] of snapshot.peekStored()) addDigestRow(build, key, stored);
  return finishDigest(build);
}

/** A node of a tree by its level and last key. Null where there is no such node. */
export function findNode(root: DigestNode, level: number, end: Uint8Array): FoundNode | null {
  const found = coveringNode(root, level, end);
  const { node } = found;
  return node.level === level && node.end !== null && equalBytes(node.end, end) ? found : null;
}

/** Finds the node on `level` that covers a key, or the node on the nearest level that the tree has. */
export function coveringNode(root: DigestNode, level: number, key: Uint8Array): FoundNode {
  let node = root;
  let after: Uint8Array | null = null;
  while (node.level > level && node.children.length > 0) {
    const at = childAt(node.children, key);
    after = node.children[at - 1]?.end ?? after;
    node = node.children[at] as DigestNode;
  }
  return { node, after };
}

/** The rows with keys in `(after, end]`, as a digest leaf covers them. Each value is valid until the next row. */
export const rowsBetween = (
  snapshot: StoreSnapshot,
  after: Uint8Array | null,
  end: Uint8Array,
  options: RangeOptions,
): ReturnType<StoreSnapshot["stored"]> =>
  snapshot.peekStored(after === null ? undefined : keySuccessor(after), keySuccessor(end), options);

/** A short digest of one row: SHA-256 of the salt, key, checksum and version, cut to `length` bytes. */
export function saltedRowDigest(
  salt: Uint8Array,
  key: Uint8Array,
  stored: Uint8Array,
  length: number,
): Uint8Array {
  const item = new Uint8Array(salt.length + key.length + STAMP_BYTES);
  item.set(salt);
  item.set(key, salt.length);
  for (let i = 0; i < STAMP_BYTES; i++)
    item[salt.length + key.length + i] = stored[STAMP_AT + i] as number;
  return sha256(item).slice(0, length);
}

/**
 * A digest tree maintained alongside a store. It is told of every commit, and computes the newest
 * tree at a cost proportional to the changes.
 */
export class DigestTree {
  private readonly seed: number;
  private root: DigestNode;
  constructor(seed: number) {
    this.seed = seed;
    this.root = { ...finishDigest(newDigestBuild(seed)), dirty: true };
  }

  /** Marks the tree nodes that cover a committed batch's keys as dirty. */
  touch(batch: WriteBatch): void {
    for (const op of batch) {
      if (op.op === "put") markKey(this.root, op.key);
      else if (op.op === "del") markKey(this.root, op.key);
      else markRange(this.root, op.key, op.end);
    }
  }

  /** Returns the tree of a snapshot, which must contain exactly the commits passed to `touch`. */
  tree(snapshot: StoreSnapshot): DigestNode {
    if (!this.root.dirty) return this.root;
    const build = newDigestBuild(this.seed);
    rebuild(build, this.root, null, true, snapshot);
    this.root = finishDigest(build);
    return this.root;
  }
}

// ------------------------------------------------------------------ building

function levelOf(key: Uint8Array, seed: number): number {
  const low = keyHash32(key, seed);
  if (low === 0) return LEVEL_MAX;
  return Math.floor((31 - Math.clz32(low & -low)) / LEVEL_BITS);
}

function closeRun(build: DigestBuild, endLevel: number): void {
  const { run, used, rowCount, lastKey: end } = build;
  addNode(build, {
    level: 0,
    end,
    endLevel,
    rowCount,
    digest: digestOf(run.subarray(0, used)),
    children: [],
    dirty: false,
  });
  build.used = 1; // the first byte is the level
  build.rowCount = 0;
}

/** Adds a finished node, and completes its parent if the node's last key is a boundary on that level too. */
function addNode(build: DigestBuild, node: DigestNode): void {
  while (build.groups.length <= node.level) build.groups.push([]);
  const group = build.groups[node.level] as DigestNode[];
  group.push(node);
  if (node.endLevel < node.level + 2) return;
  build.groups[node.level] = [];
  addNode(build, parentOf(group, build.lowest));
}

function parentOf(group: readonly DigestNode[], lowest: number): DigestNode {
  const children = group.map((child) =>
    child.level > lowest || child.level === 0 ? child : { ...child, children: [] },
  );
  const last = children.at(-1) as DigestNode;
  const level = last.level + 1;
  const joined = new Uint8Array(1 + children.length * DIGEST_BYTES);
  joined[0] = level;
  let rowCount = 0;
  for (const [at, child] of children.entries()) {
    joined.set(child.digest, 1 + at * DIGEST_BYTES);
    rowCount += child.rowCount;
  }
  return {
    level,
    end: last.end,
    endLevel: last.endLevel,
    rowCount,
    digest: digestOf(joined),
    children,
    dirty: false,
  };
}

const digestOf = (bytes: Uint8Array): Uint8Array => sha256(bytes).slice(0, DIGEST_BYTES);

function grown(run: Uint8Array, length: number): Uint8Array {
  const larger = new Uint8Array(Math.max(length, run.length * 2));
  larger.set(run);
  return larger;
}

// ------------------------------------------------------------------ incremental updates

/** Marks the path to a key as dirty. Children cover the key space without gaps, and the last reaches to infinity. */
function markKey(root: DigestNode, key: Uint8Array): void {
  let node: DigestNode | undefined = root;
  while (node !== undefined) {
    node.dirty = true;
    node = node.children[childAt(node.children, key)];
  }
}

function markRange(node: DigestNode, from: Uint8Array, to: Uint8Array): void {
  if (compareBytes(from, to) >= 0) return;
  node.dirty = true;
  for (let at = childAt(node.children, from); at < node.children.length; at++) {
    const before = node.children[at - 1]?.end ?? null;
    if (before !== null && compareBytes(before, to) >= 0) return;
    markRange(node.children[at] as DigestNode, from, to);
  }
}

/** Index of the child that a key belongs to. */
function childAt(children: readonly DigestNode[], key: Uint8Array): number {
  return binarySearch(0, children.length - 1, (at) => {
    const end = children[at]?.end ?? null;
    return end === null || compareBytes(end, key) >= 0;
  });
}

/**
 * Feeds an old tree into a build. A node is reused whole if it is clean, complete and starts where
 * the build stands. Otherwise its children are fed, and at the bottom the snapshot's rows. A run
 * whose last key was deleted thus merges into the next.
 */
function rebuild(
  build: DigestBuild,
  node: DigestNode,
  after: Uint8Array | null,
  isLast: boolean,
  snapshot: StoreSnapshot,
): void {
  if (!node.dirty && node.endLevel > node.level && standsAt(build, node.level)) {
    addNode(build, node);
    return;
  }
  if (node.level === 0) {
    const from = after === null ? undefined : keySuccessor(after);
    const to = isLast || node.end === null ? undefined : keySuccessor(node.end);
    for (const [key, stored] of snapshot.peekStored(from, to)) addDigestRow(build, key, stored);
    return;
  }
  let before = after;
  for (const [at, child] of node.children.entries()) {
    rebuild(build, child, before, isLast && at === node.children.length - 1, snapshot);
    before = child.end;
  }
}

/** Whether the build has no unfinished node below `level`, so that a whole node of that level may follow. */
function standsAt(build: DigestBuild, level: number): boolean {
  if (build.rowCount > 0) return false;
  for (let below = 0; below < level; below++)
    if ((build.groups[below]?.length ?? 0) > 0) return false;
  return true;
}
