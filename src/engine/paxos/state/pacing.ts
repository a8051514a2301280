/**
 * The state of pacing: what a replica has measured, and when it tries what. A wrong value here costs
 * time, and never changes what is decided.
 */
import type { NodeId } from "../../base/ids.ts";
import { newResponseTime, type ResponseTime } from "../../base/progress.ts";

/** A test of the links to other voters with large packets (`large-probe.ts`). */
export type LargeProbe = {
  readonly sentMs: number;
  readonly unanswered: Set<number>;
  /** How many more answers make a majority. */
  missingCount: number;
};

export type PacingState = {
  /** Elections won in a row whose COLLECT did not finish. */
  failedCollects: number;
  /** The time until which this member ranks itself last in elections. */
  demotedUntilMs: number;
  /** Acks received since there last was a leader, none of which led to a majority. */
  fruitlessAcks: number;
  /** Acks given in a row to one candidate since there last was a leader. */
  repeatedAcks: number;
  /** How many elections have timed out too early since the last leader, and the newest one's epoch. */
  lateRounds: { readonly count: number; readonly epoch: number };
  /** A candidate that we acked but that never led: our replies probably do not reach it. */
  ignoredCandidate: {
    readonly candidate: NodeId;
    readonly epoch: number;
    readonly untilMs: number;
  } | null;
  /** The leader has resigned, and the member with this number is expected to lead by `untilMs`. */
  succession: { readonly number: number | null; readonly untilMs: number } | null;
  /** How long this member's votes take to reach its disk. */
  readonly flushTime: ResponseTime;
  /** The recent delay of the leader's leases beyond their due time. */
  readonly leaseDelay: ResponseTime;
  /** When a long write queue last made progress. Progress extends the deadlines of queued requests. */
  queueMovedMs: number;
  /** The growth of the window of forwarded commands since it was last idle. */
  forwardGrowth: number;
  /** This follower's last probe of the other followers, until a majority has answered it. */
  followerProbe: LargeProbe | null;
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
  /**
   * For each peer, since when a request has gone unanswered; -Infinity if its link was lost
   * meanwhile, or it is the leader and its link was lost. Errors and `/health` use this to name
   * silent members. A peer that was asked nothing, such as a fellow follower, is not silent.
   */
  readonly unansweredMs: Map<NodeId, number>;
};

export const newPacingState = (): PacingState => ({
  failedCollects: 0,
  demotedUntilMs: 0,
  fruitlessAcks: 0,
  repeatedAcks: 0,
  lateRounds: { count: 0, epoch: 0 },
  ignoredCandidate: null,
  succession: null,
  flushTime: newResponseTime(),
  leaseDelay: newResponseTime(),
  queueMovedMs: Number.NEGATIVE_INFINITY,
  forwardGrowth: 0,
  followerProbe: null,
  fetching: null,
  fetchTookMs: 0,
  fetchNext: null,
  awaited: 0,
  unansweredMs: new Map(),
});
