/**
 * Recovery of a mirror's journal after a restart (docs/design/volumes.md).
 * A bad record that no later record calls durable is the torn tail of a crash: it is cut off,
 * since nothing after it was acked as durable. Any other bad record is damage, and nothing is cut.
 * Damaged data fails its block checksum when it is read. A damaged header is reported.
 */

import { crc32 } from "node:zlib";
import { freeBuffer } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Files } from "../../host/files.ts";
import { spawn, type Task } from "../../host/task.ts";
import { DATA, bodyBytes as runBytes, SUM_BYTES } from "../../wire/volume-messages.ts";
import { sumsMatch } from "../runs.ts";
import { type Extents, extentOffset } from "./extents.ts";
import { newSegmentBytes, segmentFile, segmentsIn } from "./journal.ts";
import {
  BLOCKS_RECORD,
  DIRECT_RECORD,
  END_RECORD,
  HEADER_BYTES,
  type Header,
  POSITION_RECORD,
  RecordBuffer,
  recordBytes,
} from "./journal-record.ts";
import type { MirrorState } from "./state-file.ts";
import type { MirrorContext } from "./store.ts";

/** A journal record that recovery applies. For blocks, `body` has only their checksums. */
export type ReplayedRecord = Header & {
  readonly offset: number;
  readonly body: Uint8Array;
  /** The slot that holds the record's data, or null if that is not in an extent. */
  readonly slot: number | null;
};
export type ReplayEnd = {
  readonly end: number;
  /** A durable record was unreadable, so any block of the mirror may be out of date. */
  readonly isDamaged: boolean;
};

/** What recovery found at a journal offset. `record` is null where the journal has a gap. */
type Found = {
  readonly offset: number;
  readonly record: ReplayedRecord | null;
  readonly isWhole: boolean;
};

/** Applies the journal from the last checkpoint on, cuts its torn tail and syncs it. */
export function* replay(
  context: MirrorContext,
  state: MirrorState,
  extents: Extents,
  apply: (record: ReplayedRecord) => void,
): Task<ReplayEnd> {
  const { host, budget, folder } = context;
  const { files } = host;
  const { segmentBytes, replayFrom } = state;
  const firstSegment = Math.floor(replayFrom / segmentBytes);
  const segments = segmentsIn(files, folder).filter((segment) => segment >= firstSegment);
  let isDamaged = segments[0] !== firstSegment;
  let expected = replayFrom;
  let synced = replayFrom;
  /** Records that no later record has called durable so far. */
  let unsure: Found[] = [];
  for (const segment of segments) {
    const reading = recordsIn(files, segmentFile(folder, segment), segment, state);
    for (const found of yield* spawn(budget.replayLock.hold(reading))) {
      if (found.offset !== expected)
        unsure.push({ offset: expected, record: null, isWhole: false });
      unsure.push(found);
      const { type, bodyBytes } = found.record;
      expected =
        type === END_RECORD ? (segment + 1) * segmentBytes : found.offset + recordBytes(bodyBytes);
      synced = Math.max(synced, found.record.synced);
    }
    for (const { offset, record, isWhole } of unsure) {
      if (offset >= synced) break;
      if (record !== null && (isWhole || record.type === BLOCKS_RECORD)) apply(record);
      else isDamaged = true;
    }
    unsure = unsure.filter(({ offset }) => offset >= synced);
  }
  const end = (yield* firstTorn(context, state, extents, unsure)) ?? expected;
  for (const { offset, record } of unsure) if (record !== null && offset < end) apply(record);
  if (end !== expected)
    host.mark("volume.torn-tail", `${folder}: cut the torn tail of the journal`);
  yield* cutTail(
    context,
    state,
    { synced, end },
    unsure.filter(({ offset, record }) => offset >= end && record !== null),
  );
  return { end, isDamaged };
}

/**
 * Returns the offset of the journal's first torn record, or null. Directly written data is checked in
 * its extent file, and if intact is rewritten and synced, as the journal's tail is.
 */
function* firstTorn(
  { host, writes }: MirrorContext,
  { volume }: MirrorState,
  extents: Extents,
  tail: readonly Found[],
): Task<number | null> {
  const rewritten = new Set<string>();
  let torn: number | null = null;
  for (const { offset, record, isWhole } of tail) {
    if (!isWhole) torn = offset;
    else if (record !== null && record.slot !== null) {
      const file = extents.fileOf(record.first, record.slot);
      const at = extentOffset(record.first);
      const body = new Uint8Array(runBytes(DATA, record.count));
      const data = body.subarray(record.body.length);
      body.set(record.body);
      const isThere = (yield* host.files.read(file, at, data)) === data.length;
      if (!isThere || !sumsMatch(volume, { ...record, body })) torn = offset;
      else if (yield* writes.attempt(file, at, data)) rewritten.add(file);
      else throw new EngineError("STORE_FULL", `no space left for ${file}`);
      freeBuffer(body);
    }
    if (torn !== null) break;
  }
  if (rewritten.size > 0) yield* host.files.syncAll([...rewritten]);
  return torn;
}

export function* recordsIn(
  files: Pick<Files, "read">,
  file: string,
  segment: number,
  { salt, replayFrom, volume, segmentBytes }: MirrorState,
): Task<(Found & { record: ReplayedRecord })[]> {
  const found: (Found & { record: ReplayedRecord })[] = [];
  const buffer = new RecordBuffer(segmentBytes);
  const base = segment * segmentBytes;
  if ((yield* files.read(file, 0, buffer.bytes)) < 0)
    throw new EngineError("STORE_CORRUPT", `cannot read ${file}`);
  for (let at = Math.max(0, replayFrom - base); at >= 0;) {
    const offset = base + at;
    const header = buffer.get(at, salt, offset);
    if (header === null) {
      at = buffer.nextCandidate(at);
      continue;
    }
    const whole = buffer.bytes.subarray(at + HEADER_BYTES, at + HEADER_BYTES + header.bodyBytes);
    const isPosition = header.type === POSITION_RECORD;
    const isWhole = isPosition
      ? crc32(whole) === header.first
      : header.type === DIRECT_RECORD || sumsMatch(volume, { ...header, body: whole });
    const place =
      header.type === DIRECT_RECORD ? { kind: DATA, slot: header.kind } : { slot: null };
    const body = isPosition ? whole.slice() : whole.slice(0, header.count * SUM_BYTES);
    found.push({ offset, record: { ...header, ...place, offset, body }, isWhole });
    if (header.type === END_RECORD) break;
    at += recordBytes(header.bodyBytes);
  }
  freeBuffer(buffer.bytes);
  return found;
}

/** Erases the records after the journal's recovered end, which would otherwise reappear behind new ones. */
function* cutTail(
  context: MirrorContext,
  { segmentBytes }: MirrorState,
  { synced, end }: { synced: number; end: number },
  dropped: readonly Found[],
): Task {
  const { host, budget, folder } = context;
  const { files } = host;
  const last = Math.floor(end / segmentBytes);
  const file = segmentFile(folder, last);
  for (const segment of segmentsIn(files, folder))
    if (segment > last) files.remove(segmentFile(folder, segment));
  let hasRoom = files.allocateNow(file, newSegmentBytes(segmentBytes));
  for (const { offset } of dropped)
    if (offset < (last + 1) * segmentBytes)
      hasRoom &&= files.writeNow(file, offset % segmentBytes, new Uint8Array(HEADER_BYTES));
  if (!hasRoom) throw new EngineError("STORE_FULL", `no space left for ${file}`);
  // After a killed process, the tail may be in the page cache only. After a failed sync it is
  // marked as clean there, and reaches the disk only if it is written again.
  for (const segment of segmentsIn(files, folder)) {
    if (segment < Math.floor(synced / segmentBytes)) continue;
    const tail = segmentFile(folder, segment);
    const from = Math.max(0, synced - segment * segmentBytes);
    yield* spawn(budget.replayLock.hold(rewrite(context, tail, from)));
    yield* files.sync(tail);
  }
}

/** Writes a file's bytes from `from` on again, unchanged. */
function* rewrite({ host: { files }, writes }: MirrorContext, file: string, from: number): Task {
  const bytes = new Uint8Array(Math.max(0, files.size(file) - from));
  if ((yield* files.read(file, from, bytes)) !== bytes.length)
    throw new EngineError("STORE_CORRUPT", `cannot read ${file}`);
  if (!(yield* writes.attempt(file, from, bytes)))
    throw new EngineError("STORE_FULL", `no space left for ${file}`);
  freeBuffer(bytes);
}
