/**
 * Lists the members that are not responding, for errors, `/health` and `/status`. It is
 * informational: no vote or lease depends on it.
 */
import type { NodeId } from "../base/ids.ts";
import type { Member } from "./cluster-map.ts";
import { leaseHolds, othersOf } from "./queries.ts";
import type { PaxosState } from "./state.ts";

/**
 * A member counts as silent after this many lease periods. One may pass during a normal election.
 */
const SILENT_LEASES = 2;

/**
 * The shorter threshold used when a client's request has timed out: a healthy member answers in a
 * few milliseconds.
 */
const ASKED_MS = 100;

/**
 * On a leader, the members without a valid lease. Elsewhere, those that have not answered for
 * `afterMs`.
 */
export function silentMembers(
  state: PaxosState,
  upMs: number,
  afterMs = SILENT_LEASES * state.config.timing.leaseMs,
): NodeId[] {
  const { leading, unansweredMs } = state;
  const isSilent = (member: Member): boolean =>
    leading === null
      ? upMs - (unansweredMs.get(member.id) ?? upMs) >= afterMs
      : !leaseHolds(leading, member, upMs);
  return othersOf(state)
    .filter(isSilent)
    .map(({ id }) => id);
}

/**
 * Whether a member is silent although it is still being asked. A follower asks only its leader, so what it
 * knows of a fellow follower is as old as the last election.
 */
export function isStillSilent(state: PaxosState, member: NodeId, upMs: number): boolean {
  const isAsked = state.leading !== null || state.leader === null || state.leader === member;
  return isAsked && silentMembers(state, upMs).includes(member);
}

/** The reason given to a client whose request timed out. */
export function silenceText(state: PaxosState, upMs: number): string {
  const silent = silentMembers(state, upMs, ASKED_MS);
  if (silent.length > 0) return `no answer from ${silent.join(", ")}`;
  if (state.refusedUpTo !== null)
    return `its store is full: ${state.unapplied.length} versions wait for room`;
  return state.leader === null || state.leading !== null
    ? "no leader is known, though every member is responding"
    : `the leader, ${state.leader}, has not committed it yet`;
}
