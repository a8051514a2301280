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
/**
 * LMDB remaps only when a file outgrows its mapping. Once the file exceeds this share of the
 * mapping, no more pages are released.
 */
const REGROWN_SHARE = 0.5;

/**
 * How much of its mappings a process keeps resident. Hot pages stay, but a scan of the store does
 * not accumulate.
 */
const KEPT_BYTES = 8 * 1_024 * 1_024;
/**
 * The limit if only single rows were read since the last check. Remapping them repeatedly cost a
 * twelfth of each read.
 */
const ASKED_KEPT_BYTES = 64 * 1_024 * 1_024;
/** Resident memory is checked after this time … */
const LOOK_MS = 10;
/** … sooner during a commit of scattered rows, whose thread can map 20 MiB in that time … */
const SCATTERED_LOOK_MS = 1;
/**
 * … and after this many reads within one long step. A read needs a few pages, and the system maps
 * sixteen around each.
 */
const READS_MAX = 32;
/** How many reads an erased row counts as. Most share their pages with the previous row. */
const ERASED_READS = 1 / 4;

/** The mappings of one disk, and the number of reads since the last check. */
export class MappedPages {
  private mappings: Mapping[] = [];
  /** By file, where its mappings begin. */
  private readonly starts = new Map<string, number[]>();
  /** Resident bytes of all mapped files, including the program itself, after the last release. */
  private lowBytes = 0;
  private readCount = 0;
  private keptBytes = KEPT_BYTES;
  private writingCount = 0;
  private scatteredCount = 0;
  private timer: NodeJS.Timeout | null = null;

  /** Runs `open` and tracks the mappings of `file` that it creates. */
  opening<T>(file: string, open: () => T): T {
    const others = mappingsOf(file).map(({ start }) => start);
    const opened = open();
    const own = mappingsOf(file).filter(({ start }) => !others.includes(start));
    this.mappings.push(...own);
    this.starts.set(
      file,
      own.map(({ start }) => start),
    );
    return opened;
  }

  /** Call before closing the environment of `file`, after which its addresses may be reused. */
  closing(file: string): void {
    const gone = this.starts.get(file) ?? [];
    this.mappings = this.mappings.filter(({ start }) => !gone.includes(start));
    this.starts.delete(file);
  }

  /** Notes that `count` more values are about to be read. */
  reading(count: number): void {
    this.keptBytes = KEPT_BYTES;
    this.count(count);
  }

  /** Notes that a row is about to be read for a client, who may ask for it again. */
  asked(): void {
    this.count(1);
  }

  /** Notes that a range deletion erased a row. The whole range is one long step. */
  erased(): void {
    this.count(ERASED_READS);
  }

  private count(count: number): void {
    this.readCount += count;
    if (this.readCount >= READS_MAX) this.look();
    else this.lookSoon();
  }

  /**
   * A commit also reads pages, on its own thread: those that it changes and those that it frees.
   */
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

  /** Call before closing the environments, after which their addresses may be reused. */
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

/**
 * This process's resident file-backed memory, from the third field of statm (proc(5)), which counts
 * pages. 0 if there is no such file.
 */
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

/** Drops the mapping's resident pages from this process. */
export function releasePages({ path, start, bytes }: Mapping): void {
  const fileBytes = statSync(path, { throwIfNoEntry: false })?.size ?? Number.POSITIVE_INFINITY;
  if (fileBytes > bytes * REGROWN_SHARE) return;
  const length = Math.ceil(fileBytes / PAGE_BYTES) * PAGE_BYTES;
  madvise ??= openMadvise();
  madvise(start, length, MADV_DONTNEED); // only advice: if it fails, nothing changes
}

type Madvise = (start: number, length: number, advice: number) => number;
let madvise: Madvise | null = null;

/** Without madvise, nothing is released. */
function openMadvise(): Madvise {
  return (
    fromLibc({ madvise: { args: [FFIType.u64, FFIType.u64, FFIType.i32], returns: FFIType.i32 } })
      ?.madvise ?? (() => -1)
  );
}
