/**
 * Group commit for the storage role, which has one write in flight. Everything that arrived during the
 * previous write is deduplicated, numbered, split into lots (batches with one receipt signature each),
 * and committed together. A large write is formed in several steps, and other work runs between them.
 * Hot path: no object per entry; hashes are contiguous, and entries are copied once, from request to
 * lot.
 */
import { markEffect } from "../../../base/effect-list.ts";
import type { Op, Snapshot } from "../../../base/effects.ts";
import type { NodeId } from "../../../base/ids.ts";
import { logKeys } from "../../../store/keys.ts";
import { BUNDLE_BYTES_MAX } from "../../../wire/messages.ts";
import { joinBundles, LENGTH_BYTES } from "../../format/entry.ts";
import { indexInsertOps, rebuildStepOps } from "../../format/hash-index.ts";
import { emptyTable, pickHashes, tableAdd, tableHashes } from "../hash-table.ts";
import { shouldBundle } from "../log-format.ts";
import { findStoredSeqs, revokeLostReceipts } from "./reads.ts";
import {
  putReceipts,
  RECEIPT_BATCH_MAX,
  receiptHashes,
  receiptsAt,
  signReceipts,
} from "./receipt.ts";
import { spareOps } from "./spares.ts";
import {
  type CommitDraft,
  encodeCounters,
  type GroupCommit,
  type IncomingEntries,
  type PendingAdd,
  type QueuedWrite,
  queuedBytesOf,
  type StorageEffect,
  type StorageState,
  type UnsignedBatch,
} from "./state.ts";

/** The byte limit of one group commit. Further requests wait a few milliseconds for the next. */
const GROUP_BYTES_MAX = 8 * 1_024 * 1_024;
const GROUP_COUNT_MAX = 16_384;
/** Clients' adds wait while this many bytes await replication. Peers' puts never wait, which could deadlock. */
const LOT_BYTES_MAX = 32 * 1_024 * 1_024;

/**
 * Clients' adds wait while this many entries await replication. A receipt takes about 500 bytes, and
 * all receipts that wait for one node are written at once.
 */
const OPEN_COUNT_MAX = 65_536;

/** The work budget of one step. Looking up, signing or indexing one new entry costs 1. */
const STEP_COST = 4_096;
/** The work units charged for finding an already stored entry, which also reads its rows. */
const KNOWN_COST = 32;
/** The hashes per index lookup. Larger batches are cheaper, but a batch of known entries must fit one step. */
const LOOKUP_COUNT = 256;
const KNOWN_LOOKUP_COUNT = 64;
export const PREPARE_TIMER = "form";

/** Forms and starts the next write, if none is in flight and something waits. */
export function pumpGroupCommit(
  state: StorageState,
  snap: Snapshot,
  timeMs: number,
): StorageEffect[] {
  if (state.writing !== null || state.forming !== null || state.phase === "failed") return [];
  if (state.isRenewing) {
    const renewal = rebuildStepOps(snap, state.config.log, "j", state.storedSeq, (from, to) =>
      receiptHashes(snap, state.config.log, from, to),
    );
    if (renewal !== null) return rebuildIndex(state, renewal);
    state.isRenewing = false;
  }
  const taken = take(state);
  const settledSeq = taken.reduce(
    (seq, each) => (each.kind === "settle" ? Math.max(seq, each.seq) : seq),
    state.settledSeq,
  );
  const forgottenSeq = forgettable(state, snap, timeMs);
  const ops = revokeLostReceipts(state);
  if (taken.length === 0 && forgottenSeq === state.forgottenSeq && ops.length === 0) return [];
  if (forgottenSeq > state.forgottenSeq)
    ops.push({
      op: "delRange",
      key: logKeys.pending(state.config.log, state.forgottenSeq),
      end: logKeys.pending(state.config.log, forgottenSeq),
    });
  ops.push(...taken.flatMap((each) => spareOps(state.config.log, each)));
  const requests = bySource(taken);
  const table = emptyTable(requests.reduce((sum, each) => sum + each.hashes.length / 32, 0));
  state.forming = {
    requests,
    puts: taken.flatMap(putOf),
    spares: taken.flatMap((each) => ("spare" in each ? [each.spare] : [])),
    settles: taken.flatMap((each) => (each.kind === "settle" ? [each.id] : [])),
    ops,
    timeMs,
    settledSeq,
    forgottenSeq,
    lostSeqs: new Set(),
    slots: requests.map((each) => slotsOf(table, each.hashes)),
    hashes: tableHashes(table),
    seqs: new Float64Array(table.count),
    numberedCount: 0,
    fresh: [],
    unsigned: null,
    lots: [],
    isIndexed: false,
  };
  return prepareGroup(state, snap);
}

/**
 * Prepares the next write by one more step, and starts it once it is complete. The role's rows do not
 * change meanwhile, because no other write is in flight.
 */
export function prepareGroup(state: StorageState, snap: Snapshot): StorageEffect[] {
  const { forming } = state;
  if (forming === null) return [];
  let cost = 0;
  while (!forming.isIndexed) {
    if (forming.numberedCount < forming.seqs.length) cost += assignSeqs(state, forming, snap);
    else {
      forming.unsigned ??= cutLots(state, forming);
      const lot = forming.unsigned.shift();
      cost += lot === undefined ? index(state, forming, snap) : sign(state, forming, lot);
    }
    if (cost >= STEP_COST) return [{ kind: "arm", timer: PREPARE_TIMER, afterMs: 0 }];
  }
  const { ops, settledSeq, forgottenSeq } = forming;
  const group = groupOf(state, forming);
  const confirmedSeq = Math.min(confirmedBelow(state), group.lots[0]?.firstSeq ?? group.endSeq);
  ops.push({
    op: "put",
    key: logKeys.storage(state.config.log),
    value: encodeCounters({
      born: state.born,
      nextSeq: group.endSeq,
      settledSeq,
      forgottenSeq,
      confirmedSeq,
    }),
  });
  state.forming = null;
  state.writing = group;
  return [
    ...[...forming.lostSeqs].map(unreadable),
    { kind: "write", ticket: group.ticket, db: "log", batch: ops },
  ];
}

/** A write that rebuilds part of the index. Waiting requests are answered once it is complete. */
function rebuildIndex(state: StorageState, batch: Op[]): StorageEffect[] {
  const { storedSeq: endSeq, settledSeq, forgottenSeq } = state;
  state.writing = {
    ticket: ++state.lastTicket,
    endSeq,
    adds: [],
    puts: [],
    spares: [],
    settles: [],
    lots: [],
    settledSeq,
    forgottenSeq,
  };
  const mark = markEffect(
    "storage.index-anew",
    "the hash index was damaged: it is built anew from the receipts",
  );
  return [mark, { kind: "write", ticket: state.lastTicket, db: "log", batch }];
}

/** The trace event for a damaged row of entries. They no longer count as stored, so adding them again repairs it. */
const unreadable = (seq: number): StorageEffect =>
  markEffect(
    "storage.unreadable",
    `pending row ${seq} does not read: its entries that come again are stored anew`,
  );

/** The sequence number below which all entries are known to be on enough nodes. */
function confirmedBelow(state: StorageState): number {
  let seq =
    state.underReplicated.from < state.underReplicated.to
      ? state.underReplicated.from
      : state.storedSeq;
  for (const firstSeq of state.lots.keys()) seq = Math.min(seq, firstSeq);
  return Math.max(seq, state.settledSeq);
}

/** Takes the requests for this write from `waiting`, in arrival order. */
function take(state: StorageState): QueuedWrite[] {
  const taken: QueuedWrite[] = [];
  const left: QueuedWrite[] = [];
  let bytes = 0;
  let count = 0;
  let openCount = 0;
  for (const { seqs } of state.adds.values()) openCount += seqs.length;
  for (const each of state.waiting) {
    const fits =
      bytes < GROUP_BYTES_MAX &&
      count < GROUP_COUNT_MAX &&
      (each.kind !== "add" || (state.lotBytes < LOT_BYTES_MAX && openCount < OPEN_COUNT_MAX));
    if ("bundle" in each && !fits) {
      left.push(each);
      continue;
    }
    taken.push(each);
    if (!("bundle" in each)) continue;
    bytes += each.bundle.length;
    state.waitingBytes -= queuedBytesOf(each);
    if ("hashes" in each) count += each.hashes.length / 32;
    if (each.kind === "add") openCount += each.hashes.length / 32;
  }
  state.waiting.splice(0, state.waiting.length, ...left);
  return taken;
}

/** The batch boundary below which entries have been signed for `storageKeepMs`, so their bytes may be dropped. */
function forgettable(state: StorageState, snap: Snapshot, timeMs: number): number {
  let seq = state.forgottenSeq;
  while (
    (state.settled[0]?.timeMs ?? Number.POSITIVE_INFINITY) + state.config.storageKeepMs <=
    timeMs
  )
    seq = Math.max(seq, state.settled.shift()?.seq ?? 0);
  if (seq === state.forgottenSeq) return seq;
  return Math.max(state.forgottenSeq, receiptsAt(snap, state.config.log, seq)?.firstSeq ?? seq);
}

/** Assigns sequence numbers to some more new entries, and looks up those of known ones. Returns the cost. */
function assignSeqs(state: StorageState, forming: CommitDraft, snap: Snapshot): number {
  const { seqs, fresh, numberedCount: from } = forming;
  const count = 2 * fresh.length < from ? KNOWN_LOOKUP_COUNT : LOOKUP_COUNT;
  const hashes = forming.hashes.subarray(from * 32, (from + count) * 32);
  const known = findStoredSeqs(state, snap, hashes, forming.lostSeqs);
  let cost = 0;
  for (let i = 0; i < known.length; i++) {
    const seq = known[i] as number;
    seqs[from + i] = seq < 0 ? state.storedSeq + fresh.length : seq;
    if (seq < 0) fresh.push(from + i);
    cost += seq < 0 ? 1 : KNOWN_COST;
  }
  forming.numberedCount += known.length;
  return cost;
}

/** Adds the new entries to the hash index. Returns the cost. */
function index(state: StorageState, forming: CommitDraft, snap: Snapshot): number {
  const { hashes, fresh, seqs, ops } = forming;
  const freshHashes = fresh.length === seqs.length ? hashes : pickHashes(hashes, fresh);
  const { log } = state.config;
  const mayDefer = shouldBundle(snap, state.config, fresh.length);
  const hashesOf = (from: number, to: number): Uint8Array => receiptHashes(snap, log, from, to);
  if (fresh.length > 0)
    ops.push(...indexInsertOps(snap, log, "j", freshHashes, state.storedSeq, mayDefer, hashesOf));
  forming.isIndexed = true;
  return fresh.length;
}

function groupOf(state: StorageState, forming: CommitDraft): GroupCommit {
  const { requests, slots, seqs, puts, spares, settles, lots, settledSeq, forgottenSeq } = forming;
  return {
    ticket: ++state.lastTicket,
    endSeq: state.storedSeq + forming.fresh.length,
    adds: requests.flatMap((each, i) =>
      each.kind === "add" ? [openAdd(each, slots[i] as Int32Array, seqs)] : [],
    ),
    puts,
    spares,
    settles,
    lots,
    settledSeq,
    forgottenSeq,
  };
}

function putOf(request: QueuedWrite): GroupCommit["puts"] {
  if (request.kind === "spare") return [{ id: request.id, count: request.count }];
  return request.kind === "put" ? [{ id: request.id, count: request.hashes.length / 32 }] : [];
}

/** The peer known to have a request's entries on disk, or null. An adopted spare copy's sender may be lost. */
const holderOf = (request: IncomingEntries): NodeId | null =>
  request.kind === "put" ? request.from : null;

/** Sorts requests by sender, clients first. A receipt batch has one sender, so this keeps the batches large. */
function bySource(taken: readonly QueuedWrite[]): IncomingEntries[] {
  const nameOf = (request: IncomingEntries): string => holderOf(request) ?? "";
  return taken
    .filter((each) => "hashes" in each)
    .sort((a, b) => Number(nameOf(a) > nameOf(b)) - Number(nameOf(a) < nameOf(b)));
}

/** Adds the hashes to the group's table, and returns the slot of each. */
function slotsOf(table: ReturnType<typeof emptyTable>, hashes: Uint8Array): Int32Array {
  const slots = new Int32Array(hashes.length / 32);
  for (let i = 0; i < slots.length; i++) slots[i] = tableAdd(table, hashes, i * 32);
  return slots;
}

function openAdd(
  request: IncomingEntries & { kind: "add" },
  slots: Int32Array,
  seqOfSlot: Float64Array,
): PendingAdd {
  const seqs = new Float64Array(slots.length);
  for (let i = 0; i < slots.length; i++) seqs[i] = seqOfSlot[slots[i] as number] as number;
  return {
    id: request.id,
    receipts: request.receipts,
    canPrint: request.canPrint,
    hashes: request.hashes,
    seqs,
    lots: [],
    missingCount: 0,
  };
}

/** Splits the new entries, in sequence order, into receipt batches of up to 256 entries and 1 MiB. */
function cutLots(state: StorageState, { requests, seqs, slots }: CommitDraft): UnsignedBatch[] {
  const lots: UnsignedBatch[] = [];
  let next = state.storedSeq;
  let open: UnsignedBatch | null = null;
  for (const [at, request] of requests.entries()) {
    const { bundle, offsets } = request;
    const holder = holderOf(request);
    const slotOf = slots[at] as Int32Array;
    for (let i = 0; i < slotOf.length; i++) {
      // The entry is stored already, or repeats an earlier one of this group.
      if (seqs[slotOf[i] as number] !== next) continue;
      const from = offsets[i] as number;
      const to = offsets[i + 1] as number;
      if (
        open === null ||
        open.holder !== holder ||
        open.lengths.length === RECEIPT_BATCH_MAX ||
        open.bytes + to - from > BUNDLE_BYTES_MAX
      ) {
        open = { firstSeq: next, holder, lengths: [], bytes: 0, parts: [] };
        lots.push(open);
      }
      addPart(open, bundle, from, to);
      next++;
    }
  }
  return lots;
}

function addPart(lot: UnsignedBatch, bundle: Uint8Array, from: number, to: number): void {
  const last = lot.parts[lot.parts.length - 1];
  if (last !== undefined && last.bundle === bundle && last.to === from) last.to = to;
  else lot.parts.push({ bundle, from, to });
  lot.lengths.push(to - from - LENGTH_BYTES);
  lot.bytes += to - from;
}

/** Signs the receipts of one batch of entries, and adds its rows to the commit. Returns the work units used. */
function sign(state: StorageState, forming: CommitDraft, draft: UnsignedBatch): number {
  const { ops, timeMs, fresh } = forming;
  const { log } = state.config;
  const { firstSeq, holder } = draft;
  const count = draft.lengths.length;
  const bundle = joinBundles(draft.parts.map((part) => part.bundle.subarray(part.from, part.to)));
  const first = firstSeq - state.storedSeq;
  const hashes = pickHashes(forming.hashes, fresh.slice(first, first + count));
  const lengths = new Uint8Array(count * 2);
  for (let i = 0; i < count; i++) {
    lengths[2 * i] = (draft.lengths[i] as number) >> 8;
    lengths[2 * i + 1] = draft.lengths[i] as number;
  }
  ops.push({ op: "put", key: logKeys.pending(log, firstSeq), value: bundle });
  const receipts = signReceipts(state.config, { hashes, lengths, timeMs });
  ops.push(putReceipts(log, firstSeq, receipts));
  forming.lots.push({
    firstSeq,
    count,
    bundle,
    receipts,
    holders: holder === null ? [] : [holder],
    sentTo: [],
    silent: [],
    waiters: [],
  });
  return count;
}
