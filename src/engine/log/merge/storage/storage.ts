/**
 * The storage role is the log's durable intake queue (docs/design/log.md). It accepts entries,
 * returns a receipt (a signed promise to merge them), lists them in arrival order, and serves them
 * by hash. It never orders entries or reads a clock.
 *
 * Invariants:
 * - Nothing is acknowledged or listed before it is durable.
 * - No receipt is sent before its entry is on `storagequorum` disks.
 * - No entry is dropped before the primary reports it signed, under the ID with which it was listed.
 * - One write is in flight at a time. Whatever arrives meanwhile joins the next.
 */
import { equalBytes, toHex } from "../../../base/bytes.ts";
import { markEffect } from "../../../base/effect-list.ts";
import type { Event, Snapshot } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { unreachable } from "../../../base/invariant.ts";
import {
  type Answer,
  type AnswerOf,
  type RequestOf,
  refused,
  type WireRequest,
} from "../../../wire/messages.ts";
import { bundleOffsets } from "../../format/entry.ts";
import { CorruptIndexError, startRebuildOps } from "../../format/hash-index.ts";
import { rebuiltCount } from "../../format/hash-rebuild.ts";
import { leafHashesAt } from "../../format/merkle.ts";
import type { AddRequest, MergeConfig } from "../config.ts";
import { hasBundleFormat } from "../log-format.ts";
import { mergeRows } from "../records.ts";
import { onPeerLost, onPutAnswer, onPutTimer, replicateGroup } from "./copies.ts";
import { PREPARE_TIMER, prepareGroup, pumpGroupCommit } from "./group.ts";
import { storageLeaveOf } from "./leaving.ts";
import { beginNumbering, renumber } from "./numbering.ts";
import { listEntries, readEntries, readRange } from "./reads.ts";
import { findSeqs, receiptsAt } from "./receipt.ts";
import {
  afterSpareWrite,
  loadSpares,
  onSpareRelease,
  onSpareTimer,
  releaseSpares,
  SPARE_TIMER,
  storeSpare,
} from "./spares.ts";
import {
  enqueueWrite,
  readCounters,
  type StorageEffect,
  type StorageRequest,
  type StorageState,
  setStoragePhase,
  storageReply,
} from "./state.ts";

/** The size limit of one `add`. The count limit below keeps its receipts to about 64 MiB of text. */
export const ADD_BYTES_MAX = 8 * 1_024 * 1_024;
export const ADD_COUNT_MAX = 65_536;
/**
 * Limit on bytes waiting for the next write, above which adds are refused. Puts get twice as much,
 * so that peers' adds continue.
 */
const WAITING_BYTES_MAX = 32 * 1_024 * 1_024;
/** Limit on unsigned entries. At 100,000 a second the merge is then most of a minute behind. */
const PENDING_COUNT_MAX = 4_194_304;
const KEEP_TIMER = "keep";
const SPACE_TIMER = "space";
/**
 * After a write fails for lack of space, adds are retried this much later: space may have been
 * freed without notice.
 */
const SPACE_WAIT_MS = 1_000;
/** The retention of signed entries is tracked in this many time buckets per `storageKeepMs`. */
const KEEP_STEPS = 16;

export const initialStorage = (config: MergeConfig): StorageState => ({
  config,
  phase: "open",
  born: "",
  listedSeq: 0,
  storedSeq: 0,
  settledSeq: 0,
  forgottenSeq: 0,
  underReplicated: { from: 0, to: 0 },
  oldestMs: null,
  spaceLow: false,
  waiting: [],
  waitingBytes: 0,
  forming: null,
  writing: null,
  writingSinceMs: 0,
  writeTookMs: 0,
  isRenewing: false,
  lots: new Map(),
  lotBytes: 0,
  adds: new Map(),
  puts: new Map(),
  failing: new Set(),
  putTimes: new Map(),
  monotonicMs: 0,
  settled: [],
  lost: new Map(),
  spares: [],
  lastSpare: 0,
  sparedTo: new Map(),
  lastRequestId: 0,
  lastTicket: 0,
});

/** The requests that come from other storage nodes. */
const PEER_KINDS: readonly string[] = ["storage.put", "storage.spare", "storage.release"];
const OWN_KINDS: readonly string[] = [
  "add",
  "space",
  ...PEER_KINDS,
  "storage.list",
  "storage.get",
  "storage.read",
  "storage.settle",
];

/** Whether the storage role handles this kind of request. */
export const isStorageRequest = (body: { readonly kind: string }): body is StorageRequest =>
  OWN_KINDS.includes(body.kind);

export function stepStorage(
  state: StorageState,
  event: Event<StorageRequest, Answer>,
  snap: Snapshot,
): StorageEffect[] {
  if (state.phase === "failed") return [];
  state.monotonicMs = event.monotonicMs;
  if (event.kind === "stored") state.writeTookMs = event.monotonicMs - state.writingSinceMs;
  if (event.kind === "stored" || state.writing === null) state.writingSinceMs = event.monotonicMs;
  try {
    return [...take(state, event, snap), ...pumpGroupCommit(state, snap, event.timeMs)];
  } catch (cause) {
    if (!(cause instanceof EngineError)) throw cause;
    const detail = `storage role of ${state.config.self}: ${cause.message}`;
    setStoragePhase(state, "failed"); // a local row is unreadable, so we no longer know what was promised
    // A commit in flight may also write to the index. In that case, just halt: a later run finds
    // the damage again.
    if (!(cause instanceof CorruptIndexError) || state.writing !== null)
      return [{ kind: "halt", code: cause.code, detail }];
    return [
      {
        kind: "write",
        ticket: ++state.lastTicket,
        db: "log",
        batch: startRebuildOps(snap, state.config.log, "j"),
      },
      { kind: "halt", code: cause.code, detail: `${detail}; the next run rebuilds it` },
    ];
  }
}

function take(
  state: StorageState,
  event: Event<StorageRequest, Answer>,
  snap: Snapshot,
): StorageEffect[] {
  switch (event.kind) {
    case "start":
      return onStart(state, snap, event.timeMs);
    case "request":
      return onRequest(state, event, snap);
    case "message":
      return onPutAnswer(state, event.from, event.requestId, event.body, snap);
    case "timer":
      return event.timer === PREPARE_TIMER
        ? prepareGroup(state, snap)
        : onTimer(state, event.timer, snap);
    case "stored":
      return onStored(state, event.ticket, snap, event.timeMs);
    case "full":
      return onFull(state, event.ticket, event.timeMs);
    case "lost":
      return onPeerLost(state, event.peer, snap);
    default:
      return unreachable(event);
  }
}

/** Loads the counters. Unconfirmed entries are replicated again before they get a receipt. */
function onStart(state: StorageState, snap: Snapshot, timeMs: number): StorageEffect[] {
  const { nextSeq, settledSeq, forgottenSeq, confirmedSeq } = readCounters(snap, state.config);
  state.storedSeq = nextSeq;
  state.settledSeq = settledSeq;
  state.forgottenSeq = forgottenSeq;
  beginNumbering(state, state.config.boot ?? "");
  state.underReplicated = { from: confirmedSeq, to: nextSeq };
  // The role halts when it finds a damaged index, so a rebuild always begins here, at startup.
  state.isRenewing = rebuiltCount(snap, { log: state.config.log, space: "j" }) !== null;
  state.oldestMs = oldestMs(state, snap);
  if (settledSeq > forgottenSeq) state.settled.push({ seq: settledSeq, timeMs });
  return [...armKeep(state), ...loadSpares(state, snap)];
}

const armKeep = (state: StorageState): StorageEffect[] =>
  state.settled.length === 0
    ? []
    : [
        {
          kind: "arm",
          timer: KEEP_TIMER,
          afterMs: Math.ceil(state.config.storageKeepMs / KEEP_STEPS),
        },
      ];

type Ask = {
  readonly id: number;
  readonly from: NodeId;
  readonly body: StorageRequest;
  readonly timeMs: number;
};

function onRequest(state: StorageState, ask: Ask, snap: Snapshot): StorageEffect[] {
  const { body, id } = ask;
  if (body.kind === "add") return onAdd(state, id, body, ask.timeMs, snap);
  if (body.kind === "space")
    return [...onSpace(state, body.low), storageReply(id, { kind: "storage.noted" })];
  const no = refusal(state, ask.from, body, snap);
  if (no !== null) return [markEffect("storage.refused", no.text), storageReply(id, no)];
  if (body.kind === "storage.put" || body.kind === "storage.spare")
    return onPut(state, id, ask.from, body, snap);
  if (body.kind === "storage.release") {
    onSpareRelease(state, ask.from, body);
    return [storageReply(id, { kind: "storage.noted" })];
  }
  if (body.kind === "storage.settle") return onSettle(state, id, body, ask.timeMs);
  if (body.kind === "storage.list") {
    const marks = body.fromSeq > state.storedSeq ? [renumber(state, body.fromSeq, ask.timeMs)] : [];
    return [...marks, storageReply(id, listEntries(state, body, snap))];
  }
  if (body.kind === "storage.read")
    return [storageReply(id, readRange(state, body, snap, ask.timeMs))];
  if (body.kind === "storage.get" && state.isRenewing)
    return [storageReply(id, busy(state, "the hash index is being rebuilt"))];
  if (body.kind === "storage.get") return [storageReply(id, readEntries(state, body, snap))];
  return [storageReply(id, refused("USAGE", `the storage role does not answer ${body.kind}`))];
}

/**
 * Why a request is refused, or null. Puts must come from storage nodes of this log, and other
 * requests from the primary of the promised epoch.
 */
function refusal(
  state: StorageState,
  from: NodeId,
  body: WireRequest,
  snap: Snapshot,
): AnswerOf<"refused"> | null {
  const { config } = state;
  if (!("log" in body))
    return refused("NOT_ALLOWED", `${config.self}: ${body.kind} is not a log request`);
  if (!equalBytes(body.log, config.log))
    return refused(
      "LOG_UNKNOWN",
      `${config.self} keeps log ${toHex(config.log)}, asked for ${toHex(body.log)}`,
    );
  if (PEER_KINDS.includes(body.kind))
    return config.storages.includes(from)
      ? null
      : refused("NOT_ALLOWED", `${from} is not a storage node`);
  const promised = mergeRows.fence(snap, config.log) ?? {
    epoch: config.epoch,
    primary: config.primary,
  };
  if (body.epoch === promised.epoch && from === promised.primary) return null;
  return refused(
    "MERGE_FENCED",
    `${from} speaks for epoch ${body.epoch}; ${config.self} promised epoch ${promised.epoch} of ${promised.primary}`,
    {
      epoch: promised.epoch,
      primary: promised.primary,
    },
  );
}

function onAdd(
  state: StorageState,
  id: number,
  { bundle, receipts = "entry", canPrint = false, hashes: known }: AddRequest,
  timeMs: number,
  snap: Snapshot,
): StorageEffect[] {
  const refuse = (no: AnswerOf<"refused">): StorageEffect[] => [
    markEffect("storage.add-refused", no.text),
    storageReply(id, no),
  ];
  const no = admission(state, bundle);
  if (no !== null) return refuse(no);
  const offsets = offsetsOf(bundle);
  if (offsets === null)
    return [
      storageReply(
        id,
        refused("LOG_ENCODING", `an add of ${bundle.length} bytes is not a valid bundle`),
      ),
    ];
  const count = offsets.length - 1;
  if (count === 0 || count > ADD_COUNT_MAX)
    return [
      storageReply(
        id,
        refused("USAGE", `an add of ${count} entries: expected 1 to ${ADD_COUNT_MAX}`),
      ),
    ];
  const hashes = known ?? leafHashesAt(bundle, offsets);
  const late = backlog(state, timeMs);
  if (late !== null && (state.isRenewing || !isPromised(state, hashes, snap))) return refuse(late);
  enqueueWrite(state, { kind: "add", id, receipts, canPrint, bundle, offsets, hashes });
  return [];
}

const busy = ({ config }: StorageState, why: string): AnswerOf<"refused"> =>
  refused("LOG_BUSY", `${config.self}: ${why}`, { retry: true });

/** Returns why an add must be refused now (disk full, too large, or overloaded), or null. */
function admission(state: StorageState, bundle: Uint8Array): AnswerOf<"refused"> | null {
  const { self } = state.config;
  if (state.phase === "full")
    return refused("STORE_FULL", `${self}: the disk is too full to accept more entries`, {
      retry: true,
    });
  if (bundle.length > ADD_BYTES_MAX)
    return refused(
      "LOG_ENTRY_TOO_LARGE",
      `an add of ${bundle.length} bytes, at most ${ADD_BYTES_MAX}`,
    );
  if (state.waitingBytes + bundle.length > WAITING_BYTES_MAX)
    return busy(
      state,
      `${state.waitingBytes} bytes wait to be written, at most ${WAITING_BYTES_MAX}`,
    );
  const pendingCount = state.storedSeq - state.settledSeq;
  return pendingCount > PENDING_COUNT_MAX
    ? busy(state, `${pendingCount} entries wait to be signed, at most ${PENDING_COUNT_MAX}`)
    : null;
}

/** Backpressure: refuses new entries once the oldest has waited for half of `promiseMs`. */
function backlog(state: StorageState, timeMs: number): AnswerOf<"refused"> | null {
  const { promiseMs } = state.config;
  const waitedMs = state.oldestMs === null ? 0 : timeMs - state.oldestMs;
  return waitedMs * 2 > promiseMs
    ? busy(state, `the oldest entry has waited ${waitedMs} ms of the ${promiseMs} promised`)
    : null;
}

/**
 * Whether all of these entries were accepted before. Such adds are accepted even when new entries
 * are not: the oldest entry may be waiting because its bytes are lost, and only adding it again can
 * end that.
 */
const isPromised = ({ config }: StorageState, hashes: Uint8Array, snap: Snapshot): boolean =>
  findSeqs(snap, config.log, hashes, () => true).every((seq) => seq >= 0);

function offsetsOf(bundle: Uint8Array): Uint32Array | null {
  try {
    return bundleOffsets(bundle);
  } catch (cause) {
    if (cause instanceof EngineError && cause.code === "LOG_ENCODING") return null;
    throw cause;
  }
}

function onPut(
  state: StorageState,
  id: number,
  from: NodeId,
  body: RequestOf<"storage.put" | "storage.spare">,
  snap: Snapshot,
): StorageEffect[] {
  const { bundle } = body;
  state.failing.delete(from); // the peer is up again
  const { self } = state.config;
  if (state.phase === "full")
    return [storageReply(id, refused("STORE_FULL", `${self}: disk full`, { retry: true }))];
  if (state.waitingBytes + bundle.length > 2 * WAITING_BYTES_MAX)
    return [
      storageReply(
        id,
        refused("LOG_BUSY", `${self}: ${state.waitingBytes} bytes wait to be written`, {
          retry: true,
        }),
      ),
    ];
  const leave = storageLeaveOf(snap, state.config);
  if (leave?.ofCopies) return [storageReply(id, leave.ofCopies)];
  const offsets = offsetsOf(bundle);
  if (offsets === null)
    return [
      storageReply(
        id,
        refused("LOG_ENCODING", `a put of ${bundle.length} bytes is not a valid bundle`),
      ),
    ];
  if (body.kind === "storage.spare" && leave === null && hasBundleFormat(snap))
    return storeSpare(state, { id, from, count: offsets.length - 1 }, body);
  // Copy the bundle: the link frees a `storage.spare` request's bytes once it is answered.
  const own = body.kind === "storage.spare" ? bundle.slice() : bundle;
  enqueueWrite(state, {
    kind: "put",
    id,
    from,
    bundle: own,
    offsets,
    hashes: leafHashesAt(bundle, offsets),
  });
  return [];
}

function onSettle(
  state: StorageState,
  id: number,
  { born, settledSeq }: RequestOf<"storage.settle">,
  timeMs: number,
): StorageEffect[] {
  const { self } = state.config;
  const beyond = `${self} has listed entries below ${state.listedSeq}, asked to settle below ${settledSeq}`;
  if (born !== state.born) {
    const text = `ignores that the entries below ${settledSeq} are signed: that was meant for its list ${born}, and it now has ${state.born}`;
    return [
      ...(settledSeq > state.storedSeq ? [markEffect("storage.settle-beyond", beyond)] : []),
      markEffect("storage.settle-other-disk", text),
      storageReply(id, { kind: "storage.settled", settledSeq: state.settledSeq }),
    ];
  }
  if (settledSeq > state.listedSeq) {
    return [
      markEffect("storage.settle-beyond", beyond),
      renumber(state, settledSeq, timeMs),
      storageReply(id, refused("LOG_RANGE", beyond, { size: state.storedSeq })),
    ];
  }
  if (settledSeq <= state.settledSeq)
    return [storageReply(id, { kind: "storage.settled", settledSeq: state.settledSeq })];
  state.waiting.push({ kind: "settle", id, seq: settledSeq });
  return [];
}

function onTimer(state: StorageState, timer: string, snap: Snapshot): StorageEffect[] {
  if (timer === KEEP_TIMER) return armKeep(state);
  if (timer === SPARE_TIMER) return onSpareTimer(state, snap);
  if (timer === SPACE_TIMER) return state.spaceLow ? [] : setFull(state, false);
  return onPutTimer(state, timer, snap);
}

function onSpace(state: StorageState, low: boolean): StorageEffect[] {
  state.spaceLow = low;
  return setFull(state, low);
}

function setFull(state: StorageState, full: boolean): StorageEffect[] {
  const next = full ? "full" : "open";
  if (next === state.phase) return [];
  setStoragePhase(state, next);
  return [
    markEffect(
      `storage.${next}`,
      `${state.config.self}: ${full ? "disk too full, no more entries" : "space again"}`,
    ),
  ];
}

function onStored(
  state: StorageState,
  ticket: number,
  snap: Snapshot,
  timeMs: number,
): StorageEffect[] {
  const group = state.writing;
  if (group === null || group.ticket !== ticket) return [];
  const before = state.storedSeq;
  state.writing = null;
  afterSpareWrite(state, group.spares, true);
  state.storedSeq = group.endSeq;
  state.forgottenSeq = group.forgottenSeq;
  // The node may have begun to leave during the write, and the operator's command may not have seen it.
  const leave = storageLeaveOf(snap, state.config);
  const effects: StorageEffect[] = group.puts.map(({ id, count }) =>
    storageReply(id, leave?.ofCopies ?? { kind: "storage.kept", count }),
  );
  if (leave !== null) effects.push(...group.adds.map(({ id }) => storageReply(id, leave.ofAdds)));
  if (group.settledSeq > state.settledSeq)
    effects.push(...settle(state, group.settledSeq, snap, timeMs), ...releaseSpares(state));
  for (const id of group.settles)
    effects.push(storageReply(id, { kind: "storage.settled", settledSeq: state.settledSeq }));
  if (state.oldestMs === null) state.oldestMs = oldestMs(state, snap);
  effects.push(...replicateGroup(state, leave === null ? group : { ...group, adds: [] }, snap));
  return group.endSeq > before ? [...effects, ready(state)] : effects;
}

/** Notifies the primary of new entries, to wake its merge loop. A lost hint delays the merge by one interval. */
function ready(state: StorageState): StorageEffect {
  const { log, epoch, primary } = state.config;
  return {
    kind: "send",
    to: primary,
    requestId: ++state.lastRequestId,
    body: { kind: "storage.ready", log, epoch, lastSeq: state.storedSeq },
  };
}

/** Records that the entries below `seq` are signed, and schedules their deletion after `storageKeepMs`. */
function settle(state: StorageState, seq: number, snap: Snapshot, timeMs: number): StorageEffect[] {
  const stepMs = Math.ceil(state.config.storageKeepMs / KEEP_STEPS);
  const last = state.settled[state.settled.length - 1];
  if (last !== undefined && Math.floor(last.timeMs / stepMs) === Math.floor(timeMs / stepMs))
    state.settled.pop();
  state.settled.push({ seq, timeMs });
  state.settledSeq = seq;
  state.listedSeq = Math.max(state.listedSeq, seq);
  state.oldestMs = oldestMs(state, snap);
  if (state.underReplicated.from < seq)
    state.underReplicated = {
      from: Math.min(seq, state.underReplicated.to),
      to: state.underReplicated.to,
    };
  return state.settled.length === 1 ? armKeep(state) : [];
}

/** Reads when the oldest entry that is not yet signed arrived, or null if all are signed. */
function oldestMs(state: StorageState, snap: Snapshot): number | null {
  return state.settledSeq < state.storedSeq
    ? (receiptsAt(snap, state.config.log, state.settledSeq)?.row.timeMs ?? null)
    : null;
}

/**
 * Handles a write that failed whole on a full disk. Its requests are refused, and nothing more is
 * accepted until there is space.
 */
function onFull(state: StorageState, ticket: number, timeMs: number): StorageEffect[] {
  const group = state.writing;
  if (group === null || group.ticket !== ticket) return [];
  state.writing = null;
  afterSpareWrite(state, group.spares, false);
  // Retry the failed write's deletions at the next attempt: nothing else would free the space.
  if (group.forgottenSeq > state.forgottenSeq)
    state.settled.unshift({
      seq: group.forgottenSeq,
      timeMs: timeMs + SPACE_WAIT_MS - state.config.storageKeepMs,
    });
  const no = refused("STORE_FULL", `${state.config.self}: disk full`, { retry: true });
  const ids = [
    ...group.adds.map((add) => add.id),
    ...group.puts.map((put) => put.id),
    ...group.settles,
  ];
  return [
    ...setFull(state, true),
    { kind: "arm", timer: SPACE_TIMER, afterMs: SPACE_WAIT_MS },
    ...ids.map((id) => storageReply(id, no)),
  ];
}
