/**
 * The rows of Paxos and how a start reads them: the vote and accepted entries in `accepts`,
 * versions and their range in `replicated` (docs/design/storage.md). Only this file turns an
 * encoded batch into an entry, so every entry in the state has been hashed, and decoded unless this
 * node just encoded it.
 */
import { readU64be } from "../base/bytes.ts";
import type { Op, Snapshot } from "../base/effects.ts";
import { EngineError, unlessFailed } from "../base/errors.ts";
import type { Hash } from "../base/ids.ts";
import { type DecodedBatch, decodeBatch } from "../store/batch.ts";
import { acceptsKeys, localKeys, replicatedKeys } from "../store/keys.ts";
import {
  batchHash,
  batchOf,
  chainHashAt,
  replicatedOf,
  versionsIn,
  ZERO_HASH,
} from "../store/versions.ts";
import { bytes, type Infer, u32, u53 } from "../wire/codec.ts";
import { record } from "../wire/record.ts";
import { type Ballot, compareBallots, NO_BALLOT } from "./ballot.ts";
import { type ClusterMap, decodeMap, initialMap } from "./cluster/cluster-map.ts";
import { restoreHistory } from "./core/commit.ts";
import type { PaxosEntry } from "./core/state.ts";
import { chainsTo, restoreVotes } from "./core/votes.ts";
import { unappliedAt } from "./queries.ts";
import { loadPeerAcks } from "./remembered.ts";
import { emptyOverlay } from "./services/overlay.ts";
import type { PaxosState } from "./state.ts";

/**
 * Number of newest versions whose hash chain is checked at start. A torn or swapped store shows
 * near its end.
 */
const CHECKED_COUNT = 1_000;
/** The byte limit of the hash chain check at start, which runs in one step. */
const CHECKED_BYTES = 8 * 1_024 * 1_024;

const voteFields = { epoch: u53, round: u53, member: u32 };
const voteRow = record("paxos vote", voteFields);
const acceptedRow = record("accepted entry", {
  round: u53,
  member: u32,
  batch: bytes(8 * 1_024 * 1_024),
});

export const putVote = ({ votes: { epoch, promised } }: PaxosState): Op => ({
  op: "put",
  key: acceptsKeys.vote(),
  value: voteRow.encode({ epoch, round: promised.round, member: promised.member }),
});

export const putAccepted = ({ version, ballot, batch }: StoredAccepted): Op => ({
  op: "put",
  key: acceptsKeys.accepted(version),
  value: acceptedRow.encode({ round: ballot.round, member: ballot.member, batch }),
});

/**
 * Builds an entry from a batch, or throws FRAME_CORRUPT. A caller that just encoded it passes the
 * contents. The bytes are kept, so the caller must not modify them.
 */
export function paxosEntry(
  version: number,
  ballot: Ballot,
  batch: Uint8Array,
  { batch: ops, prev }: DecodedBatch = decodeBatch(batch),
): PaxosEntry {
  return { version, ballot, batch, hash: batchHash(batch), prev, ops, layer: null, stored: false };
}

/** An entry from a peer, or null if its batch does not decode. */
export function decodedEntry(
  version: number,
  ballot: Ballot,
  batch: Uint8Array,
): PaxosEntry | null {
  // Copied, because the frame's buffer is not ours.
  return unlessFailed(() => paxosEntry(version, ballot, batch.slice()));
}

/** The hash of a chosen version, applied or not. Null if it is not chosen or was trimmed. */
export function chosenHash(state: PaxosState, snap: Snapshot, version: number): Hash | null {
  if (version === state.last) return state.lastHash;
  const waiting = unappliedAt(state, version);
  if (waiting !== undefined) return batchHash(waiting.batch);
  return version > state.last ? null : chainHashAt(replicatedOf(snap), version);
}

export function storedVote(snap: Snapshot): { readonly epoch: number; readonly promised: Ballot } {
  const raw = snap.get("accepts", acceptsKeys.vote());
  const { epoch, round, member }: Infer<typeof voteFields> =
    raw === undefined ? { epoch: 0, round: 0, member: 0 } : voteRow.decode(raw);
  return { epoch, promised: { round, member } };
}

export type StoredAccepted = {
  readonly version: number;
  readonly ballot: Ballot;
  readonly batch: Uint8Array;
};

export function readAccepted(key: Uint8Array, value: Uint8Array): StoredAccepted {
  const { round, member, batch } = acceptedRow.decode(value);
  return { version: readU64be(key, key.length - 8) ?? 0, ballot: { round, member }, batch };
}

/** Accepted entries by version, those of applied versions included. */
export function* storedAccepted(snap: Pick<Snapshot, "range">): Generator<StoredAccepted> {
  for (const [key, value] of snap.range(
    "accepts",
    acceptsKeys.accepted(0),
    acceptsKeys.accepted(Number.MAX_SAFE_INTEGER),
  ))
    yield readAccepted(key, value);
}

/**
 * Loads everything on disk into the state, leaving the other fields unchanged. Throws
 * STORE_CORRUPT.
 */
export function loadReplica(state: PaxosState, snap: Snapshot): void {
  const { applying } = state;
  const { first, last } = versionsIn(snap);
  // A store that is being synced is inconsistent. It is reloaded and checked once the flag is
  // cleared.
  const isMixed = snap.get("local", localKeys.synchronizing()) !== undefined;
  const lastHash = last === 0 || isMixed ? ZERO_HASH : checkedChain(snap, first, last);
  restoreHistory(state, { first, last, lastHash, map: storedMap(state, snap) });
  applying.applied = last;
  applying.unapplied.length = 0;
  applying.unappliedBytes = 0;
  applying.erasedCount = 0;
  applying.appendedCount = 0;
  applying.deletedCount = 0;
  applying.partsUpTo = 0;
  applying.leaving = emptyOverlay();
  applying.waiting = emptyOverlay();
  applying.unmerged.length = 0;
  applying.stage = "idle";
  loadPeerAcks(
    state.memory,
    state.map.members.map(({ number }) => number),
    snap,
  );
  state.isRegressed =
    state.isToldRegressed || isOldCopy(snap, isMixed ? Number.POSITIVE_INFINITY : state.last);
  applying.refusedUpTo = null;
  loadVotes(state, snap);
}

/**
 * Whether this disk is an old copy: a peer remembered more than it has, or its own votes show that
 * more was applied.
 */
export function isOldCopy(snap: Pick<Snapshot, "get">, last: number): boolean {
  const had = snap.get("accepts", acceptsKeys.applied());
  return (
    snap.get("accepts", acceptsKeys.regressed()) !== undefined ||
    (had !== undefined && last < (readU64be(had, 0) ?? 0))
  );
}

function storedMap(state: PaxosState, snap: Snapshot): ClusterMap {
  const raw = snap.get("replicated", replicatedKeys.clusterMap());
  return raw === undefined ? initialMap(state.config.members) : decodeMap(raw);
}

/** The highest promised ballot. An accept implies a promise, whatever the promise row says. */
export function highestPromise(snap: Snapshot): Ballot {
  let { promised } = storedVote(snap);
  for (const { ballot } of storedAccepted(snap))
    if (compareBallots(ballot, promised) > 0) promised = ballot;
  return promised;
}

/**
 * Loads the promise and accepted entries. An accept implies a promise of its ballot, whatever the
 * promise row says.
 */
export function loadVotes(state: PaxosState, snap: Snapshot): void {
  const vote = storedVote(snap);
  const ballots: Ballot[] = [];
  const entries: PaxosEntry[] = [];
  for (const { version, ballot, batch } of storedAccepted(snap)) {
    ballots.push(ballot);
    if (version > state.last)
      entries.push({ ...paxosEntry(version, ballot, batch.slice()), stored: true });
  }
  restoreVotes(state, { ...vote, ballots, entries });
  state.applying.dropped = 0;
}

/** Verifies the hash chain backwards from `last`, and returns the hash of `last`. */
function checkedChain(snap: Snapshot, first: number, last: number): Hash {
  const rows = replicatedOf(snap);
  const newest = batchOf(rows, last);
  if (newest === undefined)
    throw new EngineError("STORE_CORRUPT", `paxos/last says ${last}, there is no such version`);
  let entry = paxosEntry(last, NO_BALLOT, newest);
  const hash = entry.hash;
  for (
    let version = last - 1, bytes = 0;
    version >= first && last - version < CHECKED_COUNT && bytes < CHECKED_BYTES;
    version--
  ) {
    const batch = batchOf(rows, version);
    if (batch === undefined)
      throw new EngineError(
        "STORE_CORRUPT",
        `versions ${first} to ${last} are held, ${version} is missing`,
      );
    const before = paxosEntry(version, NO_BALLOT, batch);
    if (!chainsTo(entry, before.hash))
      throw new EngineError(
        "STORE_CORRUPT",
        `version ${entry.version} does not follow the ${version} that is stored`,
      );
    entry = before;
    bytes += batch.length;
  }
  return hash;
}
