/**
 * Pulls the entries of a batch. Each is requested once, from a storage node that listed it, with up
 * to four requests in flight per node. If that node is silent or lacks the entry, another that
 * listed it is tried. Every entry received is checked against the requested hash. An entry that no
 * node supplies is left out of the batch and blocks no other.
 */
import { markEffect } from "../../../base/effect-list.ts";
import { EngineError } from "../../../base/errors.ts";
import {
  type Answer,
  type AnswerOf,
  BUNDLE_BYTES_MAX,
  GET_COUNT_MAX,
  type WireRequest,
} from "../../../wire/messages.ts";
import { bundleOffsets, LENGTH_BYTES } from "../../format/entry.ts";
import { leafHashesAt } from "../../format/merkle.ts";
import { isSameHashAt, pickHashes, tableHashes } from "../hash-table.ts";
import { BUNDLED_BYTES_MAX } from "./file.ts";
import type { PendingPull, QueueBatch, QueueEffect, QueueSource, QueueState } from "./state.ts";

/** The timeout for a storage node to send entries. After it, the sequencer skips the node until its next run. */
export const PULL_WAIT_MS = 10_000;
const IN_FLIGHT_MAX = 4;
/**
 * Consecutive entries requested from one storage node before the next one's turn. Entries that a
 * node listed together lie together on its disk, so a run is read in one go.
 */
const RUN_COUNT = 512;

/** A storage node's time budget per batch. A slower node gets no more requests, since it delays all others. */
export const SOURCE_BUDGET_MS = 2_000;

export const isPullOverdue = ({ monotonicMs }: QueueState, { readMs }: QueueBatch): boolean =>
  monotonicMs - readMs > SOURCE_BUDGET_MS;

/** Whether a storage node may get another request. Its window starts at one, so as not to clog a slow link. */
export const isWindowOpen = ({ requestCount: askedCount, servedCount }: QueueSource): boolean =>
  askedCount <= Math.min(servedCount, 2 * IN_FLIGHT_MAX);

const pullTimer = (source: QueueSource): string => `pull.${source.storage}`;

/** Starts fetching a batch's entries. Each stretch goes to the least loaded storage node that listed it. */
export function startPull(state: QueueState, batch: QueueBatch): QueueEffect[] {
  let source = -1;
  for (let candidate = 0; candidate < batch.table.count; candidate++) {
    if (batch.chunk[candidate] !== -1) continue;
    batch.openCount++;
    const isListed = source >= 0 && ((batch.listers[candidate] as number) & (1 << source)) !== 0;
    if (isListed && candidate % RUN_COUNT !== 0)
      (state.sources[source] as QueueSource).wanted.push(candidate);
    else source = assign(state, batch, candidate);
  }
  return sendEntryPulls(state, batch);
}

/**
 * Assigns an entry to the least loaded storage node that listed it, and returns that node's index.
 * Returns -1 if there is none, which leaves the entry out of this batch.
 */
function assign(state: QueueState, batch: QueueBatch, candidate: number): number {
  const left = (batch.listers[candidate] as number) & ~(batch.absent[candidate] as number);
  let best = -1;
  for (let at = 0; at < state.sources.length; at++) {
    const source = state.sources[at] as QueueSource;
    if (
      (left & (1 << at)) !== 0 &&
      source.gone === null &&
      (best < 0 || source.wanted.length < (state.sources[best] as QueueSource).wanted.length)
    )
      best = at;
  }
  if (best < 0) batch.openCount--;
  else (state.sources[best] as QueueSource).wanted.push(candidate);
  return best;
}

export const sendEntryPulls = (state: QueueState, batch: QueueBatch): QueueEffect[] =>
  state.sources.flatMap((_, at) => sendGets(state, batch, at));

function sendGets(state: QueueState, batch: QueueBatch, at: number): QueueEffect[] {
  const source = state.sources[at] as QueueSource;
  const effects: QueueEffect[] = [];
  while (source.gone === null && source.wanted.length > 0 && source.requestCount < IN_FLIGHT_MAX) {
    if (batch.bundledCount > 0 && !isWindowOpen(source)) break;
    if (batch.bundledCount > 0 && source.servedCount > 0 && isPullOverdue(state, batch))
      return source.requestCount > 0 ? [] : excludeSource(state, at, "it is slow");
    const candidates = source.wanted.splice(0, chunkCount(batch, source.wanted));
    const { log, epoch } = state.config;
    const hashes = pickHashes(tableHashes(batch.table), candidates);
    effects.push(
      sendPull(state, { source: at, candidates }, { kind: "storage.get", log, epoch, hashes }),
    );
  }
  return effects.length === 0 ? [] : [...effects, resetPullTimer(source)];
}

export function sendPull(state: QueueState, get: PendingPull, body: WireRequest): QueueEffect {
  const source = state.sources[get.source] as QueueSource;
  state.gets.set(++state.lastRequestId, get);
  source.requestCount++;
  return { kind: "send", to: source.storage, requestId: state.lastRequestId, body };
}

export const resetPullTimer = (source: QueueSource): QueueEffect =>
  source.requestCount > 0
    ? { kind: "arm", timer: pullTimer(source), afterMs: PULL_WAIT_MS }
    : { kind: "disarm", timer: pullTimer(source) };

export const badReplyText = (body: Answer): string =>
  body.kind === "refused" ? `${body.code}: ${body.text}` : `answered ${body.kind}`;

/** How many of the wanted entries fit in one reply. */
function chunkCount(batch: QueueBatch, wanted: readonly number[]): number {
  const bytesMax = batch.bundledCount > 0 ? BUNDLED_BYTES_MAX : BUNDLE_BYTES_MAX;
  let count = 0;
  for (let bytes = 0; count < wanted.length && count < GET_COUNT_MAX; count++) {
    bytes += (batch.bytes[wanted[count] as number] as number) + LENGTH_BYTES;
    if (bytes > bytesMax && count > 0) break;
  }
  return count;
}

export function onEntries(
  state: QueueState,
  batch: QueueBatch,
  get: PendingPull,
  body: Answer,
): QueueEffect[] {
  const source = state.sources[get.source] as QueueSource;
  if (body.kind !== "storage.entries") {
    source.wanted.push(...get.candidates);
    return excludeSource(state, get.source, badReplyText(body));
  }
  const effects = takeEntries(state, batch, get, body);
  return [resetPullTimer(source), ...effects];
}

function takeEntries(
  state: QueueState,
  batch: QueueBatch,
  get: PendingPull,
  answer: AnswerOf<"storage.entries">,
): QueueEffect[] {
  const came = parsePulled(answer, get.candidates.length);
  // The batch was sized by the listed lengths. Without this check it could grow to 64 KiB per
  // entry.
  const isLonger = answer.bundle.length > listedBytes(batch, get.candidates, answer.served);
  if (came === null || isLonger) {
    (state.sources[get.source] as QueueSource).wanted.push(...get.candidates);
    return excludeSource(
      state,
      get.source,
      came === null
        ? "an answer that does not decode"
        : "it listed entries as shorter than they are",
    );
  }
  const chunk = batch.chunks.push(answer.bundle) - 1;
  const absent = new Set(answer.absent);
  const lost: number[] = [];
  let k = 0;
  for (let i = 0; i < answer.served; i++) {
    const candidate = get.candidates[i] as number;
    if (absent.has(i)) {
      lost.push(candidate);
      continue;
    }
    const isRight = isSameHashAt(came.hashes, k * 32, batch.table.hashes, candidate * 32);
    batch.from[candidate] = came.offsets[k] as number;
    batch.to[candidate] = came.offsets[++k] as number;
    if (!isRight) lost.push(candidate);
    else if (batch.chunk[candidate] === -1) {
      batch.chunk[candidate] = chunk;
      batch.openCount--;
    }
  }
  (state.sources[get.source] as QueueSource).wanted.unshift(...get.candidates.slice(answer.served));
  return reassign(state, batch, get.source, lost);
}

/** The bundle size of the first `count` candidates, by their listed lengths. */
function listedBytes(batch: QueueBatch, candidates: readonly number[], count: number): number {
  let bytes = 0;
  for (let i = 0; i < count; i++)
    bytes += (batch.bytes[candidates[i] as number] as number) + LENGTH_BYTES;
  return bytes;
}

/** Reassigns entries that a node lacks or sent wrongly to other nodes that listed them. */
function reassign(
  state: QueueState,
  batch: QueueBatch,
  at: number,
  candidates: readonly number[],
): QueueEffect[] {
  for (const candidate of candidates) {
    batch.absent[candidate] = (batch.absent[candidate] as number) | (1 << at);
    assign(state, batch, candidate);
  }
  return candidates.length === 0
    ? []
    : [
        markEffect(
          "queue.absent",
          `${state.sources[at]?.storage}: ${candidates.length} entries it listed are not there`,
        ),
      ];
}

/** Returns the hashes and offsets of the received entries, or null if the reply is inconsistent. */
export function parsePulled(
  { bundle, served, absent }: AnswerOf<"storage.entries">,
  requested: number,
): { hashes: Uint8Array; offsets: Uint32Array } | null {
  try {
    const offsets = bundleOffsets(bundle);
    const isWhole =
      served > 0 &&
      served <= requested &&
      offsets.length - 1 === served - absent.length &&
      absent.every((i, at) => i < served && i > (absent[at - 1] ?? -1));
    return isWhole ? { hashes: leafHashesAt(bundle, offsets), offsets } : null;
  } catch (cause) {
    if (cause instanceof EngineError && cause.code === "LOG_ENCODING") return null;
    throw cause;
  }
}

/**
 * Stops using this storage node for this run, and reassigns its entries to the other nodes that
 * listed them.
 */
export function excludeSource(state: QueueState, at: number, why: string): QueueEffect[] {
  const source = state.sources[at] as QueueSource;
  if (source.gone !== null) return [];
  source.gone = why;
  const batch = state.pulling;
  const orphans = source.wanted.splice(0);
  for (const [requestId, get] of state.gets) {
    if (get.source !== at) continue;
    orphans.push(...get.candidates);
    state.gets.delete(requestId);
    if (batch !== null && get.bundle !== undefined) batch.openCount--;
  }
  source.requestCount = 0;
  if (batch !== null) for (const candidate of orphans) assign(state, batch, candidate);
  state.notes.push(`${source.storage}: ${why}; what only it listed waits for the next run`);
  const effects: QueueEffect[] = [
    { kind: "disarm", timer: pullTimer(source) },
    markEffect("queue.left-out", `${source.storage}: ${why}`),
  ];
  return batch === null ? effects : [...effects, ...sendEntryPulls(state, batch)];
}

export const sourceOfTimer = (state: QueueState, timer: string): number =>
  state.sources.findIndex((source) => pullTimer(source) === timer);
