/**
 * The history of chosen versions (docs/design/paxos.md). They are added in order, each chained to
 * the previous hash. A version is visible at once and is applied to `replicated` later, in one
 * commit with all others that wait. The node stops if a hash does not chain, which means that two
 * histories have met, or if a version has a newer format. The proposer and learner, not this file,
 * decide what is chosen.
 */
import { armTimer, halt } from "../base/effect-list.ts";
import type { Op } from "../base/effects.ts";
import { decodeBatch } from "../store/batch.ts";
import { replicatedKeys } from "../store/keys.ts";
import { putLastVersion, versionOps } from "../store/versions.ts";
import { ACCEPTED_COUNT_MAX } from "../wire/paxos-messages.ts";
import { replyToChosen } from "./clients.ts";
import { choose, continuesHistory } from "./core/commit.ts";
import type { PaxosEntry } from "./core/state.ts";
import { moveBeforeWrites, writeApply } from "./effects.ts";
import { whyFormatTooNew } from "./services/formats.ts";
import { addToOverlay, emptyOverlay, mergeOverlay, overlayOps } from "./services/overlay.ts";
import { countAppended } from "./services/services.ts";
import { mergeWaiting } from "./services/view.ts";
import { isSmallCommitDue, takeSmallCommit } from "./space.ts";
import type { ApplyingState } from "./state/applying.ts";
import type { PaxosState, StepContext } from "./state.ts";
import { isTrimBacklogFull } from "./trim.ts";

/**
 * How many chosen versions may await applying in production: about a second of one client's puts. The
 * rest of the accept limit is for versions in flight and for future leaders.
 */
export const APPLY_LAG_MAX = ACCEPTED_COUNT_MAX - 128;
/**
 * Applying may lag by this many bytes, or by `lagCount` versions. Reads overlay the backlog on the
 * snapshot.
 */
const LAG_BYTES_MAX = 8 * 1_024 * 1_024;
/**
 * Chosen versions are applied to LMDB in batches, because each commit delays journal fsyncs on the
 * same disk. A batch is applied when the backlog nears `lagCount`, reaches 2 MiB, or is 20 ms old.
 * While writes keep arriving, the 20 ms stretch to at most 2 s, since most of those rows will be
 * rewritten.
 */
const APPLY_SHARE = 0.66;
/** With a large `lagCount`, a commit starts this many versions short of it, since more arrive meanwhile. */
const APPLY_MARGIN_COUNT = 128;
const APPLY_BYTES = 2 * 1_024 * 1_024;
/**
 * This many appended rows trigger an apply. They are never rewritten, so waiting saves nothing, and
 * every client waits while a commit is encoded. Each version's first appended row does not count: a
 * lone client meets a large commit only once in thousands of writes.
 */
export const APPLY_APPENDED_COUNT = 512;
/**
 * A backlog with more appended and deleted rows than this goes in several commits of about this many
 * operations, since the rows of a commit are encoded in one step.
 */
export const COMMIT_OPS_MAX = 1_024;
const APPLY_MS = 20;
const APPLY_WAITS_MAX = 100;
/** How many `APPLY_MS` periods a store commit may be postponed while a client is watching the store. */
const FOLLOWED_WAITS_MAX = 2;
/**
 * Writes count as still arriving, which postpones a commit, for this long per unapplied version after
 * the last write. The larger the backlog, the more an early commit costs.
 */
const COMES_MS = 5;
const COMES_MS_MAX = 50;
/**
 * After a store commit, sparse writes postpone the next for this multiple of its duration. Otherwise a
 * disk that takes 10 ms for a vote gets a commit after every second vote, and becomes slower still.
 */
export const APPLY_PAUSE_FACTOR = 10;
/**
 * Chosen versions are merged into the overlay on a read, after a vote, or when this many are
 * waiting.
 */
const UNMERGED_COUNT_MAX = 32;
export const APPLY_TIMER = "apply";

/** Whether the apply backlog can take one more version. */
export const hasApplyCapacity = ({ config, applying }: PaxosState): boolean =>
  applying.unapplied.length < config.lagCount && applying.unappliedBytes < LAG_BYTES_MAX;

/** The share of the apply backlog that clients may fill while the store is full. The rest is for new leaders. */
const FULL_SHARE = 3 / 4;
/** The most deletes in the apply backlog. A delete is short, but costs reads and commits as much as any row. */
const LAG_DELETES_MAX = 2 * COMMIT_OPS_MAX;
export const hasClientCapacity = (state: PaxosState): boolean =>
  hasApplyCapacity(state) &&
  state.applying.deletedCount < LAG_DELETES_MAX &&
  !(
    state.applying.refusedUpTo !== null &&
    state.applying.unapplied.length >= state.config.lagCount * FULL_SHARE
  );

/** Records a version as chosen. Returns false, and halts the node, on a broken hash chain or a newer format. */
export function learn(ctx: StepContext, entry: PaxosEntry): boolean {
  const { state } = ctx;
  const { applying } = state;
  if (!continuesHistory(state, entry)) {
    halt(
      ctx,
      "PAXOS_FORK",
      `version ${entry.version} is chosen and does not follow ${state.last} here`,
    );
    return false;
  }
  const newer = whyFormatTooNew(ctx.services, entry.ops);
  if (newer !== null) {
    halt(ctx, "STORE_FORMAT", `version ${entry.version}: ${newer}`);
    return false;
  }
  const firstBefore = state.first;
  choose(state, entry);
  applying.unapplied.push({ version: entry.version, ballot: entry.ballot, batch: entry.batch });
  applying.unappliedBytes += entry.batch.length;
  const comesMs =
    ctx.monotonicMs < applying.restsUntilMs ? COMES_MS_MAX : COMES_MS * applying.unapplied.length;
  applying.comesUntilMs = ctx.monotonicMs + Math.min(comesMs, COMES_MS_MAX);
  const isLarge = entry.ops.length >= COMMIT_OPS_MAX / 8;
  if (applying.unmerged.push(entry) >= UNMERGED_COUNT_MAX || isLarge) mergeWaiting(applying);
  if (isLarge) applying.deletedCount += entry.ops.filter(({ op }) => op === "del").length;
  applying.erasedCount += state.first - firstBefore;
  applying.appendedCount += Math.max(0, countAppended(ctx.services, entry.ops) - 1);
  replyToChosen(ctx, entry);
  return true;
}

const enoughOf = (lagCount: number): number =>
  Math.max(lagCount * APPLY_SHARE, lagCount - APPLY_MARGIN_COUNT);

/** Applies the backlog to the store in one commit, once it is large or old enough. */
export function applyBacklog(ctx: StepContext): void {
  const { state } = ctx;
  const { applying } = state;
  if (applying.stage === "asked" || applying.isFull || applying.unapplied.length === 0) return;
  const isEnough =
    applying.unapplied.length >= enoughOf(state.config.lagCount) ||
    applying.unappliedBytes >= APPLY_BYTES ||
    applying.appendedCount >= APPLY_APPENDED_COUNT ||
    applying.deletedCount >= COMMIT_OPS_MAX / 2 ||
    applying.applied < applying.partsUpTo ||
    isTrimBacklogFull(state) ||
    isSmallCommitDue(applying);
  if (applying.stage !== "due" && !isEnough) {
    const from = ctx.out.length;
    if (applying.stage === "idle") armTimer(ctx, APPLY_TIMER, APPLY_MS);
    moveBeforeWrites(ctx, from);
    applying.stage = "waits";
    return;
  }
  applying.stage = "asked";
  applying.applyWaits = 0;
  const part = takeSmallCommit(state);
  if (part !== null) applying.partsUpTo = 0;
  else if (applying.applied >= applying.partsUpTo) {
    if (applying.leaving.rows.size + applying.leaving.ranges.length === 0)
      applying.leaving = mergeWaiting(applying);
    else mergeOverlay(applying.leaving, mergeWaiting(applying)); // the last commit failed for lack of space
    applying.waiting = emptyOverlay();
    if (applying.appendedCount + applying.deletedCount > COMMIT_OPS_MAX)
      applying.partsUpTo = state.last;
  } else return void writeApply(ctx, ...nextPart(applying));
  applying.erasedCount = 0;
  applying.appendedCount = 0;
  applying.deletedCount = 0;
  if (part !== null) writeApply(ctx, part.upTo, part.batch);
  else if (applying.applied < applying.partsUpTo) writeApply(ctx, ...nextPart(applying));
  else writeApply(ctx, state.last, wholeBacklog(state));
}

/** Builds the next partial commit of the versions up to `partsUpTo`. They all stay in `leaving` until the last part. */
function nextPart({ unapplied, applied, partsUpTo }: ApplyingState): [upTo: number, batch: Op[]] {
  const stored = emptyOverlay();
  let upTo = applied;
  for (const { version, batch } of unapplied) {
    if (version > partsUpTo || stored.rows.size >= COMMIT_OPS_MAX) break;
    upTo = version;
    addToOverlay(stored, version, versionOps(version, batch, decodeBatch(batch).batch));
  }
  return [upTo, [...overlayOps(stored), putLastVersion(upTo)]];
}

function wholeBacklog(state: PaxosState): Op[] {
  const batch: Op[] = overlayOps(state.applying.leaving);
  for (const { version, batch: encoded } of state.applying.unapplied)
    if (version >= state.first)
      batch.push({
        op: "put",
        key: replicatedKeys.version(version),
        value: encoded,
        wroteAt: version,
      });
  batch.push(putLastVersion(state.last));
  return batch;
}

/**
 * Applies the backlog now, so that a peer that probes again shortly finds in the store what is
 * chosen by now.
 */
export function applySoon(state: PaxosState): void {
  if (state.applying.stage === "waits") state.applying.stage = "due";
}

export function onApplyTimer(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  const { applying } = state;
  if (applying.stage !== "waits") return;
  const waitsMax = applying.isFollowed ? FOLLOWED_WAITS_MAX : APPLY_WAITS_MAX;
  if (++applying.applyWaits < waitsMax && monotonicMs < applying.comesUntilMs)
    armTimer(ctx, APPLY_TIMER, APPLY_MS);
  else applying.stage = "due";
}

/** Handles a finished store commit, which was requested at `sinceMs`. */
export function onApplied(
  { state, monotonicMs }: StepContext,
  upTo: number,
  sinceMs: number,
): void {
  const { applying } = state;
  applying.restsUntilMs = monotonicMs + (state.config.restFactor ?? 0) * (monotonicMs - sinceMs);
  applying.stage = "idle";
  if (applying.refusedUpTo !== null) state.pacing.demotedUntilMs = 0; // the disk has free space again
  applying.refusedUpTo = null;
  if (upTo >= applying.partsUpTo) applying.leaving = emptyOverlay();
  applying.applied = upTo;
  const count = applying.unapplied.findLastIndex(({ version }) => version <= upTo) + 1;
  for (const { batch } of applying.unapplied.splice(0, count))
    applying.unappliedBytes -= batch.length;
}
