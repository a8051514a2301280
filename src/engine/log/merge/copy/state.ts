/**
 * State and small functions shared by `receiver.ts` and `verifier.ts`: what a node remembers
 * between requests about its copy of the log. Nothing here handles a request.
 */
import type { Effect, Op, Snapshot } from "../../../base/effects.ts";
import { invariant } from "../../../base/invariant.ts";
import type { Answer, WireRequest } from "../../../wire/messages.ts";
import type { BundleTail } from "../../format/bundle-rows.ts";
import { asInt32s } from "../../format/hash-record.ts";
import { edgeRoot } from "../../format/merkle.ts";
import type { MergeConfig } from "../config.ts";
import { type CopySizes, mergeRows, readEdge } from "../records.ts";

export type QueuedCopyRequest = {
  readonly id: number;
  readonly from: string;
  readonly body: WireRequest;
  readonly timeMs: number;
};
/** A verify or publish request that waits while the local tree is recomputed up to `size`, to compare roots. */
export type PendingVerify = {
  readonly id: number;
  readonly size: number;
  readonly root: Uint8Array;
  readonly request: QueuedCopyRequest;
};
export type CopyChunk = {
  readonly id: number;
  readonly start: number;
  readonly count: number;
  readonly bytes: Uint8Array;
};
/** Entries to store from index `start` on. `tail` has the earlier entries of the first bundle. */
export type PendingEntries = {
  readonly group: readonly CopyChunk[];
  readonly start: number;
  readonly bundle: Uint8Array;
  readonly offsets: Uint32Array;
  readonly tail: BundleTail;
};
export type Fork = {
  readonly index: number;
  readonly mine: Uint8Array;
  readonly yours: Uint8Array;
};
export type ReceiverPhase = "following" | "verifying" | "forked";

export type ReceiverState = {
  readonly config: MergeConfig;
  phase: ReceiverPhase;
  /** The queued requests in arrival order. Only `pumpReceiver` consumes them. */
  waiting: QueuedCopyRequest[];
  /** Ticket of the commit in flight, or null. */
  writing: number | null;
  /** Entries that complete a large bundle, and wait while its earlier entries are read in steps. */
  storing: PendingEntries | null;
  /** The IDs of the requests being processed, which wait for a commit or a verification to finish. */
  taken: number[];
  lastTicket: number;
  /** The verification in progress, which rereads and hashes the stored entries chunk by chunk. */
  proving: PendingVerify | null;
  /** The first verified leaf hash that the primary contradicted, with both values. Once set, replication stops. */
  fork: Fork | null;
};

export const receiverTransitions: Record<ReceiverPhase, readonly ReceiverPhase[]> = {
  following: ["verifying", "forked"],
  verifying: ["following"],
  forked: [],
};

export type ReceiverEffect = Effect<WireRequest, Answer>;

export const initialReceiver = (config: MergeConfig): ReceiverState => ({
  config,
  phase: "following",
  waiting: [],
  writing: null,
  storing: null,
  taken: [],
  lastTicket: 0,
  proving: null,
  fork: null,
});

/** How many entries this node has ordered, stored and verified. On the primary, each is the tree's size. */
export function readCopySizes(state: ReceiverState, snap: Snapshot): CopySizes {
  if (state.config.self !== state.config.primary) return mergeRows.copy(snap, state.config.log);
  const edge = readEdge(snap, state.config.log);
  return {
    orderSize: edge.size,
    storedSize: edge.size,
    verifiedSize: edge.size,
    verifiedRoot: edgeRoot(edge),
  };
}

export const replyToSender = (id: number, body: Answer): ReceiverEffect => ({
  kind: "answer",
  id,
  body,
});

/** Starts the receiver's commit. Replies that depend on it must follow it in the list of effects. */
export function commitCopy(state: ReceiverState, batch: readonly Op[]): ReceiverEffect {
  const ticket = ++state.lastTicket;
  state.writing = ticket;
  return { kind: "write", ticket, db: "log", batch };
}

export function setReceiverPhase(state: ReceiverState, next: ReceiverPhase): void {
  if (state.phase === next) return;
  invariant(
    receiverTransitions[state.phase].includes(next),
    `receiver: ${next} may follow ${state.phase}`,
  );
  state.phase = next;
}

/** Index of the first hash that differs in the common length, or null. */
export function firstDifference(a: Uint8Array, b: Uint8Array): number | null {
  const [mine, yours] = [asInt32s(a), asInt32s(b)];
  const count = Math.min(mine.length, yours.length);
  for (let i = 0; i < count; i++) if (mine[i] !== yours[i]) return i >> 3;
  return null;
}
