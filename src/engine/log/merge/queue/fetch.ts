/**
 * The fetcher for one storage node (docs/design/log.md). It asks what the node has listed since the
 * last good line of `queue.<storage>`, which is its cursor, and appends that, tens of thousands of
 * lines per fdatasync. It runs once, up to what the node had when first asked. It never touches the
 * order or pulls entries.
 *
 * The next append drops a torn tail. A bad line in the middle moves the file aside, and listing
 * restarts at the file's first number. Sequence numbers hold under the ID in the file's header. A
 * node that answers with another ID, as after each start, is listed from its first unsigned entry.
 */
import { concatBytes } from "../../../base/bytes.ts";
import { markEffect } from "../../../base/effect-list.ts";
import type { Effect, Event, FileChange, Snapshot } from "../../../base/effects.ts";
import type { NodeId } from "../../../base/ids.ts";
import { invariant, unreachable } from "../../../base/invariant.ts";
import {
  type Answer,
  type AnswerOf,
  LIST_COUNT_MAX,
  type WireRequest,
} from "../../../wire/messages.ts";
import type { MergeConfig, StepResult } from "../config.ts";
import { cursorForFile, firstSeqMax, readCursor } from "../cursor.ts";
import { shouldBundle } from "../log-format.ts";
import {
  badQueuePath,
  encodeQueueLines,
  type ListedEntries,
  QUEUE_ROTATE_BYTES,
  QUEUE_ROTATE_COUNT,
  queueHeader,
  queuePath,
  readQueueLines,
  readQueueStart,
} from "./file.ts";

/** The timeout of a `storage.list` request. A slower node is skipped until the next fetch, and nothing is lost. */
export const LIST_TIMEOUT_MS = 10_000;
/**
 * A cursor that has not moved for this long may be stuck at a line that was damaged since, so the
 * file is rescanned.
 */
export const QUEUE_RESCAN_MS = 2_000;
/** The limit on list replies buffered during a write. They make 32,768 lines, which share one fdatasync. */
const AHEAD_COUNT_MAX = 4;
const SCAN_COUNT = 8_192;
const ASK_TIMER = "ask";

export type FetchPhase = "asking" | "appending" | "done" | "failed";
export const fetchTransitions: Record<FetchPhase, readonly FetchPhase[]> = {
  asking: ["appending", "done", "failed"],
  appending: ["asking", "done", "failed"],
  done: [],
  failed: [],
};

/** Where a queue file ended after this process's last fetch. All lines before it were valid and durable. */
export type QueueEnd = {
  readonly generation: number;
  readonly offset: number;
  readonly nextSeq: number;
  /** The sequencer's read offset in the queue file, unchanged since `cursorMs`. */
  readonly cursorOffset: number;
  readonly cursorMs: number;
};

export type FetchState = {
  readonly config: MergeConfig;
  readonly storage: NodeId;
  /** The end of the file as this process's previous run left it, or null. This run updates it. */
  known: QueueEnd | null;
  phase: FetchPhase;
  /** The ID under which the storage node listed the file's entries, or null while it is unknown. */
  born: string | null;
  /** Whether the node restarted its numbering in this run. A second restart is rejected. */
  isRelisted: boolean;
  /** The queue file's generation, which rises each time the file is replaced. */
  generation: number;
  /**
   * The end of the complete lines. Anything after it is torn, and the next append drops it.
   * Advances when a write is requested.
   */
  endOffset: number;
  /** The next sequence number to ask for. */
  nextSeq: number;
  /** Sequence number after the last entry the node had when first asked; null until then. */
  goalSeq: number | null;
  /** The ID of the list request in flight, or null. */
  inFlight: number | null;
  /** The storage node's list replies that wait to be appended to the queue file. */
  readonly ahead: ListedEntries[];
  /** File changes to apply before the next append: creating a file, or moving a corrupt one aside. */
  readonly changes: FileChange[];
  /** The ticket of the write in flight, or null. */
  writing: number | null;
  lastRequestId: number;
  lastTicket: number;
  fetchedCount: number;
  /** Why no more requests are sent: the node was silent, or its reply was invalid. */
  failure: { readonly code: string; readonly detail: string } | null;
  readonly notes: string[];
};

export type FetchEffect = Effect<WireRequest, StepResult>;

export const initialFetch = (
  config: MergeConfig,
  storage: NodeId,
  known: QueueEnd | null = null,
): FetchState => ({
  config,
  storage,
  known,
  phase: "asking",
  born: null,
  isRelisted: false,
  generation: 0,
  endOffset: 0,
  nextSeq: 0,
  goalSeq: null,
  inFlight: null,
  ahead: [],
  changes: [],
  writing: null,
  lastRequestId: 0,
  lastTicket: 0,
  fetchedCount: 0,
  failure: null,
  notes: [],
});

export function stepFetch(
  state: FetchState,
  event: Event<never, Answer>,
  snap: Snapshot,
): FetchEffect[] {
  if (state.phase === "done" || state.phase === "failed") return [late(state, event.kind)];
  switch (event.kind) {
    case "start":
      return [...resume(state, snap, event.timeMs), ...advance(state)];
    case "message":
      return onAnswer(state, event.from, event.requestId, event.body, snap);
    case "timer":
      return onSilence(state, `no answer in ${LIST_TIMEOUT_MS} ms`, snap);
    case "lost":
      return event.peer === state.storage ? onSilence(state, "link lost", snap) : [];
    case "stored":
      return onStored(state, event.ticket);
    case "full":
      return [
        end(state, {
          code: "STORE_FULL",
          detail: `queue.${state.storage} could not be written: disk full`,
        }),
      ];
    case "request":
      return [];
    default:
      return unreachable(event);
  }
}

const late = (state: FetchState, what: string): FetchEffect => ({
  kind: "mark",
  name: "fetch.late",
  text: `${state.storage}: ${what} after the end`,
});

// ── where the last run stopped ───────────────────────────────────────────────────────────────────────────────────────

/** Finds the last good line, or begins a new generation. Lines before the queue handler's cursor are not read again. */
function resume(state: FetchState, snap: Snapshot, timeMs: number): FetchEffect[] {
  const { config, storage } = state;
  const start = readQueueStart(snap, config, storage);
  const cursor = readCursor(snap, config.log, storage);
  if (start.kind === "foreign") {
    state.failure = { code: "MERGE_FILE_FOREIGN", detail: start.why };
    return [];
  }
  const left =
    cursor === null
      ? { born: null, generation: 0, firstSeq: 0 }
      : { born: cursor.born, generation: cursor.generation, firstSeq: cursor.seq };
  if (start.kind === "missing")
    return begin(state, { ...left, generation: left.generation + 1 }, "fetch.new-queue");
  if (start.kind === "torn") return putAside(state, left, start.why);
  const { header, end: headerEnd } = start.value;
  const { born, generation } = header;
  const firstSeq = firstSeqMax(cursor, born);
  if (header.firstSeq > firstSeq)
    return begin(state, { born, generation: generation + 1, firstSeq }, "fetch.new-queue");
  const passed = cursorForFile(cursor, header);
  const size = snap.fileSize(queuePath(config, storage)) ?? 0;
  // A power cut lost the file's tail after it had been read. All that the cursor covers is sequenced.
  if (passed !== null && passed.offset > size)
    return begin(
      state,
      { born, generation: generation + 1, firstSeq: passed.seq },
      "fetch.tail-lost",
    );
  Object.assign(state, {
    born,
    generation,
    endOffset: passed?.offset ?? headerEnd,
    nextSeq: passed?.seq ?? header.firstSeq,
  });
  const passedAt = state.endOffset;
  skipCheckedLines(state, size, timeMs);
  if (!scan(state, snap, size))
    return putAside(state, header, `bad line at byte ${state.endOffset}`);
  const isLong =
    passedAt >= QUEUE_ROTATE_BYTES || state.nextSeq - header.firstSeq >= QUEUE_ROTATE_COUNT;
  if (passed !== null && passed.offset === state.endOffset && isLong)
    return begin(
      state,
      { born, generation: generation + 1, firstSeq: passed.seq },
      "fetch.rotated",
    );
  return state.endOffset < size
    ? [
        {
          kind: "mark",
          name: "fetch.torn-tail",
          text: `queue.${storage}: ${size - state.endOffset} torn bytes cut`,
        },
      ]
    : [];
}

/**
 * Skips the lines that an earlier run of this process checked or wrote, as long as the queue
 * handler is making progress.
 */
function skipCheckedLines(state: FetchState, size: number, timeMs: number): void {
  const { known, generation, endOffset } = state;
  const isMoving = known?.generation !== generation || known.cursorOffset !== endOffset;
  const cursorMs = isMoving ? timeMs : known.cursorMs;
  state.known = {
    generation,
    offset: endOffset,
    nextSeq: state.nextSeq,
    cursorOffset: endOffset,
    cursorMs,
  };
  if (known?.generation !== generation || known.offset < endOffset || known.offset > size) return;
  if (known.offset > endOffset && timeMs - cursorMs >= QUEUE_RESCAN_MS) {
    state.known = { ...state.known, cursorMs: timeMs };
    return;
  }
  state.endOffset = known.offset;
  state.nextSeq = known.nextSeq;
}

/** Returns the queue file's verified end, where the next fetch may resume. Null unless this fetch succeeded. */
export function verifiedQueueEnd({
  phase,
  known,
  generation,
  endOffset,
  nextSeq,
}: FetchState): QueueEnd | null {
  return phase === "done" && known?.generation === generation
    ? { ...known, offset: endOffset, nextSeq }
    : null;
}

/** Scans the lines up to the end of the file. Returns false at a corrupt line. */
function scan(state: FetchState, snap: Snapshot, size: number): boolean {
  for (;;) {
    const lines = readQueueLines(snap, state.config, state.storage, {
      offset: state.endOffset,
      limit: size,
      countMax: SCAN_COUNT,
    });
    state.endOffset = lines.end;
    if (lines.count > 0) state.nextSeq = lines.endSeq;
    if (lines.badAt !== null) return false;
    if (lines.count === 0) return true;
  }
}

/** A queue file's header fields. `born`, the ID of the storage node's numbering, is null until the node reports it. */
type Beginning = {
  readonly born: string | null;
  readonly generation: number;
  readonly firstSeq: number;
};

/**
 * Starts a new generation, listed from `firstSeq`. It replaces the old file, which the queue
 * handler has finished or which never existed.
 */
function begin(
  state: FetchState,
  { born, generation, firstSeq }: Beginning,
  why: string,
): FetchEffect[] {
  Object.assign(state, { generation, nextSeq: firstSeq });
  if (born !== null) putHeader(state, born);
  return [
    {
      kind: "mark",
      name: why,
      text: `starts the file queue.${state.storage} at entry ${firstSeq}${generation > 1 ? ` (generation ${generation})` : ""}`,
    },
  ];
}

function putHeader(state: FetchState, born: string): void {
  const { config, storage, generation, nextSeq } = state;
  const header = queueHeader(config, { storage, born, generation, firstSeq: nextSeq });
  state.changes.push({ change: "replace", file: queuePath(config, storage), bytes: header });
  state.born = born;
  state.endOffset = header.length;
}

/** Renames a corrupt queue file for inspection, and starts a new one. Listing its entries again is harmless. */
function putAside(
  state: FetchState,
  { born, generation, firstSeq }: Beginning,
  why: string,
): FetchEffect[] {
  const { config, storage } = state;
  const to = badQueuePath(config, storage, generation);
  state.changes.push({ change: "rename", file: queuePath(config, storage), to });
  state.notes.push(`queue.${storage}: ${why}; kept as ${to}, listed again from ${firstSeq}`);
  return begin(state, { born, generation: generation + 1, firstSeq }, "fetch.bad-line");
}

// ── asking ahead and appending ───────────────────────────────────────────────────────────────────────────────────────

/**
 * Writes the lists received and requests more while there is room; ends when neither is left. The
 * request is listed first, so that it waits for no write.
 */
function advance(state: FetchState): FetchEffect[] {
  const writes =
    state.writing === null && (state.ahead.length > 0 || state.changes.length > 0)
      ? [append(state)]
      : [];
  const effects = [...(wantsMore(state) ? ask(state) : []), ...writes];
  enter(state, state.writing !== null ? "appending" : "asking");
  if (state.writing === null && state.inFlight === null) effects.push(end(state, state.failure));
  return effects;
}

const wantsMore = (state: FetchState): boolean =>
  state.failure === null &&
  state.inFlight === null &&
  state.ahead.length < AHEAD_COUNT_MAX &&
  (state.goalSeq === null || state.nextSeq < state.goalSeq);

function ask(state: FetchState): FetchEffect[] {
  const { log, epoch } = state.config;
  state.inFlight = ++state.lastRequestId;
  return [
    {
      kind: "send",
      to: state.storage,
      requestId: state.inFlight,
      body: { kind: "storage.list", log, epoch, fromSeq: state.nextSeq, limit: LIST_COUNT_MAX },
    },
    { kind: "arm", timer: ASK_TIMER, afterMs: LIST_TIMEOUT_MS },
  ];
}

function append(state: FetchState): FetchEffect {
  const files = state.changes.splice(0);
  const items = state.ahead.splice(0);
  if (items.length > 0) {
    const bytes = concatBytes(...items.map((each) => encodeQueueLines(state.storage, each)));
    files.push({
      change: "append",
      file: queuePath(state.config, state.storage),
      at: state.endOffset,
      bytes,
    });
    state.endOffset += bytes.length;
  }
  state.writing = ++state.lastTicket;
  return { kind: "write", ticket: state.writing, db: "log", batch: [], files };
}

function onStored(state: FetchState, ticket: number): FetchEffect[] {
  if (ticket !== state.writing) return [];
  state.writing = null;
  return advance(state);
}

function onAnswer(
  state: FetchState,
  from: NodeId,
  requestId: number,
  body: Answer,
  snap: Snapshot,
): FetchEffect[] {
  if (from !== state.storage || requestId !== state.inFlight)
    return [{ kind: "mark", name: "fetch.late", text: `${from}: answer ${requestId} is over` }];
  state.inFlight = null;
  const disarm: FetchEffect = { kind: "disarm", timer: ASK_TIMER };
  if (body.kind === "storage.listed")
    return [disarm, ...onListed(state, body, snap), ...advance(state)];
  const notices =
    body.kind === "refused"
      ? { code: body.code, detail: body.text }
      : { code: "FRAME_CORRUPT", detail: `${from} answered storage.list with ${body.kind}` };
  state.failure = notices;
  return [disarm, { kind: "mark", name: "fetch.refused", text: notices.detail }, ...advance(state)];
}

function onListed(
  state: FetchState,
  listed: AnswerOf<"storage.listed">,
  snap: Snapshot,
): FetchEffect[] {
  const { bytes, hashes, born, nextSeq, lastSeq } = listed;
  const isOther = state.born !== null && born !== state.born;
  if (isOther || lastSeq < state.nextSeq) return listAgain(state, listed);
  const firstSeq = nextSeq - bytes.length;
  const whole =
    hashes.length === bytes.length * 32 &&
    firstSeq >= state.nextSeq &&
    nextSeq <= lastSeq &&
    bytes.every((each) => each <= 65_535);
  if (!whole || (nextSeq === state.nextSeq && nextSeq < lastSeq))
    return onInvalidReply(
      state,
      `${state.storage} listed ${bytes.length} entries up to ${nextSeq} of ${lastSeq}, asked from ${state.nextSeq}`,
    );
  if (state.born === null) putHeader(state, born);
  // A node may list signed entries again. Their hashes are enough to skip them.
  const isBundled =
    firstSeq >= listed.oldestPendingSeq && shouldBundle(snap, state.config, bytes.length);
  if (bytes.length > 0) state.ahead.push({ firstSeq, hashes, bytes, isBundled });
  state.fetchedCount += bytes.length;
  state.nextSeq = nextSeq;
  state.goalSeq ??= lastSeq;
  return [];
}

function onInvalidReply(state: FetchState, detail: string): FetchEffect[] {
  state.failure = { code: "FRAME_CORRUPT", detail };
  return [{ kind: "mark", name: "fetch.nonsense", text: detail }];
}

/**
 * The node has started again, perhaps on a new disk or an older copy. The same numbers may now name
 * different entries, so listing restarts too. Entries listed before are already sequenced, or are
 * listed again by the nodes that still store them.
 */
function listAgain(
  state: FetchState,
  { born, lastSeq }: AnswerOf<"storage.listed">,
): FetchEffect[] {
  const { storage, nextSeq, generation } = state;
  if (state.isRelisted)
    return onInvalidReply(
      state,
      `${storage} restarted its numbering twice in this run, now as ${born}`,
    );
  const marks: FetchEffect[] = [];
  if (born !== state.born)
    marks.push(
      markEffect(
        "fetch.other-disk",
        `${storage} has started again, so its unsigned entries are listed anew (its list ${born} follows ${state.born})`,
      ),
    );
  if (lastSeq < nextSeq) {
    marks.push(markEffect("fetch.regressed", `${storage}: ${lastSeq} below ${nextSeq}`));
    state.notes.push(
      `${storage} has entries below ${lastSeq}, it had listed up to ${nextSeq}; listed again from 0`,
    );
  }
  state.ahead.length = 0;
  state.goalSeq = null;
  state.isRelisted = true;
  return [
    ...marks,
    ...begin(state, { born, generation: generation + 1, firstSeq: 0 }, "fetch.new-queue"),
  ];
}

function onSilence(state: FetchState, why: string, snap: Snapshot): FetchEffect[] {
  if (state.inFlight === null) return [];
  state.inFlight = null;
  const detail = `${state.storage}: ${why}; its entries wait for the next run`;
  state.failure = { code: "UNAVAILABLE", detail };
  state.notes.push(detail);
  return [
    { kind: "disarm", timer: ASK_TIMER },
    { kind: "mark", name: "fetch.silent", text: detail },
    ...withdrawBundles(state, snap),
    ...advance(state),
  ];
}

/**
 * Drops the unread lines of a silent node if they name a bundle. Only that node can supply it, so
 * every run of the queue handler would wait. They are listed again when the node answers.
 */
function withdrawBundles(state: FetchState, snap: Snapshot): FetchEffect[] {
  const { config, storage } = state;
  const start = readQueueStart(snap, config, storage);
  // A run that has already changed the file leaves the withdrawal to the next run.
  if (start.kind !== "ok" || state.lastTicket > 0) return [];
  const { header, end } = start.value;
  const passed = cursorForFile(readCursor(snap, config.log, storage), header);
  for (let offset = passed?.offset ?? end; ;) {
    const range = { offset, limit: state.endOffset, countMax: SCAN_COUNT };
    const lines = readQueueLines(snap, config, storage, range);
    if (lines.count === 0) return [];
    if (lines.bundledCount > 0) break;
    offset = lines.end;
  }
  const firstSeq = passed?.seq ?? header.firstSeq;
  return begin(
    state,
    { ...header, generation: header.generation + 1, firstSeq },
    "fetch.new-queue",
  );
}

function end(state: FetchState, error: FetchState["failure"]): FetchEffect {
  enter(state, error === null ? "done" : "failed");
  const { config, storage, fetchedCount, nextSeq, notes } = state;
  const body: StepResult = {
    step: "fetch",
    log: config.logName,
    target: storage,
    changed: fetchedCount > 0,
    counts: { fetched: fetchedCount, seq: nextSeq },
    notes,
  };
  return { kind: "done", body: error === null ? body : { ...body, error } };
}

function enter(state: FetchState, next: FetchPhase): void {
  if (state.phase === next) return;
  invariant(
    fetchTransitions[state.phase].includes(next),
    `fetcher of ${state.storage}: ${next} may follow ${state.phase}`,
  );
  state.phase = next;
}
