/**
 * Reads and writes past the page cache, with O_DIRECT. For a long write, the kernel's new pages cost
 * more than the copy into an aligned buffer here. Where the flag is refused, the cache is used.
 */
import { ptr } from "bun:ffi";
import { closeSync, constants, openSync, readSync, write } from "node:fs";
import { promisify } from "node:util";
import { dropLeadingBytes } from "../../base/bytes.ts";
import { errnoOf } from "../../store/os/file-system.ts";
import type { OpenFile } from "./open-files.ts";
import { writeAll } from "./transfers.ts";

const PAGE_BYTES = 4_096;
const BUFFER_BYTES = 2 * 1_024 * 1_024;
const FREE_BUFFERS_MAX = 4;
const writeAsync = promisify(write);

function alignedBuffer(bytes: number): Uint8Array {
  const memory = new ArrayBuffer(bytes + PAGE_BYTES);
  return new Uint8Array(memory, PAGE_BYTES - (ptr(memory) % PAGE_BYTES), bytes);
}

/** Copies as much of `pieces` as fits into `buffer`, and returns the byte count. */
function gather(pieces: readonly Uint8Array[], buffer: Uint8Array): number {
  let bytes = 0;
  for (const piece of pieces) {
    const part = piece.subarray(0, buffer.length - bytes);
    buffer.set(part, bytes);
    bytes += part.length;
  }
  return bytes;
}

/** Opens the same file for direct transfers, whatever its name is by now. Returns null if that fails. */
function reopen({ fd }: OpenFile): number | null {
  if (process.platform !== "linux") return null;
  try {
    return openSync(`/proc/self/fd/${fd}`, constants.O_RDWR | constants.O_DIRECT);
  } catch {
    return null;
  }
}

/** Whether the file system takes no direct transfer at all, or none with this offset and length. */
const isRefusal = (cause: unknown): boolean => errnoOf(cause) === "EINVAL";

export class DirectIo {
  private readonly free: Uint8Array[] = [];

  async write(opened: OpenFile, at: number, pieces: Uint8Array[]): Promise<true> {
    const fd = reopen(opened);
    if (fd === null) return writeAll(opened, at, pieces);
    const buffer = this.free.pop() ?? alignedBuffer(BUFFER_BYTES);
    try {
      for (let [left, to] = [pieces, at]; left.length > 0; opened.writes++) {
        const { bytesWritten } = await writeAsync(fd, buffer, 0, gather(left, buffer), to);
        to += bytesWritten;
        left = dropLeadingBytes(left, bytesWritten);
      }
      return true;
    } catch (cause) {
      if (isRefusal(cause)) return await writeAll(opened, at, pieces);
      throw cause;
    } finally {
      closeSync(fd);
      if (this.free.length < FREE_BUFFERS_MAX) this.free.push(buffer);
    }
  }

  /** Returns the bytes read, or null if the read must go through the cache. */
  read(opened: OpenFile, at: number, into: Uint8Array): number | null {
    const fd = reopen(opened);
    if (fd === null) return null;
    try {
      const buffer = alignedBuffer(into.length);
      const count = readSync(fd, buffer, 0, buffer.length, at);
      into.set(buffer.subarray(0, count));
      return count;
    } catch (cause) {
      if (isRefusal(cause)) return null;
      throw cause;
    } finally {
      closeSync(fd);
    }
  }
}
