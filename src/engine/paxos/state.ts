/**
 * A replica's state, as plain data (docs/design/paxos.md). Every function of a Paxos part takes a
 * `StepContext`, changes the state in place and appends its effects. Fields that are on disk say so. All
 * others are lost with the process, and safety does not depend on them.
 */

import type { Effect, Snapshot, WriteBatch } from "../base/effects.ts";
import type { Hash, NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { newResponseTime, type ResponseTime } from "../base/progress.ts";
import { ZERO_HASH } from "../store/versions.ts";
import type { Answer, WireRequest } from "../wire/messages.ts";
import { type Ballot, NO_BALLOT } from "./ballot.ts";
import { type ClusterMap, initialMap, type PaxosMember } from "./cluster-map.ts";
import type { PaxosConfig } from "./config.ts";
import type { Inflights } from "./inflights.ts";
import type { PeerAcks } from "./remembered.ts";
import type { AwaitedCall, CallOutcome, PaxosCommand } from "./services/command.ts";
import { emptyOverlay, type RowOverlay } from "./services/overlay.ts";
import type { PaxosService } from "./services/services.ts";

/**
 * A chosen version that waits to be applied. It has few fields, because there are thousands and the
 * garbage collector scans them all.
 */
export type ChosenEntry = Pick<PaxosEntry, "version" | "ballot" | "batch">;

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

/** A waiting read, or the result of a command that wrote nothing. Both wait until `onVersion` is safe to read. */
export type PendingRead = AwaitedCall & {
  readonly ask: WireRequest | null;
  readonly outcome: Answer | null;
  readonly onVersion: number;
};

export type CollectState = {
  readonly ballot: Ballot;
  /** The map version when the COLLECT was sent. Finding a newer one restarts the collect. */
  readonly mapVersion: number;
  ownStored: boolean;
  readonly lasts: Map<
    number,
    { readonly birth: Uint8Array; readonly last: number; readonly accepted: readonly PaxosEntry[] }
  >;
};

export type LeaderState = {
  readonly ballot: Ballot;
  /** The ballot as text, which each version records. */
  readonly name: Uint8Array;
  readonly sinceMs: number;
  /** The first version that this leader proposed itself. It may serve reads once that is chosen. */
  readonly ownVersion: number;
  /** Newest version proposed. */
  newest: number;
  /** Cluster maps that are proposed and not chosen, by version. */
  readonly maps: { readonly version: number; readonly map: ClusterMap }[];
  /** For each version in flight, the disk IDs that accepted it, by member number. */
  readonly accepts: Map<number, Map<number, Uint8Array>>;
  readonly sentAtMs: Map<number, number>;
  /** When each follower's lease expires by the leader's clock, by member number. */
  readonly heldUntilMs: Map<number, number>;
  /** When each member last acked a lease, however late. This gives no right to read. */
  readonly ackedMs: Map<number, number>;
  /** The longest recent time between two lease acks, by member number (`silence.ts`). */
  readonly ackGaps: Map<number, ResponseTime>;
  readonly inflights: Map<NodeId, Inflights>;
  /** When each outstanding LEASE was sent, by request ID. */
  readonly leases: Map<number, number>;
  /** The newest version that each member has reported as applied. An ACCEPT implies nothing about earlier versions. */
  readonly reached: Map<number, number>;
  /**
   * The newest chosen version when each member last answered or caught up: the most that it can
   * have in memory.
   */
  readonly heardAtVersion: Map<number, number>;
  /** The bytes of all versions that this leader has proposed. */
  proposedBytes: number;
  /** `proposedBytes` when each member last answered and was not far behind (`absence.ts`). */
  readonly nearAtBytes: Map<number, number>;
  /** When the leader last found that a majority had recently acked its leases. */
  lastHeldMs: number;
  renewedMs: number;
  /** Followers that a proposal is not sent to at once (`bystanders.ts`). */
  readonly bystanders: Set<NodeId>;
  /** Members that refused to vote since the last renewal. Another BEGIN would be refused too. */
  readonly away: Set<NodeId>;
  /** How many versions waited for each member's ACCEPT since the last renewal. */
  readonly awaitedCounts: Map<NodeId, number>;
  /** When each follower last sent a request for its clients. */
  readonly callers: Map<NodeId, number>;
  /** The newest version that the leader has announced as chosen to the followers that currently vote. */
  announced: number;
  announcedToBystanders: number;
  /** The newest version that was proposed to only some followers, skipping the bystanders. */
  withheldVersion: number;
  /** Whether the timer is armed that updates the followers whom proposals skip. */
  isWithholding: boolean;
  /**
   * When to send COMMIT: on its timer, or in this step because a follower's clients are waiting.
   */
  announceWhen: "never" | "soon" | "now";
  /** Whether the timer for batching queued writes is armed. */
  isGathering: boolean;
  /** The shortest recent time from proposing a version to its being chosen. `queuedMs` is the extra batching delay. */
  shortestMs: number | null;
  queuedMs: number;
  trimVersion: number;
  /** Recent versions: when each was chosen, and how long it was in flight. */
  readonly took: { readonly atMs: number; readonly tookMs: number }[];
  /**
   * The newest history row that this leader proposed, by service. It stays valid: the proposal is
   * chosen, or the leader steps down.
   */
  readonly histories: Map<string, number>;
  /** The services' in-memory state, such as lease deadlines, which lasts for this leader's term. */
  readonly memory: Map<string, unknown>;
  /** Whether proposals are paused until the batching timer fires. */
  isResting: boolean;
  /** Followers' requests for the read version, queued until this leader may serve reads. */
  readonly earlyRequests: { readonly id: number; readonly from: NodeId }[];
};

/** A leadership transfer in progress (`handover.ts`). Meanwhile the leader proposes nothing new. */
export type Handover = {
  /** The IDs of the `paxos.step-aside` requests to answer when the transfer ends. */
  readonly requestIds: number[];
  /** The leadership offer, set once this node has resigned. `requestId` went to the first of `successors`. */
  offer: { readonly ballot: Ballot; readonly successors: PaxosMember[]; requestId: number } | null;
};

export type PaxosPhase =
  | "looking"
  | "electing"
  | "collecting"
  | "leading"
  | "following"
  | "syncing";
/**
 * The allowed phase transitions. Every phase may fall back to looking, and a sync may start in any.
 */
export const paxosTransitions: Record<PaxosPhase, readonly PaxosPhase[]> = {
  looking: ["electing", "following", "syncing"],
  electing: ["collecting", "looking", "following", "syncing"],
  collecting: ["leading", "looking", "following", "syncing"],
  leading: ["looking", "following", "syncing"],
  following: ["looking", "electing", "syncing"],
  syncing: ["looking"],
};

export type PaxosWrite =
  | { readonly kind: "vote"; readonly ballot: Ballot }
  /** The write of an accepted entry. `beginId` is the ID of the BEGIN to answer, or null on the leader. */
  | {
      readonly kind: "accept";
      readonly version: number;
      readonly ballot: Ballot;
      readonly beginId: number | null;
    }
  | { readonly kind: "apply"; readonly upTo: number };

export type PaxosState = {
  readonly config: PaxosConfig;
  phase: PaxosPhase;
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
  /** Chosen but unapplied versions, consecutive from `applied` + 1. */
  readonly unapplied: ChosenEntry[];
  unappliedBytes: number;
  /** Versions that trims erased since the store's last commit began: the next one deletes their rows. */
  erasedCount: number;
  /** The append-only rows chosen since the store's last commit began, not counting each version's first. */
  appendedCount: number;
  /** Rows that large versions have deleted since the last commit began. */
  deletedCount: number;
  /** The last version of a large backlog that is being applied in several commits. */
  partsUpTo: number;
  /** The row changes being committed to the store. Reads overlay these, and the newer ones in `waiting`. */
  leaving: RowOverlay;
  waiting: RowOverlay;
  /** The newest unapplied versions, not yet merged into `waiting` (see `mergeWaiting`). */
  readonly unmerged: PaxosEntry[];
  /**
   * Accepted rows up to this version are deleted from disk. The acceptor's next write deletes those
   * applied since.
   */
  dropped: number;
  /** The oldest retained version. Versions `[first, last]` are chosen, and those up to `applied` are in the store. */
  first: number;
  last: number;
  /** The SHA-256 of the newest chosen version's batch, or zeros if there is none. */
  lastHash: Hash;
  applied: number;
  /** Whether applying is idle, waiting for more versions, due, or being written. */
  applying: "idle" | "waits" | "due" | "asked";
  /** How many times the apply timer has postponed the commit of the current backlog. */
  applyWaits: number;
  comesUntilMs: number;
  /** The end of the pause after a store commit, during which even sparse writes postpone the next commit. */
  restsUntilMs: number;
  /** A client is watching the store, so applying must not be delayed long. */
  isFollowed: boolean;
  /** A write found no space: applying is tried again after a while. */
  isFull: boolean;
  /** The free disk space for the store, as the driver last reported it. */
  roomBytes: number;
  /** The free bytes of each follower that has reported low space, by member number (`space.ts`). */
  readonly peerFreeBytes: Map<number, number>;
  /** Bytes that the store holds, as a leader last measured them. */
  storeBytes: number;
  /** The last version of a commit that failed on a full disk, or null once a commit has succeeded. */
  refusedUpTo: number | null;
  map: ClusterMap;
  /** No ack or promise before this time: a lease granted before the restart may still be valid. */
  quietUntilMs: number;
  /** The lease granted to a leader. Nobody else gets an ack or promise until it expires. */
  lease: { readonly ballot: Ballot; readonly leader: NodeId; readonly untilMs: number } | null;
  /** Who leads, as far as this member knows. */
  leader: NodeId | null;
  /** The ballot that `leader` leads under. */
  leaderBallot: Ballot;
  /** Identifies this process to a leader: the wall clock at its start. */
  run: number;
  /** The candidate that this member last voted for, with the epoch. There is one vote per epoch. */
  acked: { readonly epoch: number; readonly candidate: NodeId } | null;
  electing: { readonly epoch: number; readonly acks: Map<number, Uint8Array> } | null;
  collecting: CollectState | null;
  leading: LeaderState | null;
  handover: Handover | null;
  /** The leader has resigned, and the member with this number is expected to lead by `untilMs`. */
  succession: { readonly number: number | null; readonly untilMs: number } | null;
  /** Elections won in a row whose COLLECT did not finish. */
  failedCollects: number;
  /** The time until which this member ranks itself last in elections. */
  demotedUntilMs: number;
  /** Acks received since there last was a leader, none of which led to a majority. */
  fruitlessAcks: number;
  /** How many elections have timed out too early since the last leader, and the newest one's epoch. */
  lateRounds: { readonly count: number; readonly epoch: number };
  /** How long this member's votes take to reach its disk. */
  readonly flushTime: ResponseTime;
  /** The recent delay of the leader's leases beyond their due time. */
  readonly leaseDelay: ResponseTime;
  /** When a long write queue last made progress. Progress extends the deadlines of queued requests. */
  queueMovedMs: number;
  /** The growth of the window of forwarded commands since it was last idle. */
  forwardGrowth: number;
  /** A candidate that we acked but that never led: our replies probably do not reach it. */
  ignoredCandidate: {
    readonly candidate: NodeId;
    readonly epoch: number;
    readonly untilMs: number;
  } | null;
  /** The request in flight for chosen versions that this node lacks. */
  fetching: { readonly peer: NodeId; readonly requestId: number; readonly sentMs: number } | null;
  /** How long the last fetch took, or had taken when it timed out. */
  fetchTookMs: number;
  /** The peer to fetch from once the backlog is in the store. */
  fetchNext: NodeId | null;
  /**
   * The newest version that the leader has named in answer to this node's clients. A non-voter gets
   * no proposals, so it fetches that far.
   */
  awaited: number;
  /** A peer that has trimmed versions which this node lacks, so that a store sync is needed; or null. */
  mustSync: NodeId | null;
  /** The lowest version that running store syncs protect from trimming, or null. */
  held: number | null;
  /** The newest ballot and version that each peer has acked, kept to detect a peer restored from an old disk. */
  readonly memory: PeerAcks;
  /**
   * When each member was asked what it remembers of this disk. Infinity once it has answered this
   * process.
   */
  readonly remindedMs: Map<NodeId, number>;
  /**
   * For each peer, our newest request ID when it restarted. Replies up to that ID are from its
   * previous process.
   */
  readonly askedBefore: Map<NodeId, number>;
  /** Whether this disk is an old copy, which never votes again. The flag is stored on disk. */
  isRegressed: boolean;
  /**
   * A peer reported that this disk is an old copy. Only the row `paxos/regressed` records that, and
   * it may not have been written yet for lack of space.
   */
  isToldRegressed: boolean;
  /**
   * A write was rejected for lack of space, or may be in flight from before a sync. The member does
   * not vote until it has reread the disk.
   */
  isInDoubt: boolean;
  /** Writes in flight by ticket, oldest first. */
  readonly writing: Map<number, { readonly purpose: PaxosWrite; readonly sinceMs: number }>;
  lastTicket: number;
  lastRequestId: number;
  /** Commands that are neither proposed nor forwarded yet. */
  queue: PaxosCommand[];
  queueBytes: number;
  /**
   * For each peer, since when a request has gone unanswered; -Infinity if its link was lost
   * meanwhile, or it is the leader and its link was lost. Errors and `/health` use this to name
   * silent members. A peer that was asked nothing, such as a fellow follower, is not silent.
   */
  readonly unansweredMs: Map<NodeId, number>;
  /**
   * Forwarded calls that this process has taken, by sender, so that a duplicate is never executed,
   * whoever leads by then.
   */
  readonly calls: Map<
    NodeId,
    { readonly run: number; readonly numbers: Set<number>; forgottenUpTo: number }[]
  >;
  /** Commands forwarded to a leader, by request ID. */
  readonly forwards: Map<number, { readonly command: PaxosCommand; readonly to: NodeId }>;
  /** The replies that wait for a version to be chosen, by version, with the hash that its batch must have. */
  readonly outcomes: Map<number, { readonly hash: Hash; readonly list: readonly CallOutcome[] }>;
  /** Reads that need the leader's version, which has not been requested yet. */
  reads: PendingRead[];
  /** The request in flight for the leader's version, and the reads that wait for it. Later reads must not join. */
  versionRequest: { readonly requestId: number; readonly reads: readonly PendingRead[] } | null;
  /** Reads that wait until this node has reached a version. */
  due: PendingRead[];
  isSweeping: boolean;
  /** This step reached its read limit; a timer resumes the reads. */
  isReadingLater: boolean;
};

export type PaxosEffect = Effect<WireRequest, Answer>;

export type StepContext = {
  readonly state: PaxosState;
  readonly services: readonly PaxosService[];
  readonly snap: Snapshot;
  readonly timeMs: number;
  readonly monotonicMs: number;
  readonly out: PaxosEffect[];
};

export function initialPaxos(config: PaxosConfig): PaxosState {
  return {
    config,
    phase: "looking",
    epoch: 0,
    promised: NO_BALLOT,
    storedPromise: NO_BALLOT,
    seen: NO_BALLOT,
    accepted: new Map(),
    unapplied: [],
    unappliedBytes: 0,
    erasedCount: 0,
    appendedCount: 0,
    deletedCount: 0,
    partsUpTo: 0,
    leaving: emptyOverlay(),
    waiting: emptyOverlay(),
    unmerged: [],
    dropped: 0,
    first: 1,
    last: 0,
    lastHash: ZERO_HASH,
    applied: 0,
    applying: "idle",
    applyWaits: 0,
    comesUntilMs: 0,
    restsUntilMs: 0,
    isFollowed: false,
    isFull: false,
    roomBytes: Number.POSITIVE_INFINITY,
    peerFreeBytes: new Map(),
    storeBytes: 0,
    refusedUpTo: null,
    map: initialMap(config.members),
    quietUntilMs: 0,
    lease: null,
    leader: null,
    leaderBallot: NO_BALLOT,
    run: 0,
    acked: null,
    electing: null,
    collecting: null,
    leading: null,
    handover: null,
    succession: null,
    failedCollects: 0,
    demotedUntilMs: 0,
    fruitlessAcks: 0,
    lateRounds: { count: 0, epoch: 0 },
    flushTime: newResponseTime(),
    leaseDelay: newResponseTime(),
    queueMovedMs: Number.NEGATIVE_INFINITY,
    forwardGrowth: 0,
    ignoredCandidate: null,
    fetching: null,
    fetchTookMs: 0,
    fetchNext: null,
    awaited: 0,
    mustSync: null,
    held: null,
    memory: { rows: new Map(), unwritten: new Set() },
    remindedMs: new Map(),
    askedBefore: new Map(),
    isRegressed: false,
    isToldRegressed: false,
    isInDoubt: false,
    writing: new Map(),
    lastTicket: 0,
    lastRequestId: 0,
    queue: [],
    queueBytes: 0,
    unansweredMs: new Map(),
    calls: new Map(),
    forwards: new Map(),
    outcomes: new Map(),
    reads: [],
    versionRequest: null,
    due: [],
    isSweeping: false,
    isReadingLater: false,
  };
}

/** Records that a successor should lead soon. `number` is null if only the resignation is known. */
export function expectSuccessor({ state, monotonicMs }: StepContext, number: number | null): void {
  state.succession = { number, untilMs: monotonicMs + state.config.timing.leaseMs };
}

export function setPaxosPhase(ctx: StepContext, next: PaxosPhase): void {
  const { state } = ctx;
  if (state.phase === next) return;
  invariant(
    paxosTransitions[state.phase].includes(next),
    `paxos: ${next} may follow ${state.phase}`,
  );
  state.phase = next;
  if (next !== "electing") state.electing = null;
  if (next !== "collecting") state.collecting = null;
}
