/**
 * The queue handler is the log's sequencer: the only process that orders entries (docs/design/log.md).
 * It reads what the fetchers queued, drops duplicates, pulls each entry once, and commits in batches.
 * The next batch is read and pulled while one is being written.
 *
 * Invariants:
 * - The order has no duplicate and no gap.
 * - A cursor commits with its entries. An entry that no node can serve is "held" there, and retried.
 * - `logorder` and `currentsize` are written after the commit, so they are never ahead of LMDB.
 *
 * It runs once, up to what the queue files held at its start, and never signs or writes to them.
 */
import { toHex } from "../../../base/bytes.ts";
import { markEffect } from "../../../base/effect-list.ts";
import type { Event, Snapshot } from "../../../base/effects.ts";
import { invariant, unreachable } from "../../../base/invariant.ts";
import type { Answer } from "../../../wire/messages.ts";
import { CorruptIndexError, rebuildStepOps, startRebuildOps } from "../../format/hash-index.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig, StepResult } from "../config.ts";
import { readLatch, readSth } from "../files.ts";
import { dropUnverifiedOps, readEdge } from "../records.ts";
import { addBundleEntries, onBundleReply, pullBundles } from "./bundles.ts";
import { commitBatch } from "./commit.ts";
import {
  excludeSource,
  onEntries,
  PULL_WAIT_MS,
  sendEntryPulls,
  sourceOfTimer,
  startPull,
} from "./pull.ts";
import { openQueueFiles, readBatch } from "./read.ts";
import { recoverFiles } from "./recover.ts";
import { type QueueEffect, type QueueFailure, type QueueState, setQueuePhase } from "./state.ts";

export const initialQueue = (
  config: MergeConfig,
  givenUp: ReadonlySet<string> = new Set(),
): QueueState => ({
  config,
  givenUp,
  phase: "handing",
  sources: [],
  pulling: null,
  writing: null,
  gets: new Map(),
  orderFile: "whole",
  hasRequestedHeld: false,
  monotonicMs: 0,
  lastRequestId: 0,
  lastTicket: 0,
  size: 0,
  sequencedCount: 0,
  repeatCount: 0,
  changed: false,
  notes: [],
});

export function stepQueue(
  state: QueueState,
  event: Event<never, Answer>,
  snap: Snapshot,
): QueueEffect[] {
  if (state.phase === "done" || state.phase === "latched")
    return [markEffect("queue.late", `${event.kind} after the end`)];
  state.monotonicMs = event.monotonicMs;
  try {
    return take(state, event, snap);
  } catch (cause) {
    // A commit in flight may also write to the index. In that case, rethrow: a later run finds the
    // damage again.
    if (!(cause instanceof CorruptIndexError) || state.writing !== null) throw cause;
    const batch = startRebuildOps(snap, state.config.log, "i");
    return [
      { kind: "write", ticket: ++state.lastTicket, db: "log", batch },
      { kind: "halt", code: cause.code, detail: `${cause.message}; the next run rebuilds it` },
    ];
  }
}

function take(state: QueueState, event: Event<never, Answer>, snap: Snapshot): QueueEffect[] {
  switch (event.kind) {
    case "start":
      return onStart(state, snap, event.timeMs);
    case "message":
      return onMessage(state, event, snap);
    case "timer":
      return [
        ...excludeSource(
          state,
          sourceOfTimer(state, event.timer),
          `no answer in ${PULL_WAIT_MS} ms`,
        ),
        ...advance(state, snap, event.timeMs),
      ];
    case "lost":
      return onLost(state, event.peer, snap, event.timeMs);
    case "stored":
      return onStored(state, event.ticket, snap, event.timeMs);
    case "full":
      return [
        end(state, { code: "STORE_FULL", detail: `the order stays at ${state.size}: disk full` }),
      ];
    case "request":
      return [];
    default:
      return unreachable(event);
  }
}

function onStart(state: QueueState, snap: Snapshot, timeMs: number): QueueEffect[] {
  const latch = readLatch(snap, state.config);
  if (latch.kind !== "missing")
    return [
      end(state, {
        code: "MERGE_LATCHED",
        detail: latch.kind === "ok" ? `${latch.value.code}: ${latch.value.detail}` : latch.why,
      }),
    ];
  state.size = readEdge(snap, state.config.log).size;
  // Wait for the first head, of size 0: entries without any head would look as if the head had been
  // lost.
  if (state.size === 0 && readSth(snap, state.config).kind === "missing") {
    state.notes.push(
      state.config.epoch > 1
        ? "this new primary has not read the signed head yet: `cairn merge dist` reads it"
        : "the log has no first head yet: `cairn log init` makes it",
    );
    return [markEffect("queue.uninitialised", "waits for the first head"), end(state, null)];
  }
  return recover(state, snap, timeMs);
}

/** Runs one step of startup recovery. The queues are read only once the index and files match the database. */
function recover(state: QueueState, snap: Snapshot, timeMs: number): QueueEffect[] {
  // If `log/` came from a secondary, its unverified tail is the old primary's order. Those entries
  // are listed and ordered again.
  const tail = dropUnverifiedOps(snap, state.config.log);
  if (tail.length > 0) {
    state.writing = { ticket: ++state.lastTicket, table: null, size: state.size };
    const why = `this log was copied from a secondary: the entries beyond ${state.size} were not verified there, and are dropped`;
    return [
      markEffect("queue.tail-cut", why),
      { kind: "write", ticket: state.lastTicket, db: "log", batch: tail, files: [] },
    ];
  }
  const reader = new LogReader(snap, state.config.log);
  const renewal = rebuildStepOps(snap, state.config.log, "i", state.size, (from, to) =>
    reader.indexHashes(from, to),
  );
  if (renewal !== null) {
    state.writing = { ticket: ++state.lastTicket, table: null, size: state.size };
    return [
      markEffect("queue.index-anew", "the hash index was damaged: it is built anew from the order"),
      { kind: "write", ticket: state.lastTicket, db: "log", batch: renewal },
    ];
  }
  const recovery = recoverFiles(snap, state.config, timeMs);
  if (recovery.kind === "failed") return [end(state, recovery)];
  const { order, current } = recovery;
  // A new primary lacks all of `logorder`, which no step reads. So a run with other work adds one part.
  if (
    order !== null &&
    state.orderFile === "filling" &&
    (current !== null || hasLines(state, snap))
  ) {
    state.orderFile = "postponed";
    state.notes.push(`${order.why}; later runs complete it`);
  }
  const repair = state.orderFile === "postponed" ? current : (order ?? current);
  if (repair !== null) {
    if (repair === order) state.orderFile = "filling";
    state.changed = true;
    state.writing = { ticket: ++state.lastTicket, table: null, size: state.size };
    return [
      markEffect("queue.recovered", repair.why),
      { kind: "write", ticket: state.lastTicket, db: "log", batch: [], files: [repair.file()] },
    ];
  }
  setQueuePhase(state, "reading");
  state.sources.push(...openQueueFiles(snap, state.config, state.notes));
  return advance(state, snap, timeMs);
}

const hasLines = ({ config }: QueueState, snap: Snapshot): boolean =>
  openQueueFiles(snap, config, []).some(({ offset, limit }) => offset < limit);

type Message = Extract<Event<never, Answer>, { kind: "message" }>;

function onMessage(
  state: QueueState,
  { from, requestId, body, timeMs }: Message,
  snap: Snapshot,
): QueueEffect[] {
  if (body.kind === "refused" && body.code === "MERGE_FENCED" && state.gets.has(requestId))
    return [end(state, { code: "MERGE_FENCED", detail: body.text })];
  const get = state.gets.get(requestId);
  const batch = state.pulling;
  const source = state.sources[get?.source ?? -1];
  if (get === undefined || batch === null || source?.storage !== from)
    return [markEffect("queue.late-answer", `${from}: answer ${requestId} is over`)];
  state.gets.delete(requestId);
  source.requestCount--;
  if (body.kind === "storage.entries") source.servedCount++;
  const effects =
    get.bundle === undefined
      ? onEntries(state, batch, get, body)
      : onBundleReply(state, batch, get.bundle, body);
  // Requests for entries and for bundles share a node's window.
  effects.push(...sendEntryPulls(state, batch), ...pullBundles(state, batch));
  return [...effects, ...advance(state, snap, timeMs)];
}

function onLost(state: QueueState, peer: string, snap: Snapshot, timeMs: number): QueueEffect[] {
  const at = state.sources.findIndex(
    (source) => source.storage === peer && source.requestCount > 0,
  );
  return at < 0 ? [] : [...excludeSource(state, at, "link lost"), ...advance(state, snap, timeMs)];
}

function onStored(
  state: QueueState,
  ticket: number,
  snap: Snapshot,
  timeMs: number,
): QueueEffect[] {
  const { writing } = state;
  if (writing === null || writing.ticket !== ticket) return [];
  state.writing = null;
  if (state.phase === "handing") return recover(state, snap, timeMs);
  state.changed ||= writing.size > state.size;
  state.size = writing.size;
  goOn(state);
  return advance(state, snap, timeMs);
}

/** Returns to reading after a batch, whose hand-over files were written with it. */
function goOn(state: QueueState): void {
  setQueuePhase(state, "handing");
  setQueuePhase(state, "reading");
}

/**
 * Reads, pulls and commits until it must wait. Writes are listed last, so that no request of the
 * next batch waits for one.
 */
function advance(state: QueueState, snap: Snapshot, timeMs: number): QueueEffect[] {
  const effects: QueueEffect[] = [];
  const writes: QueueEffect[] = [];
  for (;;) {
    if (state.pulling === null) {
      state.pulling = readBatch(state, snap, effects);
      if (state.pulling !== null)
        effects.push(...startPull(state, state.pulling), ...pullBundles(state, state.pulling));
    }
    if (state.writing !== null) return [...effects, ...writes];
    if (state.pulling === null) return [...effects, end(state, null)];
    setQueuePhase(state, "pulling");
    const batch = state.pulling;
    if (batch.openCount === 0 && batch.bundles.length > 0)
      effects.push(...addBundleEntries(state, batch, snap));
    invariant(batch.openCount === 0 || state.gets.size > 0, "a batch waits only for answers");
    if (batch.openCount > 0) return effects;
    state.pulling = null;
    setQueuePhase(state, "committing");
    writes.push(...commitBatch(state, batch, snap, timeMs));
    if (state.writing === null) goOn(state);
  }
}

function end(state: QueueState, error: QueueFailure | null): QueueEffect {
  const isLatched = error !== null && error.code !== "STORE_FULL";
  setQueuePhase(state, isLatched ? "latched" : "done");
  const held = state.sources.flatMap(({ storage, cursor }) =>
    cursor === null || cursor.held.seqs.length === 0 ? [] : [{ storage, ...cursor.held }],
  );
  for (const { storage, seqs, hashes } of held)
    state.notes.push(
      `${storage} listed ${seqs.length} entries that nobody can serve, the first as seq ${seqs[0]}: ${toHex(hashes.subarray(0, 32))}`,
    );
  const body: StepResult = {
    step: "queue",
    log: state.config.logName,
    changed: state.changed,
    counts: {
      sequenced: state.sequencedCount,
      repeats: state.repeatCount,
      size: state.size,
      held: held.reduce((sum, each) => sum + each.seqs.length, 0),
    },
    notes: state.notes,
  };
  return {
    kind: "done",
    body: error === null ? body : { ...body, error: { code: error.code, detail: error.detail } },
  };
}
