/**
 * Ballots: a round, then a member number. Member numbers are never reused, so two members never
 * produce the same ballot. Ranks can be reused, so they are not part of it.
 */
import type { PaxosMember } from "./cluster/cluster-map.ts";

export type Ballot = { readonly round: number; readonly member: number };

export const NO_BALLOT: Ballot = { round: 0, member: 0 };

/** Compares two ballots. The result is negative if `a` is older. */
export const compareBallots = (a: Ballot, b: Ballot): number =>
  a.round - b.round || a.member - b.member;

export const sameBallot = (a: Ballot, b: Ballot): boolean =>
  a.round === b.round && a.member === b.member;

/** A member's next ballot, above every ballot that it has seen. */
export function nextBallot(member: PaxosMember, seen: Ballot): Ballot {
  return {
    round: seen.round + 1,
    member: member.number,
  };
}

export const ballotText = ({ round, member }: Ballot): string => `${round}.${member}`;
