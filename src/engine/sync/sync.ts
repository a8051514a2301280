/**
 * Store sync is state transfer for a replica that needs Paxos versions which the others have
 * trimmed (docs/design/store-sync.md). The requester copies a provider's snapshot, while the leader
 * grants a hold: a lease that stops trimming. `stepSync` runs all three roles of one node.
 *
 * It follows the seventeen steps of Ceph's monitor store sync.
 *
 * Invariants:
 * - No trim passes a live hold, and every hold ends.
 * - The sync flag is durable before any row changes. A flagged node does not vote, lead or serve.
 * - Chunks cover the key space without a gap, and are acknowledged only once they are durable.
 * - A copy is used only if its root digest equals the provider's at the same version.
 * - No node votes or serves below its floor, the highest version that it had before.
 *
 * A provider that is also the leader sends its hold requests to itself. This core never imports
 * Paxos: it reads it through `SyncDeps`, and reports to it through the functions at the end.
 */
import { equalBytes } from "../base/bytes.ts";
import { armTimer, emitAnswer, halt, mark } from "../base/effect-list.ts";
import type { Snapshot } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { unreachable } from "../base/invariant.ts";
import { versionsIn } from "../store/versions.ts";
import type { Answer, WireRequest } from "../wire/messages.ts";
import { syncRequests } from "../wire/sync-messages.ts";
import { abandon } from "./abandon.ts";
import {
  beginCopy,
  isCurrentTransfer,
  onKeepaliveReply,
  onKeepaliveTimer,
  onSyncStart,
} from "./begin.ts";
import { continueCopy, onChunk, onCopied } from "./copy.ts";
import { onRangeDigests, onRangeRows, onWalkTimer, resendRangeRequest } from "./delta.ts";
import {
  onFinished,
  onProviderRoot,
  onReplayBatch,
  onReplayed,
  removeFlag,
  retryReplay,
  stepLocalVerify,
} from "./finish.ts";
import { onHoldRelease, onHoldRenew, onHoldReq, onHoldTimer, updateTrimHolds } from "./hold.ts";
import { changePause, endPause } from "./pause.ts";
import type { PauseStep } from "./phases.ts";
import { decideAfterProbe, probeProviders } from "./probe.ts";
import { endWrite } from "./progress.ts";
import {
  DIVERGED_REASON,
  onHoldAck,
  onHoldRefused,
  onRenewTimer,
  onSyncReq,
  onTransferTimeout,
  updateTransfers,
} from "./provider.ts";
import { onDeltaRequest, onTreeScan, replyRange } from "./ranges.ts";
import {
  abstains,
  onCleared,
  onGrant,
  onProbeReply,
  onSyncFlagStored,
  onWithdrawn,
  reload,
  retryQuorumCheck,
  startRequester,
} from "./requester.ts";
import {
  enterRequester,
  paxosFacts,
  type RequestPurpose,
  type StepContext,
  type SyncCall,
  type SyncDeps,
  type SyncEffect,
  type SyncEvent,
  type SyncState,
  syncHeader,
  timingOf,
} from "./state.ts";
import {
  extendTimeout,
  onAbort,
  onChunkAck,
  onFinishRequest,
  onStall,
  onVerifyScan,
  pumpChunks,
} from "./stream.ts";

const CALL_KINDS: readonly string[] = [
  "sync.facts",
  "sync.force",
  "sync.pause",
  "sync.resume",
  "sync.recent-asked",
] satisfies SyncCall["kind"][];
/** Refusals which mean that the provider cannot serve a delta copy, only a full one. */
const NO_DIFFERENCES: readonly string[] = ["mode", "no-delta"];
/** Whether store sync handles this kind of request. */
export const isSyncRequest = ({ kind }: { readonly kind: string }): boolean =>
  Object.hasOwn(syncRequests, kind) || CALL_KINDS.includes(kind);

export function stepSync(
  state: SyncState,
  event: SyncEvent,
  snap: Snapshot,
  deps: SyncDeps,
): SyncEffect[] {
  const ctx: StepContext = { state, snap, monotonicMs: event.monotonicMs, deps, out: [] };
  take(ctx, event);
  return loopBack(ctx);
}

/** Delivers this node's messages to itself at once, using the negated request ID. */
function loopBack(ctx: StepContext): SyncEffect[] {
  const { self } = ctx.state.config;
  const done: SyncEffect[] = [];
  for (let effect = ctx.out.shift(); effect !== undefined; effect = ctx.out.shift()) {
    if (effect.kind === "send" && effect.to === self)
      onRequest(ctx, -effect.requestId, self, effect.body);
    else if (effect.kind === "answer" && effect.id < 0)
      onAnswer(ctx, self, -effect.id, effect.body);
    else done.push(effect);
  }
  return done;
}

function take(ctx: StepContext, event: SyncEvent): void {
  switch (event.kind) {
    case "start":
      startRequester(ctx);
      updateTrimHolds(ctx);
      return;
    case "request":
      onRequest(ctx, event.id, event.from, event.body);
      return;
    case "message":
      onAnswer(ctx, event.from, event.requestId, event.body);
      return;
    case "timer":
      onTimer(ctx, event.timer);
      return;
    case "stored":
      onStored(ctx, event.ticket);
      return;
    case "full":
      onFull(ctx, event.ticket);
      return;
    case "lost":
      onLost(ctx, event.peer);
      return;
    default:
      unreachable(event);
  }
}

function onRequest(ctx: StepContext, id: number, from: NodeId, body: WireRequest | SyncCall): void {
  switch (body.kind) {
    case "sync.facts":
      updateTrimHolds(ctx);
      updateTransfers(ctx);
      onRequesterFacts(ctx);
      return;
    case "sync.force":
      force(ctx, id);
      return;
    case "sync.pause":
    case "sync.resume":
      answerOperator(ctx, id);
      goOnAfter(ctx, changePause(ctx, body));
      return;
    case "sync.recent-asked":
      for (const transfer of ctx.state.transfers.values())
        if (transfer.requester === body.peer) extendTimeout(ctx, transfer);
      return;
    case "sync.req":
      onSyncReq(ctx, id, from, body);
      return;
    case "hold.req":
      onHoldReq(ctx, id, from, body);
      return;
    case "hold.renew":
      onHoldRenew(ctx, id, from, body);
      return;
    case "hold.release":
      onHoldRelease(ctx, id, from, body);
      return;
    case "sync.start":
      onSyncStart(ctx, id, from, body);
      return;
    case "sync.chunk":
      onChunk(ctx, id, from, body);
      return;
    case "sync.recent-req":
    case "sync.verify-req":
    case "sync.done":
    case "sync.keepalive":
      onFinishRequest(ctx, from, id, body);
      return;
    case "sync.range-req":
    case "sync.range-want":
      onDeltaRequest(ctx, id, from, body);
      return;
    case "sync.abort":
      onAborted(ctx, id, from, body.transfer, body.reason);
      return;
    default:
      return;
  }
}

/** Starts probing when Paxos reports that it cannot catch up. */
function onRequesterFacts(ctx: StepContext): void {
  const { state } = ctx;
  if (state.requester.phase !== "joined" || !paxosFacts(ctx).mustSync) return;
  enterRequester(state, "probing");
  probeProviders(ctx);
}

function answerOperator(ctx: StepContext, id: number): void {
  emitAnswer(ctx, id, { kind: "sync.noted", ...syncHeader(ctx), transfer: new Uint8Array(8) });
}

/** What a pause after each step has put off. */
const NEXT_AFTER: Readonly<Record<PauseStep, (ctx: StepContext) => void>> = {
  probe: probeProviders,
  clear: beginCopy,
  ack: continueCopy,
  "last-chunk": continueCopy,
  consistent: removeFlag,
};

function goOnAfter(ctx: StepContext, step: PauseStep | null): void {
  if (step !== null) NEXT_AFTER[step](ctx);
}

/** Starts a sync that an operator has forced. */
function force(ctx: StepContext, id: number): void {
  const { state } = ctx;
  const { requester } = state;
  answerOperator(ctx, id);
  if (requester.flag !== null || (requester.phase !== "joined" && requester.phase !== "probing")) {
    mark(ctx, "sync.under-way", "a sync is under way already");
    return;
  }
  requester.isForced = true;
  requester.forcedAtVersion = versionsIn(ctx.snap).last;
  requester.forcedAttempts = 0;
  if (requester.phase === "joined") enterRequester(state, "probing");
  probeProviders(ctx);
}

/** Handles SYNC_ABORT, which either side of a transfer may send. */
function onAborted(
  ctx: StepContext,
  id: number,
  from: NodeId,
  name: Uint8Array,
  reason: string,
): void {
  const transfer = ctx.state.transfers.get(name.toHex());
  if (transfer !== undefined && transfer.requester === from) onAbort(ctx, transfer, reason);
  else if (isCurrentTransfer(ctx, from, name))
    endedBy(
      ctx,
      reason,
      reason === "trimmed" || reason === "provider-syncing" ? timingOf(ctx).backoffMs : 0,
    );
  else mark(ctx, "sync.foreign", `${from} ends a transfer that is over`);
  emitAnswer(ctx, id, { kind: "sync.noted", ...syncHeader(ctx), transfer: name });
}

/** Abandons a transfer that the provider has ended or refused. */
function endedBy(ctx: StepContext, reason: string, avoidMs: number): void {
  if (NO_DIFFERENCES.includes(reason)) ctx.state.requester.avoidsDelta = true;
  abandon(ctx, reason, avoidMs);
}

function onAnswer(ctx: StepContext, from: NodeId, requestId: number, body: Answer): void {
  const { pendingRequests: requested } = ctx.state;
  const about = requested.get(requestId);
  if (about === undefined) {
    mark(ctx, "sync.late-answer");
    return;
  }
  requested.delete(requestId);
  if ("transfer" in about) {
    onTransferAnswer(ctx, about, requestId, body);
    return;
  }
  switch (body.kind) {
    case "paxos.probe-reply":
      onProbeReply(ctx, from, body);
      return;
    case "sync.grant":
      onGrant(ctx, from, requestId, body);
      return;
    case "sync.aborted":
      if (
        requestId !== ctx.state.requester.grantRequest ||
        ctx.state.requester.phase !== "requested"
      )
        return;
      if (body.reason === DIVERGED_REASON)
        halt(
          ctx,
          "PAXOS_FORK",
          `this disk has versions that \`node recover\` gave up, and ${from} continued without them: \`cairn node rejoin DIR\` brings it back with its other data`,
        );
      else endedBy(ctx, body.reason, Math.max(timingOf(ctx).backoffMs, body.retryAfterMs));
      return;
    case "sync.recent":
      if (isCurrentTransfer(ctx, from, body.transfer)) onReplayBatch(ctx, body);
      return;
    case "sync.verify":
      if (isCurrentTransfer(ctx, from, body.transfer)) onProviderRoot(ctx, body);
      return;
    case "sync.range-digests":
      if (isCurrentTransfer(ctx, from, body.transfer)) onRangeDigests(ctx, requestId, body);
      return;
    case "sync.range-rows":
      if (isCurrentTransfer(ctx, from, body.transfer)) onRangeRows(ctx, requestId, body);
      return;
    case "sync.noted":
      if (about.what === "keepalive") onKeepaliveReply(ctx, from, body.transfer);
      return;
    case "sync.no-transfer":
      if (isCurrentTransfer(ctx, from, body.transfer)) abandon(ctx, "expired");
      return;
    default:
      return;
  }
}

/** Handles replies to a provider, from the leader or the requester. */
function onTransferAnswer(
  ctx: StepContext,
  about: Extract<RequestPurpose, { transfer: string }>,
  requestId: number,
  body: Answer,
): void {
  const transfer = ctx.state.transfers.get(about.transfer);
  if (transfer === undefined) {
    mark(ctx, "sync.late-answer");
    return;
  }
  if (body.kind === "hold.ack") {
    onHoldAck(ctx, transfer, requestId, about.number, body);
    return;
  }
  if (body.kind === "hold.refused") {
    onHoldRefused(ctx, transfer, requestId, body);
    return;
  }
  if (body.kind === "sync.chunk-ack" && equalBytes(body.transfer, transfer.id)) {
    if (about.what === "start" && about.number !== transfer.view)
      mark(
        ctx,
        "sync.late-ack",
        `${transfer.requester} says where it stood with an older snapshot`,
      );
    else onChunkAck(ctx, transfer, about.what === "start", body);
    return;
  }
  if (body.kind === "sync.no-transfer") {
    onAbort(ctx, transfer, "expired");
    return;
  }
}

function onTimer(ctx: StepContext, timer: string): void {
  const { state } = ctx;
  const [side, name = "", what] = timer.split(".");
  if (side === "h") {
    onHoldTimer(ctx, name);
    return;
  }
  if (side === "x") {
    onRequesterTimer(ctx, name);
    return;
  }
  const transfer = state.transfers.get(name);
  if (transfer === undefined) return;
  switch (what) {
    case "renew":
      onRenewTimer(ctx, transfer);
      return;
    case "pack":
      if (transfer.isDelta) replyRange(ctx, transfer);
      else pumpChunks(ctx, transfer);
      return;
    case "tree":
      onTreeScan(ctx, transfer);
      return;
    case "stall":
      onStall(ctx, transfer);
      return;
    case "scan":
      onVerifyScan(ctx, transfer);
      return;
    case "hold":
    case "expire":
    case "drain":
      onTransferTimeout(ctx, transfer, what);
      return;
  }
}

function onRequesterTimer(ctx: StepContext, what: string): void {
  const { requester } = ctx.state;
  switch (what) {
    case "probe":
      requester.phase === "clearing" ? retryQuorumCheck(ctx) : decideAfterProbe(ctx);
      return;
    case "retry":
      if (requester.phase === "probing") probeProviders(ctx);
      return;
    case "keep":
      onKeepaliveTimer(ctx);
      retryReplay(ctx);
      return;
    case "scan":
      stepLocalVerify(ctx);
      return;
    case "walk":
      onWalkTimer(ctx);
      return;
    case "ask":
      resendRangeRequest(ctx);
      return;
    case "pause":
      goOnAfter(ctx, endPause(ctx, "its time is up"));
      return;
    case "patience":
      abandon(ctx, `nothing heard for ${timingOf(ctx).timeoutMs} ms`, timingOf(ctx).backoffMs);
      return;
  }
}

function onStored(ctx: StepContext, ticket: number): void {
  const { state } = ctx;
  const { requester } = state;
  const purpose = state.writing.get(ticket);
  state.writing.delete(ticket);
  if (requester.awaited === ticket) requester.awaited = 0;
  requester.isFull = false;
  if (requester.progress !== null) endWrite(requester.progress, ctx.monotonicMs);
  switch (purpose) {
    case "flag":
      onSyncFlagStored(ctx);
      return;
    case "clear":
      onCleared(ctx);
      return;
    case "begin":
    case "copy":
      onCopied(ctx);
      return;
    case "replay":
      onReplayed(ctx);
      return;
    case "finish":
      onFinished(ctx);
      return;
    case "withdraw":
      onWithdrawn(ctx);
      return;
    case "restart":
      requester.durable = requester.cursor;
      return;
  }
}

/** Handles a write that failed whole for lack of space. The sync retries from its durable state. */
function onFull(ctx: StepContext, ticket: number): void {
  const { requester, writing } = ctx.state;
  writing.delete(ticket);
  if (requester.awaited === ticket) requester.awaited = 0;
  requester.isFull = true;
  reload(ctx);
  // The flag was never set: back into service.
  if (requester.flag === null) ctx.state.synced = versionsIn(ctx.snap).last;
  mark(ctx, "sync.disk-full", "no space for what the sync writes");
  if (requester.phase === "probing") {
    armTimer(ctx, "x.retry", timingOf(ctx).backoffMs);
    return;
  }
  abandon(ctx, "disk-full");
}

function onLost(ctx: StepContext, peer: NodeId): void {
  // A lost requester is dropped by its timer, since it may return and resume. A lost leader is
  // asked again on a timer.
  if (ctx.state.requester.provider === peer) abandon(ctx, "link lost");
}

// ------------------------------------------------------------------ interface to Paxos

/** Whether this node must not vote, lead, serve reads or provide. */
export const mustAbstain = ({ requester }: SyncState): boolean => abstains(requester);

/** Returns the version at which a sync just ended, or null, and clears it. */
export function takeSynced(state: SyncState): number | null {
  const { synced } = state;
  state.synced = null;
  return synced;
}

/** Whether a provider is waiting for its store to reach the leader's version before it streams. */
export const waitsForStore = ({ transfers }: SyncState): boolean =>
  transfers.size > 0 && transfers.values().some(({ phase }) => phase === "holding");
