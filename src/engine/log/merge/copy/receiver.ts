/**
 * The receiving side of log replication: a secondary or frontend stores the primary's order (the
 * sequence of leaf hashes), its entries and its signed heads (docs/design/log.md).
 *
 * Invariants:
 * - verified size ≤ stored entries ≤ length of the order.
 * - A size is verified only once this node has reread it from disk and computed the primary's root.
 * - The order below the verified size is never overwritten. A difference there is a fork.
 *
 * It never signs for the log. Requests are handled in order, consecutive ones of the same kind
 * share a commit, and one commit is in flight at a time.
 */

import { concatBytes, equalBytes, toHex } from "../../../base/bytes.ts";
import type { Event, Op, Snapshot } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import type { LogId, NodeId } from "../../../base/ids.ts";
import { unreachable } from "../../../base/invariant.ts";
import {
  type Answer,
  type AnswerOf,
  type RequestOf,
  refused,
  type WireRequest,
} from "../../../wire/messages.ts";
import { putEntriesOps, putLeafHashOps, truncateLogOps } from "../../format/append.ts";
import { dropEntryRows, newBundleTail, readTail } from "../../format/bundle-rows.ts";
import { BUNDLE_WIDTH, bundleOffsets, entryCountOf, joinBundles } from "../../format/entry.ts";
import { EMPTY_ROOT, leafHashesAt } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import { isLargeBatch } from "../config.ts";
import { type CopySizes, type EpochFence, mergeRows, putEdge, readEdge } from "../records.ts";
import { readCopyPiece } from "./pieces.ts";
import { repairEdgeOps } from "./repair-edge.ts";
import {
  type CopyChunk,
  commitCopy,
  type Fork,
  firstDifference,
  type PendingEntries,
  type QueuedCopyRequest,
  type ReceiverEffect,
  type ReceiverState,
  readCopySizes,
  replyToSender,
  setReceiverPhase,
} from "./state.ts";
import { onCosignRequest, onPublish, onVerify, verifyNextChunk } from "./verifier.ts";

/**
 * Limit on waiting requests, well above one sender's four chunks and its queries. Beyond it the
 * sender must retry.
 */
export const WAITING_COUNT_MAX = 256;
/** Byte limit for consecutive chunks that share one commit, which four 1 MiB chunks fit. */
const GROUP_BYTES_MAX = 8 * 1_024 * 1_024;

/** The most bytes that one step reads when it joins single-row entries into a full bundle. */
const READ_BYTES_MAX = 2 * 1_024 * 1_024;

export const RECEIVER_KINDS = [
  "copy.where",
  "copy.order",
  "copy.missing",
  "copy.entries",
  "copy.read",
  "backup.verify",
  "backup.head",
  "dist.publish",
] as const;
export const isReceiverRequest = (body: { readonly kind: string }): boolean =>
  (RECEIVER_KINDS as readonly string[]).includes(body.kind);

export function stepReceiver(
  state: ReceiverState,
  event: Event<WireRequest, Answer>,
  snap: Snapshot,
): ReceiverEffect[] {
  switch (event.kind) {
    case "request":
      return onRequest(state, event, snap);
    case "stored":
      if (event.ticket !== state.writing) return [];
      state.writing = null;
      return pumpReceiver(state, snap);
    case "full":
      return onFull(state, event.ticket, snap);
    case "timer":
      return pumpReceiver(state, snap);
    case "start":
    case "message":
    case "lost":
      return [];
    default:
      return unreachable(event);
  }
}

function onRequest(
  state: ReceiverState,
  event: QueuedCopyRequest,
  snap: Snapshot,
): ReceiverEffect[] {
  const no = fenced(state, event, snap);
  if (no !== null)
    return [{ kind: "mark", name: "copy.fenced", text: no.text }, replyToSender(event.id, no)];
  if (event.body.kind === "copy.where") return [replyToSender(event.id, where(state, snap))];
  if (state.waiting.length >= WAITING_COUNT_MAX)
    return [
      replyToSender(
        event.id,
        refused(
          "LOG_BUSY",
          `${state.config.self}: too many requests are waiting (limit ${WAITING_COUNT_MAX})`,
          {
            retry: true,
          },
        ),
      ),
    ];
  state.waiting.push(event);
  return pumpReceiver(state, snap);
}

/**
 * Refuses with MERGE_FENCED unless the request has the promised epoch and comes from its primary.
 * Any member may read. A secondary that is being promoted may also ask for sizes, and fill its own
 * copy.
 */
function fenced(
  state: ReceiverState,
  event: QueuedCopyRequest,
  snap: Snapshot,
): AnswerOf<"refused"> | null {
  const { config } = state;
  const request = event.body;
  if (!("log" in request))
    return refused("NOT_ALLOWED", `${config.self}: ${request.kind} is not a log request`);
  if (!equalBytes(request.log, config.log))
    return refused(
      "LOG_UNKNOWN",
      `${config.self} keeps log ${toHex(config.log)}, asked for ${toHex(request.log)}`,
    );
  if (request.kind === "copy.read") return null;
  const promised: EpochFence = mergeRows.fence(snap, config.log) ?? {
    epoch: config.epoch,
    primary: config.primary,
    pairs: [],
  };
  const isCandidate =
    config.secondaries.includes(event.from as NodeId) &&
    (event.from === config.self || request.kind === "copy.where");
  if (request.epoch === promised.epoch && (event.from === promised.primary || isCandidate))
    return null;
  return refused(
    "MERGE_FENCED",
    `${event.from} speaks for epoch ${request.epoch}; ${config.self} promised epoch ${promised.epoch} of ${promised.primary}`,
    {
      epoch: promised.epoch,
      primary: promised.primary,
    },
  );
}

/** Refuses the requests of a commit that failed whole because the disk is full. */
function onFull(state: ReceiverState, ticket: number, snap: Snapshot): ReceiverEffect[] {
  if (ticket !== state.writing) return [];
  state.writing = null;
  const effects = refuseTaken(state, refused("STORE_FULL", "the disk is full", { retry: true }));
  return [
    { kind: "mark", name: "copy.full", text: "disk full: chunk refused" },
    ...effects,
    ...pumpReceiver(state, snap),
  ];
}

/** Refuses all requests being processed. Without a reply, the sender would wait until its link times out. */
function refuseTaken(state: ReceiverState, no: AnswerOf<"refused">): ReceiverEffect[] {
  if (state.proving !== null) setReceiverPhase(state, "following");
  state.proving = null;
  return state.taken.map((id) => replyToSender(id, no));
}

/** Processes the queued replication requests in order, until one of them starts a commit. */
export function pumpReceiver(state: ReceiverState, snap: Snapshot): ReceiverEffect[] {
  const effects: ReceiverEffect[] = [];
  while (state.writing === null) {
    const { proving, storing } = state;
    const isBusy = proving !== null || storing !== null;
    const next = isBusy ? undefined : state.waiting.shift();
    if (next === undefined && !isBusy) break;
    if (next !== undefined) state.taken = [next.id];
    try {
      if (proving !== null) effects.push(...verifyNextChunk(state, proving, snap));
      else if (storing !== null) effects.push(...store(state, storing, snap));
      else if (next !== undefined) effects.push(...take(state, next, snap));
      if (state.storing !== null) break;
    } catch (cause) {
      // A peer sent bad bytes, or a local row fails its checksum. Nothing was written, and the peer
      // gets the error.
      if (!(cause instanceof EngineError)) throw cause;
      const isCopying =
        state.proving !== null ||
        storing !== null ||
        next?.body.kind === "copy.order" ||
        next?.body.kind === "copy.entries";
      if (isCopying && cause.code === "STORE_CORRUPT")
        effects.push(...repairCopy(state, cause, snap));
      else
        effects.push(
          ...refuseTaken(state, refused(cause.code, `${state.config.self}: ${cause.message}`)),
        );
    }
  }
  return effects;
}

/** After a corrupt read, rebuilds the tree's right edge if possible, so that the sender's next attempt succeeds. */
function repairCopy(
  state: ReceiverState,
  { message }: EngineError,
  snap: Snapshot,
): ReceiverEffect[] {
  const { config } = state;
  const refuse = (text: string) =>
    refuseTaken(state, refused("STORE_CORRUPT", `${config.self}: ${text}`));
  if (config.self === config.primary) return refuse(message);
  try {
    const ops = repairEdgeOps(snap, config.log);
    return ops.length === 0
      ? refuse(message)
      : [
          { kind: "mark", name: "copy.mended", text: `goes back to what it verified: ${message}` },
          commitCopy(state, ops),
          ...refuse(message),
        ];
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    return refuse(`${message}; it cannot be rebuilt from the rest of this copy: ${cause.message}`);
  }
}

function take(state: ReceiverState, next: QueuedCopyRequest, snap: Snapshot): ReceiverEffect[] {
  const { body, id } = next;
  if (state.fork !== null && body.kind !== "copy.read")
    return [replyToSender(id, forkAnswer(state, state.fork))];
  switch (body.kind) {
    case "copy.order":
      return onOrder(state, id, body, snap);
    case "copy.entries":
      return onEntries(state, id, body, snap);
    case "copy.missing":
      return [replyToSender(id, lacking(body, readCopySizes(state, snap)))];
    case "copy.read":
      return [
        replyToSender(id, readCopyPiece(state.config, readCopySizes(state, snap), body, snap)),
      ];
    case "backup.verify":
      return onVerify(state, next, body, snap);
    case "backup.head":
      return onCosignRequest(state, next, body, snap);
    case "dist.publish":
      return onPublish(state, next, body, snap);
    default:
      return [
        replyToSender(
          id,
          refused("NOT_ALLOWED", `${state.config.self} does not answer ${body.kind} here`),
        ),
      ];
  }
}

function where(state: ReceiverState, snap: Snapshot): Answer {
  const { log } = state.config;
  const sizes = readCopySizes(state, snap);
  const fence = mergeRows.fence(snap, log);
  const cosigned = mergeRows.cosigned(snap, log);
  const published = mergeRows.published(snap, log);
  const head = cosigned !== null && cosigned.size >= (published?.size ?? 0) ? cosigned : published;
  return {
    kind: "copy.at",
    ...sizes,
    headSize: head?.size ?? 0,
    headRoot: head?.root ?? EMPTY_ROOT,
    publishedSize: published?.size ?? 0,
    epoch: fence?.epoch ?? state.config.epoch,
    pairs: fence?.pairs ?? [],
  };
}

// ------------------------------------------------------------------ order and entries

function onOrder(
  state: ReceiverState,
  id: number,
  first: RequestOf<"copy.order">,
  snap: Snapshot,
): ReceiverEffect[] {
  const { config } = state;
  if (config.self === config.primary)
    return [
      replyToSender(
        id,
        refused("NOT_ALLOWED", `${config.self} is the primary and accepts no order from others`),
      ),
    ];
  const sizes = readCopySizes(state, snap);
  if (first.start > sizes.orderSize) return [gap(id, state, sizes.orderSize, first.start)];
  const group = neighbours(state, { id, ...orderChunk(first) }, (body) =>
    body.kind === "copy.order" ? orderChunk(body) : null,
  );
  const hashes =
    group.length === 1 ? first.hashes : concatBytes(...group.map((each) => each.bytes));
  const end = first.start + hashes.length / 32;
  const known = new LogReader(snap, config.log).orderHashes(
    first.start,
    Math.min(end, sizes.orderSize),
  );
  const differs = firstDifference(known, hashes);
  const at = differs === null ? Math.max(first.start, sizes.orderSize) : first.start + differs;
  if (differs !== null && at < sizes.verifiedSize)
    return onFork(
      state,
      group,
      at,
      known.slice(differs * 32, differs * 32 + 32),
      hashes.slice(differs * 32, differs * 32 + 32),
    );
  const answers = group.map((each) =>
    replyToSender(each.id, {
      kind: "copy.ordered",
      orderSize: Math.max(end, differs === null ? sizes.orderSize : 0),
    }),
  );
  if (at >= end) return answers; // every entry is already known
  const cut = differs === null ? [] : cutOps(state, snap, at, sizes);
  const next: CopySizes = { ...sizes, orderSize: end, storedSize: Math.min(sizes.storedSize, at) };
  const fresh = hashes.subarray((at - first.start) * 32);
  // `putLeafHashOps` rewrites its tile from `at` on, so it need not see the truncation in the same batch.
  const batch = [
    ...cut,
    ...putLeafHashOps(snap, config.log, at, fresh),
    mergeRows.putCopy(config.log, next),
  ];
  const mark: ReceiverEffect[] =
    differs === null
      ? []
      : [
          {
            kind: "mark",
            name: "copy.tail-replaced",
            text: `unverified order [${at}, ${sizes.orderSize}) replaced`,
          },
        ];
  return [...mark, commitCopy(state, batch), ...answers];
}

/** Drops the unverified tail from `at` on; the tree falls back to the verified edge. */
function cutOps(state: ReceiverState, snap: Snapshot, at: number, sizes: CopySizes): Op[] {
  const { log } = state.config;
  const reader = new LogReader(snap, log);
  const ops = truncateLogOps(snap, log, at, sizes.orderSize);
  if (readEdge(snap, log).size > at) ops.push(putEdge(log, reader.edgeAt(sizes.verifiedSize)));
  return ops;
}

function onEntries(
  state: ReceiverState,
  id: number,
  first: RequestOf<"copy.entries">,
  snap: Snapshot,
): ReceiverEffect[] {
  const { config } = state;
  if (config.self === config.primary)
    return [
      replyToSender(
        id,
        refused("NOT_ALLOWED", `${config.self} is the primary and accepts no copied entries`),
      ),
    ];
  const sizes = readCopySizes(state, snap);
  if (first.start > sizes.storedSize) return [gap(id, state, sizes.storedSize, first.start)];
  const group = neighbours(state, { id, ...entriesChunk(first) }, (body) =>
    body.kind === "copy.entries" ? wholeChunk(body) : null,
  );
  const bundle = joinBundles(group.map((each) => each.bytes));
  const offsets = bundleOffsets(bundle);
  const end = first.start + offsets.length - 1;
  // Entries resent after the last full bundle are stored again, which repairs `unreadable` ones.
  const start = Math.max(first.start, sizes.storedSize - (sizes.storedSize % BUNDLE_WIDTH));
  if (end <= start) return storedAnswers(group); // every entry is already stored
  if (end > sizes.orderSize) return group.map((each) => gap(each.id, state, sizes.orderSize, end));
  const skipped = start - first.start;
  const fresh = bundle.subarray(offsets[skipped] as number);
  const freshOffsets = skipped === 0 ? offsets : bundleOffsets(fresh);
  const tail = newBundleTail(start - (start % BUNDLE_WIDTH));
  const storing = { group, start, bundle: fresh, offsets: freshOffsets, tail };
  // The verifier hashes new entries from disk, but not those that replace verified ones.
  if (start === sizes.storedSize && isLargeBatch(config, end - start))
    return store(state, storing, snap);
  const want = new LogReader(snap, config.log).orderHashes(start, end);
  const got = leafHashesAt(fresh, freshOffsets);
  const wrong = firstDifference(want, got);
  if (wrong !== null)
    return group.map((each) =>
      mismatch(
        each.id,
        start + wrong,
        want.slice(wrong * 32, wrong * 32 + 32),
        got.slice(wrong * 32, wrong * 32 + 32),
      ),
    );
  return store(state, storing, snap);
}

const storedAnswers = (group: readonly CopyChunk[]): ReceiverEffect[] =>
  group.map(({ id, start, count }) =>
    replyToSender(id, { kind: "copy.stored", from: start, to: start + count }),
  );

function store(state: ReceiverState, storing: PendingEntries, snap: Snapshot): ReceiverEffect[] {
  const { log } = state.config;
  const { group, start, offsets } = storing;
  state.storing = null;
  const added = storeEntriesOps(snap, log, storing);
  if (added instanceof EngineError) return unreadable(group, start - (start % BUNDLE_WIDTH), added);
  if (added === null) {
    state.storing = storing;
    return [{ kind: "arm", timer: "store", afterMs: 0 }];
  }
  const sizes = readCopySizes(state, snap);
  const end = start + offsets.length - 1;
  const storedSize = Math.max(sizes.storedSize, end);
  const replaced =
    start < sizes.storedSize ? [dropEntryRows(log, start, Math.min(sizes.storedSize, end))] : [];
  return [
    commitCopy(state, [...replaced, ...added, mergeRows.putCopy(log, { ...sizes, storedSize })]),
    ...storedAnswers(group),
  ];
}

/**
 * Returns the operations that store the entries. When a bundle fills, it returns an error if the
 * bundle's earlier entries are damaged or missing, and null while some have yet to be read.
 */
function storeEntriesOps(
  snap: Snapshot,
  log: LogId,
  { start, bundle, offsets, tail }: PendingEntries,
): Op[] | EngineError | null {
  const spareBytes = offsets[BUNDLE_WIDTH - (start % BUNDLE_WIDTH)];
  try {
    if (
      spareBytes !== undefined &&
      tail.next < start &&
      !readTail(snap, log, tail, { to: start, bytesMax: READ_BYTES_MAX, spareBytes })
    )
      return null;
    return putEntriesOps(snap, log, start, bundle, offsets, tail);
  } catch (cause) {
    if (
      cause instanceof EngineError &&
      (cause.code === "STORE_CORRUPT" || cause.code === "LOG_RANGE")
    )
      return cause;
    throw cause;
  }
}

/** Asks the sender to resend a damaged bundle from its start. The stored leaf hashes check the new bytes. */
function unreadable(
  group: readonly CopyChunk[],
  size: number,
  cause: EngineError,
): ReceiverEffect[] {
  const no = refused(
    "LOG_ORDER_GAP",
    `entries from ${size} on must be sent again: ${cause.message}`,
    { size, retry: true },
  );
  return [
    { kind: "mark", name: "copy.entries-again", text: no.text },
    ...group.map((each) => replyToSender(each.id, no)),
  ];
}

const orderChunk = (body: RequestOf<"copy.order">) => ({
  start: body.start,
  count: body.hashes.length / 32,
  bytes: body.hashes,
});
const entriesChunk = (body: RequestOf<"copy.entries">) => ({
  start: body.start,
  count: entryCountOf(body.bundle),
  bytes: body.bundle,
});
function wholeChunk(body: RequestOf<"copy.entries">): Omit<CopyChunk, "id"> | null {
  try {
    const chunk = entriesChunk(body);
    return chunk.count > 0 ? chunk : null;
  } catch {
    return null; // a malformed request is rejected later, on its own
  }
}

/** The first chunk and the waiting chunks that continue it, which share one commit. */
function neighbours(
  state: ReceiverState,
  first: CopyChunk,
  read: (body: WireRequest) => Omit<CopyChunk, "id"> | null,
): CopyChunk[] {
  const group = [first];
  let end = first.start + first.count;
  let total = first.bytes.length;
  for (;;) {
    const next = state.waiting[0];
    const chunk = next === undefined ? null : read(next.body);
    if (
      next === undefined ||
      chunk === null ||
      chunk.start !== end ||
      total + chunk.bytes.length > GROUP_BYTES_MAX
    )
      return group;
    state.waiting.shift();
    state.taken.push(next.id);
    group.push({ id: next.id, ...chunk });
    end += chunk.count;
    total += chunk.bytes.length;
  }
}

function onFork(
  state: ReceiverState,
  group: readonly CopyChunk[],
  index: number,
  mine: Uint8Array,
  yours: Uint8Array,
): ReceiverEffect[] {
  const fork = { index, mine, yours };
  state.fork = fork;
  setReceiverPhase(state, "forked");
  return [
    { kind: "mark", name: "copy.fork", text: forkAnswer(state, fork).text },
    ...group.map((each) => replyToSender(each.id, forkAnswer(state, fork))),
  ];
}

function forkAnswer(state: ReceiverState, fork: Fork): AnswerOf<"refused"> {
  const text = `entry ${fork.index}: ${state.config.self} verified ${toHex(fork.mine)}, ${state.config.primary} sends ${toHex(fork.yours)}`;
  return refused("LOG_ORDER_FORK", text, { index: fork.index, mine: fork.mine, yours: fork.yours });
}

// ------------------------------------------------------------------ small answers

function lacking(request: RequestOf<"copy.missing">, sizes: CopySizes): Answer {
  const from = Math.max(request.from, sizes.storedSize);
  const to = Math.min(request.to, sizes.orderSize);
  return {
    kind: "copy.lacking",
    ranges: from < to ? [{ from, to }] : [],
    scannedTo: Math.max(to, request.from),
  };
}

function gap(id: number, state: ReceiverState, size: number, start: number): ReceiverEffect {
  return replyToSender(
    id,
    refused("LOG_ORDER_GAP", `${state.config.self} has ${size}, the chunk reaches ${start}`, {
      size,
      retry: true,
    }),
  );
}

function mismatch(id: number, index: number, mine: Uint8Array, yours: Uint8Array): ReceiverEffect {
  return replyToSender(
    id,
    refused(
      "LOG_ENTRY_MISMATCH",
      `entry ${index}: ordered ${toHex(mine)}, its bytes hash to ${toHex(yours)}`,
      { index, mine, yours },
    ),
  );
}
