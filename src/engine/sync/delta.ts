/**
 * The requester of a delta copy (docs/design/store-sync.md). The sync flag is set as usual, but
 * nothing is cleared. One request to the provider is in flight at a time, and is resent after a
 * timeout. The deletions and new rows of a run are committed together with the cursor, so a crash
 * needs no special handling: the next transfer walks the tree again.
 */

import { compareBytes } from "../base/bytes.ts";
import { armTimer, disarmTimers, mark } from "../base/effect-list.ts";
import type { Op } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { finishDigest } from "../store/digest.ts";
import { nextValidKey } from "../store/keys.ts";
import type { AnswerOf, WireRequest } from "../wire/messages.ts";
import { abandon, closeWalk } from "./abandon.ts";
import { readOwnRows } from "./finish.ts";
import { addProgress } from "./progress.ts";
import { type CursorRow, syncRows } from "./records.ts";
import { advanceScan } from "./scan.ts";
import { keyAfterStep, SCAN_LIMITS } from "./scan-step.ts";
import { type StepContext, sendSync, syncHeader, timingOf, write } from "./state.ts";
import {
  commitEndKey,
  compareLocalRows,
  type DeltaWalk,
  eraseFrom,
  type LeafBatch,
  nextDiffNodes,
  takeDeletes,
  takeDigests,
  takeRows,
  wantedRuns,
} from "./walk.ts";

/** The most rows that a delta copy asks for in one request. The provider replies with at most one chunk. */
const WANT_ITEMS_MAX = 2_000;

type Question =
  | {
      readonly kind: "sync.range-req";
      readonly level: number;
      readonly ends: readonly Uint8Array[];
    }
  | Wanted;
type Wanted = { readonly kind: "sync.range-want"; readonly runs: ReturnType<typeof wantedRuns> };

/** Takes the next step of a delta copy's tree comparison, unless it is waiting for a commit or a reply. */
export function advanceWalk(ctx: StepContext): void {
  const { requester } = ctx.state;
  const { walk, question, awaited, phase } = requester;
  if (walk === null || question !== null || awaited !== 0 || phase !== "copying") return;
  if (walk.root === null) ask(ctx, { kind: "sync.range-req", level: 0, ends: [] });
  else if (walk.own === null)
    return; // the local scan is still running
  else if (walk.batch !== null) workOn(ctx, walk, walk.batch);
  else compareNext(ctx, walk);
}

function compareNext(ctx: StepContext, walk: DeltaWalk): void {
  if (walk.own === null || walk.root === null) return;
  const nodes = nextDiffNodes(walk, walk.own, (rowCount) => settle(ctx, rowCount));
  const [first] = nodes;
  if (first === undefined) {
    finish(ctx, walk, walk.root);
    return;
  }
  walk.requested = nodes;
  ask(ctx, { kind: "sync.range-req", level: first.level, ends: nodes.map(({ end }) => end) });
}

/** Reads the local rows in steps, then requests the missing ones and deletes the extra ones. */
function workOn(ctx: StepContext, walk: DeltaWalk, batch: LeafBatch): void {
  if (batch.readCount < batch.runs.length) {
    const isRead = readOwnRows(ctx, () =>
      compareLocalRows(walk, batch, ctx.deps.views.read(walk.view), SCAN_LIMITS),
    );
    if (isRead === null) return;
    if (!isRead) {
      armTimer(ctx, "x.walk", 0);
      return;
    }
  }
  if (batch.wanted.length > 0 && batch.taken.length === 0)
    ask(ctx, { kind: "sync.range-want", runs: wantedRuns(batch, WANT_ITEMS_MAX) });
  else apply(ctx, batch);
}

export function onRangeDigests(
  ctx: StepContext,
  requestId: number,
  body: AnswerOf<"sync.range-digests">,
): void {
  const walk = answered(ctx, requestId, body.version, "sync.range-req");
  if (walk !== null && unlessInvalid(ctx, () => takeDigests(walk, body)) !== null) advanceWalk(ctx);
}

export function onRangeRows(
  ctx: StepContext,
  requestId: number,
  body: AnswerOf<"sync.range-rows">,
): void {
  const walk = answered(ctx, requestId, body.version, "sync.range-want");
  const batch = walk?.batch ?? null;
  if (walk === null || batch === null) return;
  const rows = unlessInvalid(ctx, () => takeRows(walk, batch, body.batch));
  if (rows === null) return;
  batch.taken = rows;
  apply(ctx, batch);
}

/** Returns the delta copy's state if this reply answers its pending request, or null for a stale reply. */
function answered(
  ctx: StepContext,
  requestId: number,
  version: number,
  kind: Question["kind"],
): DeltaWalk | null {
  const { requester } = ctx.state;
  const { walk, question } = requester;
  if (
    walk === null ||
    question === null ||
    requestId < question.requestId ||
    question.body.kind !== kind ||
    version !== walk.version
  ) {
    mark(ctx, "sync.late-range");
    return null;
  }
  requester.question = null;
  disarmTimers(ctx, "x.ask");
  return walk;
}

/** Runs `take` on a reply. Returns null if the reply is invalid, which ends the transfer. */
function unlessInvalid<T>(ctx: StepContext, take: () => T): T | null {
  try {
    return take();
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    mark(ctx, "sync.bad-range", cause.message);
    abandon(ctx, "digest-mismatch");
    return null;
  }
}

/**
 * Commits a batch's fetched rows and the deletions up to the last of them, with the cursor. If
 * there are many deletions, only the first part is committed.
 */
function apply(ctx: StepContext, batch: LeafBatch): void {
  const { requester } = ctx.state;
  const { walk, cursor } = requester;
  if (walk === null || cursor === null) return;
  const hasAll = batch.wanted.length === 0;
  const goal = (hasAll ? batch.runs.at(-1)?.end : batch.taken.at(-1)?.key) ?? new Uint8Array(0);
  const upTo = commitEndKey(batch, goal);
  const rows = batch.taken.filter(({ key }) => compareBytes(key, upTo) <= 0);
  batch.taken = batch.taken.slice(rows.length);
  const ops = [...takeDeletes(batch, upTo), ...rows];
  if (hasAll && upTo === goal) {
    walk.batch = null;
    for (const { items } of batch.runs) settle(ctx, items.length);
  }
  if (ops.length === 0) advanceWalk(ctx);
  else
    store(ctx, { ...cursor, number: cursor.number + 1, cursor: nextValidKey(upTo) ?? upTo }, ops);
}

function store(ctx: StepContext, row: CursorRow, batch: readonly Op[]): void {
  ctx.state.requester.cursor = row;
  write(ctx, "copy", { db: "replicated", batch, local: [syncRows.putCursor(row)] });
}

/** Ends a delta copy by deleting the local rows after the provider's last key, in bounded steps. */
function finish(ctx: StepContext, walk: DeltaWalk, root: NonNullable<DeltaWalk["root"]>): void {
  const { requester } = ctx.state;
  if (requester.cursor === null) return;
  const from = walk.restAt ?? nextValidKey(root.end);
  const rest = readOwnRows(ctx, () => ({
    at: from === null ? null : keyAfterStep(ctx.deps.views.read(walk.view), from),
  }));
  if (rest === null) return;
  const row = { ...requester.cursor, number: requester.cursor.number + 1, cursor: rest.at };
  if (from !== null && rest.at !== null) {
    walk.restAt = rest.at;
    store(ctx, row, [{ op: "delRange", key: from, end: rest.at }]);
    return;
  }
  mark(
    ctx,
    "sync.walked",
    `runs that differed: ${walk.runCount}, rows taken: ${walk.takenCount}, dropped: ${walk.erasedCount}`,
  );
  requester.root = root.digest;
  closeWalk(ctx);
  store(ctx, row, eraseFrom(from));
}

export function onWalkTimer(ctx: StepContext): void {
  const { walk } = ctx.state.requester;
  if (walk === null) return;
  if (walk.own !== null) {
    advanceWalk(ctx);
    return;
  }
  const isDone = readOwnRows(ctx, () => advanceScan(ctx, walk));
  if (isDone === null) return;
  if (isDone) {
    walk.own = finishDigest(walk.build);
    advanceWalk(ctx);
  } else armTimer(ctx, "x.walk", 0);
}

// ------------------------------------------------------------------ requests

function ask(ctx: StepContext, body: Question): void {
  const { provider, transfer, walk } = ctx.state.requester;
  if (provider === null || transfer === null || walk === null) return;
  const about: WireRequest = { ...body, ...syncHeader(ctx), transfer, version: walk.version };
  ctx.state.requester.question = {
    requestId: sendSync(ctx, provider, about, { what: "range" }),
    body: about,
  };
  armTimer(ctx, "x.ask", timingOf(ctx).stallMs);
}

/**
 * Resends the request after a timeout. A reply to either counts: on a slow link the first may still
 * be coming.
 */
export function resendRangeRequest(ctx: StepContext): void {
  const { requester } = ctx.state;
  const { question, provider } = requester;
  if (question === null || provider === null) return;
  mark(ctx, "sync.asked-again", `${provider} has not answered`);
  sendSync(ctx, provider, question.body, { what: "range" });
  armTimer(ctx, "x.ask", timingOf(ctx).stallMs);
}

/** Counts rows as done, whether they were fetched or already equal. */
function settle(ctx: StepContext, rowCount: number): void {
  const { progress } = ctx.state.requester;
  if (progress !== null)
    addProgress(
      progress,
      rowCount,
      Math.round((rowCount * progress.bytes) / Math.max(1, progress.keys)),
      ctx.monotonicMs,
    );
}
