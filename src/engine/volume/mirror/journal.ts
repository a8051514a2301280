/**
 * A mirror's write-ahead journal: segment files `journal.<n>`, addressed by one rising offset. A
 * file is allocated ahead of its records, in growing steps. Records of one message leave in one write. One sync runs at a time, and all who
 * asked meanwhile share the next. Segments are recycled, which saves allocation and makes their
 * syncs carry no file system metadata. Hot path.
 */
import { EngineError } from "../../base/errors.ts";
import type { Files } from "../../host/files.ts";
import { type Future, lastOf } from "../../host/task.ts";
import { HOLE, NO_BODY, type Run } from "../../wire/volume-messages.ts";
import { END, HEADER_BYTES, RecordBuffer, recordBytes, SYNCED } from "./journal-record.ts";
import type { MirrorState, Position } from "./state-file.ts";

/** A longer body is written from where it lies instead of being copied behind its header. */
const COPIED_BYTES_MAX = 32 * 1_024;
const STAGED_BYTES = 256 * 1_024;
/** Data leaves this share of a segment free in the file, so that promises and trims work on a full disk. */
const SLACK_SHARE = 32;
/** A file doubles only while there is room for this many segments. */
const ROOMY_SEGMENTS = 4;
export const NO_RUN: Run = { kind: HOLE, first: 0, count: 0, epoch: 0, seq: 0, body: NO_BODY };

/** The size of a new segment's file: 1 MiB of 16. */
export const firstFileBytes = (segmentBytes: number): number => (2 * segmentBytes) / SLACK_SHARE;

export const segmentFile = (folder: string, segment: number): string =>
  `${folder}/journal.${segment}`;

export function segmentsIn(files: Files, folder: string): number[] {
  const numbers = files.list(folder).flatMap((name) => /^journal\.(\d+)$/.exec(name)?.[1] ?? []);
  return numbers.map(Number).sort((a, b) => a - b);
}

export class Journal {
  /** Records in `[start, end)` are not checkpointed yet. Those before `synced` are durable. */
  start: number;
  end: number;
  synced: number;
  /** The end of the last record that holds more than `synced`. */
  contentEnd: number;
  /** A durable record says that everything before this offset is durable. */
  vouched = 0;
  readonly segmentBytes: number;
  private readonly files: Files;
  private readonly folder: string;
  private readonly salt: number;
  private readonly roomBytes: () => number;
  /** The size of the file that holds `end`. */
  private fileBytes: number;
  /** Segments before `start`, to be recycled. */
  private readonly spares: number[];
  private readonly staged = new RecordBuffer(STAGED_BYTES);
  private stagedBytes = 0;
  /** The `synced` of the newest record. */
  private stated = 0;
  private waiting: (() => void)[] = [];
  private isSyncing = false;
  private named = { segment: 0, file: "" };

  /**
   * Everything before `end` must be durable, and the segment of `end` must exist.
   * Data takes no more disk space than `roomBytes` allows.
   */
  constructor(
    files: Files,
    folder: string,
    state: MirrorState,
    end: number,
    roomBytes: () => number,
  ) {
    this.roomBytes = roomBytes;
    this.files = files;
    this.folder = folder;
    this.salt = state.salt;
    this.segmentBytes = state.segmentBytes;
    this.start = state.replayFrom;
    this.end = end;
    this.synced = end;
    this.contentEnd = end;
    this.fileBytes = files.size(this.fileOf(end));
    this.spares = segmentsIn(files, folder).filter(
      (segment) => segment < this.segmentOf(this.start),
    );
  }

  get hasSpare(): boolean {
    return this.spares.length > 0;
  }

  get hasGrown(): boolean {
    return this.fileBytes > firstFileBytes(this.segmentBytes);
  }

  /** Whether a checkpoint would release a segment. */
  get spansSegments(): boolean {
    return this.segmentOf(this.start) < this.segmentOf(this.end);
  }

  /** Makes room for records of this size. Only data has to respect the node's reserve. */
  makeRoom(bytes: number, isData: boolean): boolean {
    const needed = bytes + HEADER_BYTES + (isData ? this.segmentBytes / SLACK_SHARE : 0);
    const upTo = (this.end % this.segmentBytes) + needed;
    if (upTo < this.fileBytes) return true;
    if (upTo >= this.segmentBytes) return this.roll(needed, isData, this.spares.pop());
    const fileBytes = this.grown(this.fileOf(this.end), this.fileBytes, upTo, isData);
    this.fileBytes = fileBytes ?? this.fileBytes;
    return fileBytes !== null;
  }

  /** Leaves a file that has grown for a small one, so that the next checkpoint releases it. */
  shrink(): void {
    if (this.hasGrown && this.files.space().freeBytes >= firstFileBytes(this.segmentBytes))
      this.roll(0, false, undefined);
  }

  /** Adds a record for which there is room. It is in the file after `commit`. */
  append(type: number, run: Run, after: Position | null): void {
    const { kind, first, count, epoch, seq, body } = run;
    const bytes = recordBytes(body.length);
    const isCopied = body.length <= COPIED_BYTES_MAX;
    if (this.stagedBytes + (isCopied ? bytes : HEADER_BYTES) > STAGED_BYTES) this.commit();
    const header = {
      type,
      kind,
      first,
      count,
      epoch,
      seq,
      synced: this.synced,
      applied: after?.applied ?? 0,
      allocatedBlocks: after?.allocatedBlocks ?? 0,
      bodyBytes: body.length,
    };
    this.staged.put(this.stagedBytes, header, this.salt, this.end);
    this.stated = this.synced;
    if (isCopied) this.staged.bytes.set(body, this.stagedBytes + HEADER_BYTES);
    this.stagedBytes += isCopied ? bytes : HEADER_BYTES;
    this.end += isCopied ? bytes : HEADER_BYTES;
    if (!isCopied) {
      this.commit();
      this.write(this.end, body);
      this.end += bytes - HEADER_BYTES;
    }
    if (after !== null) this.contentEnd = this.end;
  }

  commit(): void {
    if (this.stagedBytes === 0) return;
    this.write(this.end - this.stagedBytes, this.staged.bytes.subarray(0, this.stagedBytes));
    this.stagedBytes = 0;
  }

  /**
   * Records that the last records are durable. Without this, recovery could not tell a flipped
   * bit in them from a torn write, and would drop them instead of reporting the damage.
   */
  vouch(): void {
    if (this.stated >= this.contentEnd || this.synced < this.contentEnd) return;
    if (!this.makeRoom(HEADER_BYTES, false)) return;
    this.append(SYNCED, NO_RUN, null);
    this.commit();
  }

  /** Calls back when all records so far are durable. */
  sync(done: () => void): void {
    this.commit();
    if (this.synced === this.end) done();
    else {
      this.waiting.push(done);
      this.syncWaiting();
    }
  }

  /** Returns whether all bytes were read. */
  read(offset: number, into: Uint8Array, at: number, length: number): boolean {
    return (
      this.files.readNow(this.fileOf(offset), offset % this.segmentBytes, into, at, length) ===
      length
    );
  }

  /** A checkpoint has made everything before `offset` unnecessary. */
  release(offset: number): void {
    for (let segment = this.segmentOf(this.start); segment < this.segmentOf(offset); segment++)
      this.spares.push(segment);
    this.start = offset;
  }

  /** Gives one spare segment back to the file system. Returns false if there is none. */
  dropSpare(): boolean {
    const spare = this.spares.pop();
    if (spare !== undefined) this.files.remove(segmentFile(this.folder, spare));
    return spare !== undefined;
  }

  /** Starts no further sync: the files may be removed now. */
  close(): void {
    this.waiting = [];
  }

  fileOf(offset: number): string {
    const segment = this.segmentOf(offset);
    if (this.named.segment !== segment)
      this.named = { segment, file: segmentFile(this.folder, segment) };
    return this.named.file;
  }

  /** Goes on in the next segment, with a file of more than `bytes`. */
  private roll(bytes: number, isData: boolean, spare: number | undefined): boolean {
    const next = this.segmentOf(this.end) + 1;
    const file = segmentFile(this.folder, next);
    if (spare !== undefined) this.files.renameNow(segmentFile(this.folder, spare), file);
    const fileBytes = this.grown(file, this.files.size(file), bytes, isData);
    if (fileBytes === null) {
      this.files.remove(file);
      return false;
    }
    this.append(END, NO_RUN, null);
    this.commit();
    this.end = next * this.segmentBytes;
    this.fileBytes = fileBytes;
    return true;
  }

  /** Makes a file larger than `bytes`. Returns its size, or null if there is no space. */
  private grown(file: string, size: number, bytes: number, isData: boolean): number | null {
    if (size > bytes) return size;
    const { segmentBytes } = this;
    const stepBytes = segmentBytes / SLACK_SHARE;
    const roomBytes = this.roomBytes();
    const wanted = Math.max(
      (Math.floor(bytes / stepBytes) + 1) * stepBytes,
      firstFileBytes(segmentBytes),
      roomBytes > ROOMY_SEGMENTS * segmentBytes ? Math.min(2 * size, segmentBytes) : 0,
    );
    if (isData && wanted - size > roomBytes) return null;
    return this.files.allocate(file, wanted) ? wanted : null;
  }

  private segmentOf(offset: number): number {
    return Math.floor(offset / this.segmentBytes);
  }

  private write(offset: number, bytes: Uint8Array): void {
    const file = this.fileOf(offset);
    // Copy-on-write file systems can run out of space inside an allocated file.
    if (!this.files.writeNow(file, offset % this.segmentBytes, bytes))
      throw new EngineError("STORE_FULL", `no space left to write ${file}`);
  }

  private syncWaiting(): void {
    if (this.isSyncing || this.waiting.length === 0) return;
    const { waiting, end, stated } = this;
    const [first, last] = [this.segmentOf(this.synced), this.segmentOf(end)];
    this.waiting = [];
    this.isSyncing = true;
    const syncs: Future<void>[] = [];
    for (let segment = first; segment <= last; segment++)
      syncs.push(this.files.sync(segmentFile(this.folder, segment)));
    lastOf(syncs).onDone(() => {
      this.synced = end;
      this.vouched = stated;
      this.isSyncing = false;
      for (const done of waiting) done();
      this.syncWaiting();
    });
  }
}
