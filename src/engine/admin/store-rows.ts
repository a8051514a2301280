/**
 * Lists the rows of a running node's replicated store for remote comparison. A row is sent without
 * its value, with the version that wrote it and its checksum. To compare two stores at the same
 * version, a node either overlays its later versions on a snapshot or lists the keys that they
 * changed. The digests of `store-trees.ts` determine which rows to request.
 */
import { fromHex } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { type HttpRequest, type JsonAnswer, jsonAnswer, splitTarget } from "../http/types.ts";
import { jsonLine } from "../kv/api/line.ts";
import { decodeBatch } from "../store/batch.ts";
import { KEY_BYTES_MAX } from "../store/limits.ts";
import { OverlaySnapshot } from "../store/overlay-snapshot.ts";
import { runToCompletion, type StoredRows, visitInSteps } from "../store/steps.ts";
import type { StoreSnapshot } from "../store/types.ts";
import { checksumOf, payloadOf, STORED_HEADER_BYTES, wroteAtOf } from "../store/value.ts";
import { batchOf, putLastVersion, versionOps, versionRangeOf } from "../store/versions.ts";
import type { AnswerTo, ResponseLineOf } from "./table.ts";

export type PinnedSnapshot = {
  readonly rows: StoreSnapshot;
  /**
   * Call between the steps of a long scan, to release the pages read. Throws TIMEOUT if too many old
   * pages are pinned.
   */
  stepped(): void;
  close(): void;
};
export type SnapshotProvider = {
  /** Opens a snapshot of the store. Throws NOT_READY, or LOG_BUSY if too many snapshots are open. */
  pin(): PinnedSnapshot;
  /** Resolves when a version after `behind` is applied, on timeout, or on abort. */
  moved(behind: number, withinMs: number, signal: AbortSignal): Promise<void>;
  /** Sleeps for `ms` or until aborted, without making the store apply pending versions sooner. */
  pause(ms: number, signal: AbortSignal): Promise<void>;
};

/** Maximum version gap between two nodes that are compared. */
const BETWEEN_VERSIONS_MAX = 10_000;
const TOUCHED_KEYS_MAX = 100_000;
/**
 * The memory limit for versions overlaid on a snapshot. The store applies versions once 4 MiB are
 * pending, and each value counts twice: in its key's row and in its version's.
 */
const OVERLAY_BYTES_MAX = 32 * 1_024 * 1_024;
const STEP_BYTES = 1_024 * 1_024;
const STEP_OPS = 512;

/** Yields the rows, then a line with their count. A response without that line is incomplete. */
export async function* rowLines(
  rows: StoredRows,
  hasValues: boolean,
  stepped: () => void,
): AsyncGenerator<Uint8Array> {
  let count = 0;
  let page = "";
  const take = (key: Uint8Array, stored: Uint8Array): void => {
    const row: ResponseLineOf<"GET /store/rows"> = {
      key: key.toHex(),
      wroteAt: wroteAtOf(stored),
      checksum: checksumOf(stored).toHex(),
      bytes: stored.length - STORED_HEADER_BYTES,
      value: hasValues ? payloadOf(stored).toHex() : undefined,
    };
    page += `${JSON.stringify(row)}\n`;
    count++;
  };
  for (const _ of visitInSteps(rows, take)) {
    stepped();
    yield new TextEncoder().encode(page);
    page = "";
  }
  yield new TextEncoder().encode(page);
  yield jsonLine({ end: count } satisfies ResponseLineOf<"GET /store/rows">);
}

/** Handles `GET /store/touched`: the keys and ranges that the versions `(after, upTo]` wrote or deleted. */
export async function serveChangedKeys(
  request: HttpRequest,
  store: SnapshotProvider,
): Promise<JsonAnswer<AnswerTo<"GET /store/touched">>> {
  const { query } = splitTarget(request.target);
  const [after, upTo] = [numberParameter(query, "after") ?? 0, numberParameter(query, "upTo") ?? 0];
  const { keys, ranges } = await inTurns(store, request.signal, (rows) =>
    touchedInSteps(rows, after, upTo),
  );
  return jsonAnswer(200, {
    keys: keys.map((key) => key.toHex()),
    ranges: ranges.map(([low, high]) => [low.toHex(), high.toHex()]),
  });
}

/**
 * Advances a snapshot to version `upTo` with an in-memory overlay. Throws SYNC_TRIMMED or NOT_READY if
 * the versions between are unavailable, and USAGE if there are none or too many.
 */
export async function overlayUpTo(
  store: SnapshotProvider,
  earlier: StoreSnapshot,
  upTo: number,
  signal: AbortSignal,
): Promise<StoreSnapshot> {
  const after = versionRangeOf(earlier).last;
  if (upTo <= after)
    throw new EngineError(
      "USAGE",
      `at is ${upTo}: expected a version above ${after}, which the snapshot shows`,
    );
  const laid = new OverlaySnapshot(earlier);
  const lay = (op: Op): number => {
    const goneCount = laid.overlayOp(op);
    if (laid.overlayBytes > OVERLAY_BYTES_MAX)
      throw new EngineError(
        "USAGE",
        `versions ${after} to ${upTo} write more than ${OVERLAY_BYTES_MAX} bytes`,
      );
    return Math.max(1, goneCount);
  };
  await inTurns(store, signal, (rows) => opsInSteps(rows, after, upTo, lay));
  return laid;
}

/** Runs a scan on a new snapshot of the store, yielding to the event loop after each step. */
async function inTurns<T>(
  store: SnapshotProvider,
  signal: AbortSignal,
  stepsOf: (rows: StoreSnapshot) => Generator<void, T>,
): Promise<T> {
  const pinned = store.pin();
  try {
    const steps = stepsOf(pinned.rows);
    for (let step = steps.next(); ; step = steps.next()) {
      if (step.done) return step.value;
      await store.pause(0, signal); // Paxos votes have priority over this scan
      if (signal.aborted) throw new EngineError("UNAVAILABLE", "the client disconnected"); // after an abort, `pause` no longer yields
      pinned.stepped();
    }
  } finally {
    pinned.close();
  }
}

export type ChangedKeys = {
  readonly keys: readonly Uint8Array[];
  readonly ranges: readonly (readonly [from: Uint8Array, to: Uint8Array])[];
};

export const keysChangedBetween = (rows: StoreSnapshot, after: number, upTo: number): ChangedKeys =>
  runToCompletion(touchedInSteps(rows, after, upTo));

/** Collects the distinct keys and the ranges that the versions `(after, upTo]` changed, yielding between steps. */
function* touchedInSteps(
  rows: StoreSnapshot,
  after: number,
  upTo: number,
): Generator<void, ChangedKeys> {
  const keys = new Map<string, Uint8Array>();
  const ranges: (readonly [Uint8Array, Uint8Array])[] = [];
  yield* opsInSteps(rows, after, upTo, (op) => {
    if (op.op === "delRange") ranges.push([op.key, op.end]);
    else keys.set(op.key.toHex(), op.key);
    if (keys.size > TOUCHED_KEYS_MAX)
      throw new EngineError(
        "USAGE",
        `versions ${after} to ${upTo} touch more than ${TOUCHED_KEYS_MAX} keys`,
      );
    return 1;
  });
  return { keys: [...keys.values()], ranges };
}

/**
 * Passes to `take`, in order, the operations of the versions `(after, upTo]`; `take` returns how
 * much each counts towards a step. Throws SYNC_TRIMMED if the versions are trimmed, NOT_READY if
 * they are not applied yet.
 */
function* opsInSteps(
  rows: StoreSnapshot,
  after: number,
  upTo: number,
  take: (op: Op) => number,
): Generator<void, void> {
  const { first, last } = versionRangeOf(rows);
  if (after + 1 < first)
    throw new EngineError(
      "SYNC_TRIMMED",
      `versions after ${after} were requested, but the oldest version kept is ${first}`,
    );
  if (upTo - after > BETWEEN_VERSIONS_MAX)
    throw new EngineError(
      "USAGE",
      `versions ${after} to ${upTo}: more than ${BETWEEN_VERSIONS_MAX}`,
    );
  if (upTo > last)
    throw new EngineError(
      "NOT_READY",
      `versions up to ${upTo} were requested, but the newest here is ${last}`,
    );
  let [bytes, opCount] = [0, 0];
  for (let version = after + 1; version <= upTo; version++) {
    const raw = batchOf(rows, version);
    if (raw === undefined) throw new EngineError("STORE_CORRUPT", `version ${version} is missing`);
    const ops = [...versionOps(version, raw, decodeBatch(raw).batch), putLastVersion(version)];
    for (const op of ops) opCount += take(op);
    bytes += raw.length;
    if (bytes < STEP_BYTES && opCount < STEP_OPS) continue;
    [bytes, opCount] = [0, 0];
    yield;
  }
}

export function keyParameter(query: URLSearchParams, name: string): Uint8Array | undefined {
  const text = query.get(name);
  if (text === null) return undefined;
  const key = fromHex(text);
  if (key === null || key.length > KEY_BYTES_MAX)
    throw new EngineError(
      "USAGE",
      `${name} is ${JSON.stringify(text)}: expected lower-case hex of at most ${KEY_BYTES_MAX} bytes`,
    );
  return key;
}

export function numberParameter(query: URLSearchParams, name: string): number | null {
  const text = query.get(name);
  if (text === null) return null;
  if (!/^[0-9]{1,15}$/.test(text))
    throw new EngineError("USAGE", `${name} is ${JSON.stringify(text)}: expected a whole number`);
  return Number(text);
}
