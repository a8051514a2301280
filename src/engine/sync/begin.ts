/**
 * The requester's side of a granted transfer, up to its first chunk (docs/design/store-sync.md):
 * SYNC_START, the durable cursor, acks and keepalives.
 */
import { equalBytes } from "../base/bytes.ts";
import { armTimer, emitAnswer, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { closeWalk } from "./abandon.ts";
import { isPaused, pausesAfter } from "./pause.ts";
import { newProgress } from "./progress.ts";
import { type CursorRow, syncRows } from "./records.ts";
import { digestSeed } from "./scan.ts";
import {
  enterRequester,
  type Requester,
  type StepContext,
  sendSync,
  syncHeader,
  timingOf,
  write,
} from "./state.ts";
import { newWalk } from "./walk.ts";

export const NO_DIGEST = new Uint8Array(32);

export const FIRST_KEY = new Uint8Array(0);

/**
 * Handles SYNC_START, which describes the snapshot. A second one during the copy announces a newer
 * snapshot that continues from the cursor. It may overtake its grant, as they travel on different
 * links.
 */
export function onSyncStart(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"sync.start">,
): void {
  const { requester } = ctx.state;
  if (requester.phase === "requested" && requester.provider === from) {
    mark(ctx, "sync.start-early", `${from} starts before its grant is here`);
    requester.start = { id, body };
  } else if (
    isCurrentTransfer(ctx, from, body.transfer) &&
    (requester.phase === "clearing" || requester.phase === "copying")
  ) {
    requester.start = { id, body };
    beginCopy(ctx);
  } else if (requester.durable !== null && isCurrentTransfer(ctx, from, body.transfer)) {
    emitAnswer(ctx, id, chunkAck(ctx, requester.durable)); // every row is here already
  } else {
    mark(ctx, "sync.foreign", `${from} speaks of another transfer`);
    emitAnswer(ctx, id, { kind: "sync.no-transfer", ...syncHeader(ctx), transfer: body.transfer });
  }
}

/**
 * Once the store is cleared and SYNC_START has arrived, makes the cursor durable and lets the
 * provider send.
 */
export function beginCopy(ctx: StepContext): void {
  const { state } = ctx;
  const { requester } = state;
  const { start, cursor, isCleared, awaited, transfer } = requester;
  // A delta copy clears nothing, and its provider gives up if SYNC_START stays unanswered.
  const hasCleared = requester.phase === "clearing" && isCleared && !requester.isDelta;
  if (isPaused(requester) || (hasCleared && awaited === 0 && pausesAfter(ctx, "clear"))) return;
  if (
    start === null ||
    !isCleared ||
    awaited !== 0 ||
    transfer === null ||
    requester.waiting.has((cursor?.number ?? 0) + 1)
  )
    return;
  // These chunks follow a lost one. They will be resent from the new snapshot.
  for (const { id } of requester.waiting.values())
    if (requester.durable !== null) emitAnswer(ctx, id, chunkAck(ctx, requester.durable));
  requester.waiting.clear();
  const { version, hash } = start.body;
  if (cursor !== null && version < cursor.version) {
    requester.start = null;
    mark(ctx, "sync.start-late", `a snapshot at ${version} after one at ${cursor.version}`);
    return;
  }
  if (requester.isDelta) {
    beginWalk(ctx, transfer, start);
    return;
  }
  requester.cursor =
    cursor === null
      ? freshCursor(transfer, version, hash)
      : {
          ...cursor,
          version,
          ...(equalBytes(cursor.transfer, transfer)
            ? {}
            : { transfer, number: 0, digest: NO_DIGEST }),
        };
  requester.start = null;
  if (requester.phase === "clearing") {
    enterRequester(state, "copying");
    requester.progress = newProgress(
      start.body,
      cursor === null ? { keyCount: 0, liveBytes: 0 } : ctx.deps.views.stat(),
      ctx.monotonicMs,
    );
  }
  write(ctx, "begin", { db: "local", batch: [syncRows.putCursor(requester.cursor)] });
  if (requester.resumes && cursor !== null)
    mark(ctx, "sync.resumed", `resumed: replay from ${cursor.oldest}, snapshot ${version}`);
  emitAnswer(ctx, start.id, chunkAck(ctx, requester.cursor));
}

/** Starts a delta copy, which compares the snapshot from its first key. The store then no longer counts as intact. */
function beginWalk(
  ctx: StepContext,
  transfer: Uint8Array,
  { id, body }: NonNullable<Requester["start"]>,
): void {
  const { state, deps, monotonicMs } = ctx;
  const { requester } = state;
  requester.start = null;
  if (requester.walk?.version === body.version && requester.cursor !== null) {
    emitAnswer(ctx, id, chunkAck(ctx, requester.cursor)); // a duplicate
    return;
  }
  closeWalk(ctx);
  requester.cursor = { ...freshCursor(transfer, body.version, body.hash), isDelta: true };
  if (requester.phase === "clearing") enterRequester(state, "copying");
  if (requester.flag !== null) requester.flag = { ...requester.flag, isCleared: true };
  const flag = requester.flag === null ? [] : [syncRows.putFlag(requester.flag)];
  write(ctx, "begin", { db: "local", batch: [...flag, syncRows.putCursor(requester.cursor)] });
  emitAnswer(ctx, id, chunkAck(ctx, requester.cursor));
  requester.progress = newProgress(body, { keyCount: 0, liveBytes: 0 }, monotonicMs);
  requester.walk = newWalk({
    version: body.version,
    salt: transfer,
    view: deps.views.open(),
    seed: digestSeed(state.config),
  });
  armTimer(ctx, "x.walk", 0);
}

const freshCursor = (transfer: Uint8Array, version: number, hash: Uint8Array): CursorRow => ({
  transfer,
  oldest: version,
  oldestHash: hash,
  version,
  cursor: FIRST_KEY,
  number: 0,
  digest: NO_DIGEST,
  position: version,
  positionHash: hash,
  isDelta: false,
});

/** Builds a CHUNK_ACK with the copy's position and the requester's remaining receive window. */
export function chunkAck(ctx: StepContext, row: CursorRow): AnswerOf<"sync.chunk-ack"> {
  const { config, requester } = ctx.state;
  let bytes = config.limits.windowBytes;
  for (const { body } of requester.waiting.values()) bytes -= body.batch.length;
  const room = {
    chunks: config.limits.windowChunks - requester.waiting.size,
    bytes: Math.max(0, bytes),
  };
  return {
    kind: "sync.chunk-ack",
    ...syncHeader(ctx),
    transfer: row.transfer,
    number: row.number,
    cursor: row.cursor,
    ...room,
  };
}

/** Whether a message belongs to the current transfer. If so, the provider's timeout restarts. */
export function isCurrentTransfer(ctx: StepContext, from: NodeId, transfer: Uint8Array): boolean {
  const { requester } = ctx.state;
  if (
    requester.transfer === null ||
    requester.provider !== from ||
    !equalBytes(requester.transfer, transfer)
  )
    return false;
  armTimer(ctx, "x.patience", timingOf(ctx).timeoutMs);
  return true;
}

/**
 * Handles the provider's reply to a keepalive. The reply restarts the timeout only if no other
 * message is due: a provider that replies but whose own messages never arrive would be waited for
 * forever. Nothing is due while this node is paused.
 */
export function onKeepaliveReply(ctx: StepContext, from: NodeId, transfer: Uint8Array): void {
  const { phase, awaited, isCleared, walk } = ctx.state.requester;
  const isItsTurn =
    awaited === 0 &&
    ((phase === "clearing" && isCleared) || (phase === "copying" && walk === null));
  if (!isItsTurn || isPaused(ctx.state.requester)) isCurrentTransfer(ctx, from, transfer);
}

export function onKeepaliveTimer(ctx: StepContext): void {
  const { provider, transfer } = ctx.state.requester;
  if (provider === null || transfer === null) return;
  sendSync(
    ctx,
    provider,
    { kind: "sync.keepalive", ...syncHeader(ctx), transfer },
    { what: "keepalive" },
  );
  armTimer(ctx, "x.keep", timingOf(ctx).keepaliveMs);
}
