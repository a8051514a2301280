/**
 * How a delta copy finds differences (docs/design/store-sync.md). It walks the provider's digest
 * tree in key order, alongside the local one. Equal nodes are skipped. For a differing inner node
 * it requests the children, and for a leaf (a "run" of rows) the row digests. Local rows that are
 * not listed are deleted, and listed rows that are missing are requested. Plain data; sends and
 * writes nothing.
 */
import { compareBytes, equalBytes } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { decodeBatch } from "../store/batch.ts";
import {
  type DigestBuild,
  type DigestNode,
  findNode,
  newDigestBuild,
  rowsBetween,
  saltedRowDigest,
} from "../store/digest.ts";
import { LAST_KEY, nextValidKey } from "../store/keys.ts";
import type { BlockLimits } from "../store/row-block.ts";
import type { StoreSnapshot } from "../store/types.ts";
import { encodeStored } from "../store/value.ts";
import type { AnswerOf } from "../wire/messages.ts";
import { DELTA_NODES_MAX, ROW_DIGEST_BYTES } from "../wire/sync-messages.ts";

/**
 * Rows deleted in one commit. The store removes them one by one, blocking the event loop.
 * Invariant: at least as many as one step reads.
 */
export const ERASE_ROWS_MAX = 4_096;

/** A node of the provider's tree: keys `(after, end]`. */
export type ProviderNode = {
  readonly level: number;
  readonly after: Uint8Array | null;
  readonly end: Uint8Array;
  readonly digest: Uint8Array;
};

/**
 * A leaf of the provider's tree, with its row digests in `items`. `missing` maps the digests of
 * rows not found locally to their positions. It starts with all rows, before the local ones are
 * read.
 */
type ProviderRun = {
  readonly after: Uint8Array | null;
  readonly end: Uint8Array;
  readonly items: readonly string[];
  readonly missing: Map<string, number>;
};

/** Local rows `[from, to]` that are all to be deleted: at most `rowCount`, all read in one step. */
type Span = { readonly from: Uint8Array; to: Uint8Array; rowCount: number };

/** Differing leaves ("runs" of rows) of the digest tree that are repaired together. */
export type LeafBatch = {
  readonly runs: readonly ProviderRun[];
  /** How many of `runs` have been compared with the local rows. `readAt` is the resume key in the next. */
  readCount: number;
  readAt: Uint8Array | null;
  /** Local rows that the provider lacks, in key order. */
  stale: Span[];
  /** Rows to fetch, in key order. */
  wanted: { readonly run: ProviderRun; readonly item: number }[];
  /** Fetched rows that wait for the deletions before them. */
  taken: readonly Op[];
};

export type DeltaWalk = {
  /** The version of the provider's snapshot. */
  readonly version: number;
  /** The salt of the row digests: the transfer ID, so that a collision does not repeat. */
  readonly salt: Uint8Array;
  /** The handle of the local snapshot from the start of the delta copy. Past the cursor, the store still equals it. */
  readonly view: number;
  /** The local digest tree so far. It covers the `rowCount` rows before key `at`. */
  readonly build: DigestBuild;
  at: Uint8Array;
  rowCount: number;
  /** The root of the local digest tree, or null until every local row is digested. */
  own: DigestNode | null;
  /** The root of the provider's digest tree, or null until it is received. */
  root: ProviderNode | null;
  /** The provider's nodes that are still to be compared, the next one last. */
  readonly stack: ProviderNode[];
  /** The provider's tree nodes whose children or row digests the pending request asks for. */
  requested: readonly ProviderNode[];
  /** The differing leaves of the digest tree that are being repaired. */
  batch: LeafBatch | null;
  /**
   * The first remaining local row after the provider's last key; null until some have been deleted.
   */
  restAt: Uint8Array | null;
  /** The number of differing leaves. It and the counts of fetched and deleted rows are only displayed. */
  runCount: number;
  takenCount: number;
  erasedCount: number;
};

export const newWalk = (about: {
  version: number;
  salt: Uint8Array;
  view: number;
  seed: number;
}): DeltaWalk => ({
  version: about.version,
  salt: about.salt,
  view: about.view,
  build: newDigestBuild(about.seed),
  at: new Uint8Array(0),
  rowCount: 0,
  own: null,
  root: null,
  stack: [],
  requested: [],
  batch: null,
  restAt: null,
  runCount: 0,
  takenCount: 0,
  erasedCount: 0,
});

/**
 * The nodes to request next: the first that differ, all on one level. Empty once everything is
 * compared. `onEqual` is called for each node that is skipped.
 */
export function nextDiffNodes(
  walk: DeltaWalk,
  own: DigestNode,
  onEqual: (rowCount: number) => void,
): readonly ProviderNode[] {
  const nodes: ProviderNode[] = [];
  for (
    let node = walk.stack.at(-1);
    node !== undefined && nodes.length < DELTA_NODES_MAX;
    node = walk.stack.at(-1)
  ) {
    const equal = equalNode(own, node);
    if (equal === null && nodes.length > 0 && nodes[0]?.level !== node.level) break;
    walk.stack.pop();
    if (equal === null) nodes.push(node);
    else onEqual(equal.rowCount);
  }
  return nodes;
}

/**
 * The local node with equal rows and bounds, or null. A local row between `after` and those rows
 * would be one that the provider lacks.
 */
function equalNode(own: DigestNode, far: ProviderNode): DigestNode | null {
  const found = findNode(own, far.level, far.end);
  if (found === null || !equalBytes(found.node.digest, far.digest)) return null;
  const { node, after } = found;
  const isBare = after === null || (far.after !== null && compareBytes(after, far.after) <= 0);
  return isBare ? node : null;
}

/** Applies a RANGE_DIGESTS reply to the walk. Throws FRAME_CORRUPT if it is inconsistent. */
export function takeDigests(
  walk: DeltaWalk,
  { level, groups }: AnswerOf<"sync.range-digests">,
): void {
  const { requested } = walk;
  if (groups.length === 0 || groups.length > Math.max(1, requested.length))
    throw wrong(`${groups.length} groups for ${requested.length} nodes`);
  if (walk.root === null) {
    const [only, ...more] = groups[0]?.nodes ?? [];
    if (only === undefined || more.length > 0) throw wrong("a tree has one root");
    walk.root = { level, after: null, end: only.end.slice(), digest: only.digest };
    walk.stack.push(walk.root);
    return;
  }
  walk.requested = [];
  for (const node of requested.slice(groups.length).reverse()) walk.stack.push(node);
  const answered = requested.slice(0, groups.length);
  if (answered[0]?.level === 0) {
    walk.batch = newBatch(
      answered.map((node, at) => runOf(node, groups[at]?.items ?? new Uint8Array(0))),
    );
    walk.runCount += answered.length;
    return;
  }
  for (let at = answered.length - 1; at >= 0; at--) {
    const parent = answered[at] as ProviderNode;
    for (const child of childrenOf(parent, groups[at]?.nodes ?? []).reverse())
      walk.stack.push(child);
  }
}

function childrenOf(
  parent: ProviderNode,
  remoteNodes: AnswerOf<"sync.range-digests">["groups"][number]["nodes"],
): ProviderNode[] {
  let { after } = parent;
  const children: ProviderNode[] = [];
  for (const { end, digest } of remoteNodes) {
    if (after !== null && compareBytes(end, after) <= 0)
      throw wrong("the children of a node do not ascend");
    children.push({ level: parent.level - 1, after, end: end.slice(), digest });
    after = end.slice();
  }
  if (after === null || !equalBytes(after, parent.end))
    throw wrong("the children of a node end where it does");
  return children;
}

function runOf({ after, end }: ProviderNode, packed: Uint8Array): ProviderRun {
  if (packed.length === 0 || packed.length % ROW_DIGEST_BYTES !== 0)
    throw wrong(`${packed.length} bytes of digests`);
  const items = Array.from({ length: packed.length / ROW_DIGEST_BYTES }, (_, at) =>
    packed.slice(at * ROW_DIGEST_BYTES, (at + 1) * ROW_DIGEST_BYTES).toHex(),
  );
  return { after, end, items, missing: new Map(items.map((item, at) => [item, at])) };
}

const newBatch = (runs: readonly ProviderRun[]): LeafBatch => ({
  runs,
  readCount: 0,
  readAt: null,
  stale: [],
  wanted: [],
  taken: [],
});

/**
 * Compares local rows with the provider's lists until a limit is reached. Returns true when all are
 * done.
 */
export function compareLocalRows(
  walk: DeltaWalk,
  batch: LeafBatch,
  view: StoreSnapshot,
  limits: BlockLimits,
): boolean {
  let left = limits.keys;
  let bytes = 0;
  for (
    let run = batch.runs[batch.readCount];
    run !== undefined;
    run = batch.runs[batch.readCount]
  ) {
    let span: Span | null = null;
    const rows =
      batch.readAt === null
        ? rowsBetween(view, run.after, run.end, { limit: left + 1 })
        : view.peekStored(batch.readAt, nextValidKey(run.end) ?? undefined, { limit: left + 1 });
    for (const [key, stored] of rows) {
      if (left-- === 0 || bytes >= limits.bytes) {
        batch.readAt = key;
        return false;
      }
      bytes += stored.length;
      if (run.missing.delete(saltedRowDigest(walk.salt, key, stored, ROW_DIGEST_BYTES).toHex())) {
        span = null;
        continue;
      }
      walk.erasedCount++;
      if (span === null) {
        span = { from: key, to: key, rowCount: 0 };
        batch.stale.push(span);
      }
      span.to = key;
      span.rowCount++;
    }
    for (const item of run.missing.values()) batch.wanted.push({ run, item });
    batch.readCount++;
    batch.readAt = null;
  }
  return true;
}

/** Groups the first `countMax` missing rows by tree leaf, for a RANGE_WANT request. */
export function wantedRuns(
  { wanted }: LeafBatch,
  countMax: number,
): { readonly end: Uint8Array; readonly items: readonly number[] }[] {
  const runs: { end: Uint8Array; items: number[] }[] = [];
  for (const { run, item } of wanted.slice(0, countMax)) {
    const last = runs.at(-1);
    if (last !== undefined && last.end === run.end) last.items.push(item);
    else runs.push({ end: run.end, items: [item] });
  }
  return runs;
}

/**
 * Checks the rows of RANGE_ROWS against their listed digests and removes them from `wanted`. Throws
 * FRAME_CORRUPT.
 */
export function takeRows(walk: DeltaWalk, batch: LeafBatch, raw: Uint8Array): readonly Op[] {
  const { batch: ops, prev } = decodeBatch(raw);
  if (prev !== null || ops.length === 0 || ops.length > batch.wanted.length)
    throw wrong(`${ops.length} rows, ${batch.wanted.length} are wanted`);
  let before: Uint8Array | null = null;
  for (const [at, op] of ops.entries()) {
    if (op.op !== "put" || op.wroteAt === undefined)
      throw wrong(`copied rows were wanted, not ${op.op}`);
    const { run, item } = batch.wanted[at] as LeafBatch["wanted"][number];
    const digest = saltedRowDigest(
      walk.salt,
      op.key,
      encodeStored(op.key, op.value, op.wroteAt),
      ROW_DIGEST_BYTES,
    ).toHex();
    if (digest !== run.items[item] || (before !== null && compareBytes(op.key, before) <= 0))
      throw wrong(`${op.key.toHex()} is not the row that was listed`);
    before = op.key;
  }
  batch.wanted = batch.wanted.slice(ops.length);
  walk.takenCount += ops.length;
  return ops;
}

/** The key that one commit reaches: `goal`, unless too many rows must be deleted before it. */
export function commitEndKey({ stale }: LeafBatch, goal: Uint8Array): Uint8Array {
  let rowCount = 0;
  let reached = goal;
  for (const span of stale) {
    if (compareBytes(span.from, goal) > 0) break;
    rowCount += span.rowCount;
    if (rowCount > ERASE_ROWS_MAX) return reached;
    reached = span.to;
  }
  return goal;
}

/** Returns the deletes for the stale local rows up to key `upTo`. Later rows stay in the batch. */
export function takeDeletes(batch: LeafBatch, upTo: Uint8Array): Op[] {
  const ops: Op[] = [];
  const later: Span[] = [];
  for (const span of batch.stale) {
    const { from, to } = span;
    const next = compareBytes(to, upTo) <= 0 ? null : nextValidKey(upTo);
    if (compareBytes(from, upTo) > 0) later.push(span);
    else if (next === null) ops.push(...erase(from, to));
    else {
      ops.push({ op: "delRange", key: from, end: next });
      later.push({ ...span, from: next });
    }
  }
  batch.stale = later;
  return ops;
}

const erase = (from: Uint8Array, to: Uint8Array): Op[] =>
  (from === to ? [] : [{ op: "delRange", key: from, end: to } as Op]).concat({
    op: "del",
    key: to,
  });

/** Deletes everything from a key on. */
export function eraseFrom(from: Uint8Array | null): readonly Op[] {
  return from === null
    ? []
    : [
        { op: "delRange", key: from, end: LAST_KEY },
        { op: "del", key: LAST_KEY },
      ];
}

const wrong = (what: string): EngineError =>
  new EngineError("FRAME_CORRUPT", `digests of ranges: ${what}`);
