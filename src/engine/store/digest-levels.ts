/**
 * Compares two digest trees, each local or on a remote node (docs/design/store-sync.md). Tree nodes
 * are numbered from the left on each level, so a request contains no key. Both trees are walked
 * from the root, one level at a time, skipping nodes that both have. Equal digests on a level mean
 * equal rows, and each key is under one node per level. So the nodes left on each side cover every
 * row that the other side lacks, and a shared row is left on both sides or on neither.
 */
import { addDigestRow, type DigestNode, finishDigest, newDigestBuild } from "./digest.ts";
import { nextValidKey } from "./keys.ts";
import { type KeyBounds, scanInSteps } from "./steps.ts";
import type { StoreSnapshot } from "./types.ts";

/** Digest tree nodes of one level, by their ascending numbers. Level 0 holds the leaves, which cover rows. */
export type NodeSet = { readonly level: number; readonly nodes: readonly number[] };
/** A node set with each node's digest in hex. */
export type DigestSet = NodeSet & { readonly digests: readonly string[] };

export type DigestSource = {
  /** Returns the root node, or an empty set for an empty tree. */
  root(): Promise<DigestSet>;
  /** Returns the children of all the given nodes, in order. */
  below(nodes: NodeSet): Promise<DigestSet>;
};

/**
 * If more nodes than this differ, the walk stops descending and their rows are fetched, which
 * bounds its memory.
 */
const NODES_MAX = 16_384;

/** Walks two digest trees, and returns each side's nodes whose rows must be compared. Empty if the trees are equal. */
export async function differingNodes(
  a: DigestSource,
  b: DigestSource,
  nodesMax = NODES_MAX,
): Promise<readonly [a: DigestSet, b: DigestSet]> {
  let [left, right] = await Promise.all([a.root(), b.root()]);
  for (;;) {
    if (left.level === right.level) [left, right] = [without(left, right), without(right, left)];
    const level = Math.max(left.level, right.level);
    const [fewer, more] = [left.nodes.length, right.nodes.length].sort((x, y) => x - y) as [
      number,
      number,
    ];
    if (fewer === 0 || level === 0 || more > nodesMax) return [left, right];
    const down = async (side: DigestSet, source: DigestSource): Promise<DigestSet> =>
      side.level === level ? await source.below(side) : side;
    [left, right] = await Promise.all([down(left, a), down(right, b)]);
  }
}

function without({ level, nodes, digests }: DigestSet, other: DigestSet): DigestSet {
  const known = new Set(other.digests);
  const isLeft = (_: unknown, at: number): boolean => !known.has(digests[at] as string);
  return { level, nodes: nodes.filter(isLeft), digests: digests.filter(isLeft) };
}

/** A digest tree whose nodes are numbered from the left on each level. */
export class DigestLevels {
  readonly root: DigestNode;
  private readonly levels: readonly (readonly DigestNode[])[];
  /** The number of each node's first child, by level. */
  private readonly firstChildren: readonly (readonly number[])[];

  constructor(root: DigestNode) {
    this.root = root;
    const levels: DigestNode[][] = [root.rowCount === 0 ? [] : [root]];
    const firstChildren: number[][] = [[]];
    for (let level = root.level; level > 0; level--) {
      const [nodes, firsts]: [DigestNode[], number[]] = [[], []];
      for (const { children } of levels[0] as DigestNode[]) {
        firsts.push(nodes.length);
        for (const child of children) nodes.push(child);
      }
      levels.unshift(nodes);
      firstChildren[0] = firsts;
      firstChildren.unshift([]);
    }
    this.levels = levels;
    this.firstChildren = firstChildren;
  }

  /** How many nodes a level has; none where there is no such level. */
  countOf(level: number): number {
    return this.levels[level]?.length ?? 0;
  }

  top(): DigestSet {
    const nodes = this.levels[this.root.level] ?? [];
    return {
      level: this.root.level,
      nodes: nodes.map((_, at) => at),
      digests: nodes.map(({ digest }) => digest.toHex()),
    };
  }

  below({ level, nodes }: NodeSet): DigestSet {
    const found: { level: number; nodes: number[]; digests: string[] } = {
      level: level - 1,
      nodes: [],
      digests: [],
    };
    for (const at of nodes) {
      const first = this.firstChildren[level]?.[at] ?? 0;
      for (const [place, { digest }] of (this.levels[level]?.[at]?.children ?? []).entries()) {
        found.nodes.push(first + place);
        found.digests.push(digest.toHex());
      }
    }
    return found;
  }

  /**
   * The key ranges `[from, to)` of these nodes, with adjacent ones joined. A bound is undefined at
   * either end of the tree.
   */
  *ranges({ level, nodes }: NodeSet): Generator<{
    readonly from: Uint8Array | undefined;
    readonly to: Uint8Array | undefined;
  }> {
    const behind = (at: number): Uint8Array | undefined => {
      const end = this.levels[level]?.[at]?.end ?? null;
      return end === null ? undefined : (nextValidKey(end) ?? undefined);
    };
    for (let at = 0; at < nodes.length; at++) {
      const first = nodes[at] as number;
      while (nodes[at + 1] === (nodes[at] as number) + 1) at++;
      yield { from: behind(first - 1), to: behind(nodes[at] as number) };
    }
  }
}

/** Builds the digest tree of a store's key range, yielding between steps as `scanInSteps` does. */
export function* digestLevelsOf(
  snapshot: StoreSnapshot,
  bounds: KeyBounds,
  seed: number,
): Generator<number, DigestLevels> {
  const build = newDigestBuild(seed);
  yield* scanInSteps(snapshot, bounds, (key, bytes, storedAt) =>
    addDigestRow(build, key, bytes, storedAt),
  );
  return new DigestLevels(finishDigest(build));
}
