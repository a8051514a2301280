/**
 * A node's store sync state, as plain data (docs/design/store-sync.md): as the requester of at most
 * one transfer, as the provider of a few, and as the leader that holds trimming for others. Only
 * the rows of `records.ts` survive a restart, and safety depends on nothing else. Phases follow the
 * tables in `phases.ts`. Assembly passes in facts about Paxos, and passes `held`, `synced` and
 * whether this node abstains back to it.
 */
import type { Effect, Event, Snapshot } from "../base/effects.ts";
import type { Hash, NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import type { SendWindow } from "../base/progress.ts";
import type { DigestBuild } from "../store/digest.ts";
import type { StoreSnapshot } from "../store/types.ts";
import type { Answer, AnswerOf, RequestOf, WireRequest } from "../wire/messages.ts";
import type { PartialTree } from "./partial-tree.ts";
import {
  type HoldPhase,
  type PauseStep,
  type ProviderPhase,
  type RequesterPhase,
  requesterTransitions,
} from "./phases.ts";
import { beginWrite, type SyncProgress, type ViewStat } from "./progress.ts";
import { newRate, type SendRate } from "./rate.ts";
import type { CursorRow, SyncFlag } from "./records.ts";
import type { DeltaWalk } from "./walk.ts";

export type SyncLimits = {
  readonly chunkBytes: number;
  readonly chunkKeys: number;
  readonly windowChunks: number;
  readonly windowBytes: number;
};

export type SyncTiming = {
  /** Timeout of one probe round. */
  readonly probeMs: number;
  /** How long a requester waits for a silent provider. It sends keepalives three times as often. */
  readonly timeoutMs: number;
  readonly keepaliveMs: number;
  /** Delay before a retry. It doubles up to the maximum. */
  readonly backoffMs: number;
  readonly backoffMaxMs: number;
  /** How long a provider waits for a silent requester. */
  readonly expireMs: number;
  /** Unacknowledged chunks are resent after this long. */
  readonly stallMs: number;
  /** How long a provider waits for the leader to grant a transfer's first trim hold. */
  readonly holdAnswerMs: number;
  /**
   * The pause between two requests for a trim hold. If nobody can grant one after it, the provider
   * streams without, since the requester may be the missing voter.
   */
  readonly holdRetryMs: number;
  readonly holdRenewMs: number;
  /** How long a trim hold lasts without renewal. The provider counts from sending, and the leader from receipt. */
  readonly holdLeaseMs: number;
  /** A new leader does not trim for this long. Invariant: longer than a trim hold's lease and grace period. */
  readonly holdWaitMs: number;
  /** The age after which the leader no longer renews a trim hold. */
  readonly holdAgeMaxMs: number;
  /** A transfer's idle timeout after its last chunk. The requester's catch-up extends it, up to `drainMaxMs`. */
  readonly drainMs: number;
  readonly drainMaxMs: number;
  readonly snapshotAgeMaxMs: number;
};

export const SYNC_TIMING: SyncTiming = {
  probeMs: 1_000,
  timeoutMs: 30_000,
  keepaliveMs: 10_000,
  backoffMs: 500,
  backoffMaxMs: 30_000,
  expireMs: 60_000,
  stallMs: 5_000,
  holdAnswerMs: 10_000,
  holdRetryMs: 1_000,
  holdRenewMs: 10_000,
  holdLeaseMs: 30_000,
  holdWaitMs: 60_000,
  holdAgeMaxMs: 3_600_000,
  drainMs: 30_000,
  drainMaxMs: 600_000,
  snapshotAgeMaxMs: 600_000,
};

export type SyncConfig = {
  readonly cluster: Uint8Array;
  readonly self: NodeId;
  /** This node's disk ID. */
  readonly birth: Uint8Array;
  /** Voting members, this node among them, by rank. */
  readonly members: readonly NodeId[];
  /** Random bytes of this process. Transfer and hold IDs derive from them, so none repeats. */
  readonly nonce: Uint8Array;
  readonly limits: SyncLimits;
  readonly timing: SyncTiming;
  /**
   * Resume from the durable cursor after a crash or with another provider. Off in the `seed`
   * profile.
   */
  readonly isResuming: boolean;
  /** Whether a transfer protects all versions from trimming, not only those since its snapshot (`seed` profile). */
  readonly holdsAll: boolean;
  /** What a node with an existing store requests: a full copy, or only the differences. */
  readonly mode: "full" | "delta";
  /** Overrides `TREE_ROWS_MAX`, so that a small store is provided like a large one. */
  readonly treeRowsMax?: number | undefined;
};

export const MIB = 1_024 * 1_024;
export const DEFAULT_LIMITS: SyncLimits = {
  chunkBytes: MIB / 4,
  chunkKeys: 2_000,
  windowChunks: 32,
  windowBytes: 8 * MIB,
};
/** Limits of the `seed` profile, the basic protocol: one chunk, then its ack. */
export const STOP_AND_WAIT_LIMITS: SyncLimits = { ...DEFAULT_LIMITS, windowChunks: 1 };

export const TRANSFERS_MAX = 2;
export const HOLDS_MAX = 8;

/** The local Paxos replica's state, as far as store sync needs it. */
export type PaxosFacts = {
  /**
   * Identifies the term of the current leader, which may be this node. Each leader has a different
   * number.
   */
  readonly epoch: number;
  readonly leader: NodeId | null;
  /** Whether peers have trimmed versions that this node lacks, so that it needs a store sync. */
  readonly mustSync: boolean;
  /** The oldest retained version. Versions `[first, last]` are chosen, though perhaps not yet applied here. */
  readonly first: number;
  readonly last: number;
  /** Whether this node leads, and both the values that it inherited and its own first version are chosen. */
  readonly isSettled: boolean;
  /** Whether this node is the cluster's very first leader, so that no earlier trim hold can exist. */
  readonly isFirstTerm: boolean;
  /** On the leader: a majority's leases are valid now. */
  readonly hasLeases: boolean;
  /** Whether this node leads, and has proposed a trim that is not yet chosen. */
  readonly isTrimming: boolean;
  /** Whether the disk is too full to keep versions for others. */
  readonly isLowOnSpace: boolean;
  /** The local store is full, so it cannot catch up with the leader. */
  readonly isFull: boolean;
};

/** Snapshots of `replicated` that outlive a step, by number. They end with the process. */
export interface StoreViews {
  open(): number;
  read(view: number): StoreSnapshot;
  close(view: number): void;
  /** The store's current size. */
  stat(): ViewStat;
  /** The size of the store's file. Called for every chunk. */
  fileBytes(): number;
}

export type SyncDeps = {
  facts(monotonicMs: number): PaxosFacts;
  /** The last second's commit p99 in microseconds, as the leader reports it, or null if unknown. */
  commitP99Us(monotonicMs: number): number | null;
  /** Whether the disk with this ID is the one that its member votes with. */
  votes(peer: NodeId, birth: Uint8Array): boolean;
  /** The size of a majority of the voting members. */
  majority(): number;
  /** A running count of the bytes that committed versions wrote to this node's store. */
  writtenBytes(): number;
  readonly views: StoreViews;
};

/** The requests that a node makes to its own store sync. */
export type SyncCall =
  /** The Paxos state or the store's version range has changed. */
  | { readonly kind: "sync.facts" }
  /** An operator wants this store replaced. */
  | { readonly kind: "sync.force" }
  /** An operator wants this node's sync to stop after a step, until `forMs` from now. */
  | { readonly kind: "sync.pause"; readonly step: PauseStep; readonly forMs: number }
  /** An operator lets it go on, to its end or to the next step. */
  | { readonly kind: "sync.resume"; readonly isOneStep: boolean }
  /** A peer is catching up through Paxos, so its finished transfer must still hold off trimming. */
  | { readonly kind: "sync.recent-asked"; readonly peer: NodeId };
export type SyncEvent = Event<WireRequest | SyncCall, Answer>;
export type SyncEffect = Effect<WireRequest, Answer>;

/** A scan of a view's rows in key order, a limited number per step. */
export type DigestScan = {
  readonly view: number;
  readonly version: number;
  readonly build: DigestBuild;
  /** The first key not yet read. `build` has digested the `rowCount` rows before it. */
  at: Uint8Array;
  rowCount: number;
};

/** A probe reply and how long it took from the start of its round. */
export type TimedProbeReply = AnswerOf<"paxos.probe-reply"> & { readonly tookMs: number };

/** A chunk that was pre-checked on arrival, while an earlier one was being written. */
export type WaitingChunk = {
  readonly id: number;
  readonly body: RequestOf<"sync.chunk">;
  /** The number of rows, or null if they are invalid. */
  readonly rowCount: number | null;
  /** The running digest up to this chunk, or null if the previous chunk has not arrived. */
  readonly digest: Hash | null;
};

export type SyncPause = {
  /** The step after which the sync has stopped, or until then the first after which it will. */
  readonly step: PauseStep;
  readonly isReached: boolean;
  readonly forMs: number;
  readonly untilMs: number;
};

export type Requester = {
  phase: RequesterPhase;
  /** The sync flag, on disk or being written. While it is set, this node does not vote or serve. */
  flag: SyncFlag | null;
  /** The version that a copy must reach: the highest that this store had at any sync. */
  floor: number;
  /** The copy's position as it is durable on disk. */
  durable: CursorRow | null;
  /** The cursor including the write in flight. Invariant: never behind `durable`. */
  cursor: CursorRow | null;
  /** Each member's latest reply in this probe round. */
  replies: Map<NodeId, TimedProbeReply>;
  /** When the current probe round began. */
  probedMs: number;
  /** This store's newest version when an operator forced the sync. A majority of others must have it. */
  forcedAtVersion: number;
  forcedAttempts: number;
  /** Until when to avoid a member that was busy, silent or wrong. */
  avoided: Map<NodeId, number>;
  /** Failed transfers per provider since it last delivered durable progress. */
  failures: Map<NodeId, number>;
  /** The last retry delay. Durable progress resets it to 0. */
  backoffMs: number;
  /** Since when every member that replied has been behind the partial copy. Null otherwise, or if none replied. */
  aheadSinceMs: number | null;
  /** An operator wants this store replaced. */
  isForced: boolean;
  /** Whether this disk has no vote according to its own cluster map, so that no election waits for it. */
  isVoteless: boolean;
  /** The member that was asked for the current transfer. */
  provider: NodeId | null;
  /**
   * The ID of the current SYNC_REQ. An abandoned one may still be granted, even by the same
   * provider.
   */
  grantRequest: number;
  /** The transfer's ID, or null until it is granted. */
  transfer: Uint8Array | null;
  /** Whether the granted transfer resumes from the cursor. */
  resumes: boolean;
  /** Whether the store is ready for rows: cleared, or kept for a resumed or delta copy. */
  isCleared: boolean;
  /** Whether the request was for a delta copy, which fetches only the rows that differ. */
  isDelta: boolean;
  /** Whether the copy failed its root digest check, so that a delta copy is repairing it. This is tried once. */
  isRepairing: boolean;
  /** Whether a delta copy was refused or did not help since the last successful sync. */
  avoidsDelta: boolean;
  /** The state of a delta copy's comparison of digest trees, or null. */
  walk: DeltaWalk | null;
  /** The delta copy's request in flight, for digests or rows. */
  question: {
    readonly requestId: number;
    readonly body: RequestOf<"sync.range-req"> | RequestOf<"sync.range-want">;
  } | null;
  /** A SYNC_START that waits for the store to be cleared. It is answered by CHUNK_ACK 0. */
  start: { readonly id: number; readonly body: RequestOf<"sync.start"> } | null;
  /** Chunks not stored yet, by number. Bounded by the window. */
  waiting: Map<number, WaitingChunk>;
  /** Request IDs of the chunks being written, to acknowledge afterwards. */
  acking: readonly number[];
  /** The ticket of the one write in flight, or 0. */
  awaited: number;
  /** The root digest sent with the last chunk, if all chunks came from one snapshot. */
  root: Uint8Array | null;
  /** The provider's root digest at a version, against which the copy is verified. */
  verify: { readonly version: number; readonly root: Uint8Array } | null;
  /** The newest version that the provider has reported. */
  newest: number;
  /** The last write failed for lack of space. */
  isFull: boolean;
  /** The replay's prefetch of the next versions: "asked" while in flight, then the reply; or null. */
  ahead: "asked" | AnswerOf<"sync.recent"> | null;
  /** The read-back of the copy, which computes the local root digest. */
  scan: DigestScan | null;
  /** Progress of the current copy. */
  progress: SyncProgress | null;
  pause: SyncPause | null;
};

/**
 * What last limited the provider: the requester's window, the rate limit, or its own read speed.
 */
export type SendBottleneck = "window" | "rate" | "disk";

export type Transfer = {
  readonly id: Uint8Array;
  /** `id` in hex, for map keys and timer names. */
  readonly name: string;
  readonly requester: NodeId;
  readonly grantedMs: number;
  /** The version that the requester needs at least. */
  readonly floor: number;
  /** The ID of the hold with which the leader suspends trimming for this transfer. */
  hold: Uint8Array;
  /** The chunk and window limits: the lower of the requester's and this node's. */
  readonly limits: SyncLimits;
  /** When resuming an earlier copy, the version after which replay starts. */
  oldest: number | null;
  phase: ProviderPhase;
  /** The leader's epoch in which the trim hold was last requested. */
  epoch: number;
  /** When each unanswered trim-hold request was sent to the leader, by request ID. */
  holdSentMs: Map<number, number>;
  /** When the last granted trim-hold request was sent. The hold's lease counts from then. */
  heldFromMs: number | null;
  /** Why the leader last refused to suspend trimming for this transfer. */
  refusedFor: string | null;
  /** The leader's version range when the latest trim hold began. */
  ack: { readonly first: number; readonly last: number } | null;
  /** The handle of the open snapshot, which was taken at `viewSinceMs`. */
  view: number | null;
  viewSinceMs: number;
  /** The size of the store's file when the snapshot was taken. */
  viewFileBytes: number;
  /** How much the store's file has grown since the snapshot was taken. */
  grownBytes: number;
  /** The snapshot's version, or 0 before the first snapshot. */
  version: number;
  /** Whether this is a delta copy: the requester walks the snapshot's digest tree. */
  readonly isDelta: boolean;
  /** The scan that digests the snapshot for a delta copy. Its result is `tree`. */
  treeScan: DigestScan | null;
  tree: PartialTree | null;
  /** Whether the requester of a delta copy has asked for more than the digest tree's root. */
  isWalked: boolean;
  /** The delta copy's pending request for digests or rows, which this provider has yet to answer. */
  question: {
    readonly id: number;
    readonly body: RequestOf<"sync.range-req"> | RequestOf<"sync.range-want">;
  } | null;
  /** The digest tree of the rows sent so far. Null unless the whole copy comes from this one snapshot. */
  build: DigestBuild | null;
  /** The SYNC_START to resend until the requester reports its position. */
  start: RequestOf<"sync.start"> | null;
  /**
   * The first key not yet packed, or null if all are. Unknown until the requester reports its
   * position.
   */
  at: Uint8Array | null;
  /** Whether the requester has answered this snapshot's SYNC_START with its position. */
  isReady: boolean;
  /** The running digest up to the last chunk sent. */
  digest: Hash;
  /**
   * The running digest up to the last acknowledged chunk. A newer snapshot continues from there.
   */
  ackedDigest: Hash;
  /**
   * Chunks `(acked, sent]` are in flight. A chunk that must be resent is packed again from the same
   * snapshot.
   */
  sent: number;
  acked: number;
  inFlight: Map<number, InflightChunk>;
  /** The congestion window, which limits the bytes in flight on a slow link. */
  readonly sendWindow: SendWindow;
  /** The receive window that the requester last advertised, in chunks and in bytes. */
  creditChunks: number;
  creditBytes: number;
  sentBytes: number;
  limitedBy: SendBottleneck;
  /** When the requester last sent a request after it had received all rows. */
  heardMs: number;
  /** The highest version from which the requester has asked to replay. */
  replayedTo: number;
  /**
   * Counts the requester's progress: new chunk acks and replay requests. A trim hold that reaches its
   * age limit is replaced only if this exceeds `heldSteps`, its value when that hold began.
   */
  steps: number;
  heldSteps: number;
  /** The scan that computes the root digest for VERIFY_REQ. */
  scan: DigestScan | null;
  /** VERIFY_REQs that wait for the scan. */
  verifyRequests: number[];
};

/** An unacknowledged chunk, without its rows. */
export type InflightChunk = Pick<
  RequestOf<"sync.chunk">,
  "number" | "lo" | "hi" | "digest" | "last" | "root"
> & { readonly bytes: number };

export type TrimHold = {
  readonly id: Uint8Array;
  readonly name: string;
  readonly provider: NodeId;
  phase: HoldPhase;
  /** The lowest version that this hold protects from trimming. Invariant: it never falls. */
  lowest: number;
  /** When the trim hold was granted. It expires `leaseMs` after `renewedMs`. */
  readonly sinceMs: number;
  renewedMs: number;
  leaseMs: number;
  /** The bytes that the provider had sent at the last renewal. */
  bytes: number;
};

export type RequestPurpose =
  | { readonly what: "probe" | "grant" | "recent" | "verify" | "range" | "keepalive" | "told" }
  | {
      readonly what: "hold" | "start" | "chunk";
      readonly transfer: string;
      readonly number: number;
    };

export type WritePurpose =
  "flag" | "clear" | "begin" | "copy" | "replay" | "finish" | "restart" | "withdraw";

export type SyncState = {
  readonly config: SyncConfig;
  readonly requester: Requester;
  /** The send rate limiter, which all transfers share. */
  readonly rate: SendRate;
  /** Live transfers by name, oldest first. */
  readonly transfers: Map<string, Transfer>;
  /** For each requester that abandoned a copy, the ID of the trim hold that is kept so that it can resume. */
  readonly left: Map<NodeId, Uint8Array>;
  /** The trim holds that this node has granted as leader, by hex ID. */
  readonly holds: Map<string, TrimHold>;
  /** The requests for trim holds that wait for the trim in flight to end. */
  deferredHolds: {
    readonly id: number;
    readonly from: NodeId;
    readonly body: RequestOf<"hold.req">;
  }[];
  /**
   * The epoch in which this node leads, and until when it must not trim. Null if it does not lead.
   */
  leading: { readonly epoch: number; readonly waitUntilMs: number } | null;
  /** The version at which a sync just ended, until `takeSynced` passes it on to Paxos. */
  synced: number | null;
  /** The purpose of each unanswered request, by request ID. */
  readonly pendingRequests: Map<number, RequestPurpose>;
  /** The purpose of each write in flight, by ticket. */
  readonly writing: Map<number, WritePurpose>;
  /** Counters for write tickets, request IDs, and the IDs of transfers and holds. */
  lastTicket: number;
  lastRequestId: number;
  lastName: number;
};

export const initialSync = (config: SyncConfig): SyncState => ({
  config,
  requester: {
    phase: "probing",
    flag: null,
    floor: 0,
    durable: null,
    cursor: null,
    replies: new Map(),
    probedMs: 0,
    forcedAtVersion: 0,
    forcedAttempts: 0,
    avoided: new Map(),
    failures: new Map(),
    backoffMs: 0,
    aheadSinceMs: null,
    isForced: false,
    isVoteless: false,
    provider: null,
    grantRequest: 0,
    transfer: null,
    resumes: false,
    isCleared: false,
    isDelta: false,
    isRepairing: false,
    avoidsDelta: false,
    walk: null,
    question: null,
    start: null,
    waiting: new Map(),
    acking: [],
    awaited: 0,
    root: null,
    verify: null,
    newest: 0,
    ahead: null,
    isFull: false,
    scan: null,
    progress: null,
    pause: null,
  },
  rate: newRate(),
  transfers: new Map(),
  left: new Map(),
  holds: new Map(),
  deferredHolds: [],
  leading: null,
  synced: null,
  pendingRequests: new Map(),
  writing: new Map(),
  lastTicket: 0,
  lastRequestId: 0,
  lastName: 0,
});

/** One step of the core: what it may read, and the effects so far. */
export type StepContext = {
  readonly state: SyncState;
  readonly snap: Snapshot;
  readonly monotonicMs: number;
  readonly deps: SyncDeps;
  readonly out: SyncEffect[];
};

export const timingOf = ({ state }: StepContext): SyncTiming => state.config.timing;

export const paxosFacts = ({ deps, monotonicMs }: StepContext): PaxosFacts =>
  deps.facts(monotonicMs);

/** Limit on remembered unanswered requests: far more than all transfers have in flight. */
const PENDING_REQUESTS_MAX = 4_096;

export function sendSync(
  { state, out }: StepContext,
  to: NodeId,
  body: WireRequest,
  request: RequestPurpose,
): number {
  const requestId = ++state.lastRequestId;
  state.pendingRequests.set(requestId, request);
  if (state.pendingRequests.size > PENDING_REQUESTS_MAX)
    for (const oldest of state.pendingRequests.keys().take(1)) state.pendingRequests.delete(oldest); // the oldest request will never be answered
  out.push({ kind: "send", to, requestId, body });
  return requestId;
}

type Write = Omit<Extract<SyncEffect, { kind: "write" }>, "kind" | "ticket">;

/** Issues a disk write for the requester. Effects listed after it wait until it is durable. */
export function write(
  { state, out, monotonicMs }: StepContext,
  purpose: WritePurpose,
  what: Write,
): void {
  const ticket = ++state.lastTicket;
  state.writing.set(ticket, purpose);
  state.requester.awaited = ticket;
  if (state.requester.progress !== null) beginWrite(state.requester.progress, monotonicMs);
  out.push({ kind: "write", ticket, ...what });
}

/** The fields that identify the sender in every sync message: cluster, epoch and disk ID. */
export function syncHeader(ctx: StepContext): {
  readonly cluster: Uint8Array;
  readonly epoch: number;
  readonly birth: Uint8Array;
} {
  const { cluster, birth } = ctx.state.config;
  return { cluster, birth, epoch: paxosFacts(ctx).epoch };
}

export function enterRequester({ requester }: SyncState, next: RequesterPhase): void {
  invariant(
    requesterTransitions[requester.phase].includes(next),
    `requester: ${next} may follow ${requester.phase}`,
  );
  requester.phase = next;
  // No further write of the sync will show that there is space again. Paxos judges by its own.
  if (next === "joined") requester.isFull = false;
}
