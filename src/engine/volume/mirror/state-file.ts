/**
 * A mirror's state file: which volume the folder holds, and the state at the last checkpoint.
 * It is kept twice, as `state.0` and `state.1`. They are written one after the other, so a torn write
 * or a flipped bit always leaves one good copy. Each has the state, a mark that a trail follows, and the
 * trail, each sealed with a CRC-32. Earlier releases read and write only the first part.
 */
import { crc32 } from "node:zlib";
import { concatBytes, readU32be, writeU32be } from "../../base/bytes.ts";
import type { Files } from "../../host/files.ts";
import type { Task } from "../../host/task.ts";
import { fixed, flag, type Infer, list, struct, u32, u53 } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { stampField } from "../../wire/volume-layers.ts";
import { NO_BODY } from "../../wire/volume-messages.ts";
import type { Stamp } from "../stamp.ts";
import { EXTENTS_MAX, PAGES_PER_EXTENT } from "./table-page.ts";
import type { WriteQueue } from "./write-queue.ts";

const positionFields = {
  /** The random ID of this copy. A recreated or damaged mirror gets a new ID, which the map does not trust. */
  incarnation: u53,
  /** The newest epoch that this mirror has promised to follow, and its session. */
  epoch: u32,
  session: u53,
  /** Whether the copy is complete. During a resync it is not: the mirror lacks blocks after `base`. */
  isJoined: flag,
  /** The transaction up to which the mirror was complete when the epoch or the resync began. */
  base: stampField,
  /** Every transaction of `epoch` up to this one is applied, or is left to the resync. */
  applied: u53,
  /** The newest transaction that wrote any of this mirror's blocks. */
  top: stampField,
  allocatedBlocks: u32, // the number of blocks that hold data
};
/** A mirror's replication state: which owner it follows, and which transactions it has. */
export type MirrorPosition = {
  -readonly [Key in keyof typeof positionFields]: Infer<typeof positionFields>[Key];
};
export const positionRecord = record("mirror position", positionFields);

/** Returns the mirror's prefix: the newest transaction up to which it has applied all, without a gap. */
export const appliedStampOf = ({ isJoined, epoch, applied, base }: MirrorPosition): Stamp =>
  isJoined && applied > 0 ? { epoch, seq: applied } : base;

const SPARE_PAGES_MAX = 65_536;

const stateFields = {
  volume: u53,
  /** The volume's size when the mirror was made. The map has the present size. */
  sizeBytes: u53,
  /** Seeds the checksums of journal headers, so that client data cannot pass for a record. */
  salt: u32,
  segmentBytes: u32,
  /** The journal offset at which replay starts. It only rises. */
  replayFrom: u53,
  position: struct(positionFields),
  /** For each written 1 GiB extent: its newest transaction, and a bit for each table page that is on disk. */
  extents: list(
    struct({ number: u32, top: stampField, stored: fixed(PAGES_PER_EXTENT / 8) }),
    EXTENTS_MAX,
  ),
};
/** The state file's fields in format 2, which adds the pages that may have old block copies to free. */
const slottedFields = { ...stateFields, spare: list(u32, SPARE_PAGES_MAX) };
export type MirrorState = Infer<typeof stateFields> & {
  /** The pages in which old copies of overwritten blocks may still take disk space, or null in format 1. */
  readonly spare: readonly number[] | null;
  /** The encoded hashes of recent transactions. Empty if an earlier release wrote the state; null if damaged. */
  readonly trail: Uint8Array | null;
};
const firstRecord = record("mirror state", stateFields);
const slottedRecord = record("mirror state", slottedFields, 2);

const encodeState = ({ spare, trail: _, ...state }: MirrorState): Uint8Array =>
  spare === null
    ? firstRecord.encode(state)
    : slottedRecord.encode({ ...state, spare: spare.slice(0, SPARE_PAGES_MAX) });
const decodeState = (raw: Uint8Array): Omit<MirrorState, "trail"> =>
  raw[0] === 1 ? { ...firstRecord.decode(raw), spare: null } : slottedRecord.decode(raw);

const CRC_BYTES = 4;
const LENGTH_BYTES = 4;
const MARK_BYTES = LENGTH_BYTES + CRC_BYTES;
/** The stored form of damaged transaction hashes: an impossible length, so that they read as damaged again. */
const DAMAGED_TRAIL = new Uint8Array(LENGTH_BYTES).fill(0xff);
const FILE_BYTES_MAX = 256 * 1_024 * 1_024;
export const stateFilesIn = (folder: string): string[] => [
  `${folder}/state.0`,
  `${folder}/state.1`,
];

/** Puts a length before the content and a CRC-32 after it. */
function sealed(content: Uint8Array, seed = 0): Uint8Array {
  const raw = concatBytes(new Uint8Array(LENGTH_BYTES), content, new Uint8Array(CRC_BYTES));
  const end = raw.length - CRC_BYTES;
  writeU32be(raw, 0, content.length);
  writeU32be(raw, end, crc32(raw.subarray(0, end), seed));
  return raw;
}

/** Returns the content that `sealed` wrapped, or null if it is cut short or damaged. */
function unsealed(raw: Uint8Array, seed = 0): Uint8Array | null {
  if (raw.length < LENGTH_BYTES) return null;
  const end = LENGTH_BYTES + readU32be(raw, 0);
  const isWhole =
    end + CRC_BYTES <= raw.length && crc32(raw.subarray(0, end), seed) === readU32be(raw, end);
  return isWhole ? raw.subarray(LENGTH_BYTES, end) : null;
}

/** The checksum seed of the stored transaction hashes. It changes with each checkpoint, so stale ones fail. */
const trailSeedOf = ({ salt, replayFrom }: Omit<MirrorState, "trail">): number =>
  (salt ^ replayFrom) >>> 0;

/** Reads the state, or null if neither copy is whole. Throws STORE_CORRUPT for an unknown format. */
export function readMirrorState(
  files: Pick<Files, "size" | "readNow">,
  folder: string,
): MirrorState | null {
  let found: MirrorState | null = null;
  let markedFrom = -1;
  for (const file of stateFilesIn(folder)) {
    const raw = new Uint8Array(Math.min(files.size(file), FILE_BYTES_MAX));
    const content = unsealed(raw.subarray(0, files.readNow(file, 0, raw, 0, raw.length)));
    if (content === null) continue;
    const state = decodeState(content);
    const rest = raw.subarray(LENGTH_BYTES + content.length + CRC_BYTES);
    const trail = unsealed(rest.subarray(MARK_BYTES), trailSeedOf(state));
    if (trail !== null) return { ...state, trail };
    if (unsealed(rest, trailSeedOf(state)) !== null) markedFrom = state.replayFrom;
    // The first copy may be torn after its state. The journal still has all that the second one needs.
    found = { ...state, trail: markedFrom === state.replayFrom ? null : NO_BODY };
  }
  return found;
}

/** Whether the folder ever had a complete state file. `state.1` is started only after `state.0` is synced. */
export const hasStateFiles = (files: Files, folder: string): boolean =>
  files.size(`${folder}/state.1`) > 0;

export function encodeStateFile(state: MirrorState): Uint8Array {
  const seed = trailSeedOf(state);
  const trail = state.trail === null ? DAMAGED_TRAIL : sealed(state.trail, seed);
  return concatBytes(sealed(encodeState(state)), sealed(NO_BODY, seed), trail);
}

/** Writes and syncs one copy after the other. Returns false if the disk is full. */
export function* writeMirrorState(
  files: Files,
  writes: WriteQueue,
  folder: string,
  state: MirrorState,
): Task<boolean> {
  const raw = encodeStateFile(state);
  for (const file of stateFilesIn(folder)) {
    if (!(yield* writes.attempt(file, 0, raw))) return false;
    yield* files.sync(file);
  }
  return true;
}
