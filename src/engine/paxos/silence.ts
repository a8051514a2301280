/**
 * Lists the members that are not responding, for errors, `/health` and `/status`. It is
 * informational: no vote or lease depends on it.
 */

import type { NodeId } from "../base/ids.ts";
import {
  adaptiveTimeout,
  decayedPeakMs,
  newResponseTime,
  recordResponse,
} from "../base/progress.ts";
import { majorityOf, type PaxosMember } from "./cluster/cluster-map.ts";
import { leaseHolds } from "./core/leases.ts";
import { isLeaderReady } from "./core/reads.ts";
import { otherVoters } from "./queries.ts";
import type { LeaderState } from "./state/leader.ts";
import type { PaxosState, StepContext } from "./state.ts";

/**
 * A member counts as silent after this many lease periods. One may pass during a normal election.
 */
const SILENT_LEASES = 2;
/** A gap of this many lease periods between two acks is an outage, however slow the member is. */
const LATE_LEASES_MAX = 4;

/** When a client's request times out, its error names the members that have not answered for this long. */
const ASKED_MS = 100;

/** Lists the unresponsive voters: on a leader, those without a valid lease; elsewhere, those silent for `afterMs`. */
export function silentMembers(
  state: PaxosState,
  monotonicMs: number,
  afterMs = SILENT_LEASES * state.config.timing.leaseMs,
): NodeId[] {
  const { leading } = state;
  const { unansweredMs } = state.pacing;
  const isSilent = (member: PaxosMember): boolean =>
    leading === null
      ? monotonicMs - (unansweredMs.get(member.id) ?? monotonicMs) >= afterMs
      : !leaseHolds(leading, member, monotonicMs);
  return otherVoters(state)
    .filter(isSilent)
    .map(({ id }) => id);
}

/**
 * Whether a member is silent although it is still being asked. A follower asks only its leader, so what it
 * knows of a fellow follower is as old as the last election.
 */
export function isStillSilent(state: PaxosState, member: NodeId, monotonicMs: number): boolean {
  const isAsked = state.leading !== null || state.leader === null || state.leader === member;
  return isAsked && silentMembers(state, monotonicMs).includes(member);
}

export function recordAckGap(
  { state, monotonicMs }: StepContext,
  leading: LeaderState,
  { number }: PaxosMember,
): void {
  const gapMs = monotonicMs - (leading.pacing.ackedMs.get(number) ?? monotonicMs);
  if (gapMs < LATE_LEASES_MAX * state.config.timing.leaseMs)
    recordResponse(
      leading.pacing.ackGaps.getOrInsertComputed(number, newResponseTime),
      gapMs,
      monotonicMs,
    );
}

/** Whether the leader may still expect the member's next ack, since its recent ones came late. */
function isOnlyLate(
  { leading, config }: PaxosState,
  { number }: PaxosMember,
  monotonicMs: number,
): boolean {
  const gaps = leading?.pacing.ackGaps.get(number);
  const ackedMs = leading?.pacing.ackedMs.get(number);
  if (gaps === undefined || ackedMs === undefined) return false;
  const { leaseMs } = config.timing;
  const allowedMs = adaptiveTimeout(leaseMs, decayedPeakMs(gaps, monotonicMs));
  return (
    allowedMs > leaseMs && monotonicMs - ackedMs < Math.min(allowedMs, LATE_LEASES_MAX * leaseMs)
  );
}

/** Lists the members to report as down: the silent ones, except those whose acks are merely slow. */
export function lostMembers(state: PaxosState, monotonicMs: number): NodeId[] {
  const silent = silentMembers(state, monotonicMs);
  return otherVoters(state)
    .filter((member) => silent.includes(member.id) && !isOnlyLate(state, member, monotonicMs))
    .map(({ id }) => id);
}

/** Whether this member leads and a majority is responsive. This is for display, and does not permit reads. */
export const leadsMajority = (state: PaxosState, monotonicMs: number): boolean =>
  isLeaderReady(state) &&
  state.map.members.length - lostMembers(state, monotonicMs).length >= majorityOf(state.map);

/** The reason given to a client whose request timed out. */
export function timeoutReason(state: PaxosState, monotonicMs: number): string {
  const silent = silentMembers(state, monotonicMs, ASKED_MS);
  if (silent.length > 0) return `no answer from ${silent.join(", ")}`;
  if (state.applying.refusedUpTo !== null)
    return `its store is full: ${state.applying.unapplied.length} versions wait for room`;
  if (isLeaderReady(state)) return "it leads, and has not committed it yet";
  return state.leader === null || state.leading !== null
    ? "no leader is known, though every member is responding"
    : `the leader, ${state.leader}, has not committed it yet`;
}
