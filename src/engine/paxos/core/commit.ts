/**
 * The rules of deciding. A version is chosen once a majority has it on disk under one ballot (I2).
 * Versions are chosen in order, each names the hash of the one before, and none changes later (I1, I5).
 */
import { equalBytes, readU64be } from "../../base/bytes.ts";
import type { WriteBatch } from "../../base/effects.ts";
import type { Hash, NodeId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { AnswerOf } from "../../wire/messages.ts";
import { type Ballot, sameBallot } from "../ballot.ts";
import {
  type ClusterMap,
  findVoter,
  isVoterDisk,
  majorityOf,
  mapInBatch,
  type PaxosMember,
} from "../cluster/cluster-map.ts";
import type { ChosenHistory, CoreState, PaxosEntry, Term } from "./state.ts";
import { mapForPeer, mapForVersion } from "./voters.ts";
import { chainsTo } from "./votes.ts";

// ------------------------------------------------------------------ the leader

/** The hash that the leader's next proposal names, or null for the very first version. */
export function newestHash(state: CoreState, { newest }: Term): Hash | null {
  if (newest === 0) return null;
  return newest === state.last ? state.lastHash : (state.votes.accepted.get(newest)?.hash ?? null);
}

/** Opens the vote on the leader's next version. Returns the map of members that it proposes, or null. */
export function recordProposal(
  state: CoreState,
  leading: Term,
  entry: PaxosEntry,
): ClusterMap | null {
  invariant(
    entry.version === leading.newest + 1 && sameBallot(entry.ballot, leading.ballot),
    "paxos: a leader proposes each version once, in order, under its own ballot",
  );
  const map = mapInBatch(entry.ops);
  // A new leader proposes what it found, and its first version, without waiting. None changes the members anew.
  if (entry.version > leading.ownVersion) {
    invariant(
      leading.maps.length === 0,
      "paxos: nothing is proposed while a change of members is undecided",
    );
    invariant(
      map === null || leading.newest === state.last,
      "paxos: members change only when every version below is chosen",
    );
  }
  leading.newest = entry.version;
  leading.accepts.set(entry.version, new Map());
  if (map !== null) leading.maps.push({ version: entry.version, map });
  return map;
}

/** Counts an ACCEPT. Returns its sender, or null if that is no voter or means another term. */
export function countAccept(
  state: CoreState,
  from: NodeId,
  { ballot, version, birth }: AnswerOf<"paxos.accept">,
): PaxosMember | null {
  const { leading } = state;
  const member = findVoter(mapForPeer(state, from), from);
  if (leading === null || !sameBallot(leading.ballot, ballot) || member === null) return null;
  leading.accepts.get(version)?.set(member.number, birth);
  return member;
}

/** Discards a member's promise and accepts that have not yet decided anything. */
export function discountVotes({ collecting, leading }: CoreState, number: number): void {
  collecting?.lasts.delete(number);
  for (const births of leading?.accepts.values() ?? []) births.delete(number);
}

/** The version after `last` if a majority has accepted it in this term, or null. */
export function nextChosen(state: CoreState, leading: Term): PaxosEntry | null {
  const next = state.votes.accepted.get(state.last + 1);
  if (next === undefined || next.version > leading.newest) return null;
  return sameBallot(next.ballot, leading.ballot) && isChosen(state, leading, next) ? next : null;
}

function isChosen(state: CoreState, leading: Term, entry: PaxosEntry): boolean {
  const map = mapForVersion(state, entry.version);
  const self = findVoter(map, state.config.self);
  let count =
    entry.stored && self !== null && isVoterDisk(map, self.number, state.config.birth) ? 1 : 0;
  for (const [number, birth] of leading.accepts.get(entry.version) ?? [])
    if (number !== self?.number && isVoterDisk(map, number, birth)) count++;
  return count >= majorityOf(map);
}

/** Ends the vote on a version that is chosen. */
export function closeProposal({ accepts, maps }: Term, version: number): void {
  accepts.delete(version);
  while (maps[0] !== undefined && maps[0].version <= version) maps.shift();
}

// ------------------------------------------------------------------ every member

/** The version after `last`, if the leader of `ballot` has chosen up to `reached` and this member has its value. */
export function nextCommitted(
  state: CoreState,
  ballot: Ballot,
  reached: number,
): PaxosEntry | null {
  const next = state.votes.accepted.get(state.last + 1);
  if (next === undefined || next.version > reached) return null;
  // An entry of an older ballot may differ from the value that was chosen.
  return sameBallot(next.ballot, ballot) ? next : null;
}

export const continuesHistory = (state: CoreState, entry: PaxosEntry): boolean =>
  entry.version === state.last + 1 && chainsTo(entry, state.lastHash);

/** Adds a chosen version to the history. Its trim and its change of members take effect only now. */
export function choose(state: CoreState, entry: PaxosEntry): void {
  invariant(continuesHistory(state, entry), "paxos: the chosen history only grows at its end");
  state.last = entry.version;
  state.lastHash = entry.hash;
  state.votes.accepted.delete(entry.version);
  state.first = firstVersionIn(entry.ops) ?? state.first;
  state.map = mapInBatch(entry.ops) ?? state.map;
}

/** Replaces the history with that of the store, at a start or after a store sync. */
export function restoreHistory(state: CoreState, stored: ChosenHistory): void {
  Object.assign(state, stored);
}

const FIRST_KEY = replicatedKeys.first();

/** Returns the oldest retained version that a trim in this batch sets, or null if the batch has no trim. */
export function firstVersionIn(ops: WriteBatch): number | null {
  for (const op of ops)
    if (op.op === "put" && equalBytes(op.key, FIRST_KEY)) return readU64be(op.value);
  return null;
}
