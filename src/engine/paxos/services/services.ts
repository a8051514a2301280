/**
 * The interface between Paxos and its services (docs/design/paxos.md). A service defines its reads, the
 * rows that each command writes, and a pure evaluation, which the leader runs in arrival order on the
 * newest proposed state. The bookkeeping rows of every service (`first`, `last`, `hist/<n>`, `format`)
 * are written here, once per batch. The list of services is in assembly/.
 */
import {
  compareSlices,
  equalBytes,
  readU64be,
  sliceOrView,
  toHex,
  utf8,
} from "../../base/bytes.ts";
import type { Op, WriteBatch } from "../../base/effects.ts";
import { invariant } from "../../base/invariant.ts";
import { encodedOpBytes } from "../../store/batch.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { putNumber } from "../../store/versions.ts";
import { WireWriter } from "../../wire/codec.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";
import type { CallOutcome, PaxosCommand } from "./command.ts";
import { addToOverlay, emptyOverlay } from "./overlay.ts";
import { overlaid, type View } from "./view.ts";

/**
 * A command's operations, which touch only the rows that `keysOf` named, and the reply to its
 * client.
 */
export type CommandResult = { readonly ops: readonly Op[]; readonly outcome: Answer };

/** A command's position in its proposal, and the leader's wall clock when it was evaluated. */
export type CommandPosition = {
  readonly index: number;
  readonly timeMs: number;
  /** Whether no earlier command of the proposal has written anything. The version may then never exist. */
  readonly isFirst?: boolean;
};

/** What a service may know of the leader that evaluates its commands. */
export type LeaderTerm = {
  readonly monotonicMs: number;
  /** Whether the disks of a majority are nearly full. */
  readonly isTight: boolean;
  /** The most operations per version. A larger version might never fit a majority's disks, and block all later ones. */
  readonly opsMax: number;
  /** Plain data by service name, which lasts as long as this leader leads. */
  readonly memory: Map<string, unknown>;
};

/** Evaluates a service's commands of one proposal. Each sees the writes of those before it. */
export type BatchEvaluator = {
  /** Evaluates a command, or returns null to defer it. `isFirst` means that the proposal has no write yet. */
  evaluate(command: PaxosCommand, isFirst: boolean): CommandResult | null;
  /** Whether the proposal has used its time, so other work must run before the next command. */
  isSpent(): boolean;
  /** Returns the rows that are written once, after the last command. `bytes` is the size of the batch so far. */
  close(bytes: number): readonly Op[];
};

export type PaxosService = {
  readonly name: string;
  /** The format of the service's rows. An older build must not apply rows that it cannot read. */
  readonly format: number;
  /** The format that a version writes, where that may be lower than `format`. */
  formatAt?(version: number): number;
  /** The service's commands must be among the first this many of a proposal. Later ones wait for the next. */
  placesAt?(version: number): number;
  readonly handles: (body: WireRequest) => boolean;
  /** The rows that a command may write; none where it only reads. */
  keysOf(body: WireRequest): readonly Uint8Array[];
  /** Whether a command must be proposed alone, with nothing else in flight. */
  isAlone(body: WireRequest): boolean;
  /** Evaluates a command on the state before `version`. None of its rows has been written since. */
  evaluate(
    command: PaxosCommand,
    view: View,
    version: number,
    place: CommandPosition,
  ): CommandResult;
  /**
   * Whether the service's commands see the writes of its earlier commands in the same proposal.
   * They never wait for a row, and `keysOf` only has to tell writes from reads.
   */
  readonly seesBatch?: boolean;
  /** Starts a stateful evaluation of one proposal. If it returns one, that is used instead of `evaluate`. */
  begin?(view: View, version: number, term: LeaderTerm): BatchEvaluator | null;
  /** Whether a command seldom writes, and is to be answered without waiting for a disk. */
  isUrgent?(body: WireRequest): boolean;
  /** Answers a command without queueing it, from the `chosen` state. Null if `proposed` writes would change that, or if it must write. */
  answerAhead?(
    command: PaxosCommand,
    chosen: View,
    proposed: View,
    term: LeaderTerm,
  ): Answer | null;
  /** The key prefix of the service's append-only rows, which are never rewritten. */
  readonly appended?: Uint8Array;
  read(body: WireRequest, view: View, readVersion: number): Answer;
  /** Maps a row key to the user-visible key that the change history records, or to null to leave it out. */
  nameOf(key: Uint8Array): Uint8Array | null;
};

/** Limits of one proposal. A command larger than the byte limit is proposed alone. */
export const PROPOSAL_OPS_MAX = 1_024;
export const PROPOSAL_BYTES_MAX = 1_024 * 1_024;
/** Each service that a proposal touches adds at most three bookkeeping rows. */
const SERVICE_ROWS = 3;

export type EvaluatedBatch = {
  readonly operations: Op[];
  readonly outcomes: CallOutcome[];
  /** Commands that wait for the next proposal. */
  readonly left: PaxosCommand[];
  readonly isSpent: boolean;
};

export function serviceOf(
  services: readonly PaxosService[],
  body: WireRequest,
): PaxosService | null {
  for (const service of services) if (service.handles(body)) return service;
  return null;
}

/** Counts a batch's puts of append-only rows. */
export function countAppended(services: readonly PaxosService[], ops: WriteBatch): number {
  let count = 0;
  for (const { appended } of services) {
    if (appended === undefined) continue;
    const { length } = appended;
    for (const { op, key } of ops)
      if (op === "put" && key.length > length && compareSlices(key, 0, length, appended) === 0)
        count++;
  }
  return count;
}

/**
 * Evaluates one proposal's worth of the queue, in arrival order. Each row is written at most once:
 * a second write to it waits, as do later ones. `histories` caches the newest history row that this
 * leader proposed for each service, which saves looking up its number and the format.
 */
export function evaluate(
  services: readonly PaxosService[],
  commands: readonly PaxosCommand[],
  view: View,
  version: number,
  histories: Map<string, number> = new Map(),
  timeMs = 0,
  term: LeaderTerm = {
    monotonicMs: 0,
    isTight: false,
    opsMax: Number.POSITIVE_INFINITY,
    memory: new Map(),
  },
): EvaluatedBatch {
  const operations: Op[] = [];
  const outcomes: CallOutcome[] = [];
  const left: PaxosCommand[] = [];
  const rows = commands.length > 1 ? new Set<string>() : null;
  const touched: Touched[] = [];
  const opsMax = PROPOSAL_OPS_MAX - services.length * SERVICE_ROWS;
  const written = emptyOverlay();
  const batchView = overlaid(view, written);
  const proposals = new Map<PaxosService, BatchEvaluator | null>();
  let isSpent = false;
  let bytes = 0;
  let isEnded = false; // set by a command that must be proposed alone
  for (const command of commands) {
    const service = serviceOf(services, command.body);
    invariant(service !== null, "a command is one of a service");
    if (service.begin !== undefined && !proposals.has(service))
      proposals.set(service, service.begin(view, version, term));
    const proposal = proposals.get(service) ?? null;
    const claims = rows !== null && service.seesBatch !== true && proposal === null;
    const waits = claims && claim(rows, service.keysOf(command.body));
    const isAlone = service.isAlone(command.body);
    if (isEnded || (isAlone && outcomes.length + left.length > 0)) {
      isEnded = true;
      left.push(command);
      continue;
    }
    isEnded = isAlone;
    const isFull =
      isSpent ||
      operations.length >= opsMax ||
      bytes >= PROPOSAL_BYTES_MAX ||
      (service.placesAt !== undefined && outcomes.length >= service.placesAt(version));
    if (isFull || waits || (bytes > 0 && bytes + commandBytes(command.body) > PROPOSAL_BYTES_MAX)) {
      left.push(command);
      continue;
    }
    const seen = service.seesBatch ? batchView : view;
    const place = { index: outcomes.length, timeMs, isFirst: bytes === 0 };
    const effected =
      proposal === null
        ? service.evaluate(command, seen, version, place)
        : proposal.evaluate(command, bytes === 0);
    isSpent = proposal?.isSpent() === true;
    if (effected === null) {
      left.push(command);
      continue;
    }
    const { ops, outcome } = effected;
    if (service.seesBatch) addToOverlay(written, version, ops);
    outcomes.push({
      id: command.id,
      isForwarded: command.isForwarded,
      deadlineMs: command.deadlineMs,
      queuedUntilMs: command.queuedUntilMs,
      body: outcome,
      ops,
    });
    for (const op of ops) {
      bytes += encodedOpBytes(op);
      operations.push(op);
      opsOf(touched, service).push(op);
    }
  }
  for (const [service, proposal] of proposals) {
    for (const op of proposal?.close(bytes) ?? []) {
      operations.push(op);
      opsOf(touched, service).push(op);
    }
    isSpent ||= proposal?.isSpent() === true;
  }
  for (const { service, ops } of touched)
    for (const row of ownRows(service, ops, view, version, histories)) operations.push(row);
  return { operations, outcomes, left, isSpent };
}

type Touched = { readonly service: PaxosService; readonly ops: Op[] };

function opsOf(touched: Touched[], service: PaxosService): Op[] {
  for (const each of touched) if (each.service === service) return each.ops;
  const ops: Op[] = [];
  touched.push({ service, ops });
  return ops;
}

/** Adds the keys to `rows`, and returns whether any was already there. */
function claim(rows: Set<string>, keys: readonly Uint8Array[]): boolean {
  const names = keys.map(toHex);
  const wasClaimed = names.some((name) => rows.has(name));
  for (const name of names) rows.add(name);
  return wasClaimed;
}

/** Roughly how many bytes a command adds to a batch. */
export function commandBytes(body: WireRequest): number {
  let bytes = 64;
  for (const name in body) {
    const value: unknown = body[name as keyof WireRequest];
    if (value instanceof Uint8Array) bytes += value.length;
  }
  return bytes;
}

function ownRows(
  service: PaxosService,
  ops: readonly Op[],
  view: View,
  version: number,
  histories: Map<string, number>,
): Op[] {
  const { name } = service;
  const key = replicatedKeys.serviceLast(name);
  const known = histories.get(name);
  const raw = known === undefined ? view.get(key) : null;
  const n = (raw === null ? (known ?? 0) : (readU64be(raw.value) ?? 0)) + 1;
  const own: Op[] = [
    putNumber(key, n),
    {
      op: "put",
      key: replicatedKeys.history(name, n),
      value: encodeHistory(service, ops, version),
    },
  ];
  histories.set(name, n);
  if (known !== undefined) return own;
  const formatKey = replicatedKeys.serviceFormat(name);
  if (ops.some((op) => equalBytes(op.key, formatKey))) return own;
  return [...own, ...formatOps(service, view, version)];
}

/** Records the service's format, unless the store has it, or a higher one that a command set. */
export function formatOps(service: PaxosService, view: View, version: number): Op[] {
  const key = replicatedKeys.serviceFormat(service.name);
  const format = service.formatAt?.(version) ?? service.format;
  return (view.get(key)?.value[0] ?? 0) >= format
    ? []
    : [{ op: "put", key, value: Uint8Array.of(format) }];
}

/** Encodes the keys that a version changed: `format u8 | version u64 | (deleted u8 | key length u16 | key)…`. */
function encodeHistory(service: PaxosService, ops: readonly Op[], version: number): Uint8Array {
  const to = new WireWriter();
  to.u8(1);
  to.u53(version);
  for (const { op, key } of ops) {
    const name = service.nameOf(key);
    if (name === null) continue;
    to.u8(op === "put" ? 0 : 1);
    to.u8(name.length >>> 8);
    to.u8(name.length & 0xff);
    to.raw(name);
  }
  return to.done();
}

/** The version that a history row is about. */
export const historyVersion = (row: Uint8Array): number => readU64be(row, 1) ?? 0;

/** The keys that a history row lists as changed, in batch order. */
export function changedKeysOf(row: Uint8Array): Uint8Array[] {
  const names: Uint8Array[] = [];
  for (let at = 9; at + 3 <= row.length;) {
    const end = at + 3 + (((row[at + 1] ?? 0) << 8) | (row[at + 2] ?? 0));
    names.push(row.subarray(at + 3, end));
    at = end;
  }
  return names;
}

/** Returns a function that strips a service's prefix from a key. */
export const prefixStripper = (prefix: string): ((key: Uint8Array) => Uint8Array) => {
  const length = utf8(prefix).length;
  return (key) => sliceOrView(key, length, key.length);
};
