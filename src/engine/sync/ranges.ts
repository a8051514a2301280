/**
 * The provider of a delta copy (docs/design/store-sync.md). It digests its snapshot once, in steps,
 * and answers the requester's queries for tree nodes and rows, a megabyte at a time and within its
 * rate limit. It keeps only the current request; the requester holds the state of the walk.
 */
import { armTimer, emitAnswer, mark } from "../base/effect-list.ts";
import type { Op } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { encodeBatch, encodedOpBytes } from "../store/batch.ts";
import { type DigestNode, rowsBetween, saltedRowDigest } from "../store/digest.ts";
import { decodeStored, wroteAtOf } from "../store/value.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { RANGE_CHILDREN_MAX, ROW_DIGEST_BYTES } from "../wire/sync-messages.ts";
import {
  findPrepared,
  newPartialTree,
  type PartialTree,
  prepareNodes,
  stepSubtreeRebuild,
} from "./partial-tree.ts";
import { abort, adjustRate, isSnapshotOld, startSnapshot, timerOf } from "./provider.ts";
import { spendAllowance, throttleDelayMs } from "./rate.ts";
import { advanceScan } from "./scan.ts";
import { MIB, type StepContext, syncHeader, type Transfer, timingOf } from "./state.ts";

export type DeltaRequest = RequestOf<"sync.range-req"> | RequestOf<"sync.range-want">;
type Groups = AnswerOf<"sync.range-digests">["groups"];

/** Limits on the digests in one reply, and on the rows read for it, whose values may be large. */
const ANSWER_BYTES_MAX = MIB;
const READ_BYTES_MAX = 8 * MIB;
const NODE_BYTES = 24;
/**
 * Read options that skip checksums. The tree scan has already checked every row, and a run may hold
 * a hundred 1 MiB rows, so only the rows that are sent are checked again.
 */
const STAMPS = { isUnchecked: true };

/** One step of digesting the whole tree, or the parts that a request is waiting for. */
export function onTreeScan(ctx: StepContext, transfer: Transfer): void {
  const { treeScan, tree, view } = transfer;
  if (tree !== null && view !== null) stepSubtreeRebuild(tree, ctx.deps.views.read(view));
  else if (treeScan === null) return;
  else if (advanceScan(ctx, treeScan)) {
    transfer.tree = newPartialTree(ctx.state.config, treeScan.build);
    transfer.treeScan = null;
  }
  if (transfer.tree?.wanted.length === 0) replyRange(ctx, transfer);
  else armTimer(ctx, timerOf(transfer, "tree"), 0);
}

export function onDeltaRequest(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: DeltaRequest,
): void {
  const transfer = ctx.state.transfers.get(body.transfer.toHex());
  if (
    transfer === undefined ||
    transfer.requester !== from ||
    !transfer.isDelta ||
    transfer.phase !== "streaming"
  ) {
    mark(ctx, "sync.no-transfer", `${from} asks in a transfer that is over`);
    emitAnswer(ctx, id, { kind: "sync.no-transfer", ...syncHeader(ctx), transfer: body.transfer });
    return;
  }
  armTimer(ctx, timerOf(transfer, "expire"), timingOf(ctx).expireMs);
  if (body.version !== transfer.version)
    mark(
      ctx,
      "sync.late-range",
      `${from} asks about ${body.version}, the snapshot is ${transfer.version}`,
    );
  else if (isSnapshotOld(ctx, transfer)) {
    mark(ctx, "sync.snapshot-old", `snapshot ${transfer.version} is too old`);
    // If a snapshot expires before both sides have digested their stores, the next one would expire
    // too.
    if (!transfer.isWalked) abort(ctx, transfer, "no-delta");
    else startSnapshot(ctx, transfer);
  } else {
    transfer.question = { id, body }; // a resent request replaces the earlier one
    replyRange(ctx, transfer);
  }
}

/** Answers the pending request once the tree is ready and the rate allows. */
export function replyRange(ctx: StepContext, transfer: Transfer): void {
  const { tree, view, question } = transfer;
  if (tree === null || view === null || question === null || tree.wanted.length > 0) return;
  const { id, body } = question;
  const count =
    body.kind === "sync.range-want"
      ? prepareNodes(
          tree,
          0,
          body.runs.map(({ end }) => end),
        )
      : prepareNodes(tree, body.level, body.ends);
  if (tree.wanted.length > 0) {
    armTimer(ctx, timerOf(transfer, "tree"), 0);
    return;
  }
  adjustRate(ctx);
  const pauseMs = throttleDelayMs(ctx.state.rate, ctx.monotonicMs);
  if (pauseMs > 0) {
    transfer.limitedBy = "rate";
    armTimer(ctx, timerOf(transfer, "pack"), pauseMs);
    return;
  }
  transfer.question = null;
  transfer.limitedBy = "window";
  transfer.isWalked ||= body.kind === "sync.range-want" || body.ends.length > 0;
  const about = { ...syncHeader(ctx), transfer: transfer.id, version: transfer.version };
  if (body.kind === "sync.range-want") {
    const batch = rowsOf(ctx, transfer, tree, body.runs.slice(0, count));
    if (batch === null) return;
    account(ctx, transfer, batch.length);
    emitAnswer(ctx, id, { kind: "sync.range-rows", ...about, batch });
    return;
  }
  const groups =
    body.ends.length === 0
      ? rootOf(tree.root)
      : below(ctx, transfer, tree, body.level, body.ends.slice(0, count));
  if (groups === null) return;
  account(ctx, transfer, bytesOf(groups));
  const level = body.ends.length === 0 ? tree.root.level : Math.max(0, body.level - 1);
  emitAnswer(ctx, id, { kind: "sync.range-digests", ...about, level, groups });
}

function account(ctx: StepContext, transfer: Transfer, bytes: number): void {
  transfer.sentBytes += bytes;
  spendAllowance(ctx.state.rate, bytes);
}

const rootOf = ({ end, digest }: DigestNode): Groups => [
  { nodes: end === null ? [] : [{ end, digest }], items: new Uint8Array(0) },
];

const bytesOf = (groups: Groups): number =>
  groups.reduce(
    (sum, { nodes, items }) =>
      sum + items.length + nodes.reduce((all, { end }) => all + end.length + NODE_BYTES, 0),
    0,
  );

/**
 * The children of inner nodes, or the row digests of leaves, for as many of `ends` as fit in one reply.
 * Null if the transfer was aborted.
 */
function below(
  ctx: StepContext,
  transfer: Transfer,
  tree: PartialTree,
  level: number,
  ends: readonly Uint8Array[],
): Groups | null {
  const groups: Groups[number][] = [];
  let bytes = 0;
  let readBytes = 0;
  for (const end of ends) {
    const found = findPrepared(tree, level, end);
    if (
      found === null ||
      Math.max(found.node.children.length, level === 0 ? found.node.rowCount : 0) >
        RANGE_CHILDREN_MAX
    ) {
      abort(ctx, transfer, found === null ? "digest-mismatch" : "no-delta");
      return null;
    }
    const nodes = found.node.children.map((child) => ({
      end: child.end ?? new Uint8Array(0),
      digest: child.digest,
    }));
    const items = new Uint8Array(level === 0 ? found.node.rowCount * ROW_DIGEST_BYTES : 0);
    if (level === 0) readBytes += listItems(ctx, transfer, found.after, end, items);
    groups.push({ nodes, items });
    bytes += bytesOf(groups.slice(-1));
    if (bytes > ANSWER_BYTES_MAX || readBytes > READ_BYTES_MAX) break;
  }
  return groups;
}

/** Writes the row digests of one leaf of the digest tree into `items`, and returns the bytes read. */
function listItems(
  { deps }: StepContext,
  { view, id }: Transfer,
  after: Uint8Array | null,
  end: Uint8Array,
  items: Uint8Array,
): number {
  let at = 0;
  let bytes = 0;
  if (view === null) return bytes;
  for (const [key, stored] of rowsBetween(deps.views.read(view), after, end, STAMPS)) {
    items.set(saltedRowDigest(id, key, stored, ROW_DIGEST_BYTES), at);
    at += ROW_DIGEST_BYTES;
    bytes += stored.length;
  }
  return bytes;
}

/** One chunk's worth of the requested rows. Null if the transfer was aborted. */
function rowsOf(
  ctx: StepContext,
  transfer: Transfer,
  tree: PartialTree,
  runs: RequestOf<"sync.range-want">["runs"],
): Uint8Array | null {
  const { chunkBytes, chunkKeys } = transfer.limits;
  const ops: Op[] = [];
  let bytes = 0;
  for (const { end, items } of runs) {
    const found = findPrepared(tree, 0, end);
    if (found === null || transfer.view === null) {
      abort(ctx, transfer, "digest-mismatch");
      return null;
    }
    const wanted = new Set(items);
    const last = items.at(-1) ?? 0;
    let at = 0;
    const rows = ctx.deps.views.read(transfer.view);
    for (const [key, stored] of rowsBetween(rows, found.after, end, STAMPS)) {
      if (!wanted.has(at++)) continue;
      const op: Op = {
        op: "put",
        key,
        value: decodeStored(rows.name, key, stored),
        wroteAt: wroteAtOf(stored),
      };
      bytes += encodedOpBytes(op);
      if (ops.length > 0 && (ops.length === chunkKeys || bytes > chunkBytes))
        return encodeBatch(ops, null);
      ops.push(op);
      if (at > last) break;
    }
  }
  return encodeBatch(ops, null);
}
