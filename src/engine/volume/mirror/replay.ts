/**
 * Recovery of a mirror's journal after a restart (docs/design/volumes.md).
 * A bad record that no later record calls durable is the torn tail of a crash: it is cut off,
 * since nothing after it was acked as durable. Any other bad record is damage, and nothing is cut.
 * Damaged data fails its block checksum when it is read. A damaged header is reported.
 */

import { crc32 } from "node:zlib";
import { letGo } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { Files } from "../../host/files.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { SUM_BYTES } from "../../wire/volume-messages.ts";
import type { VolumeHost } from "../host.ts";
import { sumsMatch } from "../runs.ts";
import { firstFileBytes, segmentFile, segmentsIn } from "./journal.ts";
import {
  END,
  HEADER_BYTES,
  type Header,
  POSITION,
  RecordBuffer,
  RUN,
  recordBytes,
} from "./journal-record.ts";
import type { MirrorState } from "./state-file.ts";

/** A record to apply. The body of a run is cut after its checksums. */
export type Replayed = Header & { readonly offset: number; readonly body: Uint8Array };
export type ReplayEnd = {
  readonly end: number;
  /** A durable record was unreadable, so any block of the mirror may be out of date. */
  readonly isDamaged: boolean;
};

/** `record` is null where the journal has a gap. */
type Found = {
  readonly offset: number;
  readonly record: Replayed | null;
  readonly isWhole: boolean;
};

/** Applies the journal from the last checkpoint on, cuts its torn tail and syncs it. */
export function* replay(
  host: VolumeHost,
  folder: string,
  state: MirrorState,
  apply: (record: Replayed) => void,
): Task<ReplayEnd> {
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
    for (const found of recordsIn(files, segmentFile(folder, segment), segment, state)) {
      if (found.offset !== expected)
        unsure.push({ offset: expected, record: null, isWhole: false });
      unsure.push(found);
      const { type, bodyBytes } = found.record;
      expected =
        type === END ? (segment + 1) * segmentBytes : found.offset + recordBytes(bodyBytes);
      synced = Math.max(synced, found.record.synced);
    }
    for (const { offset, record, isWhole } of unsure) {
      if (offset >= synced) break;
      if (record !== null && (isWhole || record.type === RUN)) apply(record);
      else isDamaged = true;
    }
    unsure = unsure.filter(({ offset }) => offset >= synced);
    yield* sleep(host, 0, "replay");
  }
  const end = unsure.find(({ isWhole }) => !isWhole)?.offset ?? expected;
  for (const { offset, record } of unsure) if (record !== null && offset < end) apply(record);
  if (end !== expected)
    host.mark("volume.torn-tail", `${folder}: cut the torn tail of the journal`);
  yield* cutTail(
    host,
    folder,
    state,
    { synced, end },
    unsure.filter(({ offset, record }) => offset >= end && record !== null),
  );
  return { end, isDamaged };
}

function* recordsIn(
  files: Files,
  file: string,
  segment: number,
  { salt, replayFrom, volume, segmentBytes }: MirrorState,
): Generator<Found & { record: Replayed }> {
  const buffer = new RecordBuffer(segmentBytes);
  const base = segment * segmentBytes;
  if (files.readNow(file, 0, buffer.bytes, 0, segmentBytes) < 0)
    throw new EngineError("STORE_CORRUPT", `cannot read ${file}`);
  for (let at = Math.max(0, replayFrom - base); at >= 0; ) {
    const offset = base + at;
    const header = buffer.get(at, salt, offset);
    if (header === null) {
      at = buffer.nextCandidate(at);
      continue;
    }
    const whole = buffer.bytes.subarray(at + HEADER_BYTES, at + HEADER_BYTES + header.bodyBytes);
    const isPosition = header.type === POSITION;
    const isWhole = isPosition
      ? crc32(whole) === header.first
      : sumsMatch(volume, { ...header, body: whole });
    const body = isPosition ? whole.slice() : whole.slice(0, header.count * SUM_BYTES);
    yield { offset, record: { ...header, offset, body }, isWhole };
    if (header.type === END) break;
    at += recordBytes(header.bodyBytes);
  }
  letGo(buffer.bytes); // a node may open hundreds of mirrors at once
}

/** Erases the records after the cut, which would otherwise reappear behind new ones. */
function* cutTail(
  { files }: VolumeHost,
  folder: string,
  { segmentBytes }: MirrorState,
  { synced, end }: { synced: number; end: number },
  dropped: readonly Found[],
): Task {
  const last = Math.floor(end / segmentBytes);
  const file = segmentFile(folder, last);
  for (const segment of segmentsIn(files, folder))
    if (segment > last) files.remove(segmentFile(folder, segment));
  let hasRoom = files.allocate(file, firstFileBytes(segmentBytes));
  for (const { offset } of dropped)
    if (offset < (last + 1) * segmentBytes)
      hasRoom &&= files.writeNow(file, offset % segmentBytes, new Uint8Array(HEADER_BYTES));
  if (!hasRoom) throw new EngineError("STORE_FULL", `no space left for ${file}`);
  // After a killed process, the tail may be in the page cache only. After a failed sync it is
  // marked as clean there, and reaches the disk only if it is written again.
  for (const segment of segmentsIn(files, folder)) {
    if (segment < Math.floor(synced / segmentBytes)) continue;
    const tail = segmentFile(folder, segment);
    yield* rewrite(files, tail, Math.max(0, synced - segment * segmentBytes));
    yield* files.sync(tail);
  }
}

/** Writes a file's bytes from `from` on again, unchanged. */
function* rewrite(files: Files, file: string, from: number): Task {
  const bytes = new Uint8Array(Math.max(0, files.size(file) - from));
  if ((yield* files.read(file, from, bytes)) !== bytes.length)
    throw new EngineError("STORE_CORRUPT", `cannot read ${file}`);
  if (!(yield* files.write(file, from, bytes)))
    throw new EngineError("STORE_FULL", `no space left for ${file}`);
  letGo(bytes);
}
