/**
 * The requester from the last chunk until the sync flag is cleared (docs/design/store-sync.md). A
 * copy of one snapshot is compared with that snapshot's root. A copy of several snapshots is first
 * made consistent by replaying every version since the oldest, then compared at the provider's
 * version. The local root is computed by reading back every row. The flag is never cleared without
 * this check.
 */
import { equalBytes, toHex } from "../base/bytes.ts";
import { armTimer, emitAnswer, halt, mark } from "../base/effect-list.ts";
import type { Op } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { finishDigest } from "../store/digest.ts";
import { batchHash, numberedSpan, SINGLE_DELETES_MAX, versionsIn } from "../store/versions.ts";
import type { AnswerOf } from "../wire/messages.ts";
import { abandon, closeScan, forgetTransfer } from "./abandon.ts";
import { chunkAck } from "./begin.ts";
import { pausesAfter } from "./pause.ts";
import { probeProviders } from "./probe.ts";
import { decodeChained, replayOps, syncRows } from "./records.ts";
import { advanceScan, newScan } from "./scan.ts";
import {
  enterRequester,
  type StepContext,
  sendSync,
  syncHeader,
  timingOf,
  write,
} from "./state.ts";

/** Starts the verification or the replay, once every copied row is durable. */
export function verifyOrReplay(ctx: StepContext): void {
  const { state } = ctx;
  const { cursor, root, start } = state.requester;
  if (cursor === null) return;
  if (start !== null) emitAnswer(ctx, start.id, chunkAck(ctx, cursor));
  state.requester.start = null;
  // The snapshot may be older than what this node had when its flag was set. The later versions are
  // then replayed as usual.
  const isWhole = cursor.version >= state.requester.floor;
  if (root !== null && isWhole) {
    state.requester.verify = { version: cursor.version, root };
    startScan(ctx);
    return;
  }
  enterRequester(state, "replaying");
  replayNext(ctx);
}

/**
 * Takes the next step: requests more versions, requests the provider's root, or computes the local
 * one.
 */
function replayNext(ctx: StepContext): void {
  const { requester } = ctx.state;
  const { cursor, provider, transfer, verify } = requester;
  if (cursor === null || provider === null || transfer === null) return;
  if (verify !== null && verify.version === cursor.position) startScan(ctx);
  else if (verify !== null || requester.newest !== cursor.position) requestRecent(ctx);
  // This node now needs a newer version than the provider has, so another provider continues the copy.
  else if (cursor.position < requester.floor) abandon(ctx, "behind", avoidProviderMs(ctx));
  else
    sendSync(
      ctx,
      provider,
      { kind: "sync.verify-req", ...syncHeader(ctx), transfer },
      { what: "verify" },
    );
}

function requestRecent(ctx: StepContext): void {
  const { cursor, provider, transfer } = ctx.state.requester;
  if (cursor === null || provider === null || transfer === null) return;
  sendSync(
    ctx,
    provider,
    { kind: "sync.recent-req", ...syncHeader(ctx), transfer, from: cursor.position + 1 },
    { what: "recent" },
  );
}

/** Retries after a lost request or reply. A late reply changes nothing. */
export function retryReplay(ctx: StepContext): void {
  const { requester } = ctx.state;
  if (requester.phase === "replaying" && requester.awaited === 0) replayNext(ctx);
}

export function onReplayBatch(ctx: StepContext, body: AnswerOf<"sync.recent">): void {
  const { requester } = ctx.state;
  const { cursor, verify } = requester;
  if (requester.ahead === "asked" && body.from === (cursor?.position ?? 0) + 1) {
    requester.ahead = body;
    return;
  }
  if (
    requester.phase !== "replaying" ||
    cursor === null ||
    requester.awaited !== 0 ||
    body.from !== cursor.position + 1
  ) {
    mark(ctx, "sync.late-recent", `versions from ${body.from} on were not waited for`);
    return;
  }
  requester.newest = body.last;
  const upTo = verify?.version ?? Number.POSITIVE_INFINITY;
  const ops: Op[] = [];
  let { position, positionHash } = cursor;
  let erasedCount = 0;
  try {
    for (const raw of body.batches) {
      // Bound the rows that one commit deletes, since trims come in a burst once a trim hold ends.
      if (position === upTo || erasedCount >= SINGLE_DELETES_MAX) break;
      const decoded = decodeChained(raw, position + 1, positionHash);
      for (const op of decoded.batch)
        if (op.op === "delRange") erasedCount += numberedSpan(op.key, op.end)?.count ?? 0;
      for (const op of replayOps(position + 1, raw, decoded)) ops.push(op);
      position++;
      positionHash = batchHash(raw);
    }
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    // Two histories both count as committed, so the node must halt.
    if (cause.code === "PAXOS_FORK") halt(ctx, cause.code, cause.message);
    else abandon(ctx, "digest-mismatch");
    return;
  }
  if (position === cursor.position) {
    if (body.last > position) {
      abandon(ctx, "trimmed");
      return;
    }
    replayNext(ctx);
    return;
  }
  requester.cursor = { ...cursor, position, positionHash };
  // Request more while these are written. Alternating would never catch up under writes.
  if (body.last > position && position !== upTo) {
    requestRecent(ctx);
    requester.ahead = "asked";
  }
  write(ctx, "replay", {
    db: "replicated",
    batch: ops,
    local: [syncRows.putCursor(requester.cursor)],
  });
}

export function onReplayed(ctx: StepContext): void {
  const { requester } = ctx.state;
  requester.durable = requester.cursor;
  requester.backoffMs = 0;
  const { ahead, verify, cursor } = requester;
  requester.ahead = null;
  if (ahead === null || verify?.version === cursor?.position) replayNext(ctx);
  else if (ahead !== "asked") onReplayBatch(ctx, ahead);
}

export function onProviderRoot(ctx: StepContext, body: AnswerOf<"sync.verify">): void {
  const { requester } = ctx.state;
  if (
    requester.phase !== "replaying" ||
    requester.cursor === null ||
    body.version < requester.cursor.position
  ) {
    mark(ctx, "sync.late-verify", `a root at ${body.version} was not waited for`);
    return;
  }
  requester.verify = { version: body.version, root: body.root };
  if (requester.awaited === 0) replayNext(ctx);
}

// ------------------------------------------------------------------ the local root

function startScan(ctx: StepContext): void {
  const { state, deps } = ctx;
  enterRequester(state, "verifying");
  state.requester.scan = newScan(
    state.config,
    deps.views.open(),
    state.requester.verify?.version ?? 0,
  );
  armTimer(ctx, "x.scan", 0);
}

export function stepLocalVerify(ctx: StepContext): void {
  const { requester } = ctx.state;
  const { scan, verify } = requester;
  if (scan === null || verify === null) return;
  const isDone = readOwnRows(ctx, () => advanceScan(ctx, scan));
  if (isDone === null) return;
  if (!isDone) {
    armTimer(ctx, "x.scan", 0);
    return;
  }
  const { digest } = finishDigest(scan.build);
  closeScan(ctx);
  const { last } = versionsIn(ctx.snap);
  if (!equalBytes(digest, verify.root)) {
    onRootMismatch(
      ctx,
      `root ${toHex(digest)} at ${last}, ${requester.provider} has ${toHex(verify.root)} at ${verify.version}`,
    );
    return;
  }
  if (last < requester.floor) {
    startOver(ctx, `the copy ends at ${last}, below the floor ${requester.floor}`);
    return;
  }
  mark(
    ctx,
    "sync.verified",
    `its copy has the same root hash as ${requester.provider} at version ${last}`,
  );
  if (!pausesAfter(ctx, "consistent")) removeFlag(ctx);
}

/** Removes the flag of a copy that has been verified. */
export function removeFlag(ctx: StepContext): void {
  const { last } = versionsIn(ctx.snap);
  const batch = [syncRows.dropFlag(), syncRows.dropCursor(), syncRows.putFloor(last)];
  write(ctx, "finish", { db: "local", batch });
}

/**
 * Handles a copy whose root is wrong. The differences are fetched once, from any provider. If that
 * fails too, the copy is discarded, another provider is asked, and `sync.alarm` is traced.
 */
function onRootMismatch(ctx: StepContext, text: string): void {
  const { requester } = ctx.state;
  if (requester.isRepairing) {
    startOver(ctx, text);
    return;
  }
  mark(ctx, "sync.mismatch", text);
  requester.isRepairing = true;
  again(ctx, 0);
}

/**
 * Runs a read of the local rows. Returns null if one is damaged: the sync then restarts as a full
 * copy, which reads none of them.
 */
export function readOwnRows<T>(ctx: StepContext, read: () => T): T | null {
  try {
    return read();
  } catch (cause) {
    if (!(cause instanceof EngineError) || cause.code !== "STORE_CORRUPT") throw cause;
    startOver(ctx, `a row here is damaged: ${cause.message}`, 0);
    return null;
  }
}

function startOver(ctx: StepContext, text: string, avoidMs = avoidProviderMs(ctx)): void {
  const { requester } = ctx.state;
  mark(ctx, "sync.alarm", text);
  requester.isRepairing = false;
  requester.avoidsDelta = true;
  again(ctx, avoidMs);
}

function again(ctx: StepContext, avoidMs: number): void {
  abandon(ctx, "digest-mismatch", avoidMs);
  ctx.state.requester.cursor = null;
  write(ctx, "restart", { db: "local", batch: [syncRows.dropCursor()] });
}

/** How long to avoid a provider whose copy had a wrong root or was too old for this node. */
const avoidProviderMs = (ctx: StepContext): number => 2 * timingOf(ctx).timeoutMs;

/** Ends the sync once the flag is durably cleared. Paxos then catches up as usual. */
export function onFinished(ctx: StepContext): void {
  const { state, snap } = ctx;
  const { requester } = state;
  const { provider, transfer } = requester;
  const { last } = versionsIn(snap);
  requester.flag = null;
  requester.floor = last;
  requester.durable = null;
  requester.cursor = null;
  requester.isForced = false;
  requester.isRepairing = false;
  requester.avoidsDelta = false;
  requester.failures.clear();
  state.synced = last;
  mark(ctx, "sync.flag-off", `the copy is complete at version ${last}, so the flag is off`);
  if (provider !== null && transfer !== null)
    sendSync(
      ctx,
      provider,
      { kind: "sync.done", ...syncHeader(ctx), transfer, version: last },
      { what: "told" },
    );
  if (requester.phase !== "verifying") return; // abandoned meanwhile, so already probing
  forgetTransfer(ctx);
  enterRequester(state, "probing");
  probeProviders(ctx);
}
