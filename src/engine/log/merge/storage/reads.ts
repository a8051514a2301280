/**
 * The storage role's reads: `storage.list` and `storage.read` in arrival order, and `storage.get` by
 * hash. Only durable entries are listed. An entry whose row is damaged is reported as unavailable,
 * so that another node can supply it. Hot path: entries are requested in listed order, so the index
 * is queried once per consecutive run.
 */

import type { Op, Snapshot } from "../../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../../base/errors.ts";
import type { LogId } from "../../../base/ids.ts";
import { logKeys } from "../../../store/keys.ts";
import {
  type AnswerOf,
  BUNDLE_BYTES_MAX,
  LIST_COUNT_MAX,
  type RequestOf,
} from "../../../wire/messages.ts";
import { bundleOffsets, joinBundles, sliceBundle } from "../../format/entry.ts";
import { isSameHashAt } from "../hash-table.ts";
import {
  entryLength,
  findSeqs,
  isOwnReceipt,
  isReceiptRevoked,
  type ReceiptBatch,
  receiptCount,
  receiptRows,
  receiptsAt,
  revokeReceipts,
} from "./receipt.ts";
import type { StorageState } from "./state.ts";

/**
 * Serves `storage.list`: the hashes and lengths of stored entries from `fromSeq` on. A list from 0 begins
 * at the first unsigned entry, since a new primary has all signed ones. All ends are exclusive.
 */
export function listEntries(
  state: StorageState,
  request: Pick<RequestOf<"storage.list">, "fromSeq" | "limit">,
  snap: Snapshot,
): AnswerOf<"storage.listed"> {
  const from = Math.max(request.fromSeq || state.settledSeq, state.forgottenSeq);
  const to = Math.min(state.storedSeq, from + Math.min(request.limit, LIST_COUNT_MAX));
  const count = Math.max(0, to - from);
  const hashes = new Uint8Array(count * 32);
  const bytes: number[] = [];
  if (count > 0)
    for (const { firstSeq, row } of receiptRows(snap, state.config.log, from, to)) {
      const end = Math.min(to, firstSeq + receiptCount(row));
      const start = Math.max(from, firstSeq);
      if (start < end)
        hashes.set(
          row.hashes.subarray((start - firstSeq) * 32, (end - firstSeq) * 32),
          (start - from) * 32,
        );
      for (let seq = start; seq < end; seq++) bytes.push(entryLength(row, seq - firstSeq));
    }
  if (bytes.length !== count)
    throw new EngineError(
      "STORE_CORRUPT",
      `receipt rows hold ${bytes.length} of the entries [${from}, ${to})`,
    );
  if (from <= state.listedSeq) state.listedSeq = Math.max(state.listedSeq, to);
  const { born, storedSeq: lastSeq, settledSeq: oldestPendingSeq } = state;
  return {
    kind: "storage.listed",
    hashes,
    bytes,
    born,
    nextSeq: Math.max(from, to),
    lastSeq,
    oldestPendingSeq,
  };
}

/** Serves `storage.get`: the entries with the requested hashes, up to 1 MiB. The caller asks again for the rest. */
export function readEntries(
  state: StorageState,
  request: RequestOf<"storage.get">,
  snap: Snapshot,
): AnswerOf<"storage.entries"> {
  const count = request.hashes.length / 32;
  const walk = new LotWalk(state, snap);
  const runs: Run[] = [];
  const absent: number[] = [];
  let bytes = 0;
  let served = 0;
  for (; served < count; served++) {
    const seq = walk.find(request.hashes, served * 32);
    if (seq < 0) {
      absent.push(served);
      continue;
    }
    const { lot } = walk;
    const from = lot.offsets[seq - lot.firstSeq] as number;
    const to = lot.offsets[seq - lot.firstSeq + 1] as number;
    if (bytes > 0 && bytes + to - from > BUNDLE_BYTES_MAX) break;
    bytes += to - from;
    const last = runs[runs.length - 1];
    if (last !== undefined && last.bundle === lot.bundle && last.to === from) last.to = to;
    else runs.push({ bundle: lot.bundle, from, to });
  }
  return {
    kind: "storage.entries",
    bundle: joinBundles(runs.map((run) => run.bundle.subarray(run.from, run.to))),
    served,
    absent,
  };
}

/** For entries this old, `storage.read` returns only hashes: the primary may have them from another node's copy. */
export const HASHES_ONLY_AGE_MS = 8_000;

/**
 * Serves `storage.read`: the entries from `fromSeq` on, up to 512 KiB or the first row that is missing
 * or damaged. Old ones are only listed, so that a thin link need not carry what the primary has
 * already.
 */
export function readRange(
  state: StorageState,
  { fromSeq, limit }: RequestOf<"storage.read">,
  snap: Snapshot,
  timeMs: number,
): AnswerOf<"storage.entries" | "storage.listed"> {
  const { log } = state.config;
  const batch = receiptsAt(snap, log, fromSeq);
  if (batch === null || timeMs - batch.row.timeMs >= HASHES_ONLY_AGE_MS)
    return listEntries(state, { fromSeq, limit }, snap);
  const toSeq = Math.min(state.storedSeq, fromSeq + Math.min(limit, LIST_COUNT_MAX));
  const bundle = new Uint8Array(BUNDLE_BYTES_MAX / 2);
  let seq = fromSeq;
  let used = 0;
  unlessDamaged(() => {
    for (let first = batch.firstSeq; seq < toSeq; first = seq) {
      const row = snap.peek("log", logKeys.pending(log, first));
      if (row === undefined) return;
      const offsets = bundleOffsets(row);
      const to = Math.min(offsets.length - 1, toSeq - first);
      const run = sliceBundle(row, offsets, { from: seq - first, to });
      if (first + to <= seq || used + run.length > bundle.length) return;
      bundle.set(run, used);
      used += run.length;
      seq = first + to;
    }
  });
  return {
    kind: "storage.entries",
    bundle: bundle.subarray(0, used),
    served: seq - fromSeq,
    absent: [],
  };
}

/** A byte range of a stored bundle that holds consecutive entries. */
type Run = { readonly bundle: Uint8Array; readonly from: number; to: number };

/** A receipt batch with its entries. */
type OpenLot = {
  readonly firstSeq: number;
  readonly hashes: Uint8Array;
  readonly bundle: Uint8Array;
  readonly offsets: Uint32Array;
};

const NO_LOT: OpenLot = {
  firstSeq: 0,
  hashes: new Uint8Array(0),
  bundle: new Uint8Array(0),
  offsets: new Uint32Array(1),
};

/**
 * Finds entries by hash, expecting each to follow the previous one. Valid as long as its snapshot.
 */
class LotWalk {
  private readonly state: StorageState;
  private readonly snap: Snapshot;
  /** The receipt batch that holds the entry found last. */
  lot: OpenLot = NO_LOT;
  private nextSeq = 0;

  constructor(state: StorageState, snap: Snapshot) {
    this.state = state;
    this.snap = snap;
  }

  /** Returns an entry's sequence number and loads its batch into `lot`, or -1 if the entry cannot be served. */
  find(hashes: Uint8Array, at: number): number {
    const next = this.nextSeq;
    if (
      this.open(next) &&
      isSameHashAt(this.lot.hashes, (next - this.lot.firstSeq) * 32, hashes, at)
    )
      return this.nextSeq++;
    const { log } = this.state.config;
    const seq = findSeqs(this.snap, log, hashes.subarray(at, at + 32), (_, each) =>
      this.open(each),
    )[0] as number;
    if (seq < 0 || !this.open(seq)) return -1;
    this.nextSeq = seq + 1;
    return seq;
  }

  /** Loads the receipt batch that holds `seq` into `lot`. Returns false if it is missing or unreadable. */
  private open(seq: number): boolean {
    if (seq < this.state.forgottenSeq || seq >= this.state.storedSeq) return false;
    if (seq >= this.lot.firstSeq && seq < this.lot.firstSeq + this.lot.offsets.length - 1)
      return true;
    const lot = openLot(this.snap, this.state.config.log, seq, (batch) =>
      this.state.lost.set(batch.firstSeq, batch),
    );
    if (lot !== null) this.lot = lot;
    return lot !== null;
  }
}

/** Reads the receipt batch that holds entry `seq`, with its entries. Null if a row is missing or unreadable. */
function openLot(
  snap: Snapshot,
  log: LogId,
  seq: number,
  onLost?: (batch: ReceiptBatch) => void,
): OpenLot | null {
  let receipts: ReceiptBatch | null = null;
  try {
    receipts = receiptsAt(snap, log, seq);
    if (receipts === null) return null;
    const bundle = snap.get("log", logKeys.pending(log, receipts.firstSeq));
    if (bundle !== undefined) {
      const offsets = bundleOffsets(bundle);
      if (offsets.length === receiptCount(receipts.row) + 1)
        return { firstSeq: receipts.firstSeq, hashes: receipts.row.hashes, bundle, offsets };
    }
  } catch (cause) {
    if (
      !(
        cause instanceof EngineError &&
        (cause.code === "STORE_CORRUPT" || cause.code === "LOG_ENCODING")
      )
    )
      throw cause;
  }
  if (receipts !== null) onLost?.(receipts);
  return null;
}

/**
 * Revokes the receipts of entries that could not be served. An operator may give them up, after
 * which they count as settled but are in no log. Adding one again gets a new receipt.
 */
export function revokeLostReceipts({ config, lost }: StorageState): Op[] {
  const promised = [...lost.values()].filter(({ row }) => !isReceiptRevoked(row));
  lost.clear();
  return promised.map((batch) => revokeReceipts(config.log, batch));
}

/**
 * Returns each hash's sequence number if its entry is already signed or readable here, and otherwise
 * -1. `lostSeqs` collects the first sequence number of each damaged batch. Rows copied from another
 * node's `log/` do not count, since their receipts are not this node's.
 */
export function findStoredSeqs(
  state: StorageState,
  snap: Snapshot,
  hashes: Uint8Array,
  lostSeqs: Set<number>,
): Float64Array {
  const goodSeqs = new Set<number>();
  const ownSeqs = new Map<number, boolean>();
  return findSeqs(snap, state.config.log, hashes, ({ firstSeq, row }, seq) => {
    if (isReceiptRevoked(row)) {
      lostSeqs.add(firstSeq);
      return false;
    }
    const isOwn = ownSeqs.get(firstSeq) ?? isOwnReceipt(state.config, row);
    ownSeqs.set(firstSeq, isOwn);
    if (!isOwn) return false;
    if (seq < state.settledSeq || goodSeqs.has(firstSeq)) return true;
    if (lostSeqs.has(firstSeq)) return false;
    const isGood = openLot(snap, state.config.log, firstSeq) !== null;
    (isGood ? goodSeqs : lostSeqs).add(firstSeq);
    return isGood;
  });
}
