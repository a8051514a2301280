/**
 * A mirror's write-ahead journal: segment files `journal.<n>`, addressed by one rising offset. A
 * file is allocated ahead of its records, in growing steps. Records are written through the
 * mirror's queue. One sync runs at a time, and all who asked meanwhile share the next (group
 * commit). Segments are recycled, which saves allocation and makes their syncs carry no file system
 * metadata. Hot path.
 */
import { invariant } from "../../base/invariant.ts";
import type { Files } from "../../host/files.ts";
import { Future, type Task, until, whenAll } from "../../host/task.ts";
import { type BlockRun, HOLE, NO_BODY } from "../../wire/volume-messages.ts";
import {
  DIRECT_RECORD,
  END_RECORD,
  HASH_RECORD,
  HEADER_BYTES,
  RecordBuffer,
  recordBytes,
  SYNCED_RECORD,
} from "./journal-record.ts";
import type { MirrorPosition, MirrorState } from "./state-file.ts";
import type { WriteQueue } from "./write-queue.ts";

/** A record body up to this size is copied behind its header. A longer body is written from its own buffer. */
const COPIED_BYTES_MAX = 32 * 1_024;
const STAGED_BYTES = 256 * 1_024;
/** Data leaves 1/32 of a segment free, so that the records of new epochs and trims fit on a full disk. */
const SLACK_SHARE = 32;
/** A journal file doubles only while there is free space for this many segments. */
const AMPLE_SEGMENTS = 4;
/** Up to this size, a flush gains more from zeros ahead of its records than it costs to write them. */
export const SMALL_FLUSH_BYTES = 32 * 1_024;
const ZERO_PAGE = new Uint8Array(4_096);
const ZEROS_AHEAD_BYTES = 256 * 1_024;
export const NO_RUN: BlockRun = { kind: HOLE, first: 0, count: 0, epoch: 0, seq: 0, body: NO_BODY };

/** Returns the initial file size of a journal segment: a sixteenth of its full size. */
export const newSegmentBytes = (segmentBytes: number): number => (2 * segmentBytes) / SLACK_SHARE;

export const segmentFile = (folder: string, segment: number): string =>
  `${folder}/journal.${segment}`;

export function segmentsIn(files: Pick<Files, "list">, folder: string): number[] {
  const numbers = files.list(folder).flatMap((name) => /^journal\.(\d+)$/.exec(name)?.[1] ?? []);
  return numbers.map(Number).sort((a, b) => a - b);
}

export class Journal {
  /** The journal offset of the first record that is not checkpointed. Records before `synced` are durable. */
  start: number;
  end: number;
  synced: number;
  /** The journal offset after the last record that changes blocks or the mirror's replication state. */
  contentEnd: number;
  /** The offset up to which a durable record confirms that the journal is synced. */
  confirmedSynced = 0;
  /** The journal offset after the last record whose data was written directly to an extent file. */
  placedEnd = 0;
  readonly segmentBytes: number;
  private readonly writes: WriteQueue;
  private readonly files: Files;
  private readonly folder: string;
  private readonly salt: number;
  private readonly roomBytes: () => number;
  /** The allocated size of the segment file that is being appended to. */
  private fileBytes: number;
  /** The size of the next segment's file, or 0 if it has not been prepared. */
  private nextFileBytes = 0;
  /** The journal offset up to which the files have been written before, with zeros or with old records. */
  private filledEnd = 0;
  /** Resolves when the files are no longer being grown or renamed in the background. */
  private preparing: Future<void> | null = null;
  /** The numbers of the checkpointed segments whose files can be recycled. */
  private readonly spares: number[];
  /** Holds records until they are written. Those in `[queuedBytes, stagedBytes)` are not queued yet. */
  private staged = new RecordBuffer(STAGED_BYTES);
  /** The previous staging buffer, kept for reuse once its records have been written. */
  private written: RecordBuffer | null = null;
  private queuedBytes = 0;
  private stagedBytes = 0;
  /** The extent files with direct writes for which no sync has started. */
  private readonly placedFiles = new Set<string>();
  /** The unsynced bytes outside the journal itself: direct writes to extents, and per-transaction overhead. */
  private extraBytes = 0;
  /** The synced offset that the newest record's header reports. */
  private stated = 0;
  private waiting: (() => void)[] = []; // the callbacks of the next sync
  private isSyncing = false;
  private named = { segment: 0, file: "" }; // caches the last result of `fileOf`

  /**
   * Everything before `end` must be durable, and the segment of `end` must exist.
   * Data takes no more disk space than `roomBytes` allows.
   */
  constructor(
    files: Files,
    writes: WriteQueue,
    folder: string,
    state: MirrorState,
    end: number,
    roomBytes: () => number,
  ) {
    this.roomBytes = roomBytes;
    this.files = files;
    this.writes = writes;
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
    this.checkOffsets();
  }

  get unsyncedBytes(): number {
    return this.end - this.synced + this.extraBytes;
  }

  get hasSpare(): boolean {
    return this.spares.length > 0;
  }

  get isPreparing(): boolean {
    return this.preparing !== null;
  }

  get hasGrown(): boolean {
    return this.fileBytes > newSegmentBytes(this.segmentBytes);
  }

  /** Whether a checkpoint would release a segment. */
  get spansSegments(): boolean {
    return this.segmentOf(this.start) < this.segmentOf(this.end);
  }

  /** Whether `reserve` can take data records of this size without a call to the disk. */
  isPrepared(bytes: number): boolean {
    if (this.preparing !== null) return false;
    const [here, next] = this.reachOf(bytes);
    return here < this.fileBytes && next < this.nextFileBytes;
  }

  /** Allocates journal file space for this many bytes in the background, unless the disk is nearly full. */
  *prepare(bytes: number): Task {
    while (!this.isPrepared(bytes)) {
      if (this.preparing !== null) yield* this.preparing;
      else if (!(yield* this.exclusively(this.allocateFor(bytes)))) return;
    }
  }

  /** Reserves space for records of this size, or returns false. Only data must respect the node's reserve. */
  reserve(bytes: number, isData: boolean): boolean {
    const needed = bytes + HEADER_BYTES + (isData ? this.segmentBytes / SLACK_SHARE : 0);
    const upTo = (this.end % this.segmentBytes) + needed;
    if (upTo < this.fileBytes) return true;
    if (upTo >= this.segmentBytes) return this.preparing === null && this.rollNow(needed, isData);
    const fileBytes = this.grown(this.fileOf(this.end), this.fileBytes, upTo, isData);
    this.fileBytes = fileBytes ?? this.fileBytes;
    return fileBytes !== null;
  }

  /** Rolls from a grown segment file to a small one, so that the next checkpoint releases the large file. */
  *shrink(): Task {
    const fileBytes = newSegmentBytes(this.segmentBytes);
    invariant(this.preparing === null, "a journal changes its files for one task at a time");
    if (!this.hasGrown || this.files.space().freeBytes < fileBytes) return;
    yield* this.exclusively(this.rollTo(fileBytes));
    this.commit();
  }

  /** Appends a record into reserved space. Its body must not change until `commit` is done. */
  append(type: number, run: BlockRun, after: MirrorPosition | null): void {
    const { kind, first, count, epoch, seq, body } = run;
    const bytes = recordBytes(body.length);
    const isCopied = body.length <= COPIED_BYTES_MAX;
    this.stage(isCopied ? bytes : HEADER_BYTES);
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
      this.enqueue();
      this.writes.add(this.fileOf(this.end), this.end % this.segmentBytes, body);
      this.end += bytes - HEADER_BYTES;
    }
    if (after !== null) this.contentEnd = this.end;
  }

  /** Appends a record with a transaction's hash. `cost` counts towards `unsyncedBytes`, even for a trim. */
  appendHash({ epoch, seq, body }: BlockRun, hash: number, cost: number): void {
    const { kind } = NO_RUN;
    this.append(HASH_RECORD, { kind, first: hash, count: cost, epoch, seq, body: NO_BODY }, null);
    this.extraBytes += cost - body.length;
  }

  /** Writes blocks directly to a free slot of an extent file, and appends a journal record that points to them. */
  place(
    run: BlockRun,
    slot: number,
    { file, at, uncachedFrom }: { file: string; at: number; uncachedFrom: number },
    data: Uint8Array,
    after: MirrorPosition,
  ): void {
    this.writes.add(file, at, data, uncachedFrom);
    this.placedFiles.add(file);
    this.extraBytes += data.length;
    this.append(DIRECT_RECORD, { ...run, kind: slot }, after);
    this.placedEnd = this.end;
  }

  /** Hands the records so far to the kernel. Once this resolves, a killed process loses none of them. */
  commit(): Future<void> {
    this.enqueue();
    return this.writes.flush();
  }

  /**
   * Syncs the records so far, and if needed a record that says so. Until then, recovery checks a direct
   * write against its extent, so that place must not be used again. Returns false without space.
   */
  *settle(): Task<boolean> {
    const { placedEnd } = this;
    yield* until((done) => this.sync(done));
    if (this.confirmedSynced >= placedEnd) return true;
    if (!this.reserve(HEADER_BYTES, false)) return false;
    this.append(SYNCED_RECORD, NO_RUN, null);
    yield* until((done) => this.sync(done));
    return true;
  }

  /**
   * Records that the last records are durable. Without this, recovery could not tell a flipped
   * bit in them from a torn write, and would drop them instead of reporting the damage.
   */
  recordSynced(): void {
    if (this.stated >= this.contentEnd || this.synced < this.contentEnd) return;
    if (!this.reserve(HEADER_BYTES, false)) return;
    this.append(SYNCED_RECORD, NO_RUN, null);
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

  /**
   * Fills the space after the last record with zeros, unless enough of it is filled. The first write to
   * space that is only allocated changes the file's metadata, which doubles the time of a small sync.
   */
  writeZerosAhead(): void {
    const { end, segmentBytes, writes } = this;
    if (this.filledEnd >= end + SMALL_FLUSH_BYTES) return;
    // The zeros must be a batch of their own, so that they are written before any record in their range.
    if (!writes.isEmpty) return;
    // On a copy-on-write file system they take space.
    if (this.roomBytes() <= AMPLE_SEGMENTS * segmentBytes) return;
    const base = end - (end % segmentBytes);
    const from =
      Math.ceil((Math.max(end, this.filledEnd) - base) / ZERO_PAGE.length) * ZERO_PAGE.length;
    const to = Math.min(from + ZEROS_AHEAD_BYTES, this.fileBytes);
    // Page by page, since the kernel writes back as one unit what it has cached as one.
    for (let at = from; at < to; at += ZERO_PAGE.length) {
      writes.add(this.fileOf(end), at, ZERO_PAGE.subarray(0, to - at));
      this.filledEnd = base + to;
    }
    writes.flush();
  }

  /** Frees the segments before `offset` for recycling, once a checkpoint has made them unnecessary. */
  release(offset: number): void {
    invariant(offset >= this.start, "the start of a journal only rises");
    for (let segment = this.segmentOf(this.start); segment < this.segmentOf(offset); segment++)
      this.spares.push(segment);
    this.start = offset;
    this.checkOffsets();
  }

  /** Gives one spare segment back to the file system, if there is one. */
  *dropSpare(): Task {
    const spare = this.spares.pop();
    if (spare !== undefined)
      yield* this.writes.track(this.files.removeLater(segmentFile(this.folder, spare)));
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

  private checkOffsets(): void {
    const { start, synced, end, confirmedSynced: vouched } = this;
    invariant(start <= synced, "a journal releases only durable records");
    invariant(synced <= end, "a journal syncs only records that it has");
    invariant(vouched <= synced, "a journal vouches only for durable records");
  }

  private get nextFile(): string {
    return segmentFile(this.folder, this.segmentOf(this.end) + 1);
  }

  /** Returns how far this many bytes of records may reach into the current segment, and into the next (or -1). */
  private reachOf(bytes: number): [here: number, next: number] {
    const last = this.segmentBytes - 1;
    const needed = bytes + HEADER_BYTES + this.segmentBytes / SLACK_SHARE;
    const upTo = (this.end % this.segmentBytes) + needed;
    return upTo <= last ? [upTo, -1] : [last, Math.min(last, needed)];
  }

  /** Runs a task that changes the files. Until it ends, only that task may move to the next segment. */
  private *exclusively<T>(task: Task<T>): Task<T> {
    const done = new Future<void>();
    this.preparing = done;
    const result = yield* task;
    this.preparing = null;
    done.resolve();
    return result;
  }

  /** Grows this file or the next one. Returns false if there is no space. */
  private *allocateFor(bytes: number): Task<boolean> {
    const { files, writes, nextFile } = this;
    const [here, next] = this.reachOf(bytes);
    if (here >= this.fileBytes) {
      const wanted = this.sizeFor(this.fileBytes, here, true);
      if (wanted === null || !(yield* writes.track(files.allocate(this.fileOf(this.end), wanted))))
        return false;
      this.fileBytes = Math.max(this.fileBytes, wanted);
      return true;
    }
    const spare = this.nextFileBytes === 0 ? this.spares.at(-1) : undefined;
    if (spare !== undefined) {
      this.spares.pop();
      if (!(yield* writes.track(files.rename(segmentFile(this.folder, spare), nextFile))))
        this.spares.push(spare);
      this.nextFileBytes = files.size(nextFile);
      this.filledEnd = (this.segmentOf(this.end) + 1) * this.segmentBytes + this.nextFileBytes;
      return this.nextFileBytes > 0;
    }
    const wanted = this.sizeFor(this.nextFileBytes, next, true);
    if (wanted === null || !(yield* writes.track(files.allocate(nextFile, wanted)))) return false;
    this.nextFileBytes = wanted;
    return true;
  }

  private *rollTo(fileBytes: number): Task {
    const { files, writes, nextFile } = this;
    if (yield* writes.track(files.allocate(nextFile, fileBytes))) this.roll(files.size(nextFile));
  }

  /**
   * Rolls to the next segment, with a file of more than `bytes`. It blocks on the disk unless that file
   * is prepared.
   */
  private rollNow(bytes: number, isData: boolean): boolean {
    const { files, nextFile } = this;
    const spare = this.nextFileBytes === 0 ? this.spares.pop() : undefined;
    if (spare !== undefined) files.renameNow(segmentFile(this.folder, spare), nextFile);
    const fileBytes = this.grown(
      nextFile,
      this.nextFileBytes || files.size(nextFile),
      bytes,
      isData,
    );
    if (fileBytes !== null) this.roll(fileBytes);
    else files.remove(nextFile);
    this.nextFileBytes = 0;
    return fileBytes !== null;
  }

  private roll(fileBytes: number): void {
    const next = this.segmentOf(this.end) + 1;
    this.append(END_RECORD, NO_RUN, null);
    this.enqueue();
    this.end = next * this.segmentBytes;
    this.fileBytes = fileBytes;
    this.nextFileBytes = 0;
  }

  /** Makes a file larger than `bytes`. Returns its size, or null if there is no space. */
  private grown(file: string, size: number, bytes: number, isData: boolean): number | null {
    if (size > bytes) return size;
    const wanted = this.sizeFor(size, bytes, isData);
    return wanted !== null && this.files.allocateNow(file, wanted) ? wanted : null;
  }

  /** Returns the size to which a file grows to exceed `bytes`, or null if the node lacks the space. */
  private sizeFor(size: number, bytes: number, isData: boolean): number | null {
    const { segmentBytes } = this;
    const stepBytes = segmentBytes / SLACK_SHARE;
    const roomBytes = this.roomBytes();
    const wanted = Math.max(
      (Math.floor(bytes / stepBytes) + 1) * stepBytes,
      newSegmentBytes(segmentBytes),
      roomBytes > AMPLE_SEGMENTS * segmentBytes ? Math.min(2 * size, segmentBytes) : 0,
    );
    return isData && wanted - size > roomBytes ? null : wanted;
  }

  private segmentOf(offset: number): number {
    return Math.floor(offset / this.segmentBytes);
  }

  /** Reserves space in `staged`. The buffer is reused from its start once all of it is written. */
  private stage(bytes: number): void {
    const isFree = this.queuedBytes === this.stagedBytes && this.writes.isEmpty;
    if (!isFree && this.stagedBytes + bytes <= STAGED_BYTES) return;
    this.enqueue();
    if (!isFree) {
      const full = this.staged;
      this.staged = this.written ?? new RecordBuffer(STAGED_BYTES);
      this.written = null;
      this.writes.flush().onDone(() => {
        this.written = full;
      });
    }
    this.queuedBytes = 0;
    this.stagedBytes = 0;
  }

  private enqueue(): void {
    const { queuedBytes, stagedBytes } = this;
    if (queuedBytes === stagedBytes) return;
    const offset = this.end - (stagedBytes - queuedBytes);
    const bytes = this.staged.bytes.subarray(queuedBytes, stagedBytes);
    this.writes.add(this.fileOf(offset), offset % this.segmentBytes, bytes);
    this.queuedBytes = stagedBytes;
  }

  private syncWaiting(): void {
    if (this.isSyncing || this.waiting.length === 0) return;
    const { waiting, end, stated, extraBytes } = this;
    const unsynced = [...this.placedFiles];
    const [first, last] = [this.segmentOf(this.synced), this.segmentOf(end)];
    this.waiting = [];
    this.isSyncing = true;
    this.placedFiles.clear();
    const finish = (): void => {
      this.synced = end;
      this.confirmedSynced = stated;
      this.extraBytes -= extraBytes;
      this.isSyncing = false;
      this.checkOffsets();
      for (const done of waiting) done();
      this.syncWaiting();
    };
    this.commit().onDone(() => {
      const syncs = unsynced.length === 0 ? [] : [this.files.syncAll(unsynced)];
      for (let segment = first; segment <= last; segment++)
        syncs.push(this.files.sync(segmentFile(this.folder, segment)));
      whenAll(syncs).onDone(finish);
    });
  }
}
