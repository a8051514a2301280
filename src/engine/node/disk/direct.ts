/**
 * Sequential file writes that bypass the page cache (O_DIRECT and O_DSYNC, open(2)). The disk has
 * started when the call returns, without waiting for a kernel thread, and a disk with FUA needs no
 * flush. Whole pages are written: the existing bytes before the data, zeros after it. A file never
 * grows. Ordinary calls are used on file systems where direct I/O would block the caller, and for
 * files opened elsewhere. Hot path: one copy, no allocation.
 */
import { ptr } from "bun:ffi";
import { closeSync, constants, openSync, readSync, statfsSync, writeSync } from "node:fs";
import { EngineError } from "../../base/errors.ts";
import { flush, writeThrough } from "./flush.ts";

/** A multiple of every disk's sector. */
export const PAGE_BYTES = 4_096;
/**
 * Each file keeps a buffer of this size. A longer write gets its own buffer, held until the next
 * write.
 */
const KEPT_BYTES = 256 * 1_024;
/** ext4 and XFS, as statfs(2) names them. */
const DIRECT_TYPES = [0xef53, 0x5846_5342];

/**
 * A file's last write: `pages` starts with the file's bytes `[from, to)`; `to` is -1 if they are
 * unknown. Invariant: `from` is page-aligned.
 */
type Staged = { readonly kept: Uint8Array; pages: Uint8Array; from: number; to: number };

/** By descriptor. */
const staged = new Map<number, Staged>();

/** Opens an existing file for alternating calls of `writeAt` and `makeDurable`. */
export function openDirect(path: string): number {
  if (process.platform !== "linux" || !DIRECT_TYPES.includes(statfsSync(path).type))
    return openSync(path, "r+");
  try {
    const fd = openSync(path, constants.O_RDWR | constants.O_DIRECT | constants.O_DSYNC);
    const kept = alignedPages(KEPT_BYTES);
    staged.set(fd, { kept, pages: kept, from: 0, to: 0 });
    return fd;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "EINVAL")
      return openSync(path, "r+"); // the mount does not support O_DIRECT
    throw error;
  }
}

export function closeDirect(fd: number): void {
  staged.delete(fd);
  closeSync(fd);
}

/**
 * Writes to our buffer or to the page cache. Call `makeDurable` before the next write. Throws
 * STORE_TRUNCATED if the file has been truncated.
 */
export function writeAt(fd: number, bytes: Uint8Array, at: number): void {
  const last = staged.get(fd);
  if (last !== undefined) stage(fd, last, bytes, at);
  else
    for (let done = 0; done < bytes.length; )
      done += writeSync(fd, bytes, done, bytes.length - done, at + done);
}

/** Resolves when the last `writeAt` is on disk. Rejects with the system error. */
export function makeDurable(fd: number): Promise<void> {
  const last = staged.get(fd);
  return last === undefined
    ? flush(fd)
    : writeThrough(fd, {
        bytes: last.pages,
        length: wholePages(last.to - last.from),
        at: last.from,
      });
}

function stage(fd: number, last: Staged, bytes: Uint8Array, at: number): void {
  const before = at % PAGE_BYTES;
  const from = at - before;
  const length = wholePages(before + bytes.length);
  const pages = length <= KEPT_BYTES ? last.kept : alignedPages(length);
  if (at < last.from || at > last.to) {
    last.to = -1; // a failed read may have changed the pages
    if (before > 0 && readSync(fd, pages, 0, PAGE_BYTES, from) < PAGE_BYTES)
      throw new EngineError(
        "STORE_TRUNCATED",
        `the file ends before ${from + PAGE_BYTES}, where it is written`,
      );
  } else if (pages !== last.pages || from !== last.from)
    pages.set(last.pages.subarray(from - last.from, at - last.from));
  pages.set(bytes, before);
  pages.fill(0, before + bytes.length, length);
  last.pages = pages;
  last.from = from;
  last.to = at + bytes.length;
}

const wholePages = (bytes: number): number => Math.ceil(bytes / PAGE_BYTES) * PAGE_BYTES;

function alignedPages(length: number): Uint8Array {
  const buffer = new ArrayBuffer(length + PAGE_BYTES);
  return new Uint8Array(buffer, wholePages(ptr(buffer)) - ptr(buffer), length);
}
