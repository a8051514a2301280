/**
 * The backup step replicates the log to one secondary (docs/design/log.md). It copies the order and
 * entries up to `currentsize` and has the secondary verify them. `position.<secondary>` moves only
 * to a size at which both sides computed the same root. It runs once, on what is visible at its
 * start. Never signs, and ignores other secondaries.
 */
import { equalBytes, toHex } from "../../../base/bytes.ts";
import type { Effect, Event, FileChange, Snapshot } from "../../../base/effects.ts";
import type { NodeId } from "../../../base/ids.ts";
import { unreachable } from "../../../base/invariant.ts";
import type { Answer, AnswerOf, RequestOf, WireRequest } from "../../../wire/messages.ts";
import { EMPTY_ROOT } from "../../format/merkle.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig, StepResult } from "../config.ts";
import {
  type BackupPosition,
  type CurrentSize,
  positionFile,
  readCurrentSize,
  readPosition,
} from "../files.ts";
import { readEdge } from "../records.ts";
import {
  type CopyFailure,
  type CopySender,
  checkPeerRoot,
  isSenderDone,
  logAndEpoch,
  newSender,
  onCopyReply,
  onCopyStalled,
  requestPosition,
  type SendContext,
} from "./sender.ts";

export type BackupState = {
  readonly config: MergeConfig;
  readonly secondary: NodeId;
  /** A `currentsize` file that was ahead of the database at the start, kept to recheck against a newer snapshot. */
  ahead: CurrentSize | null;
  /** The tree's root at `sender.size`, computed from the primary's own tiles. */
  root: Uint8Array | null;
  /** The transfer to the secondary, or null until `currentsize` has been checked. */
  sender: CopySender | null;
  /** Size in the position file as last written or read. */
  position: number;
  lastRequestId: number;
  lastTicket: number;
  /** The position file's write in flight, and whether the step ends after it. */
  recording: { readonly ticket: number; readonly last: boolean } | null;
  /** Whether this step changed the secondary's recorded position, up or down. */
  changed: boolean;
  notes: string[];
};

export type BackupEffect = Effect<WireRequest, StepResult>;

export const initialBackup = (config: MergeConfig, secondary: NodeId): BackupState => ({
  config,
  secondary,
  ahead: null,
  root: null,
  sender: null,
  position: 0,
  lastRequestId: 0,
  lastTicket: 0,
  recording: null,
  changed: false,
  notes: [],
});

export function stepBackup(
  state: BackupState,
  event: Event<never, Answer>,
  snap: Snapshot,
): BackupEffect[] {
  switch (event.kind) {
    case "start":
      return onStart(state, snap);
    case "message":
      return copying(
        state,
        snap,
        (sender, ctx) => onCopyReply(sender, event.requestId, event.body, ctx, snap),
        event.timeMs,
      );
    case "timer":
      if (state.ahead !== null) return begin(state, state.ahead, snap);
      return copying(
        state,
        snap,
        (sender, ctx) => onCopyStalled(sender, ctx, "timer"),
        event.timeMs,
      );
    case "lost":
      return copying(
        state,
        snap,
        (sender, ctx) => onCopyStalled(sender, ctx, "lost"),
        event.timeMs,
      );
    case "stored":
      return state.recording?.ticket === event.ticket && state.recording.last
        ? [done(state, null)]
        : [];
    case "full":
      return [
        done(state, {
          code: "STORE_FULL",
          detail: `position.${state.secondary} could not be written: disk full`,
        }),
      ];
    case "request":
      return [];
    default:
      return unreachable(event);
  }
}

function onStart(state: BackupState, snap: Snapshot): BackupEffect[] {
  const current = readCurrentSize(snap, state.config);
  if (current.kind !== "ok") {
    state.notes.push(current.why);
    return [done(state, null)];
  }
  if (current.value.size <= readEdge(snap, state.config.log).size)
    return begin(state, current.value, snap);
  // The queue step may have committed and written the file since this snapshot of the rows began.
  state.ahead = current.value;
  return [{ kind: "arm", timer: "newer-rows", afterMs: 0 }];
}

function begin(state: BackupState, current: CurrentSize, snap: Snapshot): BackupEffect[] {
  state.ahead = null;
  const edge = readEdge(snap, state.config.log);
  if (current.size > edge.size) {
    return [
      done(state, {
        code: "MERGE_FILE_FOREIGN",
        detail: `currentsize says ${current.size}, the order ends at ${edge.size}`,
      }),
    ];
  }
  const reader = new LogReader(snap, state.config.log);
  const root = reader.rootAt(current.size);
  if (!equalBytes(root, current.root)) {
    return [
      done(state, {
        code: "MERGE_FILE_FOREIGN",
        detail: `currentsize ${current.size} names root ${toHex(current.root)}, the order's is ${toHex(root)}`,
      }),
    ];
  }
  state.position = knownPosition(state, reader, snap);
  state.root = root;
  state.sender = newSender(state.secondary, current.size);
  return requestPosition(state.sender, context(state, snap));
}

/** The secondary's recorded position, or 0 if its file is unreadable or does not match the local tree. */
function knownPosition(state: BackupState, reader: LogReader, snap: Snapshot): number {
  const found = readPosition(snap, state.config, state.secondary);
  if (found.kind !== "ok") {
    if (found.kind !== "missing") state.notes.push(found.why);
    return 0;
  }
  const { size, root } = found.value;
  if (size <= readEdge(snap, state.config.log).size && equalBytes(reader.rootAt(size), root))
    return size;
  state.notes.push(
    `position.${state.secondary} says ${size} with a root that is not ours: it is verified again`,
  );
  return 0;
}

function context(state: BackupState, snap: Snapshot): SendContext {
  const { config } = state;
  return {
    config,
    nextRequestId: () => ++state.lastRequestId,
    last: (sender) => verifyRequest(config, sender, state.root as Uint8Array),
    inspect: (sender, at) => inspect(state, sender, at, snap),
    enough: () => false, // always verify: the request also delivers the current quorum pair
  };
}

function verifyRequest(
  config: MergeConfig,
  sender: CopySender,
  root: Uint8Array,
): RequestOf<"backup.verify"> {
  return {
    kind: "backup.verify",
    ...logAndEpoch(config),
    size: sender.size,
    root,
    number: 1,
    k: config.backupquorum,
    secondaries: config.secondaries,
    floor: 0,
  };
}

/**
 * A secondary that is ahead of us or has another root ends the step: our directory is old, or the
 * log has forked.
 */
function inspect(
  state: BackupState,
  sender: CopySender,
  at: AnswerOf<"copy.at">,
  snap: Snapshot,
): CopyFailure | null {
  return checkPeerRoot(
    sender.peer,
    at.verifiedSize,
    at.verifiedRoot,
    new LogReader(snap, state.config.log),
    readEdge(snap, state.config.log).size,
  );
}

/** Advances the copy by one event, then records what was verified. */
function copying(
  state: BackupState,
  snap: Snapshot,
  move: (sender: CopySender, ctx: SendContext) => Effect<WireRequest, never>[],
  timeMs: number,
): BackupEffect[] {
  const { sender } = state;
  if (sender === null || isSenderDone(sender)) return [];
  const knew = sender.at;
  const effects: BackupEffect[] = move(sender, context(state, snap));
  if (sender.phase === "refused") return [...effects, ...onRefused(state, sender, timeMs)];
  if (sender.phase === "done") return [...effects, ...onVerified(state, sender, timeMs)];
  if (sender.at !== null && sender.at !== knew)
    effects.push(...onWhere(state, sender, sender.at, timeMs));
  return effects;
}

/** Ends the step after a failed transfer. If the secondary's copy is damaged, its position is reset to 0. */
function onRefused(
  state: BackupState,
  { peer, failure }: CopySender,
  timeMs: number,
): BackupEffect[] {
  if (failure?.code !== "STORE_CORRUPT" || state.position === 0) return [done(state, failure)];
  return [
    { kind: "mark", name: "backup.copy-damaged", text: `position.${peer} ${state.position} -> 0` },
    record(state, { size: 0, root: EMPTY_ROOT }, timeMs, false),
    done(state, failure),
  ];
}

/**
 * Adopts the secondary's reported verified size. A wiped disk lowers the position at once, and a
 * size whose reply was lost raises it.
 */
function onWhere(
  state: BackupState,
  sender: CopySender,
  at: AnswerOf<"copy.at">,
  timeMs: number,
): BackupEffect[] {
  if (at.verifiedSize === state.position || at.verifiedSize >= sender.size) return [];
  const lower = at.verifiedSize < state.position;
  const text = `position.${sender.peer} ${state.position} -> ${at.verifiedSize}`;
  if (lower)
    state.notes.push(
      `${sender.peer} has verified only ${at.verifiedSize}, its position said ${state.position}`,
    );
  return [
    { kind: "mark", name: lower ? "backup.position-lowered" : "backup.position-caught-up", text },
    record(state, { size: at.verifiedSize, root: at.verifiedRoot }, timeMs, false),
  ];
}

function onVerified(state: BackupState, sender: CopySender, timeMs: number): BackupEffect[] {
  const result = sender.result;
  const root = state.root as Uint8Array;
  if (
    result?.kind !== "backup.verified" ||
    result.size !== sender.size ||
    !equalBytes(result.root, root)
  ) {
    const description =
      result?.kind === "backup.verified"
        ? `root ${toHex(result.root)} for ${result.size}`
        : `${result?.kind}`;
    return [
      done(state, {
        code: "LOG_ROOT_MISMATCH",
        detail: `${sender.peer} answers ${description}; asked for root ${toHex(root)} of ${sender.size}`,
      }),
    ];
  }
  if (state.position === sender.size) return [done(state, null)];
  const text = `${sender.peer} has verified its copy: position.${sender.peer} ${state.position} -> ${sender.size}`;
  return [
    { kind: "mark", name: "backup.position", text },
    record(state, { size: sender.size, root }, timeMs, true),
  ];
}

function record(
  state: BackupState,
  position: Pick<BackupPosition, "size" | "root">,
  timeMs: number,
  last: boolean,
): BackupEffect {
  const ticket = ++state.lastTicket;
  state.position = position.size;
  state.changed = true;
  state.recording = { ticket, last };
  const files: FileChange[] = [
    positionFile(state.config, {
      ...position,
      secondary: state.secondary,
      epoch: state.config.epoch,
      timeMs,
    }),
  ];
  return { kind: "write", ticket, db: "log", batch: [], files };
}

function done(state: BackupState, failure: CopyFailure | null): BackupEffect {
  const size = state.sender?.size ?? 0;
  const body: StepResult = {
    step: "backup",
    log: state.config.logName,
    target: state.secondary,
    changed: state.changed,
    counts: { size, position: state.position, stored: state.sender?.entriesAcked ?? 0 },
    notes: state.notes,
    ...(failure === null ? {} : { error: failure }),
  };
  return { kind: "done", body };
}
