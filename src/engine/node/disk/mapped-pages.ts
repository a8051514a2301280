/**
 * Keeps resident memory from growing with the store. LMDB maps the whole data file, and every page
 * that was read stays resident until the system is short of memory. Releasing a page costs only a
 * soft fault on the next read: it stays in the page cache, and the mapping is read-only, so no data
 * can be lost. Does nothing outside Linux. Call it only on a mapping that is known to be stable:
 * its environment is open and not about to be resized.
 */
import { FFIType } from "bun:ffi";
import { existsSync, openSync, readFileSync, readSync, realpathSync, statSync } from "node:fs";
import { fromLibc } from "../../store/libc.ts";

/** A mapping of a whole file. */
export type Mapping = { readonly path: string; readonly start: number; readonly bytes: number };

const MAPS = "/proc/self/maps";
const MADV_DONTNEED = 4;
const PAGE_BYTES = 4_096;
/** LMDB maps anew only when a file outgrows its mapping: beyond this share of it nothing is let go any more. */
const REGROWN_SHARE = 0.5;

/** How much of its mappings a process keeps: what is read again and again stays, a walk through the store does not pile up. */
const KEPT_BYTES = 8 * 1_024 * 1_024;
/** So much where nothing but single rows were asked for since the last look: to map them again and again was a twelfth of a read. */
const ASKED_KEPT_BYTES = 64 * 1_024 * 1_024;
/** It is looked after so long … */
const LOOK_MS = 10;
/** … sooner beside a commit of rows all over its file, whose thread may map 20 MiB in that time … */
const SCATTERED_LOOK_MS = 1;
/** … and within one long step after so many reads: a read needs a few pages, and the system maps sixteen around each. */
const READS_MAX = 32;
/** What an erased row counts as: most share their pages with the one before. */
const ERASED_READS = 1 / 4;

/** The mappings of one disk, and how much was read of them since somebody looked. */
export class MappedPages {
  private readonly mappings: Mapping[] = [];
  /** Of all files, the program's own among them, when the mappings were last let go. */
  private lowBytes = 0;
  private readCount = 0;
  private keptBytes = KEPT_BYTES;
  private writingCount = 0;
  private scatteredCount = 0;
  private timer: NodeJS.Timeout | null = null;

  /** Runs `open`, and keeps watch over the mappings of the file that it makes. */
  opening<T>(file: string, open: () => T): T {
    const others = mappingsOf(file).map(({ start }) => start);
    const opened = open();
    this.mappings.push(...mappingsOf(file).filter(({ start }) => !others.includes(start)));
    return opened;
  }

  /** So many more values are about to be read. */
  reading(count: number): void {
    this.keptBytes = KEPT_BYTES;
    this.count(count);
  }

  /** A row is about to be read for a client, who may ask for it again. */
  asked(): void {
    this.count(1);
  }

  /** A range has erased a row: all of its rows are one long step. */
  erased(): void {
    this.count(ERASED_READS);
  }

  private count(count: number): void {
    this.readCount += count;
    if (this.readCount >= READS_MAX) this.look();
    else this.lookSoon();
  }

  /** A commit reads pages too, on a thread of its own: what it changes, and what it frees. */
  async whileWriting<T>(write: () => Promise<T>, isScattered = false): Promise<T> {
    this.writingCount++;
    if (isScattered) this.scatteredCount++;
    this.keptBytes = KEPT_BYTES;
    if (isScattered) this.stopTimer();
    this.lookSoon();
    try {
      return await write();
    } finally {
      this.writingCount--;
      if (isScattered) this.scatteredCount--;
    }
  }

  /** Before the environments are closed: their addresses may then be anybody's. */
  close(): void {
    this.stopTimer();
    this.mappings.length = 0;
  }

  private stopTimer(): void {
    if (this.timer !== null) clearTimeout(this.timer);
    this.timer = null;
  }

  private lookSoon(): void {
    this.timer ??= setTimeout(
      () => {
        this.timer = null;
        this.look();
        if (this.writingCount > 0) this.lookSoon();
      },
      this.scatteredCount > 0 ? SCATTERED_LOOK_MS : LOOK_MS,
    ).unref();
  }

  private look(): void {
    this.readCount = 0;
    const { keptBytes } = this;
    if (this.writingCount === 0) this.keptBytes = ASKED_KEPT_BYTES;
    if (residentFileBytes() < this.lowBytes + keptBytes) return;
    for (const mapping of this.mappings) releasePages(mapping);
    this.lowBytes = residentFileBytes();
  }
}

/** Of this process, from the third number of statm (proc(5)), in pages; 0 where there is no such file. */
function residentFileBytes(): number {
  if (process.platform !== "linux") return 0;
  statm ??= { file: openSync("/proc/self/statm", "r"), text: Buffer.alloc(128) };
  const length = readSync(statm.file, statm.text, 0, statm.text.length, 0);
  return Number(statm.text.toString("latin1", 0, length).split(" ")[2]) * PAGE_BYTES;
}
let statm: { readonly file: number; readonly text: Buffer } | null = null;

/** The process's mappings of this file. */
export function mappingsOf(file: string): Mapping[] {
  if (process.platform !== "linux" || !existsSync(file)) return [];
  const path = realpathSync(file);
  return readFileSync(MAPS, "utf8")
    .split("\n")
    .filter((line) => line.endsWith(` ${path}`))
    .flatMap((line) => {
      const [start, end] = (line.split(" ", 1)[0] ?? "")
        .split("-")
        .map((each) => Number.parseInt(each, 16));
      return start === undefined || end === undefined ? [] : [{ path, start, bytes: end - start }];
    });
}

/** Makes the pages of the mapping that were read so far no longer resident in this process. */
export function releasePages({ path, start, bytes }: Mapping): void {
  const fileBytes = statSync(path, { throwIfNoEntry: false })?.size ?? Number.POSITIVE_INFINITY;
  if (fileBytes > bytes * REGROWN_SHARE) return;
  const length = Math.ceil(fileBytes / PAGE_BYTES) * PAGE_BYTES;
  madvise ??= openMadvise();
  madvise(start, length, MADV_DONTNEED); // advice: where it is not taken, memory stays as it was
}

type Madvise = (start: number, length: number, advice: number) => number;
let madvise: Madvise | null = null;

/** Without it nothing is let go. */
function openMadvise(): Madvise {
  return (
    fromLibc({ madvise: { args: [FFIType.u64, FFIType.u64, FFIType.i32], returns: FFIType.i32 } })
      ?.madvise ?? (() => -1)
  );
}
