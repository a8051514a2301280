/**
 * State of the queue handler, as plain data shared by its parts: `recover.ts` repairs the files,
 * `read.ts` forms a batch from the queue files, `pull.ts` fetches its entries, and `commit.ts`
 * writes it. At most one batch is being pulled while one is being written.
 */
import type { Effect } from "../../../base/effects.ts";
import type { ErrorCode } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import type { WireRequest } from "../../../wire/messages.ts";
import type { MergeConfig, StepResult } from "../config.ts";
import type { QueueCursor } from "../cursor.ts";
import type { HashTable } from "../hash-table.ts";

export type QueuePhase = "reading" | "pulling" | "committing" | "handing" | "done" | "latched";
/** The allowed phase changes. While one batch is written and the next is pulled, the phase is the older batch's. */
export const queueTransitions: Record<QueuePhase, readonly QueuePhase[]> = {
  reading: ["pulling", "done", "latched"],
  pulling: ["committing", "done", "latched"],
  committing: ["handing", "done", "latched"],
  handing: ["reading", "done", "latched"],
  done: [],
  latched: [],
};

/** The sequencer's state for one storage node: its queue file, and the requests for its entries. */
export type QueueSource = {
  readonly storage: NodeId;
  /** The committed cursor, if any. Invariant: earlier lines are sequenced, duplicates, or held. */
  cursor: QueueCursor | null;
  /** The ID of the storage node's numbering. With the next three fields, it forms the read position in the queue file. */
  readonly born: string;
  readonly generation: number;
  offset: number;
  seq: number;
  /** Reading stops here: at the file's size at the start of the run, or at a bad line. */
  limit: number;
  /** The log index after this source's last duplicate, or -1. Its next entry is probably found there. */
  nextIndex: number;
  /** The number of requests in flight to this storage node. */
  requestCount: number;
  readonly wanted: number[];
  /** How many replies with entries the node has sent in this run. Each widens its window. */
  servedCount: number;
  /** Why the node is no longer asked in this run. */
  gone: string | null;
  /** Whether the cursor is stuck for this run: an entry could not be requested, or too many await a retry. */
  blocked: boolean;
};

/** Consecutive lines of one storage node's queue file that are part of a batch. */
export type QueueSlice = {
  /** The index in `sources`. The lines are the bytes `[offset, end)` of its file. */
  readonly source: number;
  readonly offset: number;
  readonly end: number;
  readonly endSeq: number;
  /** Whether the slice is a single line that names a bundle. */
  readonly isBundle: boolean;
  /** Each entry's sequence number. A pending bundle has only the first that is past the cursor. */
  seqs: Float64Array;
  /** Each entry's index in the batch, or -1 if it is already sequenced. Null until a bundle has arrived. */
  candidates: Int32Array | null;
};

/** A queue file's line that stands for a bundle of several entries. */
export type QueuedBundle = {
  readonly slice: QueueSlice;
  readonly firstSeq: number;
  readonly count: number;
  readonly hash: Uint8Array;
  isRequested: boolean;
  /** The storage node's reply. `entries` is absent if it only listed the hashes. */
  found?: {
    readonly firstSeq: number;
    readonly hashes: Uint8Array;
    readonly bytes: Uint32Array;
    readonly entries?: { readonly bundle: Uint8Array; readonly offsets: Uint32Array };
  };
};

/** A request in flight to a storage node, for single entries or for a bundle. */
export type PendingPull = {
  readonly source: number;
  readonly candidates: readonly number[];
  readonly bundle?: QueuedBundle;
};

/** An entry that no storage node could serve in an earlier run, and that is requested again. */
export type RetriedEntry = {
  readonly source: number;
  readonly seq: number;
  readonly candidate: number;
};

/** A batch of entries ("candidates") to be sequenced. An entry's position in `table` indexes the arrays. */
export type QueueBatch = {
  readonly table: HashTable;
  /** For each entry, the largest length that any storage node listed. */
  readonly bytes: number[];
  /** For each entry, a bit mask of the sources that listed it. `absent` masks those that turned out to lack it. */
  readonly listers: number[];
  readonly absent: number[];
  /** For each entry, its buffer's index in `chunks`, or -1 until it arrives. `from` and `to` are its offsets. */
  readonly chunk: number[];
  readonly from: number[];
  readonly to: number[];
  /** The bundles received from storage nodes. */
  readonly chunks: Uint8Array[];
  readonly slices: QueueSlice[];
  readonly held: RetriedEntry[];
  /** The queued bundles whose entries have not yet been added to `table`. */
  readonly bundles: QueuedBundle[];
  bundledCount: number;
  /** When the current round of requests began: first for bundles, then for missing entries. */
  readMs: number;
  /** The total size of the batch's entries, as the storage nodes listed it. */
  bytesTotal: number;
  lineCount: number;
  /** How many entries and bundles have yet to arrive from the storage nodes. */
  openCount: number;
};

export type QueueState = {
  readonly config: MergeConfig;
  phase: QueuePhase;
  /** The queue files, sorted by node name. A source's index is its bit in `listers`. */
  readonly sources: QueueSource[];
  /** The batch that is being pulled, or that waits for the write in flight. */
  pulling: QueueBatch | null;
  /** The write in flight. The hashes in its table count as sequenced. */
  writing: {
    readonly ticket: number;
    readonly table: HashTable | null;
    readonly size: number;
  } | null;
  /** The requests in flight, by request ID. */
  readonly gets: Map<number, PendingPull>;
  /**
   * The hex hashes of lost entries that an operator gave up. They are no longer retried once their
   * storage node confirms again that it lacks them.
   */
  readonly givenUp: ReadonlySet<string>;
  /** Whether this run has added missing lines to `logorder`, and whether it leaves the rest to a later run. */
  orderFile: "whole" | "filling" | "postponed";
  /** Whether this run has already retried the entries that no node could serve earlier. */
  hasRequestedHeld: boolean;
  /** The time of the current event. */
  monotonicMs: number;
  lastRequestId: number;
  lastTicket: number;
  /** The number of entries that are sequenced and committed. */
  size: number;
  /** How many entries this run has appended to the log. */
  sequencedCount: number;
  repeatCount: number;
  /** Whether a file that another step reads has changed. */
  changed: boolean;
  readonly notes: string[];
};

export type QueueEffect = Effect<WireRequest, StepResult>;
export type QueueFailure = { readonly code: ErrorCode; readonly detail: string };

export function setQueuePhase(state: QueueState, next: QueuePhase): void {
  if (state.phase === next) return;
  invariant(
    queueTransitions[state.phase].includes(next),
    `queue handler: ${next} may follow ${state.phase}`,
  );
  state.phase = next;
}
