/**
 * The rules of reads (I13). A read sees every write that was acknowledged before it began. Only a
 * settled leader with a majority's leases knows which version that is, so every other member asks it.
 */
import { invariant } from "../../base/invariant.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import type { AwaitedCall } from "../services/command.ts";
import { hasLeaseQuorum } from "./leases.ts";
import type { CoreState } from "./state.ts";

/** A waiting read, or the result of a command that wrote nothing. Both wait until `onVersion` is safe to read. */
export type PendingRead = AwaitedCall & {
  readonly ask: WireRequest | null;
  readonly outcome: Answer | null;
  readonly onVersion: number;
  /** Whether the read needs no lease here: the leader has named its version, or the client asked for a local read. */
  readonly isConfirmed: boolean;
};

export type ReadQueues = {
  /** Reads that need the leader's version, which has not been requested yet. */
  reads: PendingRead[];
  /** The request in flight for the leader's version, and the reads that wait for it. Later reads must not join. */
  versionRequest: { readonly requestId: number; readonly reads: readonly PendingRead[] } | null;
  /** Reads that wait until this node has reached a version. */
  due: PendingRead[];
};

/** Whether this member leads and is settled: whatever earlier leaders chose is chosen here. */
export const isLeaderReady = ({ leading, last }: CoreState): boolean =>
  leading !== null && last >= leading.ownVersion;

/** Whether this node may answer reads from its own state now. */
export function mayRead(state: CoreState, monotonicMs: number): boolean {
  return hasLeaseQuorum(state, monotonicMs) && isLeaderReady(state);
}

/** The version that a leader names for a follower's reads. */
export function versionForFollower(state: CoreState, monotonicMs: number): number {
  invariant(mayRead(state, monotonicMs), "paxos: no follower is told a version without a lease");
  return state.last;
}

export const hasVersionFor = ({ last }: CoreState, read: PendingRead): boolean =>
  read.onVersion <= last;

/** The version from which a read is answered. */
export function versionForRead(state: CoreState, read: PendingRead, monotonicMs: number): number {
  invariant(read.isConfirmed || mayRead(state, monotonicMs), "paxos: no read goes without a lease");
  invariant(hasVersionFor(state, read), "paxos: a read waits for its version");
  return state.last;
}

/**
 * Makes the waiting reads wait for this request for the leader's version. A read must not join a
 * request that is already in flight. The leader may have answered before a write that this client has
 * since seen, which would break linearizability.
 */
export function awaitVersion(queues: ReadQueues, requestId: number): void {
  invariant(queues.versionRequest === null, "paxos: one request for the version is in flight");
  queues.versionRequest = { requestId, reads: queues.reads.splice(0) };
}

/** Gives the leader's version to the reads that waited for this request. Returns false if none did. */
export function confirmReads(queues: ReadQueues, requestId: number, version: number): boolean {
  if (queues.versionRequest?.requestId !== requestId) return false;
  for (const read of queues.versionRequest.reads)
    queues.due.push({ ...read, onVersion: Math.max(read.onVersion, version), isConfirmed: true });
  queues.versionRequest = null;
  return true;
}

/** Requeues the reads that were waiting for a former leader to report its version. */
export function requeueReads(queues: ReadQueues): void {
  if (queues.versionRequest !== null) queues.reads.unshift(...queues.versionRequest.reads);
  queues.versionRequest = null;
}
