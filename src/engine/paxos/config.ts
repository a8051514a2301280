/**
 * The settings of one Paxos replica, fixed for the life of its process.
 */
import type { Op } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import type { PaxosMember } from "./cluster/cluster-map.ts";

export type PaxosTiming = {
  /** The lease duration. The leader counts it from sending, minus the margin, and a follower from receipt. */
  readonly leaseMs: number;
  readonly renewMs: number;
  /** Timeout after which an undecided election is retried. */
  readonly electMs: number;
  readonly collectMs: number;
  /** Timeout of a client request. */
  readonly requestMs: number;
  /** A new leader trims nothing for this long, so that its predecessor's trim holds for store syncs have expired. */
  readonly trimWaitMs: number;
};

export const PAXOS_TIMING: PaxosTiming = {
  leaseMs: 1_000,
  renewMs: 300,
  electMs: 250,
  collectMs: 1_000,
  requestMs: 5_000,
  trimWaitMs: 60_000,
};

export type PaxosConfig = {
  /** The first 8 bytes of the cluster ID. */
  readonly cluster: Uint8Array;
  readonly self: NodeId;
  /** The disk ID: random, created with the data directory. */
  readonly birth: Uint8Array;
  /** Whether the disk is a backup that has not been recovered, and so may not vote. */
  readonly isBackup?: boolean;
  /** The initial members: the cluster map until the first version is chosen. */
  readonly members: readonly PaxosMember[];
  /** The rows that a new cluster's first version writes in addition to the cluster map. */
  readonly foundingOps?: readonly Op[];
  readonly timing: PaxosTiming;
  /** A trim keeps at least this many versions (`paxos_min`). */
  readonly keepCount: number;
  /**
   * How many chosen versions may wait to be applied. A killed node loses them, so trimming keeps
   * them for its return.
   */
  readonly lagCount: number;
  /**
   * For this multiple of a store commit's duration after it, even sparse writes postpone the next
   * commit. The simulator leaves it out, so that its faults meet more commits.
   */
  readonly restFactor?: number;
};
