/**
 * The sync provider, with one state machine per transfer (docs/design/store-sync.md). It grants a
 * slot, asks the leader to hold trimming, and takes a snapshot only after applying what the leader
 * had. It sends chunks as the requester's acknowledgements allow, and keeps the hold through the
 * grace period. It never writes, and drops a silent requester after a timeout.
 */

import { equalBytes, utf8 } from "../base/bytes.ts";
import { armTimer, disarmTimers, emitAnswer, mark } from "../base/effect-list.ts";
import { CLOCK_MARGIN } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { newSendWindow } from "../base/progress.ts";
import { DIGEST_TOP_ONLY, newDigestBuild } from "../store/digest.ts";
import {
  chainHashAt,
  isSkippedVersion,
  replicatedOf,
  versionRangeOf,
  versionsIn,
} from "../store/versions.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { MODE_DELTA } from "../wire/sync-messages.ts";
import { holdRefusalText } from "./hold.ts";
import { lowestLevelFor } from "./partial-tree.ts";
import { type ProviderPhase, providerTransitions } from "./phases.ts";
import { adjustLimit, isAdjustDue } from "./rate.ts";
import { chainHash } from "./records.ts";
import { digestSeed, newScan } from "./scan.ts";
import {
  MIB,
  paxosFacts,
  type StepContext,
  sendSync,
  syncHeader,
  TRANSFERS_MAX,
  type Transfer,
  timingOf,
} from "./state.ts";

const BUSY_MS = 1_000;
/** The reasons for refusing a trim hold which imply that the leader is not trimming either. */
const UNSETTLED: readonly string[] = ["unsettled", "no-leases"];
/** How much the store's file may grow while a snapshot is open: by a quarter, but at least 16 MiB. */
const GROWTH_MAX = 0.25;
const GROWTH_BYTES_MIN = 16 * MIB;
const ID_BYTES = 8;
export const timerOf = (
  transfer: Transfer,
  what: "hold" | "renew" | "expire" | "stall" | "pack" | "drain" | "scan" | "tree",
): string => `y.${transfer.name}.${what}`;
const TIMERS = ["hold", "renew", "expire", "stall", "pack", "drain", "scan", "tree"] as const;

export function onSyncReq(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"sync.req">,
): void {
  const { state, snap } = ctx;
  const { config } = state;
  for (const old of [...state.transfers.values()])
    if (old.requester === from) closeAbandoned(ctx, old, "expired"); // superseded by this request
  const no = whyNotProvide(ctx, body);
  if (no !== null) {
    mark(ctx, "sync.refused", `${from} is refused: ${no}`);
    emitAnswer(ctx, id, {
      kind: "sync.aborted",
      ...syncHeader(ctx),
      transfer: new Uint8Array(ID_BYTES),
      reason: no,
      retryAfterMs: BUSY_MS,
    });
    return;
  }
  const own = versionsIn(snap);
  const oldest = body.resume === null ? null : body.resume.oldest;
  const resumes =
    body.resume !== null &&
    oldest !== null &&
    isHere(ctx, oldest, body.resume.oldestHash) &&
    // Every store has the hash of version 0, also after the versions that follow it are trimmed.
    own.first <= oldest + 1 &&
    own.last >= body.resume.version;
  if (body.resume !== null && !resumes)
    mark(
      ctx,
      "sync.no-resume",
      `${from} cannot go on from ${oldest}: held are ${own.first} to ${own.last}`,
    );
  const transferId = nextName(ctx);
  const limits = {
    chunkBytes: Math.min(body.limits.chunkBytes, config.limits.chunkBytes),
    chunkKeys: Math.max(1, Math.min(body.limits.chunkKeys, config.limits.chunkKeys)),
    windowChunks: Math.max(1, Math.min(body.limits.windowChunks, config.limits.windowChunks)),
    windowBytes: Math.min(body.limits.windowBytes, config.limits.windowBytes),
  };
  const transfer: Transfer = {
    id: transferId,
    name: transferId.toHex(),
    requester: from,
    floor: body.floor,
    hold: nextName(ctx),
    limits,
    oldest: resumes ? oldest : null,
    phase: "holding",
    grantedMs: ctx.monotonicMs,
    epoch: -1,
    holdSentMs: new Map(),
    heldFromMs: null,
    refusedFor: null,
    ack: null,
    view: null,
    viewSinceMs: 0,
    viewFileBytes: 0,
    grownBytes: 0,
    version: 0,
    build: null,
    start: null,
    at: null,
    isReady: false,
    digest: new Uint8Array(32),
    ackedDigest: new Uint8Array(32),
    sent: 0,
    acked: 0,
    inFlight: new Map(),
    sendWindow: newSendWindow(),
    creditChunks: 0,
    creditBytes: 0,
    sentBytes: 0,
    isDelta: body.mode === MODE_DELTA,
    treeScan: null,
    tree: null,
    isWalked: false,
    question: null,
    limitedBy: "disk",
    heardMs: 0,
    replayedTo: 0,
    steps: 0,
    heldSteps: 0,
    scan: null,
    verifyRequests: [],
  };
  state.transfers.set(transfer.name, transfer);
  emitAnswer(ctx, id, {
    kind: "sync.grant",
    ...syncHeader(ctx),
    transfer: transferId,
    resumes,
    limits,
  });
  armTimer(ctx, timerOf(transfer, "hold"), timingOf(ctx).holdRetryMs);
  // This timer also fires if the hold is granted but this node does not catch up.
  armTimer(ctx, timerOf(transfer, "expire"), timingOf(ctx).expireMs);
  requestHold(ctx, transfer);
}

/**
 * The refusal for a requester whose disk has versions that a recovery gave up. They may exist
 * nowhere else, and a copy would erase them.
 */
export const DIVERGED_REASON = "given-up";

/** The reason to refuse a sync request, or null. */
function whyNotProvide(ctx: StepContext, body: RequestOf<"sync.req">): string | null {
  const { state, snap } = ctx;
  const { requester, config } = state;
  if (!equalBytes(body.cluster, config.cluster)) return "foreign";
  if (requester.flag !== null) return "provider-syncing";
  if (body.mode > MODE_DELTA) return "mode";
  if (isSkippedVersion(replicatedOf(snap), body.last)) return DIVERGED_REASON;
  if (versionsIn(snap).last < body.floor) return "behind";
  return state.transfers.size >= TRANSFERS_MAX || paxosFacts(ctx).isFull ? "busy" : null;
}

/** Whether this node has the version that a copy started from, with the same hash. */
function isHere(ctx: StepContext, version: number, hash: Uint8Array): boolean {
  const own = chainHashAt(replicatedOf(ctx.snap), version);
  return own !== null && equalBytes(own, hash);
}

// ------------------------------------------------------------------ the hold

/** Asks the leader to suspend trimming for this transfer. Retries and new leaders get the same hold ID. */
function requestHold(ctx: StepContext, transfer: Transfer): void {
  const { leader, epoch } = paxosFacts(ctx);
  if (leader === null) {
    armTimer(ctx, timerOf(transfer, "renew"), timingOf(ctx).holdRetryMs);
    return;
  }
  transfer.epoch = epoch;
  const body = {
    hold: transfer.hold,
    lowest: lowestOf(ctx, transfer),
    leaseMs: timingOf(ctx).holdLeaseMs,
  };
  const requestId = sendSync(
    ctx,
    leader,
    { kind: "hold.req", ...syncHeader(ctx), ...body },
    { what: "hold", transfer: transfer.name, number: epoch },
  );
  transfer.holdSentMs.set(requestId, ctx.monotonicMs);
  armTimer(
    ctx,
    timerOf(transfer, "renew"),
    transfer.ack === null ? timingOf(ctx).holdRetryMs : timingOf(ctx).holdRenewMs,
  );
}

function renewHold(ctx: StepContext, transfer: Transfer, ending: boolean): void {
  const { leader, epoch } = paxosFacts(ctx);
  if (leader === null || epoch !== transfer.epoch) {
    requestHold(ctx, transfer);
    return;
  }
  const body = {
    hold: transfer.hold,
    lowest: lowestOf(ctx, transfer),
    leaseMs: timingOf(ctx).holdLeaseMs,
    bytes: transfer.sentBytes,
    ending,
  };
  const requestId = sendSync(
    ctx,
    leader,
    { kind: "hold.renew", ...syncHeader(ctx), ...body },
    { what: "hold", transfer: transfer.name, number: epoch },
  );
  transfer.holdSentMs.set(requestId, ctx.monotonicMs);
  armTimer(ctx, timerOf(transfer, "renew"), timingOf(ctx).holdRenewMs);
}

/**
 * The lowest version to protect from trimming: that of the copy's oldest snapshot. Before there is a
 * snapshot, and in the `seed` profile, all versions are protected.
 */
function lowestOf(ctx: StepContext, { oldest, version, view, phase }: Transfer): number {
  if (ctx.state.config.holdsAll || (view === null && phase === "holding"))
    return versionsIn(ctx.snap).first;
  return oldest ?? version;
}

export function onHoldAck(
  ctx: StepContext,
  transfer: Transfer,
  requestId: number,
  askedIn: number,
  ack: AnswerOf<"hold.ack">,
): void {
  const sentMs = transfer.holdSentMs.get(requestId);
  transfer.holdSentMs.delete(requestId);
  if (sentMs === undefined || askedIn !== paxosFacts(ctx).epoch || ack.epoch !== askedIn) {
    mark(ctx, "hold.stale-ack", "a hold of an earlier leader is none");
    return;
  }
  if (transfer.phase !== "holding") {
    // If the previous hold lapsed, a trim may have passed. If there was none, the hold starts now.
    const isLost = transfer.heldFromMs !== null && !hasTrimHold(ctx, transfer);
    if (isLost || ack.first > (transfer.oldest ?? transfer.version) + 1)
      abort(ctx, transfer, "hold-lost");
    else transfer.heldFromMs = Math.max(transfer.heldFromMs ?? 0, sentMs);
    return;
  }
  if (transfer.oldest !== null && ack.first > transfer.oldest + 1) {
    // Versions needed for the replay were trimmed before the hold began.
    abort(ctx, transfer, "trimmed");
    return;
  }
  if (!hasTrimHold(ctx, transfer)) {
    // After a lapse this is a new hold. A trim may have passed in between, so only this ack counts.
    if (transfer.ack !== null)
      mark(
        ctx,
        "hold.anew",
        `held again from ${ack.first} on, before it was from ${transfer.ack.first}`,
      );
    transfer.ack = { first: ack.first, last: ack.last };
  }
  transfer.heldFromMs = Math.max(transfer.heldFromMs ?? 0, sentMs);
  disarmTimers(ctx, timerOf(transfer, "hold"));
  armTimer(ctx, timerOf(transfer, "renew"), timingOf(ctx).holdRenewMs);
  startStream(ctx, transfer);
}

export function onHoldRefused(
  ctx: StepContext,
  transfer: Transfer,
  requestId: number,
  body: AnswerOf<"hold.refused">,
): void {
  transfer.holdSentMs.delete(requestId);
  transfer.refusedFor = body.reason;
  mark(
    ctx,
    "hold.was-refused",
    `the node that it asked cannot pause trimming, because ${holdRefusalText(body.reason)}`,
  );
  // Unknown holds and temporary refusals are retried. Any other refusal ends the transfer when the
  // lease runs out.
  if (
    transfer.phase === "holding" &&
    (body.reason === "disk-pressure" || body.reason === "too-many")
  ) {
    abort(ctx, transfer, "busy");
    return;
  }
  if (body.reason === "unknown") transfer.epoch = -1;
  if (body.reason === "limit" && transfer.steps > transfer.heldSteps) {
    mark(
      ctx,
      "hold.follows",
      `${transfer.requester} got further while it was held: another hold follows`,
    );
    transfer.hold = nextName(ctx);
    transfer.heldSteps = transfer.steps;
    requestHold(ctx, transfer);
    return;
  }
  armTimer(
    ctx,
    timerOf(transfer, "renew"),
    Math.max(100, Math.min(timingOf(ctx).holdRetryMs, body.retryAfterMs)),
  );
}

export function onRenewTimer(ctx: StepContext, transfer: Transfer): void {
  if (transfer.phase !== "holding" && transfer.heldFromMs !== null && !hasTrimHold(ctx, transfer)) {
    abort(ctx, transfer, "hold-lost");
    return;
  }
  renewHold(ctx, transfer, transfer.phase === "draining");
}

/**
 * Whether the transfer's trim hold is still valid. The lease is counted from this node's send, minus a
 * margin: the leader's count started later, but its clock may be faster.
 */
export const hasTrimHold = (
  { state, monotonicMs }: Pick<StepContext, "state" | "monotonicMs">,
  { heldFromMs }: Transfer,
): boolean =>
  heldFromMs !== null &&
  monotonicMs - heldFromMs < state.config.timing.holdLeaseMs * (1 - CLOCK_MARGIN);

// ------------------------------------------------------------------ the snapshot

/** Adjusts the send rate limit, at most once a second. All of this node's transfers share the limit. */
export function adjustRate({ state, deps, monotonicMs }: StepContext): void {
  let isStreaming = false;
  for (const { phase } of state.transfers.values()) isStreaming ||= phase === "streaming";
  if (isAdjustDue(state.rate, monotonicMs))
    adjustLimit(
      state.rate,
      { p99Us: deps.commitP99Us(monotonicMs), writtenBytes: deps.writtenBytes(), isStreaming },
      monotonicMs,
    );
}

/** Advances or aborts each transfer after a change of the Paxos state or the local history. */
export function updateTransfers(ctx: StepContext): void {
  adjustRate(ctx);
  for (const transfer of [...ctx.state.transfers.values()]) {
    if (paxosFacts(ctx).leader !== null && transfer.epoch !== paxosFacts(ctx).epoch)
      requestHold(ctx, transfer);
    else if (transfer.phase === "holding") startStream(ctx, transfer);
    else if (versionsIn(ctx.snap).first > (transfer.oldest ?? transfer.version) + 1)
      abort(ctx, transfer, "trimmed");
  }
}

/**
 * Starts streaming once this node has applied what the leader had when it granted the trim hold. Until
 * then their oldest versions may differ, since the last trim may not have arrived.
 */
function startStream(ctx: StepContext, transfer: Transfer): void {
  const { ack } = transfer;
  if (ack === null) return;
  const own = versionsIn(ctx.snap);
  if (own.last < ack.last) {
    mark(ctx, "sync.first-later", `applied ${own.last}, the leader had ${ack.last}`);
    return;
  }
  if (!hasTrimHold(ctx, transfer)) {
    abort(ctx, transfer, "hold-lost");
    return;
  }
  invariant(
    own.first === ack.first,
    `first version ${own.first} here, ${ack.first} at the leader that holds it`,
  );
  stream(ctx, transfer, `starts to send its store, with the history from version ${own.first} on`);
  releaseLeft(ctx, transfer.requester);
}

/**
 * Streams without a trim hold, because there is no settled leader. Then nobody trims either, and the
 * requester's vote may be the missing one. The local history shows if too much gets trimmed, and a hold
 * starts as soon as a leader can grant it.
 */
function streamUnheld(ctx: StepContext, transfer: Transfer): void {
  if (transfer.oldest !== null && versionsIn(ctx.snap).first > transfer.oldest + 1)
    abort(ctx, transfer, "trimmed");
  else
    stream(
      ctx,
      transfer,
      `starts to send its store, although no leader can pause trimming (${transfer.refusedFor ?? "nobody leads"})`,
    );
}

function stream(ctx: StepContext, transfer: Transfer, why: string): void {
  setProviderPhase(transfer, "streaming");
  mark(ctx, "sync.streaming", why);
  startSnapshot(ctx, transfer);
  armTimer(ctx, timerOf(transfer, "expire"), timingOf(ctx).expireMs);
}

/**
 * Takes a snapshot, the first or a newer one, and sends SYNC_START. The requester replies with its
 * position.
 */
export function startSnapshot(ctx: StepContext, transfer: Transfer): void {
  const { views } = ctx.deps;
  const isFirst = transfer.version === 0 && transfer.oldest === null;
  if (transfer.view !== null) views.close(transfer.view);
  // The copy will be replayed from the previous snapshot. A delta copy needs it until it has left
  // that snapshot, which may already be closed.
  if (transfer.version > 0) transfer.oldest ??= transfer.version;
  transfer.view = views.open();
  transfer.viewSinceMs = ctx.monotonicMs;
  transfer.isReady = false;
  const rows = views.read(transfer.view);
  const { first, last } = versionRangeOf(rows);
  transfer.version = last;
  const { keyCount: keys, liveBytes: bytes } = views.stat();
  transfer.viewFileBytes = views.fileBytes();
  transfer.grownBytes = 0;
  transfer.tree = null;
  transfer.isWalked = false;
  transfer.question = null;
  transfer.treeScan = transfer.isDelta
    ? newScan(ctx.state.config, transfer.view, last, lowestLevelFor(ctx.state.config, keys))
    : null;
  if (transfer.isDelta) armTimer(ctx, timerOf(transfer, "tree"), 0);
  transfer.build =
    isFirst && !transfer.isDelta
      ? newDigestBuild(digestSeed(ctx.state.config), DIGEST_TOP_ONLY)
      : null;
  const hash = chainHashAt(rows, last) ?? chainHash();
  const about = {
    transfer: transfer.id,
    version: last,
    hash,
    first,
    keys,
    bytes,
    limits: transfer.limits,
  };
  transfer.start = { kind: "sync.start", ...syncHeader(ctx), ...about };
  mark(ctx, "sync.snapshot", `takes a snapshot at version ${last}`);
  sendStart(ctx, transfer, transfer.start);
}

export function isSnapshotOld(ctx: StepContext, transfer: Transfer): boolean {
  const { viewSinceMs, viewFileBytes } = transfer;
  transfer.grownBytes = ctx.deps.views.fileBytes() - viewFileBytes;
  return (
    ctx.monotonicMs - viewSinceMs > timingOf(ctx).snapshotAgeMaxMs ||
    hasGrownTooMuch(viewFileBytes, transfer.grownBytes)
  );
}

/** Whether the file has grown too much while a snapshot keeps its pages from being reused. */
export const hasGrownTooMuch = (fileBytes: number, grownBytes: number): boolean =>
  grownBytes > Math.max(GROWTH_BYTES_MIN, fileBytes * GROWTH_MAX);

export function sendStart(
  ctx: StepContext,
  transfer: Transfer,
  start: RequestOf<"sync.start">,
): void {
  sendSync(ctx, transfer.requester, start, {
    what: "start",
    transfer: transfer.name,
    number: transfer.view ?? 0,
  });
  armTimer(ctx, timerOf(transfer, "stall"), timingOf(ctx).stallMs);
}

// ------------------------------------------------------------------ the end

export function onTransferTimeout(
  ctx: StepContext,
  transfer: Transfer,
  what: "hold" | "expire" | "drain",
): void {
  if (what === "hold") {
    const canNobodyHold =
      paxosFacts(ctx).leader === null || UNSETTLED.includes(transfer.refusedFor ?? "");
    const { holdAnswerMs, holdRetryMs } = timingOf(ctx);
    if (canNobodyHold) streamUnheld(ctx, transfer);
    // The leader may yet turn out to be gone, and the requester to be the missing voter.
    else if (ctx.monotonicMs - transfer.grantedMs < holdAnswerMs)
      armTimer(ctx, timerOf(transfer, "hold"), holdRetryMs);
    else abort(ctx, transfer, "busy");
    return;
  }
  if (transfer.phase === "holding") {
    abort(ctx, transfer, "busy");
    return;
  }
  mark(
    ctx,
    `sync.${what === "expire" ? "expired" : "drained"}`,
    `${what === "expire" ? "has heard nothing from" : "has allowed enough time for the catch-up of"} ${transfer.requester}`,
  );
  closeTransfer(ctx, transfer, what === "expire" ? "expired" : "drained");
}

/** Starts the trim hold's grace period, in which the requester begins to catch up through Paxos. */
export function startHoldGrace(ctx: StepContext, transfer: Transfer): void {
  renewHold(ctx, transfer, true);
}

/** Ends the transfer and tells the requester. */
export function abort(ctx: StepContext, transfer: Transfer, reason: string): void {
  mark(ctx, "sync.provider-aborts", `transfer to ${transfer.requester} ends: ${reason}`);
  sendSync(
    ctx,
    transfer.requester,
    { kind: "sync.abort", ...syncHeader(ctx), transfer: transfer.id, reason },
    { what: "told" },
  );
  closeTransfer(ctx, transfer, reason);
}

/**
 * Closes a transfer that the requester ended. Its trim hold stays until it expires or the next transfer
 * has its own, because the copy will resume from versions that a busy cluster would trim at once.
 */
export function closeAbandoned(ctx: StepContext, transfer: Transfer, reason: string): void {
  const isBegun = transfer.acked > 0 || transfer.oldest !== null;
  const keepsHold = isBegun && transfer.heldFromMs !== null;
  if (keepsHold) {
    releaseLeft(ctx, transfer.requester);
    ctx.state.left.set(transfer.requester, transfer.hold);
  }
  closeTransfer(ctx, transfer, reason, keepsHold);
}

function releaseLeft(ctx: StepContext, requester: NodeId): void {
  const hold = ctx.state.left.get(requester);
  ctx.state.left.delete(requester);
  if (hold !== undefined) release(ctx, hold, "resumed");
}

function release(ctx: StepContext, hold: Uint8Array, reason: string): void {
  const { leader } = paxosFacts(ctx);
  if (leader !== null)
    sendSync(
      ctx,
      leader,
      { kind: "hold.release", ...syncHeader(ctx), hold, reason },
      { what: "told" },
    );
}

export function closeTransfer(
  ctx: StepContext,
  transfer: Transfer,
  reason: string,
  keepsHold = false,
): void {
  const { state, deps } = ctx;
  setProviderPhase(transfer, "closed");
  state.transfers.delete(transfer.name);
  if (transfer.view !== null) deps.views.close(transfer.view);
  if (transfer.scan !== null) deps.views.close(transfer.scan.view);
  for (const timer of TIMERS) disarmTimers(ctx, timerOf(transfer, timer));
  for (const id of transfer.verifyRequests)
    emitAnswer(ctx, id, { kind: "sync.no-transfer", ...syncHeader(ctx), transfer: transfer.id });
  if (!keepsHold) release(ctx, transfer.hold, reason);
}

export function closeTransfers(ctx: StepContext, reason: string): void {
  for (const transfer of [...ctx.state.transfers.values()]) abort(ctx, transfer, reason);
}

export function setProviderPhase(transfer: Transfer, next: ProviderPhase): void {
  invariant(
    providerTransitions[transfer.phase].includes(next),
    `transfer ${transfer.name}: ${next} may follow ${transfer.phase}`,
  );
  transfer.phase = next;
}

/** Generates a unique 8-byte ID for a transfer or a trim hold, from this process's nonce. */
function nextName({ state }: StepContext): Uint8Array {
  return chainHash(state.config.nonce, utf8(String(++state.lastName))).slice(0, ID_BYTES);
}
