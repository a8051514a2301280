/**
 * The `queue.<storage>` file (docs/design/log.md): a header line, then one line per entry or bundle
 * that the storage node listed, each ending in its own CRC-32. The fetcher appends, and the queue handler
 * reads from its cursor; they share nothing else. A line that is not exactly what the writer
 * produces is bad. Bytes after the last LF are a torn tail, never a line. Hot path: lines are built
 * and parsed in place, without a JSON parser or an object per line.
 */

import { crc32 } from "node:zlib";
import { dataViewOf, utf8 } from "../../../base/bytes.ts";
import type { Snapshot } from "../../../base/effects.ts";
import { sha256 } from "../../../base/sha256.ts";
import { fits, text, uint } from "../../../base/shape.ts";
import { BUNDLE_BYTES_MAX } from "../../../wire/messages.ts";
import { ENTRY_BYTES_MAX } from "../../format/entry.ts";
import type { MergeConfig } from "../config.ts";
import { type FileRead, mergeFilePath, parseLine } from "../files.ts";
import {
  digitsEnd,
  putHashHex,
  putNumber,
  putTextBytes,
  readDigits,
  readHex,
  readHexU32,
} from "../text-bytes.ts";

/** The size at which a queue file is rotated, once the queue handler has read all of it. */
export const QUEUE_ROTATE_BYTES = 16 * 1_024 * 1_024;
/** The entry count at which a file is rotated too, since a repair may list all of them again. */
export const QUEUE_ROTATE_COUNT = 131_072;
/** The size limit of the entries that one queue line names. A 1 Mbit/s link carries this in two seconds. */
export const BUNDLED_BYTES_MAX = 256 * 1_024;
const BUNDLED_COUNT_MAX = 4_096;
/** Upper bound on a header's length: an origin has at most a few hundred bytes. */
const HEADER_BYTES_MAX = 4_096;
/** Upper bound on a line's length: 32 bytes of name, 64 of hash, four numbers. */
const LINE_BYTES_MAX = 256;
const LF = 0x0a;

const SEQ_AT = 7;
const openText = utf8(`{"seq":`);
const bytesText = utf8(`","bytes":`);
const countText = utf8(`,"count":`);
const crcText = utf8(`,"crc":"`);
const endText = utf8(`"}\n`);
const CRC_DIGITS = 8;
/** The length of a line's ending: `,"crc":"1a2b3c4d"}` and LF. */
const CRC_TAIL_BYTES = crcText.length + CRC_DIGITS + endText.length;
/** Lower bound on a line's length: it holds a hash. */
const LINE_BYTES_MIN = 64 + CRC_TAIL_BYTES;

/** A queue file's first line. `born` is the ID under which its sequence numbers hold. */
export type QueueHeader = {
  readonly storage: string;
  readonly born: string;
  readonly generation: number;
  readonly firstSeq: number;
};
/** A parsed header. `end` is the offset of the first entry line. */
export type QueueStart = { readonly header: QueueHeader; readonly end: number };

/** Consecutive entries that a storage node listed from `firstSeq` on: their leaf hashes and lengths. */
export type ListedEntries = {
  readonly firstSeq: number;
  readonly hashes: Uint8Array;
  readonly bytes: readonly number[];
  /** Whether a line may name several entries. */
  readonly isBundled?: boolean;
};

/** Parsed lines of a queue file: either lines of one entry each, or a single line that names a bundle. */
export type QueueLines = {
  readonly count: number;
  /** The number of entries in the bundle, or 0 for single lines. */
  readonly bundledCount: number;
  /** The sequence number after the last entry, if there is one. */
  readonly endSeq: number;
  readonly seqs: Float64Array;
  readonly hashes: Uint8Array;
  readonly bytes: Uint32Array;
  /** The offset after the last good line. */
  readonly end: number;
  /** Offset of the first bad line: the file is to be replaced. Torn bytes at the file's end are not bad. */
  readonly badAt: number | null;
};

export const queuePath = (config: Pick<MergeConfig, "folder">, storage: string): string =>
  mergeFilePath(config, `queue.${storage}`);
export const badQueuePath = (
  config: Pick<MergeConfig, "folder">,
  storage: string,
  generation: number,
): string => mergeFilePath(config, `queue.${storage}.bad-${generation}`);

export function queueHeader(
  config: MergeConfig,
  { storage, born, generation, firstSeq }: QueueHeader,
): Uint8Array {
  return utf8(
    `${JSON.stringify({ format: 1, log: config.origin, storage, born, generation, firstSeq })}\n`,
  );
}

export function readQueueStart(
  snap: Snapshot,
  config: MergeConfig,
  storage: string,
): FileRead<QueueStart> {
  const name = `queue.${storage}`;
  const raw = snap.fileRead(queuePath(config, storage), 0, HEADER_BYTES_MAX);
  if (raw === null) return { kind: "missing", why: `${name} is missing` };
  const end = raw.indexOf(LF) + 1;
  const fields = end === 0 ? null : parseLine(raw.subarray(0, end));
  if (fields === null || fields["format"] !== 1)
    return { kind: "torn", why: `${name} has no header of format 1` };
  const { log } = fields;
  if (log !== config.origin || fields["storage"] !== storage)
    return {
      kind: "foreign",
      why: `${name} is of log ${JSON.stringify(log)} and storage ${JSON.stringify(fields["storage"])}, expected ${config.origin} and ${storage}`,
    };
  if (!fits({ born: text, generation: uint, firstSeq: uint }, fields))
    return { kind: "torn", why: `${name} has a header without born, generation or firstSeq` };
  const { born, generation, firstSeq } = fields;
  return { kind: "ok", value: { header: { storage, born, generation, firstSeq }, end } };
}

/** The bytes between sequence number and hash, the same in every line of one file. */
const nameText = (storage: string): Uint8Array => utf8(`,"storage":"${storage}","hash":"`);

/** A line names one entry by its leaf hash, and a bundle by the SHA-256 of its leaf hashes. */
export const lineHash = (hashes: Uint8Array): Uint8Array =>
  hashes.length === 32 ? hashes : sha256(hashes);

type Line = { readonly seq: number; count: number; bytes: number };

/** Encodes the listed entries as complete lines. */
export function encodeQueueLines(storage: string, items: ListedEntries): Uint8Array {
  const countMax = items.isBundled === true ? BUNDLED_COUNT_MAX : 1;
  const lines: Line[] = [];
  for (let i = 0; i < items.bytes.length;) {
    const line = { seq: items.firstSeq + i, count: 0, bytes: 0 };
    for (; i < items.bytes.length && line.count < countMax; i++, line.count++) {
      const bytes = line.bytes + (items.bytes[i] as number);
      if (bytes > BUNDLED_BYTES_MAX) break;
      line.bytes = bytes;
    }
    lines.push(line);
  }
  const name = nameText(storage);
  const text = new Uint8Array(lines.length * LINE_BYTES_MAX);
  let at = 0;
  for (const line of lines) {
    const from = (line.seq - items.firstSeq) * 32;
    at = putLine(
      text,
      at,
      name,
      line,
      lineHash(items.hashes.subarray(from, from + line.count * 32)),
    );
  }
  return text.subarray(0, at);
}

function putLine(
  to: Uint8Array,
  start: number,
  name: Uint8Array,
  { seq, count, bytes }: Line,
  hash: Uint8Array,
): number {
  let at = putNumber(to, putTextBytes(to, start, openText), seq);
  at = putHashHex(dataViewOf(to), putTextBytes(to, at, name), hash, 0);
  at = putNumber(to, putTextBytes(to, at, bytesText), bytes);
  if (count > 1) at = putNumber(to, putTextBytes(to, at, countText), count);
  const crc = crc32(to.subarray(start, at));
  to.set(crcText, at);
  at += crcText.length;
  for (let digit = CRC_DIGITS - 1, rest = crc; digit >= 0; digit--, rest >>>= 4)
    to[at + digit] = hexDigit(rest & 15);
  to.set(endText, at + CRC_DIGITS);
  return at + CRC_DIGITS + endText.length;
}

const hexDigit = (value: number): number => (value < 10 ? 0x30 + value : 0x57 + value);

/** Upper bound on the number of lines in this many bytes. */
export const lineCountMax = (bytes: number): number => Math.ceil(bytes / LINE_BYTES_MIN);

/** Up to `countMax` lines from `offset` on, not beyond `limit`; stops before the first bad line. */
export function readQueueLines(
  snap: Snapshot,
  config: MergeConfig,
  storage: string,
  range: { offset: number; limit: number; countMax: number },
): QueueLines {
  const to = Math.min(range.limit, range.offset + range.countMax * LINE_BYTES_MAX);
  const raw = snap.fileRead(queuePath(config, storage), range.offset, to) ?? new Uint8Array(0);
  return parseLines(raw, storage, range.offset, range.countMax);
}

function parseLines(
  raw: Uint8Array,
  storage: string,
  offset: number,
  countMax: number,
): QueueLines {
  const name = nameText(storage);
  const room = Math.min(countMax, lineCountMax(raw.length));
  const slots = {
    seqs: new Float64Array(room),
    bytes: new Uint32Array(room),
    hashes: new Uint8Array(room * 32),
  };
  let count = 0;
  let bundledCount = 0;
  let at = 0;
  let badAt: number | null = null;
  while (count < countMax && bundledCount === 0 && at < raw.length) {
    const end = raw.indexOf(LF, at) + 1;
    if (end === 0) {
      if (raw.length - at > LINE_BYTES_MAX) badAt = offset + at;
      break;
    }
    const entryCount = parseOne(raw, at, end, name, slots, count);
    if (entryCount === 0) badAt = offset + at;
    if (entryCount === 0 || (entryCount > 1 && count > 0)) break;
    if (entryCount > 1) bundledCount = entryCount;
    count++;
    at = end;
  }
  return {
    count,
    bundledCount,
    endSeq: (slots.seqs[count - 1] ?? 0) + Math.max(1, bundledCount),
    seqs: slots.seqs.subarray(0, count),
    bytes: slots.bytes.subarray(0, count),
    hashes: slots.hashes.subarray(0, count * 32),
    end: offset + at,
    badAt,
  };
}

type Slots = {
  readonly seqs: Float64Array;
  readonly bytes: Uint32Array;
  readonly hashes: Uint8Array;
};

/** Reads the line `[at, end)` into a slot. Returns the number of its entries, or 0 if a byte is not as written. */
function parseOne(
  raw: Uint8Array,
  at: number,
  end: number,
  name: Uint8Array,
  slots: Slots,
  slot: number,
): number {
  const crcAt = end - CRC_TAIL_BYTES;
  if (
    end - at > LINE_BYTES_MAX ||
    crcAt < at + SEQ_AT ||
    !hasAt(raw, at, openText) ||
    !hasAt(raw, crcAt, crcText) ||
    !hasAt(raw, end - endText.length, endText)
  )
    return 0;
  const seqEnd = digitsEnd(raw, at + SEQ_AT);
  const hashAt = seqEnd + name.length;
  const bytesAt = hashAt + 64 + bytesText.length;
  if (bytesAt > crcAt || !hasAt(raw, seqEnd, name) || !hasAt(raw, hashAt + 64, bytesText)) return 0;
  const bytesEnd = digitsEnd(raw, bytesAt);
  const count = bytesEnd === crcAt ? 1 : readCount(raw, bytesEnd, crcAt);
  const seq = readDigits(raw, at + SEQ_AT, seqEnd);
  const size = readDigits(raw, bytesAt, bytesEnd);
  const sizeMax = count === 1 ? ENTRY_BYTES_MAX : BUNDLE_BYTES_MAX;
  if (seq < 0 || size < 0 || size > sizeMax || !readHex(raw, hashAt, slots.hashes, slot * 32, 32))
    return 0;
  slots.seqs[slot] = seq;
  slots.bytes[slot] = size;
  return readHexU32(raw, crcAt + crcText.length) === crc32(raw.subarray(at, crcAt)) ? count : 0;
}

/** Parses a queue line's `count` field from bytes `[at, end)`. Returns 0 if it is invalid. */
function readCount(raw: Uint8Array, at: number, end: number): number {
  const from = at + countText.length;
  const count =
    hasAt(raw, at, countText) && digitsEnd(raw, from) === end ? readDigits(raw, from, end) : 0;
  return count > 1 && count <= BUNDLED_COUNT_MAX ? count : 0;
}

function hasAt(raw: Uint8Array, at: number, text: Uint8Array): boolean {
  for (let i = 0; i < text.length; i++) if (raw[at + i] !== text[i]) return false;
  return true;
}
