/**
 * The rules of the acceptor. Epochs and promises only rise (I3), and nothing is accepted below a
 * promise (I4). The caller writes each change to disk before it tells anyone.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { Hash, NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { type Ballot, compareBallots, sameBallot } from "../ballot.ts";
import type { CoreState, PaxosEntry } from "./state.ts";
import { canVote, selfOf } from "./voters.ts";

// ------------------------------------------------------------------ epochs

export function raiseEpoch({ votes }: CoreState, epoch: number): void {
  invariant(epoch >= votes.epoch, "paxos: the epoch never falls");
  votes.epoch = epoch;
}

/** Whether this member's one ack of an epoch is free for a candidate. It may give up its own candidacy. */
export const mayAck = (
  { votes: { acked }, config }: CoreState,
  epoch: number,
  candidate: NodeId,
): boolean =>
  acked?.epoch !== epoch || acked.candidate === candidate || acked.candidate === config.self;

export function ackCandidate(state: CoreState, epoch: number, candidate: NodeId): void {
  invariant(mayAck(state, epoch, candidate), "paxos: a member acks one candidate in an epoch");
  raiseEpoch(state, epoch);
  state.votes.acked = { epoch, candidate };
}

// ------------------------------------------------------------------ promises

export function observeBallot({ votes }: CoreState, ballot: Ballot): void {
  if (compareBallots(ballot, votes.seen) > 0) votes.seen = ballot;
}

export const isBelowPromise = ({ votes }: CoreState, ballot: Ballot): boolean =>
  compareBallots(ballot, votes.promised) < 0;

export const hasGrantedLease = ({ votes: { lease } }: CoreState, monotonicMs: number): boolean =>
  lease !== null && lease.untilMs > monotonicMs;

/** Why this member may promise no ballot now, or null. */
export function whyNoPromise(
  state: CoreState,
  monotonicMs: number,
): "synchronizing" | "busy" | "stranger" | "quiet" | "leased" | null {
  if (state.phase === "syncing") return "synchronizing";
  if (state.isInDoubt) return "busy";
  if (!canVote(state)) return "stranger";
  if (monotonicMs < state.votes.quietUntilMs) return "quiet";
  return hasGrantedLease(state, monotonicMs) ? "leased" : null;
}

export function raisePromise(state: CoreState, ballot: Ballot): void {
  invariant(!isBelowPromise(state, ballot), "paxos: promises only rise");
  state.votes.promised = ballot;
}

/** Promises a collector's ballot. Returns what it must hear of: every accepted value above its own last version. */
export function promise(
  state: CoreState,
  ballot: Ballot,
  askersLast: number,
  monotonicMs: number,
): PaxosEntry[] {
  invariant(
    whyNoPromise(state, monotonicMs) === null,
    "paxos: only a voter that is bound by no lease promises",
  );
  raisePromise(state, ballot);
  return [...state.votes.accepted.values()]
    .filter(({ version }) => version > askersLast)
    .sort((a, b) => a.version - b.version);
}

// ------------------------------------------------------------------ accepting

/** Whether an entry chains to `hash`, the hash of the previous version. */
export const chainsTo = (entry: Pick<PaxosEntry, "prev" | "version">, hash: Hash): boolean =>
  entry.prev === null ? entry.version === 1 : entry.version > 1 && equalBytes(entry.prev, hash);

/** Version v + 1 is accepted only if v is known to be chosen or was accepted under the same ballot. */
export function hasPredecessor(state: CoreState, entry: PaxosEntry): boolean {
  if (entry.version === state.last + 1) return chainsTo(entry, state.lastHash);
  const before = state.votes.accepted.get(entry.version - 1);
  return (
    before !== undefined && sameBallot(before.ballot, entry.ballot) && chainsTo(entry, before.hash)
  );
}

/** Accepts an entry, which also promises its ballot. Returns false if it is on disk already. */
export function acceptEntry(state: CoreState, entry: PaxosEntry): boolean {
  const { votes } = state;
  invariant(entry.version > state.last, "paxos: a chosen version gets no other value");
  // A leader without a vote still keeps its proposals. `isChosen` in commit.ts does not count them.
  if (!isOwnProposal(state, entry)) {
    invariant(canVote(state), "paxos: only a voter accepts");
    invariant(
      hasPredecessor(state, entry) || isTakenBack(state, entry),
      "paxos: a version is accepted only after the one below it",
    );
  }
  if (!isBelowPromise(state, entry.ballot)) raisePromise(state, entry.ballot);
  else invariant(isBelowOwnBallot(state, entry), "paxos: nothing is accepted below a promise");
  const known = votes.accepted.get(entry.version);
  if (known?.stored && sameBallot(known.ballot, entry.ballot)) return false;
  votes.accepted.set(entry.version, entry);
  return true;
}

/** Accepts a version that is already chosen here, with the hash `chosen`. That also promises its ballot. */
export function acceptChosen(state: CoreState, entry: PaxosEntry, chosen: Hash): void {
  invariant(canVote(state), "paxos: only a voter accepts a chosen version");
  invariant(
    entry.version <= state.last && equalBytes(entry.hash, chosen),
    "paxos: a chosen version is accepted only with its value",
  );
  raisePromise(state, entry.ballot);
}

const isOwnProposal = ({ leading }: CoreState, { ballot }: PaxosEntry): boolean =>
  leading !== null && sameBallot(leading.ballot, ballot);

/**
 * Whether this member once proposed the entry. A restored disk takes such entries back from its
 * peers, which need not hold the versions below them (`../peers.ts`).
 */
const isTakenBack = (state: CoreState, { ballot }: PaxosEntry): boolean =>
  ballot.member === selfOf(state)?.number;

/**
 * Whether this is a leader's proposal, and the higher promise is for a ballot of its own. A leader
 * whose directory was restored can take back what it once proposed under such a ballot (`../peers.ts`).
 */
const isBelowOwnBallot = (state: CoreState, entry: PaxosEntry): boolean =>
  isOwnProposal(state, entry) && state.votes.promised.member === entry.ballot.member;

// ------------------------------------------------------------------ the disk

/** Whether a write under this ballot must include the promise, because that is not known to be on disk. */
export const isPromiseUnstored = ({ votes }: CoreState, ballot: Ballot): boolean =>
  compareBallots(ballot, votes.storedPromise) > 0;

export function markPromiseStored(state: CoreState, ballot: Ballot): void {
  if (isPromiseUnstored(state, ballot)) state.votes.storedPromise = ballot;
}

/** Marks an entry as stored, unless it has been replaced since the write. */
export function markEntryStored({ votes }: CoreState, version: number, ballot: Ballot): void {
  const entry = votes.accepted.get(version);
  if (entry !== undefined && sameBallot(entry.ballot, ballot)) entry.stored = true;
}

export type StoredVotes = {
  readonly epoch: number;
  readonly promised: Ballot;
  /** The ballots of all accepted rows, those of chosen versions included. */
  readonly ballots: readonly Ballot[];
  /** The accepted entries above the newest chosen version. */
  readonly entries: readonly PaxosEntry[];
};

/**
 * Replaces the votes with those on disk. Only here can a promise fall: one whose write was rejected,
 * so that nobody has heard of it.
 */
export function restoreVotes(state: CoreState, stored: StoredVotes): void {
  const { votes } = state;
  votes.epoch = Math.max(votes.epoch, stored.epoch);
  votes.storedPromise = stored.promised;
  votes.promised = stored.promised;
  for (const ballot of stored.ballots)
    if (!isBelowPromise(state, ballot)) raisePromise(state, ballot);
  observeBallot(state, votes.promised);
  votes.accepted.clear();
  for (const entry of stored.entries) votes.accepted.set(entry.version, entry);
}
