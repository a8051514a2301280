/**
 * The part of its digest tree that a delta provider keeps in memory. A full tree takes 19 bytes per
 * row, so for a large store only the upper levels are kept. When a request goes below them, that
 * subtree is "opened": digested again, in steps, from the same snapshot. The requester gets the
 * same answers either way.
 */
import { compareBytes, equalBytes } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import {
  coveringNode,
  type DigestBuild,
  type DigestNode,
  type FoundNode,
  findNode,
  finishDigest,
  newDigestBuild,
} from "../store/digest.ts";
import { nextValidKey } from "../store/keys.ts";
import type { StoreSnapshot } from "../store/types.ts";
import { keyText } from "../store/value.ts";
import { digestStep } from "./scan-step.ts";

/**
 * Up to this many rows, the whole tree is kept (5 MiB with short keys). A larger store keeps no
 * more nodes than that.
 */
const TREE_ROWS_MAX = 262_144;
/** Average number of children per node. */
const FAN_OUT = 16;
/** The share of `TREE_ROWS_MAX` that may be in rebuilt subtrees: enough for one request just above the leaves. */
const OPEN_SHARE = 1 / 4;

type TreeLimits = { readonly treeRowsMax?: number | undefined };

export type PartialTree = {
  readonly root: DigestNode;
  readonly seed: number;
  /** The lowest level of the digest tree that is kept in memory. With 0, the whole tree is. */
  readonly lowest: number;
  readonly openRowsMax: number;
  /** The full subtrees that have been rebuilt on demand, by their node at level `lowest`. */
  opened: Map<DigestNode, DigestNode>;
  /** The nodes whose subtrees must be rebuilt before the pending request can be answered. */
  wanted: FoundNode[];
  reading: { readonly build: DigestBuild; at: Uint8Array } | null;
};

export function lowestLevelFor(
  { treeRowsMax = TREE_ROWS_MAX }: TreeLimits,
  rowCount: number,
): number {
  let level = 0;
  while (rowCount > treeRowsMax * FAN_OUT ** level) level++;
  return level;
}

export const newPartialTree = (
  { treeRowsMax = TREE_ROWS_MAX }: TreeLimits,
  build: DigestBuild,
): PartialTree => ({
  root: finishDigest(build),
  seed: build.seed,
  lowest: build.lowest,
  openRowsMax: treeRowsMax * OPEN_SHARE,
  opened: new Map(),
  wanted: [],
  reading: null,
});

const isKept = ({ lowest }: PartialTree, level: number): boolean => lowest === 0 || level > lowest;

/** Returns how many of the requested nodes one reply can cover, and queues the subtrees to rebuild for them. */
export function prepareNodes(
  tree: PartialTree,
  level: number,
  ends: readonly Uint8Array[],
): number {
  if (isKept(tree, level)) return ends.length;
  const needed = new Map<DigestNode, FoundNode>();
  let rowCount = 0;
  let count = 0;
  for (const end of ends) {
    const over = coveringNode(tree.root, tree.lowest, end);
    if (!needed.has(over.node)) {
      rowCount += over.node.rowCount;
      if (count > 0 && rowCount > tree.openRowsMax) break;
      needed.set(over.node, over);
    }
    count++;
  }
  tree.wanted = [...needed.values()].filter(({ node }) => !tree.opened.has(node));
  // Other opened nodes are evicted only when needed, since the next requests are for their descendants.
  if (tree.wanted.length > 0)
    tree.opened = new Map([...tree.opened].filter(([node]) => needed.has(node)));
  return count;
}

/** Runs one step of rebuilding the subtrees in `tree.wanted` from the snapshot. Throws STORE_CORRUPT. */
export function stepSubtreeRebuild(tree: PartialTree, view: StoreSnapshot): void {
  const [first] = tree.wanted;
  if (first === undefined) return;
  const { node, after } = first;
  const end = node.end ?? new Uint8Array(0);
  tree.reading ??= {
    build: newDigestBuild(tree.seed),
    at: (after === null ? null : nextValidKey(after)) ?? new Uint8Array(0),
  };
  const next = digestStep(view, tree.reading, nextValidKey(end) ?? undefined);
  if (next !== null && compareBytes(next, end) <= 0) {
    tree.reading.at = next;
    return;
  }
  const whole = finishDigest(tree.reading.build, node.level);
  if (!equalBytes(coveringNode(whole, node.level, end).node.digest, node.digest))
    throw new EngineError(
      "STORE_CORRUPT",
      `${view.name}: the rows up to key ${keyText(end)} are not those that were read before`,
    );
  tree.opened.set(node, whole);
  tree.wanted.shift();
  tree.reading = null;
}

/** Finds a digest node, with its children, by level and end key. `prepareNodes` must have covered it. */
export function findPrepared(tree: PartialTree, level: number, end: Uint8Array): FoundNode | null {
  if (isKept(tree, level)) return findNode(tree.root, level, end);
  const over = coveringNode(tree.root, tree.lowest, end);
  const found = findNode(tree.opened.get(over.node) ?? over.node, level, end);
  return found === null ? null : { node: found.node, after: found.after ?? over.after };
}
