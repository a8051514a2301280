/**
 * A persistent ordered map from byte strings to byte strings. Nodes are immutable and updates share
 * structure, so a root is a cheap snapshot, and plain data that can be cloned. The tree is
 * weight-balanced (Nievergelt and Reingold, with the parameters 3 and 2 proven by Hirai and
 * Yamamoto), and range operations use split and join. Keys and values are never copied, so neither
 * the writer nor a reader may modify them.
 */
import { compareBytes } from "../base/bytes.ts";

export type TreeNode = {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly left: ByteTree;
  readonly right: ByteTree;
  /** Rows in this subtree. */
  readonly count: number;
  /** Bytes of the keys and values in this subtree. */
  readonly bytes: number;
};
export type ByteTree = TreeNode | null;
export type TreeRow = readonly [key: Uint8Array, value: Uint8Array];

export const emptyTree: ByteTree = null;

/** A subtree may outweigh its sibling this many times. */
const DELTA = 3;
/** Above this ratio of grandchildren one rotation would not restore balance: two are made. */
const RATIO = 2;

export const treeCount = (tree: ByteTree): number => (tree === null ? 0 : tree.count);
export const treeBytes = (tree: ByteTree): number => (tree === null ? 0 : tree.bytes);

export function treeGet(tree: ByteTree, key: Uint8Array): Uint8Array | undefined {
  let at = tree;
  while (at !== null) {
    const order = compareBytes(key, at.key);
    if (order === 0) return at.value;
    at = order < 0 ? at.left : at.right;
  }
  return undefined;
}

export function treePut(tree: ByteTree, key: Uint8Array, value: Uint8Array): TreeNode {
  if (tree === null) return node(key, value, null, null);
  const order = compareBytes(key, tree.key);
  if (order < 0) return balance(tree.key, tree.value, treePut(tree.left, key, value), tree.right);
  if (order > 0) return balance(tree.key, tree.value, tree.left, treePut(tree.right, key, value));
  return node(key, value, tree.left, tree.right);
}

/** Returns the tree without `key`, or the same tree if the key is absent. */
export function treeDel(tree: ByteTree, key: Uint8Array): ByteTree {
  if (tree === null) return null;
  const order = compareBytes(key, tree.key);
  if (order < 0) {
    const left = treeDel(tree.left, key);
    return left === tree.left ? tree : balance(tree.key, tree.value, left, tree.right);
  }
  if (order > 0) {
    const right = treeDel(tree.right, key);
    return right === tree.right ? tree : balance(tree.key, tree.value, tree.left, right);
  }
  return join(tree.left, tree.right);
}

/** Returns the tree without the keys in `[from, to)`. */
export function treeDelRange(tree: ByteTree, from: Uint8Array, to: Uint8Array): ByteTree {
  if (compareBytes(from, to) >= 0) return tree;
  return join(below(tree, from), atLeast(tree, to));
}

/** Rows of `[from, to)`, the whole space without bounds; from the high end when `reverse`. */
export function* treeIterate(
  tree: ByteTree,
  from?: Uint8Array,
  to?: Uint8Array,
  options: { reverse?: boolean; limit?: number } = {},
): Generator<TreeRow> {
  const reverse = options.reverse ?? false;
  let left = options.limit ?? Number.POSITIVE_INFINITY;
  const stack: TreeNode[] = [];
  descend(stack, tree, reverse ? to : from, reverse);
  for (let at = stack.pop(); at !== undefined && left > 0; at = stack.pop(), left--) {
    if (
      reverse
        ? from !== undefined && compareBytes(at.key, from) < 0
        : to !== undefined && compareBytes(at.key, to) >= 0
    )
      return;
    yield [at.key, at.value];
    descend(stack, reverse ? at.left : at.right, undefined, reverse);
  }
}

/** Stacks the path to the first row at or after `bound` (strictly before it when `reverse`). */
function descend(
  stack: TreeNode[],
  tree: ByteTree,
  bound: Uint8Array | undefined,
  reverse: boolean,
): void {
  let at = tree;
  while (at !== null) {
    const inside = bound === undefined || compareBytes(at.key, bound) < 0 === reverse;
    if (inside) stack.push(at);
    at = inside === reverse ? at.right : at.left;
  }
}

function node(key: Uint8Array, value: Uint8Array, left: ByteTree, right: ByteTree): TreeNode {
  const count = 1 + treeCount(left) + treeCount(right);
  return {
    key,
    value,
    left,
    right,
    count,
    bytes: key.length + value.length + treeBytes(left) + treeBytes(right),
  };
}

/** Builds a balanced node from subtrees that may be off balance by one insertion or removal. */
function balance(key: Uint8Array, value: Uint8Array, left: ByteTree, right: ByteTree): TreeNode {
  const leftCount = treeCount(left);
  const rightCount = treeCount(right);
  if (leftCount + rightCount <= 1) return node(key, value, left, right);
  if (right !== null && rightCount > DELTA * leftCount) {
    const inner = right.left;
    if (inner === null || inner.count < RATIO * treeCount(right.right))
      return node(right.key, right.value, node(key, value, left, inner), right.right);
    return node(
      inner.key,
      inner.value,
      node(key, value, left, inner.left),
      node(right.key, right.value, inner.right, right.right),
    );
  }
  if (left !== null && leftCount > DELTA * rightCount) {
    const inner = left.right;
    if (inner === null || inner.count < RATIO * treeCount(left.left))
      return node(left.key, left.value, left.left, node(key, value, inner, right));
    return node(
      inner.key,
      inner.value,
      node(left.key, left.value, left.left, inner.left),
      node(key, value, inner.right, right),
    );
  }
  return node(key, value, left, right);
}

/** Joins two trees of any weight, with a row between them. */
function link(key: Uint8Array, value: Uint8Array, left: ByteTree, right: ByteTree): TreeNode {
  if (left === null || right === null)
    return right === null ? putLast(left, key, value) : putFirst(right, key, value);
  if (DELTA * left.count < right.count)
    return balance(right.key, right.value, link(key, value, left, right.left), right.right);
  if (DELTA * right.count < left.count)
    return balance(left.key, left.value, left.left, link(key, value, left.right, right));
  return node(key, value, left, right);
}

function putFirst(tree: ByteTree, key: Uint8Array, value: Uint8Array): TreeNode {
  return tree === null
    ? node(key, value, null, null)
    : balance(tree.key, tree.value, putFirst(tree.left, key, value), tree.right);
}

function putLast(tree: ByteTree, key: Uint8Array, value: Uint8Array): TreeNode {
  return tree === null
    ? node(key, value, null, null)
    : balance(tree.key, tree.value, tree.left, putLast(tree.right, key, value));
}

/** Joins two trees of any weight. Every key of `left` must be below every key of `right`. */
function join(left: ByteTree, right: ByteTree): ByteTree {
  if (left === null) return right;
  if (right === null) return left;
  let first = right;
  while (first.left !== null) first = first.left;
  return link(first.key, first.value, left, withoutFirst(right));
}

function withoutFirst(tree: TreeNode): ByteTree {
  return tree.left === null
    ? tree.right
    : balance(tree.key, tree.value, withoutFirst(tree.left), tree.right);
}

function below(tree: ByteTree, bound: Uint8Array): ByteTree {
  if (tree === null) return null;
  if (compareBytes(tree.key, bound) >= 0) return below(tree.left, bound);
  return link(tree.key, tree.value, tree.left, below(tree.right, bound));
}

function atLeast(tree: ByteTree, bound: Uint8Array): ByteTree {
  if (tree === null) return null;
  if (compareBytes(tree.key, bound) < 0) return atLeast(tree.right, bound);
  return link(tree.key, tree.value, atLeast(tree.left, bound), tree.right);
}
