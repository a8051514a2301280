/**
 * The rules of leases. A member that grants one promises no other ballot until it ends. The leader
 * counts it from the sending, less a margin for clock drift, so its count ends first (I13).
 */
import { CLOCK_MARGIN } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import type { AnswerOf, RequestOf } from "../../wire/messages.ts";
import { type Ballot, compareBallots, sameBallot } from "../ballot.ts";
import { findVoter, isVoterDisk, majorityOf, type PaxosMember } from "../cluster/cluster-map.ts";
import type { CoreState, Term } from "./state.ts";
import { mapForPeer } from "./voters.ts";
import { hasGrantedLease, isBelowPromise } from "./votes.ts";

type LeaseTerms = Pick<RequestOf<"paxos.lease">, "ballot" | "leaseMs">;

// ------------------------------------------------------------------ granting

/**
 * After a start, a member neither acks nor promises for one lease plus the margin: a lease that it
 * granted earlier is not on disk.
 */
export function startQuiet({ votes, config }: CoreState, monotonicMs: number): void {
  const quietMs = config.timing.leaseMs * (1 + CLOCK_MARGIN);
  votes.quietUntilMs = monotonicMs + quietMs;
}

/** Why this member neither grants nor releases a lease for this leader, or null. */
export function whyNoLease(
  state: CoreState,
  leader: NodeId,
  ballot: Ballot,
  monotonicMs: number,
): "stranger" | "busy" | "promised" | "leased" | null {
  const { lease } = state.votes;
  if (state.phase === "syncing" || findVoter(state.map, leader) === null) return "stranger";
  if (state.isInDoubt) return "busy";
  if (isBelowPromise(state, ballot)) return "promised";
  const isOlder = lease !== null && compareBallots(ballot, lease.ballot) < 0;
  return isOlder && hasGrantedLease(state, monotonicMs) ? "leased" : null;
}

export function grantLease(
  state: CoreState,
  leader: NodeId,
  { ballot, leaseMs }: LeaseTerms,
  monotonicMs: number,
): void {
  invariant(
    whyNoLease(state, leader, ballot, monotonicMs) === null,
    "paxos: only the newest known leader gets a lease",
  );
  state.votes.lease = { ballot, leader, untilMs: monotonicMs + leaseMs };
}

/** The leader counts itself in every majority, so it is bound like its followers. */
export function grantOwnLease(
  { votes, config }: CoreState,
  { ballot }: Term,
  monotonicMs: number,
): void {
  votes.lease = { ballot, leader: config.self, untilMs: monotonicMs + config.timing.leaseMs };
}

/** Ends the granted lease early, because its leader resigns. */
export function dropLease({ votes }: CoreState): void {
  votes.lease = null;
}

/** The lease of 0 ms with which a leader that has resigned releases its followers. */
export function releaseOf({ leading }: CoreState, ballot: Ballot): LeaseTerms {
  const hasResigned = leading === null || !sameBallot(leading.ballot, ballot);
  invariant(hasResigned, "paxos: a leader releases its leases only after it has resigned");
  return { ballot, leaseMs: 0 };
}

// ------------------------------------------------------------------ counting

export function recordLeaseSent({ leases }: Term, requestId: number, monotonicMs: number): void {
  leases.set(requestId, monotonicMs);
}

/** Stops waiting for the acks of leases that were sent more than `ageMs` ago. */
export function forgetOldLeases({ leases }: Term, ageMs: number, monotonicMs: number): void {
  for (const [requestId, sentMs] of leases)
    if (monotonicMs - sentMs > ageMs) leases.delete(requestId);
}

/**
 * Counts a LEASE_ACK, unless it comes from another disk than the map names. Returns null if it
 * answers no lease of this term.
 */
export function countLeaseAck(
  state: CoreState,
  from: NodeId,
  requestId: number,
  { ballot, birth }: AnswerOf<"paxos.lease-ack">,
): { readonly member: PaxosMember; readonly isCounted: boolean } | null {
  const { leading, config } = state;
  if (leading === null || !sameBallot(leading.ballot, ballot)) return null;
  const sentMs = leading.leases.get(requestId);
  const map = mapForPeer(state, from);
  const member = findVoter(map, from);
  if (sentMs === undefined || member === null) return null;
  leading.leases.delete(requestId);
  if (!isVoterDisk(map, member.number, birth)) return { member, isCounted: false };
  const untilMs = sentMs + config.timing.leaseMs * (1 - CLOCK_MARGIN);
  leading.heldUntilMs.set(
    member.number,
    Math.max(untilMs, leading.heldUntilMs.get(member.number) ?? 0),
  );
  return { member, isCounted: true };
}

/** Whether a member's lease holds at this moment, as the leader counts it. */
export const leaseHolds = (
  { heldUntilMs }: Term,
  { number }: Pick<PaxosMember, "number">,
  monotonicMs: number,
): boolean => (heldUntilMs.get(number) ?? 0) > monotonicMs;

/** Whether a majority's leases hold at this moment, this member's own included. */
export function hasLeaseQuorum({ leading, map, config }: CoreState, monotonicMs: number): boolean {
  if (leading === null) return false;
  let count = 0;
  for (const member of map.members)
    if (member.id === config.self || leaseHolds(leading, member, monotonicMs)) count++;
  return count >= majorityOf(map);
}
