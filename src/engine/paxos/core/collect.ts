/**
 * The rules of the collect phase. A member leads only with a majority's promises, and first proposes
 * again every value that may have been chosen (I1).
 */
import { invariant } from "../../base/invariant.ts";
import { type Ballot, compareBallots, nextBallot, sameBallot } from "../ballot.ts";
import {
  type ClusterMap,
  isVoterDisk,
  majorityOf,
  mapInBatch,
  type PaxosMember,
} from "../cluster/cluster-map.ts";
import type { CollectState, CoreState, PaxosEntry, ReportedVotes, Term } from "./state.ts";
import { chainsTo, isPromiseUnstored, observeBallot, raisePromise } from "./votes.ts";

/** Promises a ballot of this member's own, above all that it has seen. */
export function openCollect(state: CoreState, self: PaxosMember): CollectState {
  observeBallot(state, state.votes.promised);
  const ballot = nextBallot(self, state.votes.seen);
  observeBallot(state, ballot);
  raisePromise(state, ballot);
  return { ballot, mapVersion: state.map.version, ownStored: false, lasts: new Map() };
}

/** Counts this member's own promise, now that a vote under `ballot` is on disk. Returns false for another ballot. */
export function countOwnPromise(collecting: CollectState, ballot: Ballot): boolean {
  if (!sameBallot(collecting.ballot, ballot)) return false;
  collecting.ownStored = true;
  return true;
}

export function countPromise(
  collecting: CollectState,
  ballot: Ballot,
  { number }: PaxosMember,
  reported: ReportedVotes,
): void {
  invariant(sameBallot(collecting.ballot, ballot), "paxos: a promise counts only for its ballot");
  collecting.lasts.set(number, reported);
}

export type CollectStep =
  | { readonly kind: "wait" }
  /** The member with this number has chosen versions that must be learned first. */
  | { readonly kind: "fetch"; readonly number: number }
  /** The members have changed, so other promises are needed. */
  | { readonly kind: "restart" }
  /** These found entries are certainly chosen. */
  | { readonly kind: "learn"; readonly entries: readonly PaxosEntry[] }
  | { readonly kind: "lead"; readonly found: readonly PaxosEntry[] };

/** What the promises so far allow. */
export function nextCollectStep(state: CoreState, collecting: CollectState): CollectStep {
  if (!collecting.ownStored) return { kind: "wait" };
  for (const [number, { last }] of collecting.lasts)
    if (last > state.last) return { kind: "fetch", number };
  if (state.map.version > collecting.mapVersion) return { kind: "restart" };
  const found = select(state, collecting);
  const settled = settledBy(found);
  if (settled > 0) return { kind: "learn", entries: found.slice(0, settled) };
  const newest = found.reduce((map: ClusterMap, { ops }) => mapInBatch(ops) ?? map, state.map);
  return hasMajority(state, collecting, newest) ? { kind: "lead", found } : { kind: "wait" };
}

/** The values to propose again, consecutive from `last` + 1. */
function select(state: CoreState, { lasts }: CollectState): PaxosEntry[] {
  const reported = [
    ...state.votes.accepted.values(),
    ...[...lasts.values()].flatMap(({ accepted }) => accepted),
  ];
  const byVersion = Map.groupBy(reported, ({ version }) => version);
  const found: PaxosEntry[] = [];
  let tip = state.lastHash;
  for (let version = state.last + 1; ; version++) {
    let best: PaxosEntry | null = null;
    for (const entry of byVersion.get(version) ?? []) {
      if (!chainsTo(entry, tip)) continue;
      if (best === null || compareBallots(entry.ballot, best.ballot) > 0) best = entry;
    }
    if (best === null) break;
    found.push(best);
    tip = best.hash;
  }
  return found;
}

/**
 * How many of the found versions are known to be chosen. A membership change is proposed only when
 * everything below it is chosen. If two changes are found, the first must take effect now, because
 * a majority from before the first need not overlap one from after the second.
 */
function settledBy(found: readonly PaxosEntry[]): number {
  const changes = found.flatMap(({ ops }, at) => (mapInBatch(ops) === null ? [] : [at]));
  return changes.length > 1 ? (changes.at(-1) ?? 0) : 0;
}

/**
 * Whether a majority of the chosen map has promised. With one change at a time, it overlaps any
 * majority after the change. Disk IDs are checked against the newest map, including values found by
 * this COLLECT: an older map may name a lost disk, whose promises are forgotten.
 */
function hasMajority(state: CoreState, { lasts }: CollectState, found: ClusterMap): boolean {
  const counts = (number: number, birth: Uint8Array): boolean =>
    isVoterDisk(
      found.members.some((member) => member.number === number) ? found : state.map,
      number,
      birth,
    );
  let count = 0;
  for (const { id, number } of state.map.members) {
    const birth = id === state.config.self ? state.config.birth : lasts.get(number)?.birth;
    if (birth !== undefined && counts(number, birth)) count++;
  }
  return count >= majorityOf(state.map);
}

/** Begins a term. The leader's own first version comes after the `found` ones. */
export function openTerm(state: CoreState, ballot: Ballot, found: readonly PaxosEntry[]): Term {
  invariant(!isPromiseUnstored(state, ballot), "paxos: a leader's own promise is on its disk");
  return {
    ballot,
    ownVersion: state.last + found.length + 1,
    newest: state.last,
    maps: [],
    accepts: new Map(),
    heldUntilMs: new Map(),
    leases: new Map(),
  };
}
