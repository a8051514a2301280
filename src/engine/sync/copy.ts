/**
 * The requester's copy phase (docs/design/store-sync.md). Chunks are taken in sequence order, each
 * checked against the key range that it covers and the running digest. Rows and cursor become
 * durable in one commit, and only then is the chunk acknowledged. Chunks that arrive during a
 * commit share the next one. Duplicate and early chunks, and those of another transfer, change
 * nothing.
 */
import { equalBytes } from "../base/bytes.ts";
import { emitAnswer, mark } from "../base/effect-list.ts";
import { EngineError, unlessFailed } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { RequestOf } from "../wire/messages.ts";
import { abandon } from "./abandon.ts";
import { beginCopy, chunkAck, isCurrentTransfer } from "./begin.ts";
import { advanceWalk } from "./delta.ts";
import { verifyOrReplay } from "./finish.ts";
import { countRows } from "./packer.ts";
import { isPaused, pausesAfter } from "./pause.ts";
import { addProgress } from "./progress.ts";
import { type CursorRow, runningDigest, syncRows } from "./records.ts";
import { MIB, type StepContext, syncHeader, type WaitingChunk, write } from "./state.ts";

/** Byte limit for the chunks of one commit. A larger fsync would delay all other writers. */
const GROUP_BYTES_MAX = 3 * MIB;

export function onChunk(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"sync.chunk">,
): void {
  const { config, requester } = ctx.state;
  if (!isCurrentTransfer(ctx, from, body.transfer)) {
    mark(ctx, "sync.foreign-chunk", `chunk ${body.number} of another transfer`);
    emitAnswer(ctx, id, { kind: "sync.no-transfer", ...syncHeader(ctx), transfer: body.transfer });
    return;
  }
  const { durable, cursor } = requester;
  if (durable === null || cursor === null) {
    mark(ctx, "sync.chunk-early", `chunk ${body.number} before the copy began`);
    return;
  }
  if (body.number <= cursor.number || requester.waiting.has(body.number)) {
    mark(ctx, "sync.chunk-again", `chunk ${body.number} again, ${durable.number} durable`);
    emitAnswer(ctx, id, chunkAck(ctx, durable));
    return;
  }
  if (requester.phase !== "copying" || body.number > cursor.number + config.limits.windowChunks) {
    mark(ctx, "sync.chunk-ahead", `chunk ${body.number}, ${cursor.number} came before`);
    return;
  }
  const before =
    body.number === cursor.number + 1
      ? cursor.digest
      : requester.waiting.get(body.number - 1)?.digest;
  const digest = before == null ? null : runningDigest(before, body.batch);
  requester.waiting.set(body.number, { id, body, rowCount: countIn(body), digest });
  copyNext(ctx);
}

function countIn({ batch, lo, hi }: RequestOf<"sync.chunk">): number | null {
  // An invalid chunk is reported later, when `take` reaches it.
  return unlessFailed(() => countRows(batch, lo, hi));
}

/** Stores the next consecutive chunks, up to one commit's worth. */
export function copyNext(ctx: StepContext): void {
  const { requester } = ctx.state;
  if (requester.awaited !== 0 || isPaused(requester)) return;
  let row = requester.cursor;
  const copied: Uint8Array[] = [];
  const acks: { readonly id: number; readonly row: CursorRow }[] = [];
  for (let bytes = 0; row !== null && bytes < GROUP_BYTES_MAX;) {
    const next = requester.waiting.get(row.number + 1);
    if (next === undefined) break;
    const taken = take(ctx, row, next);
    if (taken === null) return;
    requester.waiting.delete(next.body.number);
    bytes += next.body.batch.length;
    row = taken;
    copied.push(next.body.batch);
    acks.push({ id: next.id, row });
  }
  if (row === null || acks.length === 0) return;
  requester.cursor = row;
  write(ctx, "copy", { db: "replicated", batch: [], copied, local: [syncRows.putCursor(row)] });
  requester.acking = acks.map(({ id }) => id);
  for (const ack of acks) emitAnswer(ctx, ack.id, chunkAck(ctx, ack.row));
}

/**
 * Validates a chunk and returns the cursor after it. Null if it is invalid, which ends the
 * transfer.
 */
function take(ctx: StepContext, row: CursorRow, chunk: WaitingChunk): CursorRow | null {
  const { body } = chunk;
  const digest = chunk.digest ?? runningDigest(row.digest, body.batch);
  const { progress } = ctx.state.requester;
  try {
    if (row.cursor === null || !equalBytes(row.cursor, body.lo))
      throw new EngineError("FRAME_CORRUPT", "its cover does not begin where the copy stands");
    if (!equalBytes(digest, body.digest))
      throw new EngineError("FRAME_CORRUPT", "the digest over all chunks differs");
    if (body.last !== (body.hi === null))
      throw new EngineError("FRAME_CORRUPT", "only the last chunk covers the rest");
    const rowCount = chunk.rowCount ?? countRows(body.batch, body.lo, body.hi);
    if (progress !== null) addProgress(progress, rowCount, body.batch.length, ctx.monotonicMs);
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    mark(ctx, "sync.bad-chunk", `chunk ${body.number}: ${cause.message}`);
    abandon(ctx, "digest-mismatch");
    return null;
  }
  if (body.last) ctx.state.requester.root = body.root;
  return { ...row, number: body.number, digest, cursor: body.hi };
}

/** Continues once a commit of chunks, or of the copy's first cursor, is durable. */
export function onCopied(ctx: StepContext): void {
  const { requester } = ctx.state;
  requester.durable = requester.cursor;
  requester.acking = [];
  if (requester.cursor !== null && requester.cursor.number > 0) {
    requester.backoffMs = 0;
    if (requester.provider !== null) requester.failures.delete(requester.provider);
  }
  if (requester.phase === "copying") continueCopy(ctx);
}

/** Takes the step that follows a commit of the copy, unless the sync pauses there. */
export function continueCopy(ctx: StepContext): void {
  const { requester } = ctx.state;
  if (requester.cursor?.cursor === null) {
    if (!pausesAfter(ctx, "last-chunk")) verifyOrReplay(ctx);
    return;
  }
  if ((requester.cursor?.number ?? 0) > 0 && pausesAfter(ctx, "ack")) return;
  beginCopy(ctx); // a newer snapshot may have been announced during this write
  if (requester.walk !== null) advanceWalk(ctx);
  else copyNext(ctx);
}
