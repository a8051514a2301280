/**
 * Spares: the copies that other storage nodes keep of a large add (docs/design/log.md). A spare is one
 * row, which is not hashed, indexed or listed. Its sender releases it once its entries are signed.
 * Otherwise this node adopts it: one commit replaces it with entries of its own.
 */
import { readU64be } from "../../../base/bytes.ts";
import { markEffect } from "../../../base/effect-list.ts";
import type { Op, Snapshot } from "../../../base/effects.ts";
import { unlessDamaged } from "../../../base/errors.ts";
import type { LogId, NodeId } from "../../../base/ids.ts";
import { logKeys } from "../../../store/keys.ts";
import type { RequestOf } from "../../../wire/messages.ts";
import { bundleOffsets } from "../../format/entry.ts";
import { leafHashesAt } from "../../format/merkle.ts";
import { storageLeaveOf } from "./leaving.ts";
import {
  enqueueWrite,
  type QueuedWrite,
  type SpareBundle,
  type StorageEffect,
  type StorageState,
} from "./state.ts";

export const SPARE_TIMER = "spares";
const LOOK_MS = 500;
/** If a sender releases none of its spare copies for this long, this node adopts them. A false alarm is harmless. */
export const RELEASE_WAIT_MS = 3_000;
/** The longest that a spare copy waits for its sender to release it, as a fraction of `promiseMs`. */
const PROMISE_SHARE = 1 / 10;
/** No spare copy is turned into this node's own entries while this many bytes wait to be written. */
const ADOPTED_BYTES_MAX = 8 * 1_024 * 1_024;

export function spareNumbers(snap: Snapshot, log: LogId): number[] {
  const [from, to] = [logKeys.spare(log, 0), logKeys.spare(log, Number.MAX_SAFE_INTEGER)];
  const rows = snap.range("log", from, to, { isKeysOnly: true });
  return Array.from(rows, ([key]) => readU64be(key, key.length - 8) ?? 0);
}

/** Loads the spare copies left from before a restart. No sender can release them, so they are adopted at once. */
export function loadSpares(state: StorageState, snap: Snapshot): StorageEffect[] {
  for (const number of spareNumbers(snap, state.config.log)) {
    state.spares.push({ number, sender: "", endSeq: 0, dueMs: 0, lastDueMs: 0, phase: "kept" });
    state.lastSpare = number;
  }
  return lookAfter(state, 0);
}

const lookAfter = (state: StorageState, afterMs: number): StorageEffect[] =>
  state.spares.length === 0 ? [] : [{ kind: "arm", timer: SPARE_TIMER, afterMs }];

/** Identifies a sender by node and the ID of its numbering, since a restored disk reuses sequence numbers. */
const senderOf = (from: NodeId, { boot }: { readonly boot: string }): string => `${from}/${boot}`;

/** Queues the write of a peer's spare copy. It is tracked at once, since its release may overtake the write. */
export function storeSpare(
  state: StorageState,
  request: { readonly id: number; readonly from: NodeId; readonly count: number },
  body: RequestOf<"storage.spare">,
): StorageEffect[] {
  const spare: SpareBundle = {
    number: ++state.lastSpare,
    sender: senderOf(request.from, body),
    endSeq: body.endSeq,
    dueMs: state.monotonicMs + RELEASE_WAIT_MS,
    lastDueMs: state.monotonicMs + state.config.promiseMs * PROMISE_SHARE,
    phase: "writing",
  };
  enqueueWrite(state, { kind: "spare", ...request, spare, bundle: body.bundle });
  return state.spares.push(spare) === 1 ? lookAfter(state, LOOK_MS) : [];
}

export function onSpareRelease(
  state: StorageState,
  from: NodeId,
  body: RequestOf<"storage.release">,
): void {
  for (const spare of state.spares) {
    if (spare.sender !== senderOf(from, body)) continue;
    spare.isReleased ||= spare.endSeq <= body.settledSeq;
    spare.dueMs = state.monotonicMs + RELEASE_WAIT_MS;
  }
}

/** Tells peers which spare copies are signed and may be deleted. If the message is lost, they adopt the copies. */
export function releaseSpares(state: StorageState): StorageEffect[] {
  const { settledSeq, born, config } = state;
  const { log, epoch } = config;
  const body = { kind: "storage.release", log, epoch, boot: born, settledSeq } as const;
  return [...state.sparedTo].map(([to, endSeq]) => {
    if (endSeq <= settledSeq) state.sparedTo.delete(to);
    return { kind: "send", to, requestId: ++state.lastRequestId, body };
  });
}

/** Deletes the spare copies that their senders released, and adopts one if it is overdue or this node is leaving. */
export function onSpareTimer(state: StorageState, snap: Snapshot): StorageEffect[] {
  const kept = state.spares.filter(({ phase }) => phase === "kept");
  for (const spare of kept) if (spare.isReleased === true) drop(state, spare);
  const isLeaving = storageLeaveOf(snap, state.config) !== null;
  const spare = kept.find(
    ({ phase, dueMs, lastDueMs }) =>
      phase === "kept" && (isLeaving || Math.min(dueMs, lastDueMs) <= state.monotonicMs),
  );
  if (spare === undefined || state.waitingBytes >= ADOPTED_BYTES_MAX)
    return lookAfter(state, LOOK_MS);
  return [adopt(state, spare, snap), ...lookAfter(state, 0)];
}

function drop(state: StorageState, spare: SpareBundle): void {
  spare.phase = "leaving";
  state.waiting.push({ kind: "drop", spare });
}

/** Turns a spare into this node's own entries. A damaged one is dropped, as its sender has them. */
function adopt(state: StorageState, spare: SpareBundle, snap: Snapshot): StorageEffect {
  const bundle = unlessDamaged(() =>
    snap.get("log", logKeys.spare(state.config.log, spare.number)),
  );
  if (bundle === undefined) {
    drop(state, spare);
    return markEffect("storage.unreadable", `spare ${spare.number} does not read, and is dropped`);
  }
  spare.phase = "leaving";
  const offsets = bundleOffsets(bundle);
  enqueueWrite(state, {
    kind: "adopt",
    spare,
    bundle,
    offsets,
    hashes: leafHashesAt(bundle, offsets),
  });
  return markEffect("storage.adopted", `${offsets.length - 1} entries of spare ${spare.number}`);
}

export function spareOps(log: LogId, request: QueuedWrite): Op[] {
  if (!("spare" in request)) return [];
  const key = logKeys.spare(log, request.spare.number);
  return [
    request.kind === "spare" ? { op: "put", key, value: request.bundle } : { op: "del", key },
  ];
}

/** Updates the phase of each spare copy after a write. `isStored` is false if the disk was full. */
export function afterSpareWrite(
  state: StorageState,
  spares: readonly SpareBundle[],
  isStored: boolean,
): void {
  if (spares.length === 0) return;
  for (const spare of spares) {
    const hasRow = spare.phase === (isStored ? "writing" : "leaving");
    spare.phase = hasRow ? "kept" : "gone";
    if (isStored) continue;
    spare.dueMs = state.monotonicMs + RELEASE_WAIT_MS;
    spare.lastDueMs = spare.dueMs;
  }
  state.spares = state.spares.filter(({ phase }) => phase !== "gone");
}
