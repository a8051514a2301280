/**
 * A mirror's write-ahead journal: preallocated segment files `journal.<n>`, addressed by one
 * rising offset. Records of one message leave in one write. One sync runs at a time, and all who
 * asked meanwhile share the next. Segments are recycled, which saves allocation and makes their
 * syncs carry no file system metadata. Hot path.
 */
import { EngineError } from "../../base/errors.ts";
import { HOLE, NO_BODY, type Run } from "../../wire/volume-messages.ts";
import type { BlockFiles } from "../host.ts";
import { END, HEADER_BYTES, RecordBuffer, recordBytes, SYNCED } from "./journal-record.ts";
import type { MirrorState, Position } from "./state-file.ts";

/** A longer body is written from where it lies instead of being copied behind its header. */
const COPIED_BYTES_MAX = 32 * 1_024;
const STAGED_BYTES = 256 * 1_024;
/** Data leaves this share of a segment free, so that promises and trims work on a full disk. */
const SLACK_SHARE = 32;
export const NO_RUN: Run = { kind: HOLE, first: 0, count: 0, epoch: 0, seq: 0, body: NO_BODY };

export const segmentFile = (folder: string, segment: number): string =>
  `${folder}/journal.${segment}`;

export function segmentsIn(files: BlockFiles, folder: string): number[] {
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
  private readonly files: BlockFiles;
  private readonly folder: string;
  private readonly salt: number;
  /** Segments before `start`, to be recycled. */
  private readonly spares: number[];
  private readonly staged = new RecordBuffer(STAGED_BYTES);
  private stagedBytes = 0;
  /** The `synced` of the newest record. */
  private stated = 0;
  private waiting: (() => void)[] = [];
  private isSyncing = false;
  private named = { segment: 0, file: "" };

  /** Everything before `end` must be durable, and the segment of `end` must exist. */
  constructor(files: BlockFiles, folder: string, state: MirrorState, end: number) {
    this.files = files;
    this.folder = folder;
    this.salt = state.salt;
    this.segmentBytes = state.segmentBytes;
    this.start = state.replayFrom;
    this.end = end;
    this.synced = end;
    this.contentEnd = end;
    this.spares = segmentsIn(files, folder).filter(
      (segment) => segment < this.segmentOf(this.start),
    );
  }

  /** Space that the journal owns and has not used. */
  get spareBytes(): number {
    return (this.spares.length + 1) * this.segmentBytes - (this.end % this.segmentBytes);
  }

  /** Makes room for records of this size. `mayGrow` says whether a new file may take disk space. */
  makeRoom(bytes: number, isData: boolean, mayGrow: () => boolean): boolean {
    const slack = HEADER_BYTES + (isData ? this.segmentBytes / SLACK_SHARE : 0);
    if ((this.end % this.segmentBytes) + bytes + slack < this.segmentBytes) return true;
    const next = this.segmentOf(this.end) + 1;
    const file = segmentFile(this.folder, next);
    const spare = this.spares.pop();
    if (spare !== undefined) this.files.rename(segmentFile(this.folder, spare), file);
    else if (isData && !mayGrow()) return false;
    else if (!this.files.allocate(file, this.segmentBytes)) {
      this.files.remove(file);
      return false;
    }
    this.append(END, NO_RUN, null);
    this.commit();
    this.end = next * this.segmentBytes;
    return true;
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
    if (!this.makeRoom(HEADER_BYTES, false, () => true)) return;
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
      this.files.read(this.fileOf(offset), offset % this.segmentBytes, into, at, length) === length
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

  private segmentOf(offset: number): number {
    return Math.floor(offset / this.segmentBytes);
  }

  private write(offset: number, bytes: Uint8Array): void {
    const file = this.fileOf(offset);
    // Copy-on-write file systems can run out of space inside an allocated file.
    if (!this.files.write(file, offset % this.segmentBytes, bytes))
      throw new EngineError("STORE_FULL", `no space left to write ${file}`);
  }

  private syncWaiting(): void {
    if (this.isSyncing || this.waiting.length === 0) return;
    const { waiting, end, stated } = this;
    const [first, last] = [this.segmentOf(this.synced), this.segmentOf(end)];
    this.waiting = [];
    this.isSyncing = true;
    let left = last - first + 1;
    for (let segment = first; segment <= last; segment++)
      this.files.sync(segmentFile(this.folder, segment), () => {
        if (--left > 0) return;
        this.synced = end;
        this.vouched = stated;
        this.isSyncing = false;
        for (const done of waiting) done();
        this.syncWaiting();
      });
  }
}
