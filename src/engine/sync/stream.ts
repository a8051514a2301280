/**
 * The provider's send phase (docs/design/store-sync.md). It packs and sends one chunk per step
 * while the requester's credit lasts, and resends after a timeout until the chunk is acknowledged.
 * The last chunk carries the root. It then answers the requester's remaining requests. Only the
 * transfer's own messages keep it alive.
 */

import { armTimer, disarmTimers, emitAnswer, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { recordBulkAck, windowBytes } from "../base/progress.ts";
import { pluralized } from "../base/text.ts";
import { addDigestRow, finishDigest } from "../store/digest.ts";
import { requireAllRows } from "../store/steps.ts";
import { batchOf, recentBatches, replicatedOf, versionRangeOf } from "../store/versions.ts";
import type { AnswerOf, RequestOf, WireRequest } from "../wire/messages.ts";
import { SYNC_RECENT_COUNT_MAX, TOP_DIGESTS_MAX } from "../wire/sync-messages.ts";
import { packChunk } from "./packer.ts";
import {
  abort,
  adjustRate,
  closeAbandoned,
  isSnapshotOld,
  sendStart,
  setProviderPhase,
  startHoldGrace,
  startSnapshot,
  timerOf,
} from "./provider.ts";
import { spendAllowance, throttleDelayMs } from "./rate.ts";
import { runningDigest } from "./records.ts";
import { advanceScan, newScan } from "./scan.ts";
import {
  type InflightChunk,
  type StepContext,
  sendSync,
  syncHeader,
  type Transfer,
  timingOf,
} from "./state.ts";

/** Handles a CHUNK_ACK, which answers SYNC_START or a chunk. */
export function onChunkAck(
  ctx: StepContext,
  transfer: Transfer,
  isStart: boolean,
  ack: AnswerOf<"sync.chunk-ack">,
): void {
  if (transfer.phase !== "streaming") {
    mark(ctx, "sync.late-ack", `chunk ${ack.number} was acknowledged before`);
    return;
  }
  armTimer(ctx, timerOf(transfer, "expire"), timingOf(ctx).expireMs);
  if (isStart && !transfer.isReady) {
    // Trust the requester's cursor: it is durable, and only the requester knows it.
    transfer.isReady = true;
    if (transfer.isDelta && ack.cursor !== null) transfer.oldest = null;
    transfer.start = null;
    transfer.at = ack.cursor;
    if (ack.cursor === null || ack.cursor.length > 0) transfer.build = null;
    transfer.digest = transfer.inFlight.get(ack.number)?.digest ?? transfer.ackedDigest;
    transfer.ackedDigest = transfer.digest;
    transfer.sent = ack.number;
    transfer.acked = ack.number;
    transfer.inFlight.clear();
  }
  if (ack.number > transfer.sent && !transfer.isDelta) {
    abort(ctx, transfer, "digest-mismatch");
    return;
  }
  transfer.ackedDigest = transfer.inFlight.get(ack.number)?.digest ?? transfer.ackedDigest;
  for (let number = transfer.acked + 1; number <= ack.number; number++) {
    recordBulkAck(transfer.sendWindow, transfer.inFlight.get(number)?.bytes ?? 0, ctx.monotonicMs);
    transfer.inFlight.delete(number);
  }
  if (ack.number > transfer.acked) transfer.steps++;
  transfer.acked = Math.max(transfer.acked, ack.number);
  transfer.creditChunks = ack.chunks;
  transfer.creditBytes = ack.bytes;
  // An ack for chunks of the previous snapshot does not acknowledge the new SYNC_START.
  if (transfer.inFlight.size === 0 && transfer.start === null)
    disarmTimers(ctx, timerOf(transfer, "stall"));
  else armTimer(ctx, timerOf(transfer, "stall"), timingOf(ctx).stallMs);
  if (transfer.isReady && transfer.at === null && transfer.inFlight.size === 0)
    drain(ctx, transfer);
  else armTimer(ctx, timerOf(transfer, "pack"), 0);
}

/** Packs and sends one chunk, and comes back for the next: packing yields to whatever else waits. */
export function pumpChunks(ctx: StepContext, transfer: Transfer): void {
  if (!transfer.isReady || transfer.at === null || transfer.view === null) return;
  let flyingBytes = 0;
  for (const { bytes } of transfer.inFlight.values()) flyingBytes += bytes;
  const { limits } = transfer;
  const room = Math.min(limits.windowChunks, Math.max(1, transfer.creditChunks));
  const isFull =
    transfer.inFlight.size >= room ||
    flyingBytes >= windowBytes(transfer.sendWindow, ctx.monotonicMs) ||
    (transfer.inFlight.size > 0 &&
      flyingBytes + limits.chunkBytes > Math.min(limits.windowBytes, transfer.creditBytes));
  transfer.limitedBy = isFull ? "window" : "disk";
  if (isFull) return;
  if (isSnapshotOld(ctx, transfer)) {
    // The snapshot is replaced only once the chunks in flight are acknowledged.
    if (transfer.inFlight.size === 0) renewView(ctx, transfer);
    return;
  }
  adjustRate(ctx);
  const pauseMs = throttleDelayMs(ctx.state.rate, ctx.monotonicMs);
  if (pauseMs > 0) {
    transfer.limitedBy = "rate";
    mark(ctx, "sync.throttled");
    armTimer(ctx, timerOf(transfer, "pack"), pauseMs);
    return;
  }
  sendNext(ctx, transfer, transfer.at, transfer.view);
  if (transfer.at !== null) armTimer(ctx, timerOf(transfer, "pack"), 0);
}

function renewView(ctx: StepContext, transfer: Transfer): void {
  mark(ctx, "sync.snapshot-old", `snapshot ${transfer.version} is too old`);
  startSnapshot(ctx, transfer);
}

function sendNext(ctx: StepContext, transfer: Transfer, lo: Uint8Array, view: number): void {
  const { build } = transfer;
  const { batch, hi } = packChunk(
    ctx.deps.views.read(view),
    lo,
    transfer.limits,
    (key, bytes, storedAt) => {
      if (build !== null) addDigestRow(build, key, bytes, storedAt);
    },
  );
  transfer.digest = runningDigest(transfer.digest, batch);
  transfer.at = hi;
  const number = ++transfer.sent;
  const whole = hi === null && build !== null ? finishDigest(build) : null;
  if (whole !== null) requireAllRows(ctx.deps.views.read(view), whole.rowCount);
  const chunk: InflightChunk = {
    number,
    lo,
    hi,
    digest: transfer.digest,
    last: hi === null,
    root: whole?.digest ?? null,
    bytes: batch.length,
  };
  transfer.inFlight.set(number, chunk);
  transfer.sentBytes += batch.length;
  spendAllowance(ctx.state.rate, batch.length);
  if (chunk.last) mark(ctx, "sync.last-chunk", `sends chunk ${number}, which is the last`);
  sendChunk(ctx, transfer, chunk, batch);
}

function sendChunk(
  ctx: StepContext,
  transfer: Transfer,
  { bytes: _, ...cover }: InflightChunk,
  batch: Uint8Array,
): void {
  const body: RequestOf<"sync.chunk"> = {
    kind: "sync.chunk",
    ...syncHeader(ctx),
    transfer: transfer.id,
    ...cover,
    batch,
  };
  sendSync(ctx, transfer.requester, body, {
    what: "chunk",
    transfer: transfer.name,
    number: cover.number,
  });
  armTimer(ctx, timerOf(transfer, "stall"), timingOf(ctx).stallMs);
}

/**
 * No ack arrived in time: resends the same bytes from the same snapshot. The expiry timer keeps
 * running.
 */
export function onStall(ctx: StepContext, transfer: Transfer): void {
  if (!transfer.isDelta && isSnapshotOld(ctx, transfer)) {
    // Chunks in flight do not matter here: the requester reports how many arrived.
    renewView(ctx, transfer);
    return;
  }
  if (transfer.start !== null) {
    if (transfer.isDelta && ctx.monotonicMs - transfer.viewSinceMs > timingOf(ctx).expireMs) {
      // The requester still asks about the previous snapshot, so SYNC_START does not reach it.
      abort(ctx, transfer, "expired");
      return;
    }
    mark(ctx, "sync.start-again", `${transfer.requester} has not said where it stands`);
    sendStart(ctx, transfer, transfer.start);
    return;
  }
  if (transfer.view === null) return;
  const view = ctx.deps.views.read(transfer.view);
  mark(
    ctx,
    "sync.sent-again",
    `sends ${pluralized(transfer.inFlight.size, "chunk")} again, from number ${transfer.acked + 1} on`,
  );
  for (const chunk of transfer.inFlight.values())
    sendChunk(ctx, transfer, chunk, packChunk(view, chunk.lo, transfer.limits, () => {}).batch);
}

function dropView(ctx: StepContext, transfer: Transfer): void {
  if (transfer.view !== null) ctx.deps.views.close(transfer.view);
  transfer.view = null;
  transfer.tree = null;
  transfer.treeScan = null;
}

function drain(ctx: StepContext, transfer: Transfer): void {
  setProviderPhase(transfer, "draining");
  disarmTimers(
    ctx,
    timerOf(transfer, "expire"),
    timerOf(transfer, "stall"),
    timerOf(transfer, "pack"),
    timerOf(transfer, "tree"),
  );
  dropView(ctx, transfer);
  transfer.heardMs = ctx.monotonicMs;
  transfer.steps++;
  mark(
    ctx,
    "sync.draining",
    `${transfer.requester} has confirmed its copy of version ${transfer.version}`,
  );
  startHoldGrace(ctx, transfer);
  armTimer(ctx, timerOf(transfer, "drain"), timingOf(ctx).drainMs);
}

/** Handles a requester's keepalive, replay, verification and completion requests. */
export function onFinishRequest(
  ctx: StepContext,
  from: NodeId,
  id: number,
  body: Extract<
    WireRequest,
    { readonly kind: "sync.recent-req" | "sync.verify-req" | "sync.done" | "sync.keepalive" }
  >,
): void {
  const transfer = ctx.state.transfers.get(body.transfer.toHex());
  if (transfer === undefined || transfer.requester !== from) {
    mark(ctx, "sync.no-transfer", `${from} asks in a transfer that is over`);
    emitAnswer(ctx, id, { kind: "sync.no-transfer", ...syncHeader(ctx), transfer: body.transfer });
    return;
  }
  if (transfer.phase === "draining") transfer.heardMs = ctx.monotonicMs;
  if (transfer.isDelta && transfer.view !== null && isSnapshotOld(ctx, transfer))
    dropView(ctx, transfer); // there may be no further range request to release the view
  extendTimeout(ctx, transfer);
  if (body.kind === "sync.done" && transfer.phase === "streaming" && transfer.isDelta)
    drain(ctx, transfer); // a delta requester fetched the last rows itself
  const noted = { kind: "sync.noted", ...syncHeader(ctx), transfer: transfer.id } as const;
  if (body.kind === "sync.recent-req" && body.from > transfer.replayedTo) {
    transfer.replayedTo = body.from;
    transfer.steps++;
  }
  if (body.kind === "sync.recent-req") emitAnswer(ctx, id, recent(ctx, transfer, body.from));
  else if (body.kind === "sync.verify-req") verify(ctx, transfer, id);
  else emitAnswer(ctx, id, noted);
}

/**
 * Extends the transfer's timeout. A finishing requester gets all the time it needs, since it reads
 * a whole store. Its Paxos catch-up afterwards is limited to `drainMaxMs`.
 */
export function extendTimeout(ctx: StepContext, transfer: Transfer): void {
  if (transfer.phase === "streaming")
    armTimer(ctx, timerOf(transfer, "expire"), timingOf(ctx).expireMs);
  else if (
    transfer.phase === "draining" &&
    ctx.monotonicMs - transfer.heardMs < timingOf(ctx).drainMaxMs
  )
    armTimer(ctx, timerOf(transfer, "drain"), timingOf(ctx).drainMs);
}

/** The versions from `from` on: at most 1 MiB of them, but at least one. */
function recent(ctx: StepContext, transfer: Transfer, from: number): AnswerOf<"sync.recent"> {
  const rows = replicatedOf(ctx.snap);
  const { last } = versionRangeOf(rows);
  const batches = recentBatches(
    (version) => batchOf(rows, version),
    from,
    last,
    SYNC_RECENT_COUNT_MAX,
  );
  return { kind: "sync.recent", ...syncHeader(ctx), transfer: transfer.id, from, last, batches };
}

/**
 * Computes the root of the newest local state, in steps. Requests that arrive meanwhile share the
 * result.
 */
function verify(ctx: StepContext, transfer: Transfer, id: number): void {
  transfer.verifyRequests.push(id);
  if (transfer.scan !== null) return;
  const { views } = ctx.deps;
  const view = views.open();
  // The view may be newer than this step's snapshot.
  transfer.scan = newScan(ctx.state.config, view, versionRangeOf(views.read(view)).last);
  armTimer(ctx, timerOf(transfer, "scan"), 0);
}

export function onVerifyScan(ctx: StepContext, transfer: Transfer): void {
  const { scan } = transfer;
  if (scan === null) return;
  if (!advanceScan(ctx, scan)) {
    armTimer(ctx, timerOf(transfer, "scan"), 0);
    return;
  }
  ctx.deps.views.close(scan.view);
  transfer.scan = null;
  const { digest, children } = finishDigest(scan.build);
  const top =
    children.length > TOP_DIGESTS_MAX
      ? []
      : children.flatMap(({ end, digest: below }) =>
          end === null ? [] : [{ end, digest: below }],
        );
  const fields = {
    kind: "sync.verify",
    ...syncHeader(ctx),
    transfer: transfer.id,
    version: scan.version,
    root: digest,
    top,
  } as const;
  for (const id of transfer.verifyRequests.splice(0)) emitAnswer(ctx, id, fields);
}

/** Closes a transfer that its requester has abandoned or replaced. */
export function onAbort(ctx: StepContext, transfer: Transfer, reason: string): void {
  mark(ctx, "sync.requester-aborts", `${transfer.requester} ends its transfer: ${reason}`);
  closeAbandoned(ctx, transfer, reason);
}
