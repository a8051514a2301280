/**
 * The core of Paxos: what decides a vote, a commit or a read (docs/design/paxos.md). It reads only
 * the state below, which has no timeout, window or load, and only it changes the votes and the
 * chosen history. The files around it decide when to ask it. They send the messages, and write each
 * vote to disk before the reply that depends on it.
 *
 * Follow version 8 through a change of leader. The members a, b and c have chosen version 7, and a
 * leads under ballot 1.1, which is round 1 of member 1.
 *
 * 1. a proposes a batch that names the hash of 7 (`recordProposal` in commit.ts), and sends BEGIN.
 * 2. b has promised nothing higher and has version 7, so it accepts (`acceptEntry` in votes.ts). Its
 *    ACCEPT leaves once the entry is on its disk. c gets nothing.
 * 3. a has the entry on its own disk too. That makes a majority, so 8 is chosen (`nextChosen` and
 *    `choose` in commit.ts), and the client is answered. Then a is cut off. Nobody else knows that 8
 *    is chosen.
 * 4. a goes on serving reads while a majority's leases hold (`mayRead` in reads.ts). It counts each
 *    lease from the sending, less a margin. b and c count from the receipt, and promise nothing until
 *    then (`whyNoPromise` in votes.ts). So a has stopped reading before anyone else can write.
 * 5. c wins an election, which only picks who tries. It promises itself ballot 2.3 (`openCollect` in
 *    collect.ts), and sends COLLECT.
 * 6. b promises 2.3 (`promise` in votes.ts), and from now on refuses whatever a proposes. Its LAST
 *    reports version 8 under 1.1.
 * 7. c has a majority's promises. Any two majorities share a member, so it has heard of every value
 *    that may be chosen. For each version it takes the one of the highest ballot (`nextCollectStep`
 *    in collect.ts).
 * 8. c proposes the same bytes as version 8 under 2.3, and then a version 9 of its own. It serves no
 *    read until 9 is chosen (`isLeaderReady` in reads.ts), so its first read sees 8.
 * 9. b learns from c's COMMIT that what it accepted under 2.3 is chosen (`nextCommitted` in
 *    commit.ts). When a returns, it fetches version 9, which names the hash of its own 8.
 *
 * voters.ts says whose vote counts, and leases.ts how leases are granted and counted. An `invariant`
 * here repeats a rule that the caller must have checked. No message and no disk can break one.
 */
import type { WriteBatch } from "../../base/effects.ts";
import type { Hash, NodeId } from "../../base/ids.ts";
import { type Ballot, NO_BALLOT } from "../ballot.ts";
import type { ClusterMap } from "../cluster/cluster-map.ts";
import type { RowOverlay } from "../services/overlay.ts";

export type PaxosPhase =
  "looking" | "electing" | "collecting" | "leading" | "following" | "syncing";

/** A Paxos version that is not yet known to be chosen here: accepted, or about to be learned. */
export type PaxosEntry = {
  readonly version: number;
  readonly ballot: Ballot;
  readonly batch: Uint8Array;
  readonly hash: Hash;
  readonly prev: Hash | null;
  readonly ops: WriteBatch;
  /** The version's row changes as an overlay, built on first lookup. */
  layer: RowOverlay | null;
  /** Whether the entry is durable on this node's disk. */
  stored: boolean;
};

/** What this member has promised to others. */
export type Votes = {
  /** The election epoch: odd while electing, even once settled. It is durable before it is sent, and never falls. */
  epoch: number;
  /** The promised ballot. It is durable before any reply under it is sent, and never falls. */
  promised: Ballot;
  /**
   * The ballot known to be in the promise row on disk. Invariant: no accepted row on disk has a
   * higher ballot than that row.
   */
  storedPromise: Ballot;
  /** The highest ballot seen anywhere. This member's next ballot is above it. */
  seen: Ballot;
  /** Versions above `last` that this member accepted, each on disk before its ACCEPT leaves. */
  readonly accepted: Map<number, PaxosEntry>;
  /** The candidate that this member last voted for, with the epoch. There is one vote per epoch. */
  acked: { readonly epoch: number; readonly candidate: NodeId } | null;
  /** The lease granted to a leader. Nobody else gets an ack or promise until it expires. */
  lease: { readonly ballot: Ballot; readonly leader: NodeId; readonly untilMs: number } | null;
  /** No ack or promise before this time: a lease granted before the restart may still be valid. */
  quietUntilMs: number;
};

/** The versions that this member knows to be chosen. */
export type ChosenHistory = {
  /** The oldest retained version. Versions `[first, last]` are chosen, and those up to `applying.applied` are in the store. */
  first: number;
  last: number;
  /** The SHA-256 of the newest chosen version's batch, or zeros if there is none. */
  lastHash: Hash;
  map: ClusterMap;
};

/** Why a member may have no vote. The core reads these, and the files around it set them. */
export type Fitness = {
  phase: PaxosPhase;
  /** Whether this disk is an old copy, which never votes again. The flag is stored on disk. */
  isRegressed: boolean;
  /**
   * A write was rejected for lack of space, or may be in flight from before a sync. The member does
   * not vote until it has reread the disk.
   */
  isInDoubt: boolean;
};

/** What a member reports with its promise. */
export type ReportedVotes = {
  readonly birth: Uint8Array;
  readonly last: number;
  readonly accepted: readonly PaxosEntry[];
};

export type CollectState = {
  readonly ballot: Ballot;
  /** The map version when the COLLECT was sent. Finding a newer one restarts the collect. */
  readonly mapVersion: number;
  ownStored: boolean;
  /** The promises so far, by member number. */
  readonly lasts: Map<number, ReportedVotes>;
};

/** What a leader counts under one ballot. */
export type Term = {
  readonly ballot: Ballot;
  /** The first version that this leader proposed itself. It may serve reads once that is chosen. */
  readonly ownVersion: number;
  /** Newest version proposed. */
  newest: number;
  /** Cluster maps that are proposed and not chosen, by version. */
  readonly maps: { readonly version: number; readonly map: ClusterMap }[];
  /** For each version in flight, the disk IDs that accepted it, by member number. */
  readonly accepts: Map<number, Map<number, Uint8Array>>;
  /** When each follower's lease expires by the leader's clock, by member number. */
  readonly heldUntilMs: Map<number, number>;
  /** When each outstanding LEASE was sent, by request ID. */
  readonly leases: Map<number, number>;
};

export type CoreState = ChosenHistory &
  Readonly<Fitness> & {
    readonly config: {
      readonly self: NodeId;
      readonly birth: Uint8Array;
      readonly isBackup?: boolean;
      readonly timing: { readonly leaseMs: number };
    };
    readonly votes: Votes;
    readonly collecting: CollectState | null;
    readonly leading: Term | null;
  };

export const newVotes = (): Votes => ({
  epoch: 0,
  promised: NO_BALLOT,
  storedPromise: NO_BALLOT,
  seen: NO_BALLOT,
  accepted: new Map(),
  acked: null,
  lease: null,
  quietUntilMs: 0,
});
