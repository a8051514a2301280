/**
 * A member's standing in the cluster: whether it may ack and promise, which peers count according
 * to their disk IDs, and how it falls back to looking for a leader (docs/design/paxos.md).
 */
import { equalBytes } from "../base/bytes.ts";
import { arm, mark } from "../base/effect-list.ts";
import { CLOCK_MARGIN } from "../base/effects.ts";
import { mutant } from "../base/mutant.ts";
import { type Ballot, compareBallots } from "./ballot.ts";
import { dropHeldBack, unask } from "./clients.ts";
import { memberOf } from "./cluster-map.ts";
import {
  canVote,
  enter,
  leaseRuns,
  newestMap,
  othersOf,
  type PaxosState,
  type Refusal,
  scopeOf,
  send,
  type Turn,
} from "./state.ts";

export const ELECT_TIMER = "elect";
export const RENEW_TIMER = "renew";
export const COLLECT_TIMER = "collect";

/** For one lease and its margin after a start nobody is acked or promised: the lease given before it is not on disk. */
export function quietMs({ config }: PaxosState): number {
  return mutant("paxos.vote-before-lease-out") ? 0 : config.timing.leaseMs * (1 + CLOCK_MARGIN);
}

/**
 * Votes whose flushes are waited for. Each is a request without an answer, and at 64 of them a leader's connection is not read: its
 * leases and commits would not be heard. Behind a disk that stalls while others stand again and again, no vote would be in time.
 */
export const WRITING_MAX = 32;
export const isBehindDisk = ({ writing }: PaxosState): boolean => writing.size >= WRITING_MAX;

/** Why this member acks, promises and collects nothing now, itself included; or null. */
export function abstains({ state, upMs }: Turn, isOwn = false): Refusal | null {
  if (state.phase === "syncing") return "synchronizing";
  if (state.isInDoubt || isBehindDisk(state)) return "busy";
  if (!canVote(state)) return "stranger";
  if (upMs < state.quietUntilMs) return "quiet";
  if (isOwn && mutant("paxos.self-vote-in-lease")) return null;
  return leaseRuns(state, upMs) ? "leased" : null;
}

/** A sender that is no member, or whose disk is another one than the newest map known to either side may name. */
export function isStranger(
  state: PaxosState,
  from: string,
  sender: { readonly birth: Uint8Array; readonly last: number },
): boolean {
  const member = memberOf(newestMap(state), from);
  if (member === null) return true;
  // of a sender that is further than this member, the map here may be the older one
  return (
    sender.last <= state.last &&
    !equalBytes(member.birth, sender.birth) &&
    !mutant("paxos.vote-after-disk-loss")
  );
}

/**
 * Why nobody counts this disk's vote, for people: what only they can mend. Where no leader is known, the map here may be the
 * older one, but for a disk that has no place in it: who joins again does so with another one, or is invited.
 */
export function voteless(state: PaxosState, isInvited: () => boolean): string | null {
  const { isRegressed, map, config, leader } = state;
  if (isRegressed)
    return "its disk is missing data that it acknowledged, so it is an old copy (PAXOS_REGRESSED)";
  const self = memberOf(map, config.self);
  // before the first version the map is the config's, which has no place for who was added since
  if (self === null)
    return map.version === 0 || isInvited() ? null : "it is no longer a member of the cluster";
  if (leader === null) return null;
  return equalBytes(self.birth, config.birth)
    ? null
    : `its disk (ID ${config.birth.toHex()}) is not the one that the members know (ID ${self.birth.toHex()})`;
}

export function see(state: PaxosState, ballot: Ballot): void {
  if (compareBallots(ballot, state.seen) > 0) state.seen = ballot;
}

/** For so long a member ranks itself last: others can do what it cannot. */
const DEMOTED_MS = 60_000;

export function demote(turn: Turn, why: string): void {
  const { state, upMs } = turn;
  if (upMs >= state.demotedUntilMs)
    mark(turn, "paxos.demoted", `ranks itself last for ${DEMOTED_MS / 1_000} s: ${why}`);
  state.demotedUntilMs = upMs + DEMOTED_MS;
}

/** Gives up electing, collecting, leading or following. Promises, accepted entries and the lease given stay. */
export function fall(turn: Turn): void {
  const { state } = turn;
  if (state.phase === "looking" || state.phase === "syncing") return;
  unask(state);
  if (state.leading !== null) {
    dropHeldBack(turn);
    state.leading = null;
    turn.out.push({ kind: "disarm", timer: RENEW_TIMER });
  }
  state.leader = null;
  enter(turn, "looking");
  lookLater(turn);
}

/** Asks everybody where they are: answers bring newer versions, or say that only a sync can. */
export function probe(turn: Turn): void {
  for (const { id } of othersOf(turn.state))
    send(turn, id, { kind: "paxos.probe", ...scopeOf(turn.state) });
}

/** The next election, unless a leader is heard of before: not sooner than the lease that was given is over. */
export function lookLater(turn: Turn): void {
  const { state, upMs } = turn;
  const { electMs } = state.config.timing;
  const leftMs = mutant("paxos.self-vote-in-lease")
    ? 0
    : Math.max(0, state.quietUntilMs - upMs, (state.lease?.untilMs ?? 0) - upMs);
  arm(turn, ELECT_TIMER, Math.ceil(leftMs) + electMs, electMs);
}
