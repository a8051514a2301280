/**
 * The format of a capture (docs/design/capture.md). The file is one gzip stream of a signature and
 * frames. A frame is a length, the number of a node and a record. Nodes send the same frames.
 */
import type { ImageDisk } from "../assembly/image.ts";
import { concatBytes, joinBytes, readU32be, utf8, writeU32be } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { KEY_BYTES_MAX } from "../store/limits.ts";
import {
  bytes,
  type Field,
  fixed,
  flag,
  list,
  type MessageOf,
  messages,
  struct,
  text,
  u8,
  u32,
  u53,
} from "../wire/codec.ts";
import { record } from "../wire/record.ts";
import { chunkId } from "../wire/s3-messages.ts";
import { stampField } from "../wire/volume-layers.ts";
import { BLOCK_BYTES } from "../wire/volume-messages.ts";

/** The magic bytes of a capture. The format's number follows in one byte. */
export const CAPTURE_MAGIC = utf8("cairn capture\n");
export const CAPTURE_FORMAT = 2;
export const RECORD_ITEMS_MAX = 2_048;
/** The size of a token: the keyed hash that replaces a name or a log entry. */
export const TOKEN_BYTES = 8;
const FRAME_BYTES_MAX = 32 * 1_024 * 1_024;
const HEADER_BYTES = 5;

/** The problem text for an unreadable store. The capture's reader then ignores that node's store and journal rows. */
export const STORE_OMITTED = "its store is left out";
/** The text of a problem record, which is followed by the number of damaged rows. */
export const BAD_ROWS_OMITTED = "the damaged rows of its store are left out";

export const DISK_OMITTED = "a data disk is left out";

const blob = bytes(FRAME_BYTES_MAX);
const line = text(64 * 1_024);
const name = text(128);
const db = text(16) as Field<string> as Field<"replicated" | "local" | "accepts" | "log">;

const diskState = text(16) as Field<string> as Field<ImageDisk["state"]>;

const records = messages({
  /** Begins a node's records, and discards any earlier ones for that node. */
  node: [1, { id: text(255), wasRunning: flag, events: list(line, RECORD_ITEMS_MAX) }],
  rows: [
    2,
    {
      db,
      rows: list(
        struct({ key: bytes(KEY_BYTES_MAX), version: u53, value: blob }),
        RECORD_ITEMS_MAX,
      ),
    },
  ],
  file: [3, { path: name, content: blob }],
  /** A node's settings. A node without them gets no simulated disk. Since format 2, `json` also lists data `disks`. */
  settings: [4, { json: text(FRAME_BYTES_MAX), isBackup: flag, hasLogKey: flag, timeMs: u53 }],
  /** The next log entries in order, each as a keyed hash of its leaf hash. */
  order: [5, { tokens: blob }],
  /** Ends the capture's section on a node's log. Without this record, that log's rows and order are ignored. */
  log: [6, { treeSize: u53, storedSize: u53 }],
  chunks: [
    7,
    {
      chunks: list(
        struct({ id: chunkId, bytes: u53, isRow: flag, isDamaged: flag }),
        RECORD_ITEMS_MAX,
      ),
    },
  ],
  /** A mirror's run-length encoded block metadata; later runs override earlier ones. `isFirst` (re)starts a mirror. */
  pages: [8, { isFirst: flag, pages: list(struct({ number: u53, runs: blob }), RECORD_ITEMS_MAX) }],
  /** Ends the capture's section on one mirror. `kept` has the blocks of the snapshot tree, and no client data. */
  mirror: [
    9,
    { name, state: blob, kept: list(struct({ block: u53, data: fixed(BLOCK_BYTES) }), 256) },
  ],
  /** Reports something that could not be captured. `detail` may quote a user's key, so it is empty in the file. */
  problem: [10, { what: line, code: name, detail: line }],
  /** The last record of a node's response, and of the whole capture file. */
  end: [11, {}],
  /** Since format 2: what a running node reported of its links, data disks and witnesses. */
  faults: [
    12,
    {
      unreached: list(name, RECORD_ITEMS_MAX),
      disks: list(struct({ dir: name, state: diskState, isSeparate: flag }), RECORD_ITEMS_MAX),
      witnesses: list(struct({ isFailing: flag }), RECORD_ITEMS_MAX),
      isWithheld: flag,
    },
  ],
  /** Since format 2: what `status` and `doctor` found. This record belongs to no node. */
  findings: [13, { gists: list(line, RECORD_ITEMS_MAX) }],
});
export type CaptureRecord = MessageOf<typeof records>;
export type RecordOf<Kind> = Extract<CaptureRecord, { kind: Kind }>;
export type CapturedRow = RecordOf<"rows">["rows"][number];

/** One page of a mirror's block table, run-length encoded. `index` is a run's first block within the page. */
export const blockRunsRecord = record("runs of a page", {
  runs: list(struct({ index: u8, count: u32, kind: u8, stamp: stampField }), 256),
});
export type BlockTableRun = ReturnType<typeof blockRunsRecord.decode>["runs"][number];

export function encodeCaptureFrame(node: number, content: CaptureRecord): Uint8Array {
  const frame = concatBytes(new Uint8Array(HEADER_BYTES), records.encode(content));
  writeU32be(frame, 0, frame.length);
  frame[4] = node;
  return frame;
}

export const decodeCaptureFrame = (frame: Uint8Array): CaptureRecord =>
  records.decode(frame.subarray(HEADER_BYTES));

type Framed = {
  readonly node: number;
  readonly content: CaptureRecord;
  readonly frame: Uint8Array;
};

/** Cuts frames out of the pieces of a stream. */
export class FrameReader {
  private held: Uint8Array[] = [];
  private heldBytes = 0;
  private wantedBytes = HEADER_BYTES;

  get isInsideFrame(): boolean {
    return this.heldBytes > 0;
  }

  /** Buffers a piece of the stream, and yields the records that it completes. Throws FRAME_CORRUPT. */
  *take(piece: Uint8Array): Generator<Framed> {
    this.held.push(piece);
    this.heldBytes += piece.length;
    if (this.heldBytes < this.wantedBytes) return;
    let rest = this.held.length === 1 ? piece : joinBytes(this.held);
    for (;;) {
      const bytes = rest.length < HEADER_BYTES ? HEADER_BYTES : readU32be(rest, 0);
      if (bytes < HEADER_BYTES || bytes > FRAME_BYTES_MAX)
        throw new EngineError("FRAME_CORRUPT", `a frame of ${bytes} bytes`);
      this.wantedBytes = bytes;
      if (rest.length < bytes) break;
      const frame = rest.subarray(0, bytes);
      yield { node: rest[4] as number, content: decodeCaptureFrame(frame), frame };
      rest = rest.subarray(bytes);
    }
    this.held = [rest];
    this.heldBytes = rest.length;
  }
}

/** Serialises a node's settings as JSON, with byte arrays as `{"hex":…}`. */
export const settingsText = (settings: object): string =>
  JSON.stringify(settings, (_, value: unknown) =>
    value instanceof Uint8Array ? { hex: value.toHex() } : value,
  );

export const parseSettings = (json: string): unknown =>
  JSON.parse(json, (_, value) =>
    typeof value?.hex === "string" ? Uint8Array.fromHex(value.hex) : value,
  );

/** Batches items so that each record is small and sent promptly. `bytesOf` gives the bytes read for an item. */
export function* batchForRecords<T>(
  items: Iterable<T>,
  bytesOf: (item: T) => number = () => 0,
): Generator<T[]> {
  let group: T[] = [];
  let bytes = 0;
  for (const item of items) {
    bytes += bytesOf(item);
    if (group.push(item) < RECORD_ITEMS_MAX && bytes < FRAME_BYTES_MAX / 16) continue;
    yield group;
    group = [];
    bytes = 0;
  }
  if (group.length > 0) yield group;
}
