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

/** One storage node's queue file in this run. */
export type QueueSource = {
  readonly storage: NodeId;
  /** The committed cursor, if any. Invariant: earlier lines are sequenced, duplicates, or held. */
  cursor: QueueCursor | null;
  /** The read position, at or after the cursor: disk ID, file generation, byte and entry. */
  readonly born: string;
  readonly generation: number;
  offset: number;
  seq: number;
  /** Reading stops here: at the file's size at the start of the run, or at a bad line. */
  limit: number;
  /** The index in the order after the last duplicate, or -1. Duplicates come in runs. */
  nextIndex: number;
  /** Requests in flight, and candidates not asked for yet. */
  requestCount: number;
  readonly wanted: number[];
  /** How many replies with entries the node has sent in this run. Each widens its window. */
  servedCount: number;
  /** Why the node is no longer asked in this run. */
  gone: string | null;
  /**
   * The cursor cannot advance in this run: an entry could not be requested, or the held list is
   * full.
   */
  blocked: boolean;
};

/** Lines of one source in a batch, in file order. */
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
  /** Each entry's candidate number, or -1 if already sequenced. Null while a bundle is pending. */
  candidates: Int32Array | null;
};

/** A line that names several entries. */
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

/** A request in flight, for candidates or for a bundle. */
export type PendingPull = {
  readonly source: number;
  readonly candidates: readonly number[];
  readonly bundle?: QueuedBundle;
};

/** An entry that an earlier run held, and that is requested again. */
export type HeldLine = {
  readonly source: number;
  readonly seq: number;
  readonly candidate: number;
};

/** The candidates: entries to be sequenced, in order. Their numbers in `table` index the arrays. */
export type QueueBatch = {
  readonly table: HashTable;
  /** The largest length that any node listed for the candidate. */
  readonly bytes: number[];
  /** Bit i of `listers`: source i listed it. Bit i of `absent`: source i does not have it. */
  readonly listers: number[];
  readonly absent: number[];
  /** Each candidate's location: its chunk number (-1 until it arrives) and the offsets of its record there. */
  readonly chunk: number[];
  readonly from: number[];
  readonly to: number[];
  /** The bundles received from storage nodes. */
  readonly chunks: Uint8Array[];
  readonly slices: QueueSlice[];
  readonly held: HeldLine[];
  /** The bundles whose entries are not candidates yet, and the number of those entries. */
  readonly bundles: QueuedBundle[];
  bundledCount: number;
  /** When the current round of requests began: first for bundles, then for missing entries. */
  readMs: number;
  /** The listed size of the batch's entries, and the number of queue lines read for it. */
  bytesTotal: number;
  lineCount: number;
  /** How many candidates and bundles are still awaited. */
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
   * Hex hashes that an operator gave up. They stop being held once their storage node confirms
   * again that it lacks them.
   */
  readonly givenUp: ReadonlySet<string>;
  /** Whether this run has requested the entries that earlier runs held, which it does once. */
  hasRequestedHeld: boolean;
  /** The time of the current event. */
  monotonicMs: number;
  lastRequestId: number;
  lastTicket: number;
  /** The committed length of the order. */
  size: number;
  /** How many entries this run has appended, and how many duplicates it has dropped. */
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
