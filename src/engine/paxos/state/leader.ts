/**
 * A leader's state, which ends with its term. The core sees only the fields of `Term`.
 */

import { utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import type { ResponseTime } from "../../base/progress.ts";
import { ballotText } from "../ballot.ts";
import type { Term } from "../core/state.ts";
import type { Inflights } from "../inflights.ts";
import type { LargeProbe } from "./pacing.ts";

export type LeaderState = Readonly<Term> & {
  /** The ballot as text, which each version records. */
  readonly name: Uint8Array;
  readonly sinceMs: number;
  readonly pacing: LeaderPacing;
  readonly trimming: LeaderTrimming;
  readonly clients: LeaderClients;
};

/** When the leader sends what, and to whom. */
type LeaderPacing = {
  readonly sentAtMs: Map<number, number>;
  /** When each member last acked a lease, however late. This gives no right to read. */
  readonly ackedMs: Map<number, number>;
  /** The longest recent time between two lease acks, by member number (`silence.ts`). */
  readonly ackGaps: Map<number, ResponseTime>;
  readonly inflights: Map<NodeId, Inflights>;
  /** When the leader last found that a majority had recently acked its leases. */
  lastHeldMs: number;
  renewedMs: number;
  /** When a version was last chosen, or refused by a disk that would refuse another leader too. */
  progressMs: number;
  /** The large probe that is under way (`large-probe.ts`). */
  largeProbe: LargeProbe | null;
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
  /** Recent versions: when each was chosen, and how long it was in flight. */
  readonly took: { readonly atMs: number; readonly tookMs: number }[];
  /** Whether proposals are paused until the batching timer fires. */
  isResting: boolean;
};

/** How far the members have come, which limits trimming. */
type LeaderTrimming = {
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
  trimVersion: number;
};

/** What the leader keeps for clients' requests. */
type LeaderClients = {
  /**
   * The newest history row that this leader proposed, by service. It stays valid: the proposal is
   * chosen, or the leader steps down.
   */
  readonly histories: Map<string, number>;
  /** The services' in-memory state, such as lease deadlines, which lasts for this leader's term. */
  readonly memory: Map<string, unknown>;
  /** Followers' requests for the read version, queued until this leader may serve reads. */
  readonly earlyRequests: { readonly id: number; readonly from: NodeId }[];
};

export const newLeaderState = (term: Term, last: number, monotonicMs: number): LeaderState => ({
  ...term,
  name: utf8(ballotText(term.ballot)),
  sinceMs: monotonicMs,
  pacing: {
    sentAtMs: new Map(),
    ackedMs: new Map(),
    ackGaps: new Map(),
    inflights: new Map(),
    lastHeldMs: monotonicMs,
    renewedMs: monotonicMs,
    progressMs: monotonicMs,
    largeProbe: null,
    bystanders: new Set(),
    away: new Set(),
    awaitedCounts: new Map(),
    callers: new Map(),
    announced: last,
    announcedToBystanders: last,
    withheldVersion: 0,
    isWithholding: false,
    announceWhen: "never",
    isGathering: false,
    shortestMs: null,
    queuedMs: 0,
    took: [],
    isResting: false,
  },
  trimming: {
    reached: new Map(),
    heardAtVersion: new Map(),
    proposedBytes: 0,
    nearAtBytes: new Map(),
    trimVersion: 0,
  },
  clients: {
    histories: new Map(),
    memory: new Map(),
    earlyRequests: [],
  },
});
