/**
 * The history of chosen versions (docs/design/paxos.md). They are added in order, each chained to
 * the previous hash. A version is visible at once and is applied to `replicated` later, in one
 * commit with all others that wait. The node stops if a hash does not chain, which means that two
 * histories have met, or if a version has a newer format. The proposer and learner, not this file,
 * decide what is chosen.
 */
import { arm, halt } from "../base/effect-list.ts";
import type { Op } from "../base/effects.ts";
import { replicatedKeys } from "../store/keys.ts";
import { lastOp } from "../store/versions.ts";
import { ACCEPTED_COUNT_MAX } from "../wire/paxos-messages.ts";
import { settleOutcomes } from "./clients.ts";
import { mapIn } from "./cluster-map.ts";
import { newerFormat } from "./formats.ts";
import { emptyLayer, layOver, opsOf } from "./layer.ts";
import { follows } from "./records.ts";
import { type Entry, moveAhead, type PaxosState, type Turn, writeApply } from "./state.ts";
import { firstIn, hasErasedEnough } from "./trim.ts";
import { waitingLayer } from "./view.ts";

/** `lagCount` of a real node: a second of one client's puts. The rest of what members accept is for versions in flight, and for leaders to come. */
export const LAG_COUNT = ACCEPTED_COUNT_MAX - 128;
/** Applying may lag by so many bytes, or by `lagCount` versions: reads lay what waits over the snapshot. */
const LAG_BYTES_MAX = 8 * 1_024 * 1_024;
/**
 * A commit of the store flushes pages all over its file, and every vote on that disk waits behind it: it waits for so much of the
 * lag that there may be, for so many bytes, or for so long; and many times longer where versions still come, since most of those rows are written again.
 */
const APPLY_SHARE = 0.66;
/** Of a long lag all but so many versions, which come while the commit is under way. */
const APPLY_ROOM_COUNT = 128;
const APPLY_BYTES = 4 * 1_024 * 1_024;
const APPLY_MS = 20;
const APPLY_WAITS_MAX = 100;
/** As often where somebody follows the store's changes. */
const FOLLOWED_WAITS_MAX = 2;
/** Versions still come while one came within so much for each that waits: the more there are, the more a commit too early costs. */
const COMES_MS = 5;
const COMES_MS_MAX = 50;
/** Versions are laid over the snapshot when somebody reads, behind a vote, or so many at a time. */
const UNLAID_COUNT_MAX = 32;
export const APPLY_TIMER = "apply";

/** Whether one more version may become visible before older ones are applied. */
export const hasLagRoom = ({ config, unapplied, unappliedBytes }: PaxosState): boolean =>
  unapplied.length < config.lagCount && unappliedBytes < LAG_BYTES_MAX;

/** The same for what clients ask for. A full store leaves some: each leader to come has a version of its own. */
const FULL_SHARE = 3 / 4;
export const hasLagRoomForClients = (state: PaxosState): boolean =>
  hasLagRoom(state) &&
  !(state.refusedUpTo !== null && state.unapplied.length >= state.config.lagCount * FULL_SHARE);

/** Takes a version as chosen; false where it does not fit, and the node is stopping. */
export function learn(turn: Turn, entry: Entry): boolean {
  const { state } = turn;
  if (entry.version !== state.last + 1 || !follows(entry, state.lastHash)) {
    halt(
      turn,
      "PAXOS_FORK",
      `version ${entry.version} is chosen and does not follow ${state.last} here`,
    );
    return false;
  }
  const newer = newerFormat(turn.services, entry.ops);
  if (newer !== null) {
    halt(turn, "STORE_FORMAT", `version ${entry.version}: ${newer}`);
    return false;
  }
  state.last = entry.version;
  state.lastHash = entry.hash;
  state.accepted.delete(entry.version);
  state.unapplied.push({ version: entry.version, ballot: entry.ballot, batch: entry.batch });
  state.unappliedBytes += entry.batch.length;
  state.comesUntilMs = turn.upMs + Math.min(COMES_MS * state.unapplied.length, COMES_MS_MAX);
  if (state.unlaid.push(entry) >= UNLAID_COUNT_MAX) waitingLayer(state);
  const first = firstIn(entry.ops) ?? state.first;
  state.erasedCount += first - state.first;
  state.first = first;
  state.map = mapIn(entry.ops) ?? state.map;
  settleOutcomes(turn, entry);
  return true;
}

const enoughOf = (lagCount: number): number =>
  Math.max(lagCount * APPLY_SHARE, lagCount - APPLY_ROOM_COUNT);

/** Puts what waits into the store, in one commit, once there is enough of it or it has waited long enough. */
export function apply(turn: Turn): void {
  const { state } = turn;
  if (state.applying === "asked" || state.isFull || state.unapplied.length === 0) return;
  const isEnough =
    state.unapplied.length >= enoughOf(state.config.lagCount) ||
    state.unappliedBytes >= APPLY_BYTES ||
    hasErasedEnough(state);
  if (state.applying !== "due" && !isEnough) {
    const from = turn.out.length;
    if (state.applying === "idle") arm(turn, APPLY_TIMER, APPLY_MS);
    moveAhead(turn, from);
    state.applying = "waits";
    return;
  }
  state.applying = "asked";
  state.applyWaits = 0;
  state.erasedCount = 0;
  if (state.leaving.rows.size + state.leaving.ranges.length === 0)
    state.leaving = waitingLayer(state);
  else layOver(state.leaving, waitingLayer(state)); // the last commit found no room
  state.waiting = emptyLayer();
  const batch: Op[] = opsOf(state.leaving);
  for (const { version, batch: encoded } of state.unapplied)
    if (version >= state.first)
      batch.push({
        op: "put",
        key: replicatedKeys.version(version),
        value: encoded,
        wroteAt: version,
      });
  batch.push(lastOp(state.last));
  writeApply(turn, state.last, batch);
}

/** Somebody looks at what is in the store: who asks again in a moment shall find there what is chosen by now. */
export function applySoon(state: PaxosState): void {
  if (state.applying === "waits") state.applying = "due";
}

export function onApplyTimer(turn: Turn): void {
  const { state, upMs } = turn;
  if (state.applying !== "waits") return;
  const waitsMax = state.isFollowed ? FOLLOWED_WAITS_MAX : APPLY_WAITS_MAX;
  if (++state.applyWaits < waitsMax && upMs < state.comesUntilMs) arm(turn, APPLY_TIMER, APPLY_MS);
  else state.applying = "due";
}

export function onApplied({ state }: Turn, upTo: number): void {
  state.applying = "idle";
  if (state.refusedUpTo !== null) state.demotedUntilMs = 0; // there is room again
  state.refusedUpTo = null;
  state.leaving = emptyLayer();
  state.applied = upTo;
  const count = state.unapplied.findLastIndex(({ version }) => version <= upTo) + 1;
  for (const { batch } of state.unapplied.splice(0, count)) state.unappliedBytes -= batch.length;
}
