/**
 * Pulls the entries of queue lines that name a bundle (docs/design/log.md). A bundle is read by its
 * sequence numbers, and its duplicates are dropped afterwards. If its storage node cannot serve all
 * of it, that node lists its entries, and they are pulled by hash like those of single lines.
 */
import { equalBytes } from "../../../base/bytes.ts";
import { markEffect } from "../../../base/effect-list.ts";
import type { Snapshot } from "../../../base/effects.ts";
import type { Answer, WireRequest } from "../../../wire/messages.ts";
import { LENGTH_BYTES } from "../../format/entry.ts";
import { LogReader } from "../../format/reader.ts";
import { lineHash } from "./file.ts";
import {
  badReplyText,
  excludeSource,
  isPullOverdue,
  isWindowOpen,
  parsePulled,
  resetPullTimer,
  sendPull,
  startPull,
} from "./pull.ts";
import { addToBatch } from "./read.ts";
import type { QueueBatch, QueuedBundle, QueueEffect, QueueSource, QueueState } from "./state.ts";

/** Requests the batch's next entry bundles from their storage nodes, as far as each node's window allows. */
export function pullBundles(state: QueueState, batch: QueueBatch): QueueEffect[] {
  return batch.bundles.flatMap((bundle) => {
    const at = bundle.slice.source;
    if (bundle.isRequested || !isWindowOpen(state.sources[at] as QueueSource)) return [];
    if (isPullOverdue(state, batch)) return postpone(state, at);
    bundle.isRequested = true;
    return askFor(state, batch, bundle, "storage.read");
  });
}

function postpone({ sources, notes }: QueueState, at: number): QueueEffect[] {
  const source = sources[at] as QueueSource;
  if (source.limit > 0)
    notes.push(`${source.storage} is slow; its other bundles wait for the next run`);
  source.limit = 0;
  return [];
}

function askFor(
  state: QueueState,
  batch: QueueBatch,
  bundle: QueuedBundle,
  kind: "storage.read" | "storage.list",
): QueueEffect[] {
  const source = state.sources[bundle.slice.source] as QueueSource;
  if (source.gone !== null) return [];
  batch.openCount++;
  const { log, epoch } = state.config;
  const body: WireRequest = { kind, log, epoch, fromSeq: bundle.firstSeq, limit: bundle.count };
  return [
    sendPull(state, { source: bundle.slice.source, candidates: [], bundle }, body),
    resetPullTimer(source),
  ];
}

export function onBundleReply(
  state: QueueState,
  batch: QueueBatch,
  bundle: QueuedBundle,
  body: Answer,
): QueueEffect[] {
  const { firstSeq, count, slice } = bundle;
  const source = state.sources[slice.source] as QueueSource;
  batch.openCount--;
  if (body.kind === "storage.entries") {
    const came = parsePulled(body, count);
    if (came === null || !equalBytes(lineHash(came.hashes), bundle.hash))
      return [
        markEffect(
          "queue.absent",
          `${source.storage}: the bundle from seq ${firstSeq} is not whole`,
        ),
        ...askFor(state, batch, bundle, "storage.list"),
      ];
    const { hashes, offsets } = came;
    const bytes = offsets.subarray(1).map((end, i) => end - (offsets[i] as number) - LENGTH_BYTES);
    bundle.found = { firstSeq, hashes, bytes, entries: { bundle: body.bundle, offsets } };
    return [resetPullTimer(source)];
  }
  if (body.kind !== "storage.listed") return excludeSource(state, slice.source, badReplyText(body));
  if (body.born !== source.born || body.nextSeq < firstSeq + count)
    return excludeSource(state, slice.source, "it has started again since it listed these entries");
  // The list begins later if some of the entries are signed already.
  const { hashes, bytes, nextSeq } = body;
  bundle.found = { firstSeq: nextSeq - bytes.length, hashes, bytes: Uint32Array.from(bytes) };
  return [resetPullTimer(source)];
}

/** Adds the bundles' entries to the batch, in the order of their lines, and pulls those that it lacks. */
export function addBundleEntries(
  state: QueueState,
  batch: QueueBatch,
  snap: Snapshot,
): QueueEffect[] {
  const reader = new LogReader(snap, state.config.log);
  for (const { slice, firstSeq, count, found } of batch.bundles.splice(0)) {
    if (found === undefined) continue;
    // The cursor may have stopped inside this line.
    const from = Math.max(0, (slice.seqs[0] as number) - found.firstSeq);
    const to = Math.max(from, firstSeq + count - found.firstSeq);
    const hashes = found.hashes.subarray(32 * from, 32 * to);
    const lines = { count: to - from, hashes, bytes: found.bytes.subarray(from, to) };
    const candidates = addToBatch(state, batch, slice.source, lines, snap, reader);
    slice.candidates = candidates;
    slice.seqs = new Float64Array(lines.count).map((_, i) => found.firstSeq + from + i);
    if (found.entries !== undefined)
      place(batch, candidates, found.entries.bundle, found.entries.offsets.subarray(from));
  }
  batch.readMs = state.monotonicMs;
  return startPull(state, batch);
}

function place(
  batch: QueueBatch,
  candidates: Int32Array,
  entries: Uint8Array,
  offsets: Uint32Array,
): void {
  const chunk = batch.chunks.push(entries) - 1;
  for (let i = 0; i < candidates.length; i++) {
    const candidate = candidates[i] as number;
    if (candidate === -1) continue;
    batch.chunk[candidate] = chunk;
    batch.from[candidate] = offsets[i] as number;
    batch.to[candidate] = offsets[i + 1] as number;
  }
}
