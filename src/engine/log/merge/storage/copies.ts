/**
 * Copies clients' entries to `storagequorum` storage nodes before a receipt is sent
 * (docs/design/log.md). A `storage.put` is sent only after the local commit, so its receiver knows
 * that the sender has the entries on disk. One copy goes to another zone if a node answers there.
 * The next storage nodes by name are asked first, unless they have been slow. One that is silent
 * for 2 s, down or refusing is replaced by another, and asked last from then on. If too
 * few remain, the add fails and names them; the entries are still kept and merged, and adding them
 * again is harmless.
 */

import { markEffect } from "../../../base/effect-list.ts";
import type { Snapshot } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import {
  adaptiveTimeout,
  decayedPeakMs,
  newResponseTime,
  recordResponse,
  transferMs,
} from "../../../base/progress.ts";
import { binarySearch } from "../../../base/search.ts";
import { ZONE_STALL_MS } from "../../../base/zones.ts";
import { logKeys } from "../../../store/keys.ts";
import { runToCompletion } from "../../../store/steps.ts";
import {
  type Answer,
  BUNDLE_BYTES_MAX,
  refused,
  type WireRequest,
} from "../../../wire/messages.ts";
import { entryCountOf, joinBundles } from "../../format/entry.ts";
import type { MergeConfig } from "../config.ts";
import { shouldBundle } from "../log-format.ts";
import { printReceipts, storedBatchAt } from "./print.ts";
import { type ReceiptBatch, type ReceiptPrinter, receiptsAt } from "./receipt.ts";
import {
  type GroupCommit,
  type PendingAdd,
  type SignedBatch,
  type StorageEffect,
  type StorageState,
  storageReply,
} from "./state.ts";

/**
 * The timeout for copying entries to another storage node, which normally takes milliseconds. A slower
 * node is replaced, which leaves time to try two more before the client's timeout. The time grows if
 * this node's own disk is slow too, and with the bytes in flight.
 */
export const PUT_WAIT_MS = 2_000;
/** Nodes that acknowledge a put within this time count as equally fast. */
const QUICK_PUT_MS = 150;
/** The most receipts that the storage role formats itself for one add. The HTTP server formats more. */
const PRINTED_COUNT_MAX = 4_096;
const READ_COUNT_MAX = 32;

/** The most entries in one `storage.put`, since the receiver hashes them without yielding. */
const PUT_COUNT_MAX = 8_192;

const putTimer = (requestId: number): string => `put.${requestId}`;

/**
 * Replicates a locally durable group commit: sends other nodes the lots (receipt batches) that its adds
 * need, and answers the adds that need none.
 */
export function replicateGroup(
  state: StorageState,
  group: GroupCommit,
  snap: Snapshot,
): StorageEffect[] {
  const wanting: SignedBatch[] = [];
  const ready: PendingAdd[] = [];
  for (const add of group.adds) {
    for (const lot of lotsOf(state, group, add, snap, wanting)) {
      lot.waiters.push(add.id);
      add.lots.push(lot.firstSeq);
    }
    add.missingCount = add.lots.length;
    if (add.missingCount === 0) ready.push(add);
    else state.adds.set(add.id, add);
  }
  // The sending node replicates its entries itself. Here they count as under-replicated until a client
  // adds them.
  for (const lot of group.lots)
    if (!isKept(state.config, lot) && !state.lots.has(lot.firstSeq))
      markUnderReplicated(state, lot);
  return [...answerAdds(state, ready, group.lots, snap), ...sendToOthers(state, wanting, snap)];
}

const isKept = (config: MergeConfig, lot: SignedBatch): boolean =>
  lot.holders.length + 1 >= config.storagequorum && wantedElsewhere(config, lot).length === 0;

/** Returns the nodes in other zones that could store this batch of entries, or none if one already has it. */
function wantedElsewhere(
  { elsewhere = [], storages, storagequorum }: MergeConfig,
  lot: SignedBatch,
): NodeId[] {
  if (storagequorum <= 1 || lot.holders.some((node) => elsewhere.includes(node))) return [];
  return elsewhere.filter(
    (node) => storages.includes(node) && !lot.silent.some((each) => each.node === node),
  );
}

function open(state: StorageState, lot: SignedBatch, wanting: SignedBatch[]): void {
  state.lots.set(lot.firstSeq, lot);
  state.lotBytes += lot.bundle.length;
  wanting.push(lot);
}

/**
 * Returns the entry batches whose replication an add must wait for. A batch that may be
 * under-replicated, after a restart or a failed copy, is copied again.
 */
function lotsOf(
  state: StorageState,
  group: GroupCommit,
  add: PendingAdd,
  snap: Snapshot,
  wanting: SignedBatch[],
): Set<SignedBatch> {
  const lots = new Set<SignedBatch>();
  if (state.config.storagequorum <= 1) return lots;
  const firstNew = group.lots[0]?.firstSeq ?? group.endSeq;
  let end = 0;
  let first = 0;
  for (let at = 0; at < add.seqs.length; at++) {
    const seq = add.seqs[at] as number;
    if (seq < state.settledSeq || (seq >= first && seq < end)) continue;
    const found = seq >= firstNew ? lotAt(group.lots, seq) : oldLotAt(state, seq, snap);
    if (found === null) continue;
    first = found.firstSeq;
    end = found.firstSeq + found.count;
    if (isKept(state.config, found)) continue;
    if (!state.lots.has(first)) open(state, found, wanting);
    lots.add(found);
  }
  return lots;
}

/** Finds the entry batch that contains sequence number `seq`, or null. `lots` must be in ascending order. */
function lotAt(lots: readonly SignedBatch[], seq: number): SignedBatch | null {
  const lot =
    lots[binarySearch(1, lots.length, (at) => (lots[at] as SignedBatch).firstSeq > seq) - 1];
  return lot !== undefined && seq >= lot.firstSeq && seq < lot.firstSeq + lot.count ? lot : null;
}

/** Returns the earlier entry batch that contains `seq`, if it is being replicated or may be under-replicated. */
function oldLotAt(state: StorageState, seq: number, snap: Snapshot): SignedBatch | null {
  const inDoubt = seq >= state.underReplicated.from && seq < state.underReplicated.to;
  const [oldest] = state.lots.keys(); // lots are opened in ascending order, except those in doubt
  if (!inDoubt && (oldest === undefined || seq < oldest)) return null;
  const found = receiptsAt(snap, state.config.log, seq);
  if (found === null) return null;
  const known = state.lots.get(found.firstSeq);
  if (known !== undefined || !inDoubt) return known ?? null;
  const bundle = snap.get("log", logKeys.pending(state.config.log, found.firstSeq));
  if (bundle === undefined) return null;
  return {
    firstSeq: found.firstSeq,
    count: entryCountOf(bundle),
    bundle,
    receipts: found.row,
    holders: [],
    sentTo: [],
    silent: [],
    waiters: [],
  };
}

/** Sends each entry batch to enough further storage nodes for its quorum, or fails it if too few are left. */
function sendToOthers(
  state: StorageState,
  lots: readonly SignedBatch[],
  snap: Snapshot,
): StorageEffect[] {
  const effects: StorageEffect[] = [];
  if (lots.length === 0) return effects;
  const peers = others(state);
  const byPeer = new Map<NodeId, SignedBatch[]>();
  for (const lot of lots) {
    const ask = (peer: NodeId): void => {
      lot.sentTo.push(peer);
      byPeer.set(peer, [...(byPeer.get(peer) ?? []), lot]);
    };
    const wanted = wantedElsewhere(state.config, lot);
    const far = peers.find((peer) => wanted.includes(peer));
    if (far !== undefined && !wanted.some((peer) => lot.sentTo.includes(peer))) ask(far);
    for (const peer of peers) {
      if (possibleCopyCount(lot) + 1 >= state.config.storagequorum) break;
      if (!lot.sentTo.includes(peer) && !lot.holders.includes(peer)) ask(peer);
    }
    if (possibleCopyCount(lot) + 1 < state.config.storagequorum)
      effects.push(...giveUp(state, lot));
  }
  for (const peer of peers) {
    const wanted = (byPeer.get(peer) ?? []).filter((lot) => state.lots.has(lot.firstSeq));
    for (const part of packed(wanted)) effects.push(...sendPut(state, peer, part, snap));
  }
  return effects;
}

/** How many other nodes have stored this batch of entries or may still confirm it. */
function possibleCopyCount(lot: SignedBatch): number {
  const before = lot.holders.filter((holder) => !lot.sentTo.includes(holder)).length;
  return before + lot.sentTo.length - lot.silent.length;
}

/**
 * The other storage nodes in order of preference: the fast ones, starting with the next by name, then
 * the slow ones, then those that failed recently. Otherwise every add could first wait for a dead node.
 */
function others({
  config: { storages, self },
  failing,
  putTimes,
  monotonicMs,
}: StorageState): readonly NodeId[] {
  const paceMs = (name: NodeId): number =>
    Math.max(QUICK_PUT_MS, decayedPeakMs(putTimes.get(name) ?? newResponseTime(), monotonicMs));
  const ring = [
    ...storages.filter((name) => name > self),
    ...storages.filter((name) => name < self),
  ].sort((a, b) => paceMs(a) - paceMs(b));
  return [
    ...ring.filter((name) => !failing.has(name)),
    ...ring.filter((name) => failing.has(name)),
  ];
}

/** Groups consecutive entry batches so that each group fits in one message. */
function packed(lots: readonly SignedBatch[]): SignedBatch[][] {
  const parts: SignedBatch[][] = [];
  let bytes = Number.POSITIVE_INFINITY;
  let count = 0;
  for (const lot of lots) {
    bytes += lot.bundle.length;
    count += lot.count;
    if (bytes > BUNDLE_BYTES_MAX || count > PUT_COUNT_MAX) {
      parts.push([]);
      count = lot.count;
      bytes = lot.bundle.length;
    }
    parts[parts.length - 1]?.push(lot);
  }
  return parts;
}

function sendPut(
  state: StorageState,
  to: NodeId,
  lots: readonly SignedBatch[],
  snap: Snapshot,
): StorageEffect[] {
  const requestId = ++state.lastRequestId;
  const count = lots.reduce((sum, lot) => sum + lot.count, 0);
  const waitMs = Math.max(
    adaptiveTimeout(PUT_WAIT_MS, state.writeTookMs),
    transferMs(state.lotBytes),
  );
  state.puts.set(requestId, {
    sentMs: state.monotonicMs,
    waitMs,
    to,
    lots: lots.map((lot) => lot.firstSeq),
    count,
  });
  const { log, epoch, boot, backupquorum } = state.config;
  const bundle = joinBundles(lots.map((lot) => lot.bundle));
  const endSeq = lots.reduce((seq, lot) => Math.max(seq, lot.firstSeq + lot.count), 0);
  // A spare (an unindexed copy) is deleted once its entries are signed, so a secondary must have them
  // by then.
  const isSpare = boot !== null && backupquorum > 0 && shouldBundle(snap, state.config, count);
  if (isSpare) state.sparedTo.set(to, state.storedSeq);
  const body: WireRequest = isSpare
    ? { kind: "storage.spare", log, epoch, boot: state.born, endSeq, bundle }
    : { kind: "storage.put", log, epoch, bundle };
  return [
    { kind: "send", to, requestId, body },
    { kind: "arm", timer: putTimer(requestId), afterMs: waitMs },
  ];
}

export function onPutAnswer(
  state: StorageState,
  from: NodeId,
  requestId: number,
  body: Answer,
  snap: Snapshot,
): StorageEffect[] {
  if (body.kind === "storage.kept") state.failing.delete(from); // even a late ack shows that the peer works
  const put = state.puts.get(requestId);
  if (put === undefined || put.to !== from)
    return body.kind === "storage.noted"
      ? []
      : [markEffect("storage.late-kept", `${from}: answer to a put that is over`)];
  const disarm: StorageEffect = { kind: "disarm", timer: putTimer(requestId) };
  if (body.kind === "storage.kept" && body.count === put.count)
    return [disarm, ...onKept(state, requestId, snap)];
  const why = body.kind === "refused" ? `${body.code}` : `answered ${body.kind}`;
  return [
    disarm,
    markEffect("storage.put-refused", `${from}: ${why}`),
    ...onSilent(state, [requestId], why, snap),
  ];
}

function recordPutTime({ puts, putTimes, monotonicMs }: StorageState, requestId: number): void {
  const put = puts.get(requestId);
  if (put === undefined) return;
  recordResponse(
    putTimes.getOrInsertComputed(put.to, newResponseTime),
    monotonicMs - put.sentMs,
    monotonicMs,
  );
}

function onKept(state: StorageState, requestId: number, snap: Snapshot): StorageEffect[] {
  recordPutTime(state, requestId);
  const put = state.puts.get(requestId);
  state.puts.delete(requestId);
  const lots: SignedBatch[] = [];
  for (const firstSeq of put?.lots ?? []) {
    const lot = state.lots.get(firstSeq);
    if (put === undefined || lot === undefined) continue; // the request was abandoned meanwhile
    lot.holders.push(put.to);
    lots.push(lot);
  }
  return advance(state, lots, snap);
}

/** Answers the adds whose entry batches have all reached their quorum, and sends the other batches to more nodes. */
function advance(
  state: StorageState,
  lots: readonly SignedBatch[],
  snap: Snapshot,
): StorageEffect[] {
  const ready: PendingAdd[] = [];
  const kept = lots.filter((lot) => isKept(state.config, lot));
  for (const lot of kept) {
    close(state, lot);
    for (const id of lot.waiters) {
      const add = state.adds.get(id);
      if (add === undefined || --add.missingCount > 0) continue;
      state.adds.delete(id);
      ready.push(add);
    }
  }
  const wanting = lots.filter((lot) => state.lots.has(lot.firstSeq));
  return [...answerAdds(state, ready, kept, snap), ...sendToOthers(state, wanting, snap)];
}

/**
 * Whether to go on waiting for a late put, because its node answers pings and is the last one in
 * another zone. A node that has stalled before gets no further time until it confirms a put.
 */
function isAwaitedForZone(state: StorageState, requestId: number): boolean {
  const put = state.puts.get(requestId);
  if (put === undefined || state.failing.has(put.to)) return false;
  if (state.monotonicMs - put.sentMs >= ZONE_STALL_MS) return false;
  return put.lots.some((firstSeq) => {
    const lot = state.lots.get(firstSeq);
    const wanted = lot === undefined ? [] : wantedElsewhere(state.config, lot);
    return wanted.length === 1 && wanted[0] === put.to;
  });
}

export function onPutTimer(state: StorageState, timer: string, snap: Snapshot): StorageEffect[] {
  const requestId = Number(timer.slice(putTimer(0).length - 1));
  if (isAwaitedForZone(state, requestId)) return [{ kind: "arm", timer, afterMs: PUT_WAIT_MS }];
  recordPutTime(state, requestId);
  const put = state.puts.get(requestId);
  return [
    markEffect("storage.put-silent", `${put?.to}: no answer in ${put?.waitMs} ms`),
    ...onSilent(state, [requestId], "silent", snap),
  ];
}

export function onPeerLost(state: StorageState, peer: NodeId, snap: Snapshot): StorageEffect[] {
  const over = [...state.puts.entries()]
    .filter(([, put]) => put.to === peer)
    .map(([requestId]) => requestId);
  if (over.length === 0) return [];
  const disarms = over.map(
    (requestId): StorageEffect => ({ kind: "disarm", timer: putTimer(requestId) }),
  );
  return [
    ...disarms,
    markEffect("storage.put-lost", `${peer}: link lost`),
    ...onSilent(state, over, "not reachable", snap),
  ];
}

function onSilent(
  state: StorageState,
  requestIds: readonly number[],
  why: string,
  snap: Snapshot,
): StorageEffect[] {
  const again = new Set<SignedBatch>();
  for (const requestId of requestIds) {
    const put = state.puts.get(requestId);
    state.puts.delete(requestId);
    if (put !== undefined) state.failing.add(put.to);
    for (const firstSeq of put?.lots ?? []) {
      const lot = state.lots.get(firstSeq);
      if (put === undefined || lot === undefined) continue;
      lot.silent.push({ node: put.to, why });
      again.add(lot);
    }
  }
  return advance(state, [...again], snap);
}

/** Fails the adds whose entry batch cannot reach its quorum. The entries stay stored, and are still merged. */
function giveUp(state: StorageState, lot: SignedBatch): StorageEffect[] {
  close(state, lot);
  markUnderReplicated(state, lot);
  const { self, storagequorum } = state.config;
  const have = [self, ...lot.holders].join(", ");
  const missing =
    lot.silent.map(({ node, why }) => `${node} (${why})`).join(", ") || "there are no others";
  const text = `storagequorum ${storagequorum}: on disk at ${have}; not kept by ${missing}`;
  const effects: StorageEffect[] = [];
  for (const id of lot.waiters)
    if (state.adds.delete(id))
      effects.push(
        markEffect("storage.quorum-missed", text),
        storageReply(id, refused("LOG_STORAGE_QUORUM", text, { retry: true })),
      );
  return effects;
}

/**
 * Extends the range of possibly under-replicated entries. Too wide a range costs only an extra copy if
 * an entry is added again.
 */
function markUnderReplicated(state: StorageState, { firstSeq, count }: SignedBatch): void {
  const { from, to } = state.underReplicated;
  state.underReplicated =
    from < to
      ? { from: Math.min(from, firstSeq), to: Math.max(to, firstSeq + count) }
      : { from: firstSeq, to: firstSeq + count };
}

function close(state: StorageState, lot: SignedBatch): void {
  state.lots.delete(lot.firstSeq);
  state.lotBytes -= lot.bundle.length;
}

const NO_LINES = new Uint8Array(0);

/** Answers adds with their receipts. Adds in the same batch share its Merkle tree. */
function answerAdds(
  { config }: StorageState,
  adds: readonly PendingAdd[],
  lots: readonly SignedBatch[],
  snap: Snapshot,
): StorageEffect[] {
  const printers = new Map<number, ReceiptPrinter>();
  const sorted = lots.toSorted((a, b) => a.firstSeq - b.firstSeq);
  const batchAt = (seq: number): ReceiptBatch => {
    const lot = lotAt(sorted, seq);
    return lot === null
      ? storedBatchAt(snap, config, seq)
      : { firstSeq: lot.firstSeq, row: lot.receipts };
  };
  return adds.map(({ id, receipts, canPrint, seqs, hashes }) => {
    if (canPrint && takesLong(seqs, sorted))
      return storageReply(id, { kind: "added", lines: NO_LINES, hashes, unprinted: seqs });
    try {
      const lines = runToCompletion(printReceipts(config, receipts, seqs, batchAt, printers));
      return storageReply(id, { kind: "added", lines, hashes });
    } catch (error) {
      if (!(error instanceof EngineError && error.code === "USAGE")) throw error;
      return storageReply(id, refused(error.code, error.message));
    }
  });
}

function takesLong(seqs: Float64Array, lots: readonly SignedBatch[]): boolean {
  if (seqs.length > PRINTED_COUNT_MAX) return true;
  let readCount = 0;
  for (const seq of seqs) if (lotAt(lots, seq) === null) readCount++;
  return readCount > READ_COUNT_MAX;
}
