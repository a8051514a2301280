/**
 * State of the storage role and the row with its counters, as plain data shared by its parts:
 * `storage.ts` takes requests and answers reads, `group.ts` forms the write in flight, and
 * `copies.ts` copies entries to other storage nodes.
 */
import type { Effect, Op, Snapshot } from "../../../base/effects.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import type { ResponseTime } from "../../../base/progress.ts";
import { logKeys } from "../../../store/keys.ts";
import { text, u53 } from "../../../wire/codec.ts";
import type { Answer, WireRequest } from "../../../wire/messages.ts";
import { record } from "../../../wire/record.ts";
import type {
  AddAnswer,
  AddRequest,
  DiskSpaceNotice,
  MergeConfig,
  ReceiptFormat,
} from "../config.ts";
import type { ReceiptBatch, ReceiptRow } from "./receipt.ts";

export type StorageRequest = WireRequest | AddRequest | DiskSpaceNotice;
export type StorageReply = Answer | AddAnswer;
export type StorageEffect = Effect<WireRequest, StorageReply>;

export type StoragePhase = "open" | "full" | "failed";
export const storageTransitions: Record<StoragePhase, readonly StoragePhase[]> = {
  open: ["full", "failed"],
  full: ["open", "failed"],
  failed: [],
};

/** A request's entries, which were hashed on arrival and get their sequence numbers on this node. */
export type IncomingEntries = {
  readonly bundle: Uint8Array;
  readonly hashes: Uint8Array;
  readonly offsets: Uint32Array;
} & (
  | {
      readonly kind: "add";
      readonly id: number;
      readonly receipts: ReceiptFormat;
      readonly canPrint: boolean;
    }
  | { readonly kind: "put"; readonly id: number; readonly from: NodeId }
  | { readonly kind: "adopt"; readonly spare: SpareBundle }
);

/** A request to the storage role that waits for the next group commit. */
export type QueuedWrite =
  | IncomingEntries
  | {
      readonly kind: "spare";
      readonly id: number;
      readonly count: number;
      readonly spare: SpareBundle;
      readonly bundle: Uint8Array;
    }
  | { readonly kind: "drop"; readonly spare: SpareBundle }
  | { readonly kind: "settle"; readonly id: number; readonly seq: number };

/** A spare: an unindexed copy of another storage node's entries, kept until they are signed. */
export type SpareBundle = {
  readonly number: number;
  readonly sender: string;
  /** The sender's sequence number after the spare's last entry. */
  readonly endSeq: number;
  /** When this node adopts the copy as its own. The sender's progress postpones it, at most until `lastDueMs`. */
  dueMs: number;
  lastDueMs: number;
  isReleased?: boolean;
  phase: "writing" | "kept" | "leaving" | "gone";
};

/** The memory that a waiting request holds. Even an empty entry has a hash. */
export const queuedBytesOf = (each: QueuedWrite): number =>
  ("bundle" in each ? each.bundle.length : 0) +
  ("hashes" in each ? each.hashes.length + 4 * each.offsets.length : 0);

export function enqueueWrite(state: StorageState, request: QueuedWrite): void {
  state.waiting.push(request);
  state.waitingBytes += queuedBytesOf(request);
}

/** The next group commit, while it is being prepared. A "slot" is the position of a hash in `hashes`. */
export type CommitDraft = Pick<
  GroupCommit,
  "puts" | "spares" | "settles" | "settledSeq" | "forgottenSeq"
> & {
  readonly requests: readonly IncomingEntries[];
  readonly ops: Op[];
  readonly timeMs: number;
  /** The first sequence number of each stored entry batch that turned out to be unreadable. */
  readonly lostSeqs: Set<number>;
  /** The distinct hashes of all requests. */
  readonly hashes: Uint8Array;
  /** For each request, the positions of its entries in `hashes`. */
  readonly slots: readonly Int32Array[];
  /** The sequence number of each entry in `hashes`. Only the first `numberedCount` are assigned so far. */
  readonly seqs: Float64Array;
  numberedCount: number;
  /** The positions in `hashes` of the entries that are not stored yet. */
  readonly fresh: number[];
  /** The receipt batches still to be signed, or null until the new entries are split into batches. */
  unsigned: UnsignedBatch[] | null;
  readonly lots: SignedBatch[];
  isIndexed: boolean;
};

/** A receipt batch before it is signed: new entries from one sender. `parts` are byte ranges of the requests. */
export type UnsignedBatch = {
  readonly firstSeq: number;
  /** The storage node that sent the entries, or null if clients did. */
  readonly holder: NodeId | null;
  readonly lengths: number[];
  bytes: number;
  readonly parts: { bundle: Uint8Array; from: number; to: number }[];
};

/** One group commit: its new entries, in receipt batches, and the requests to answer once it is durable. */
export type GroupCommit = {
  readonly ticket: number;
  /** The sequence number after the group's last entry. */
  readonly endSeq: number;
  readonly adds: readonly PendingAdd[];
  readonly puts: readonly { readonly id: number; readonly count: number }[];
  /** The IDs of the requests that report entries as signed. */
  readonly settles: readonly number[];
  /** The spare copies of peers' entries that this commit writes or deletes. */
  readonly spares: readonly SpareBundle[];
  readonly lots: readonly SignedBatch[];
  readonly settledSeq: number;
  readonly forgottenSeq: number;
};

/** The unit of replication between storage nodes: up to 256 entries with one receipt row. */
export type SignedBatch = {
  readonly firstSeq: number;
  readonly count: number;
  readonly bundle: Uint8Array;
  readonly receipts: ReceiptRow;
  /** The other storage nodes that have this batch of entries on disk. */
  readonly holders: NodeId[];
  /** The other storage nodes that were sent this batch, in order. Invariant: none appears twice. */
  readonly sentTo: NodeId[];
  /** The nodes that failed to store this batch of entries, each with the reason. */
  readonly silent: { readonly node: NodeId; readonly why: string }[];
  /** The IDs of the add requests that wait for this batch to be replicated. */
  readonly waiters: number[];
};

/** An `add` whose entries are stored or being stored here, and not yet on enough other nodes. */
export type PendingAdd = {
  readonly id: number;
  readonly receipts: ReceiptFormat;
  readonly canPrint: boolean;
  readonly hashes: Uint8Array;
  /** Sequence number of each entry, in the order submitted. */
  readonly seqs: Float64Array;
  /** The first sequence number of each entry batch whose replication this add waits for. */
  readonly lots: number[];
  /** How many of this add's entry batches are not yet on enough storage nodes. */
  missingCount: number;
};

export type StorageState = {
  readonly config: MergeConfig;
  phase: StoragePhase;
  /** The ID under which the sequence numbers hold (`numbering.ts`). */
  born: string;
  /** Every unsigned entry below this sequence number has been listed under `born`. */
  listedSeq: number;
  /** The sequence number after the last durable entry. Invariant: forgottenSeq ≤ settledSeq ≤ storedSeq. */
  storedSeq: number;
  /** The primary has reported all entries below this sequence number as signed ("settled"). */
  settledSeq: number;
  /** The entries below this sequence number have been deleted. Their receipts stay. */
  forgottenSeq: number;
  /** The sequence numbers that may be under-replicated. Adding such an entry again replicates it again. */
  underReplicated: { from: number; to: number };
  /** When the oldest entry that is not yet signed arrived, or null. */
  oldestMs: number | null;
  /** Whether the node last reported low disk space. */
  spaceLow: boolean;
  /** The requests queued for the next group commit. */
  readonly waiting: QueuedWrite[];
  waitingBytes: number;
  /** The group commit being prepared. Invariant: it is null while another is in flight (`writing`). */
  forming: CommitDraft | null;
  writing: GroupCommit | null;
  /** When the write in progress began. */
  writingSinceMs: number;
  writeTookMs: number;
  /** Whether the hash index is being rebuilt. Meanwhile nothing is looked up, and writes wait. */
  isRenewing: boolean;
  /** The entry batches being replicated, by first sequence number. `lotBytes` is their total size. */
  readonly lots: Map<number, SignedBatch>;
  lotBytes: number;
  /** The adds that are durable here and wait for replication, by request ID. */
  readonly adds: Map<number, PendingAdd>;
  /** The replication requests in flight, by request ID. */
  readonly puts: Map<
    number,
    {
      readonly to: NodeId;
      readonly lots: readonly number[];
      readonly count: number;
      readonly sentMs: number;
      readonly waitMs: number;
    }
  >;
  /**
   * Storage nodes that failed a put and have neither confirmed nor sent one since. They are asked
   * last.
   */
  readonly failing: Set<NodeId>;
  /** Each storage node's recent latency for storing a copy of our entries. */
  readonly putTimes: Map<NodeId, ResponseTime>;
  /** The time of the current event. */
  monotonicMs: number;
  /** Recent values of `settledSeq` with their times. Entries are deleted `storageKeepMs` later. */
  readonly settled: { readonly seq: number; readonly timeMs: number }[];
  /**
   * Batches that were requested but missing or unreadable, by first sequence number. The next write
   * revokes their receipts.
   */
  readonly lost: Map<number, ReceiptBatch>;
  /** The bundles kept for other nodes, in arrival order. `lastSpare` is the newest row number. */
  spares: SpareBundle[];
  lastSpare: number;
  /** The nodes that keep spare copies of this node's entries, each with `storedSeq` when it got its last copy. */
  readonly sparedTo: Map<NodeId, number>;
  lastRequestId: number;
  lastTicket: number;
};

export function setStoragePhase(state: StorageState, next: StoragePhase): void {
  if (state.phase === next) return;
  invariant(
    storageTransitions[state.phase].includes(next),
    `storage role of ${state.config.self}: ${next} may follow ${state.phase}`,
  );
  state.phase = next;
}

export const storageReply = (id: number, body: StorageReply): StorageEffect => ({
  kind: "answer",
  id,
  body,
});

/**
 * The stored counters. After a restart, entries from `confirmedSeq` on count as under-replicated.
 * Only releases before 0.7.0 read `born` again.
 */
const countersRecord = record("storage counters", {
  born: text(64),
  nextSeq: u53,
  settledSeq: u53,
  forgottenSeq: u53,
  confirmedSeq: u53,
});
export type StorageCounters = ReturnType<typeof countersRecord.decode>;
export const encodeCounters = countersRecord.encode;
export const decodeCounters = countersRecord.decode;

/** Reads the storage role's counters, which are all 0 on a new disk. */
export function readCounters(
  snap: Snapshot,
  config: Pick<MergeConfig, "log" | "boot">,
): StorageCounters {
  const raw = snap.get("log", logKeys.storage(config.log));
  return raw === undefined
    ? { born: config.boot ?? "", nextSeq: 0, settledSeq: 0, forgottenSeq: 0, confirmedSeq: 0 }
    : countersRecord.decode(raw);
}
