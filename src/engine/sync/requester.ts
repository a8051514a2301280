/**
 * The requester between its start and an empty store (docs/design/store-sync.md). Its data stays intact
 * until a grant arrives. It then makes the sync flag and the floor (the version to reach) durable, and
 * only then clears `replicated` and nothing else. Once the flag is set, the node abstains from voting
 * until `finish.ts` has verified the copy. A node that starts with the flag set resumes here.
 */

import { equalBytes } from "../base/bytes.ts";
import { armTimer, disarmTimers, mark } from "../base/effect-list.ts";
import type { WriteBatch } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { LAST_KEY } from "../store/keys.ts";
import { versionsIn } from "../store/versions.ts";
import type { AnswerOf } from "../wire/messages.ts";
import { abandon, withdrawForcedSync } from "./abandon.ts";
import { beginCopy, FIRST_KEY } from "./begin.ts";
import { neededVersion } from "./choose.ts";
import { countVotersWith, needsQuorumCheck } from "./others.ts";
import {
  countFailedProbe,
  decideAfterProbe,
  haveAllReplied,
  probeProviders,
  reprobeDelayMs,
} from "./probe.ts";
import { closeTransfers } from "./provider.ts";
import { syncRows } from "./records.ts";
import {
  enterRequester,
  type Requester,
  type StepContext,
  sendSync,
  syncHeader,
  timingOf,
  write,
} from "./state.ts";

/**
 * Probe rounds before a forced sync whose flag is durable is withdrawn. A write that was in flight
 * may still reach the others; if not, this node must vote again.
 */
const CONFIRM_TRIES = 8;
/**
 * Clears the store in one commit without reading any row, so that a damaged store can be cleared
 * too.
 */
const CLEAR: WriteBatch = [
  { op: "delRange", key: FIRST_KEY, end: LAST_KEY },
  { op: "del", key: LAST_KEY },
];

/** Starts the requester from its durable state. If the sync flag is set, the node syncs and does not vote. */
export function startRequester(ctx: StepContext): void {
  const { requester } = ctx.state;
  reload(ctx);
  requester.isForced = requester.flag?.isForced ?? false;
  if (requester.flag !== null)
    mark(ctx, "sync.flag-on-boot", `flag found, floor ${requester.floor}: will not vote`);
  if (!withdrawForcedSync(ctx)) probeProviders(ctx);
}

/** Reloads the state from disk, which is authoritative after a start or a rejected write. */
export function reload({ state: { requester }, snap }: StepContext): void {
  requester.flag = syncRows.flag(snap);
  requester.floor = syncRows.floor(snap);
  requester.durable = requester.flag === null ? null : syncRows.cursor(snap);
  requester.cursor = requester.durable;
}

export function onProbeReply(
  ctx: StepContext,
  from: NodeId,
  reply: AnswerOf<"paxos.probe-reply">,
): void {
  const { state, monotonicMs } = ctx;
  const { requester } = state;
  requester.replies.set(from, { ...reply, tookMs: monotonicMs - requester.probedMs });
  if (requester.phase === "clearing") confirm(ctx);
  else if (haveAllReplied(state)) decideAfterProbe(ctx);
}

/**
 * Handles a grant by setting the sync flag, so this node stops voting. The flag, the version to reach
 * and all Paxos promises are durable before any key is cleared.
 */
export function onGrant(
  ctx: StepContext,
  from: NodeId,
  requestId: number,
  grant: AnswerOf<"sync.grant">,
): void {
  const { state } = ctx;
  const { requester } = state;
  if (requester.phase !== "requested" || requester.grantRequest !== requestId) {
    mark(ctx, "sync.late-grant", `${from} grants what was given up`);
    sendSync(
      ctx,
      from,
      { kind: "sync.abort", ...syncHeader(ctx), transfer: grant.transfer, reason: "expired" },
      { what: "told" },
    );
    return;
  }
  closeTransfers(ctx, "provider-syncing");
  requester.transfer = grant.transfer;
  requester.floor = neededVersion(state, versionsIn(ctx.snap));
  requester.flag = {
    provider: from,
    transfer: grant.transfer,
    isForced: requester.isForced,
    isCleared: requester.flag?.isCleared ?? false,
  };
  requester.resumes = grant.resumes && requester.cursor !== null;
  if (!requester.resumes) requester.cursor = null;
  requester.isCleared = requester.resumes;
  if (requester.start !== null && !equalBytes(requester.start.body.transfer, grant.transfer))
    requester.start = null;
  enterRequester(state, "clearing");
  const keeps = requester.resumes ? [] : [syncRows.dropCursor()];
  armTimer(ctx, "x.patience", timingOf(ctx).timeoutMs);
  // Keepalives continue while the local disk is slow.
  armTimer(ctx, "x.keep", timingOf(ctx).keepaliveMs);
  write(ctx, "flag", {
    db: "local",
    batch: [syncRows.putFlag(requester.flag), syncRows.putFloor(requester.floor), ...keeps],
  });
}

/**
 * Clears the store once the flag is durable: at once if lag caused the sync, and otherwise when a
 * majority without this node has everything that it had.
 */
export function onSyncFlagStored(ctx: StepContext): void {
  const { requester } = ctx.state;
  if (requester.phase !== "clearing") return;
  if (requester.cursor === null) requester.durable = null;
  const { flag } = requester;
  const { last } = versionsIn(ctx.snap);
  if (flag !== null && !flag.isCleared && last > requester.floor) {
    // More versions were being written when the flag was requested; none can follow now. This store
    // may be one of the copies that chose them.
    requester.floor = last;
    requester.isForced = true;
    requester.flag = { ...flag, isForced: true };
    mark(
      ctx,
      "sync.floor-rose",
      `${last} was stored before the flag: the floor is raised, and others must have it`,
    );
    write(ctx, "flag", {
      db: "local",
      batch: [syncRows.putFlag(requester.flag), syncRows.putFloor(last)],
    });
    return;
  }
  if (requester.isCleared) {
    beginCopy(ctx);
    return;
  }
  if (!needsQuorumCheck(requester)) {
    prepareStore(ctx);
    return;
  }
  requester.forcedAttempts = 0;
  // Replies from before the flag was durable do not count: two nodes that are both being forced
  // could each count on the other.
  for (const [id, { what }] of ctx.state.pendingRequests)
    if (what === "probe") ctx.state.pendingRequests.delete(id);
  probeProviders(ctx);
}

/**
 * Probes again for a majority that has this store's versions, or gives up the forced sync. Members that
 * have gone down may never return, and this store is still intact.
 */
export function retryQuorumCheck(ctx: StepContext): void {
  if (countFailedProbe(ctx.state) < CONFIRM_TRIES) probeProviders(ctx);
  else abandon(ctx, "unconfirmed");
}

/** Proceeds with a forced sync once a majority without this node has every version that this store has. */
function confirm(ctx: StepContext): void {
  const { state } = ctx;
  const { requester } = state;
  if (!needsQuorumCheck(requester) || requester.isCleared || requester.awaited !== 0) return;
  const count = countVotersWith(ctx, requester.floor);
  if (count < ctx.deps.majority()) {
    if (haveAllReplied(state))
      armTimer(
        ctx,
        "x.probe",
        Math.min(timingOf(ctx).probeMs, reprobeDelayMs(requester.forcedAttempts)),
      );
    return;
  }
  disarmTimers(ctx, "x.probe");
  mark(ctx, "sync.confirmed", `${count} others have ${requester.floor}: this store may be cleared`);
  prepareStore(ctx);
}

/** Prepares for rows: clears the store, or keeps it for a delta copy. */
function prepareStore(ctx: StepContext): void {
  const { requester } = ctx.state;
  requester.isCleared = requester.isDelta;
  if (!requester.isDelta) {
    clear(ctx);
    return;
  }
  mark(
    ctx,
    "sync.kept",
    `flag and floor ${requester.floor} durable, and nothing cleared: what differs is fetched`,
  );
  beginCopy(ctx);
}

function clear(ctx: StepContext): void {
  const { flag } = ctx.state.requester;
  const cleared = flag === null ? [] : [syncRows.putFlag({ ...flag, isCleared: true })];
  write(ctx, "clear", {
    db: "replicated",
    batch: CLEAR,
    local: cleared,
  });
}

export function onCleared(ctx: StepContext): void {
  const { requester } = ctx.state;
  if (requester.flag === null) return;
  // The clear is recorded even if the transfer was abandoned meanwhile.
  requester.flag = { ...requester.flag, isCleared: true };
  requester.isCleared = true;
  mark(
    ctx,
    "sync.cleared",
    `notes on disk that it is copying, then clears its store; the copy must reach version ${requester.floor}`,
  );
  beginCopy(ctx);
}

/** Returns to service once a forced sync's flag is withdrawn. The store is unchanged. */
export function onWithdrawn(ctx: StepContext): void {
  const { state, snap } = ctx;
  const { requester } = state;
  requester.flag = null;
  requester.isForced = false;
  requester.durable = null;
  requester.cursor = null;
  state.synced = versionsIn(snap).last;
  if (requester.phase === "probing") probeProviders(ctx);
}

/** Whether the sync flag is set: the store may be incomplete, so the node must not vote, lead, read or provide. */
export const abstains = ({ flag }: Requester): boolean => flag !== null;
