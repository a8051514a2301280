/**
 * Blocks for a backup, which has no NBD port: those of a snapshot to save, which of them have
 * changed, and writes to put them back.
 */

import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import { allOf, type Task, until } from "../../host/task.ts";
import type { Snapshot } from "../../wire/volume-layers.ts";
import {
  BLOCK_BYTES,
  bodyBytes,
  DATA,
  DATA_BLOCKS_MAX,
  HOLE,
  ITEMS_MAX,
  UNKNOWN,
} from "../../wire/volume-messages.ts";
import { type IoError, WRITE_BLOCKS_MAX } from "../disk.ts";
import { findMap } from "../operator/owner-calls.ts";
import { type BlockRange, dataOffset } from "../runs.ts";
import { diffBaseOfToken } from "./descent.ts";
import { findSnapshot, type SnapshotRequest } from "./operator.ts";
import { type RestoreStage, requireStage } from "./restore-stages.ts";
import { readSnapshot, requestExtents } from "./snapshot-disk.ts";
import { readySnapshots } from "./tree.ts";
import { CHANGED } from "./views.ts";

export const TRANSFER_BYTES_MAX = 4 * 1_024 * 1_024;
/** The time budget for one reply about changed ranges. */
const CHANGES_MS = 500;

export type ChangedRanges = {
  readonly ranges: readonly { offset: number; bytes: number }[];
  /** Whether the ranges are all those that hold data, and not only the changed ones. */
  readonly isFull: boolean;
  /** The offset to request next. At the end it is the snapshot's size. */
  readonly next: number;
};

/** Splits an aligned byte range into block ranges of at most `blocksMax`. Throws BAD_OPTION. */
function piecesOf(
  offset: number,
  bytes: number,
  sizeBytes: number,
  blocksMax: number,
): BlockRange[] {
  if (offset % BLOCK_BYTES !== 0 || bytes % BLOCK_BYTES !== 0 || offset + bytes > sizeBytes)
    throw new EngineError(
      "BAD_OPTION",
      `[${offset}, ${offset + bytes}) is not made of whole blocks of ${BLOCK_BYTES} bytes below ${sizeBytes}`,
    );
  const [first, count] = [offset / BLOCK_BYTES, bytes / BLOCK_BYTES];
  return Array.from({ length: Math.ceil(count / blocksMax) }, (_, at) => ({
    first: first + at * blocksMax,
    count: Math.min(blocksMax, count - at * blocksMax),
  }));
}

const unreadable = ({ name, snapshot }: SnapshotRequest, offset: number): EngineError =>
  new EngineError(
    "VOLUME_SUSPENDED",
    `${name}:${snapshot} cannot be read at ${offset}; see \`cairn volume status ${name}\` and \`cairn volume verify ${name} --deep\``,
  );

/** Looks up a snapshot locally, or else through Paxos. If it was deleted since, the owner refuses the read. */
function* known(options: SnapshotRequest): Task<{ volume: number; found: Snapshot }> {
  const { node, name, snapshot } = options;
  const map = node.maps().find((each) => each.name === name);
  const found = map && readySnapshots(map).find((each) => each.name === snapshot);
  const [{ id }, sure] = map && found ? [map, found] : yield* findSnapshot(options);
  return { volume: id, found: sure };
}

export function* readBytes(
  options: SnapshotRequest,
  offset: number,
  bytes: number,
): Task<Uint8Array> {
  if (bytes > TRANSFER_BYTES_MAX)
    throw new EngineError("BAD_OPTION", `at most ${TRANSFER_BYTES_MAX} bytes are read at once`);
  const { volume, found } = yield* known(options);
  const data = new Uint8Array(bytes);
  // Smaller reads from a remote owner let heartbeats pass on a slow link.
  const isLocal = options.node.mapOf(volume)?.owner === options.node.host.self;
  const blocksMax = isLocal ? DATA_BLOCKS_MAX : WRITE_BLOCKS_MAX;
  const reads = piecesOf(offset, bytes, found.sizeBytes, blocksMax).map((range) => {
    const at = range.first * BLOCK_BYTES - offset;
    return readSnapshot(options.node, { volume, snapshot: found.id, range }, data, at);
  });
  if (!(yield* allOf(reads)).includes(false)) return data;
  yield* findSnapshot(options);
  throw unreadable(options, offset);
}

/** Returns a snapshot's ranges that changed since the token `mark`, or all its data if the token is unusable. */
export function* changedRanges(
  options: SnapshotRequest,
  offset: number,
  mark: string | null,
): Task<ChangedRanges> {
  const { node } = options;
  const [map, found] = yield* findSnapshot(options);
  const { id: snapshot, sizeBytes } = found;
  piecesOf(offset, 0, sizeBytes, 1);
  const since = mark === null ? null : diffBaseOfToken(mark, node, map, found);
  const ranges: { offset: number; bytes: number }[] = [];
  const untilMs = node.host.monotonicMs() + CHANGES_MS;
  let next = offset;
  while (
    next < sizeBytes &&
    ranges.length < ITEMS_MAX &&
    (next === offset || node.host.monotonicMs() < untilMs)
  ) {
    const range = { first: next / BLOCK_BYTES, count: (sizeBytes - next) / BLOCK_BYTES };
    const extents = yield* requestExtents(node, { volume: map.id, snapshot, range }, since);
    if (extents === null) throw unreadable(options, next);
    for (const { kind, count } of extents) {
      const bytes = count * BLOCK_BYTES;
      const last = ranges.at(-1);
      if (since === null ? kind === DATA || kind === UNKNOWN : kind === CHANGED) {
        if (last !== undefined && last.offset + last.bytes === next) last.bytes += bytes;
        else ranges.push({ offset: next, bytes });
      }
      next += bytes;
    }
  }
  return { ranges, isFull: since === null, next };
}

/** Writes data as a separate client, and flushes. Data of only zeros becomes a hole. Throws as `requireStage` does. */
export function* writeBytes(
  options: SnapshotRequest,
  offset: number,
  data: Uint8Array,
  stage: RestoreStage,
): Task<object> {
  const { node, name, timeoutMs } = options;
  const { host } = node;
  const map = yield* findMap(node, name, timeoutMs);
  yield* requireStage(options, map, stage);
  const kind = data.some((byte) => byte !== 0) ? DATA : HOLE;
  const pieces = piecesOf(offset, data.length, map.sizeBytes, WRITE_BLOCKS_MAX);
  const gateway = node.gatewayOf(map);
  const connection = gateway.join("admin port", "admin");
  for (const untilMs = host.monotonicMs() + timeoutMs; connection.state === "joining";) {
    if (host.monotonicMs() >= untilMs) connection.close();
    yield* sleep(host, 1, "transfer");
    gateway.uplink.open();
  }
  // A stage ends with a rollback, which waits for this connection or ends it.
  if (stage.number !== null)
    try {
      yield* requireStage(options, yield* findMap(node, name, timeoutMs), {
        ...stage,
        restore: null,
      });
    } catch (error) {
      connection.close(true);
      throw error;
    }
  const error = yield* until<IoError | null>((done) => {
    let left = pieces.length + 1;
    let failure = null as IoError | null;
    const end = (found: IoError | null): void => {
      failure ??= found;
      if (--left === 0) done(failure);
    };
    connection.client = {
      id: connection.id,
      unreadBytes: () => 0,
      resume() {},
      close: () => done("EIO"),
      confirm: (confirmed) => confirmed(),
    };
    for (const range of pieces) {
      const body = new Uint8Array(bodyBytes(kind, range.count));
      const from = range.first * BLOCK_BYTES - offset;
      if (kind === DATA)
        body.set(data.subarray(from, from + range.count * BLOCK_BYTES), dataOffset(range, 0));
      connection.write({ kind, ...range, body, keepHead: 0, keepTail: 0, done: end });
    }
    connection.flush(end);
  });
  connection.close(true);
  if (error === null) return { offset, bytes: data.length };
  if (error === "ENOSPC") throw new EngineError("STORE_FULL", `the mirrors of ${name} are full`);
  if (error === "EPERM") throw new EngineError("VOLUME_CONFLICT", `another host holds ${name}`);
  throw new EngineError("VOLUME_SUSPENDED", `${name}: a write at ${offset} failed`);
}
