/**
 * Whole reads and writes of an open file, on the thread pool. One system call may move only a part.
 */
import { read, writev } from "node:fs";
import { setImmediate as nextTurn } from "node:timers/promises";
import { promisify } from "node:util";
import { dropLeadingBytes } from "../../base/bytes.ts";
import { readWithoutWaiting } from "./cached-read.ts";
import type { OpenFile } from "./open-files.ts";

/** The longest read that is first tried from the page cache. Longer ones always go to the thread pool. */
const CACHED_BYTES_MAX = 2 * 1_024 * 1_024;
/** The most buffers that one vectored write accepts (IOV_MAX). */
const PIECES_MAX = 1_024;

const readAsync = promisify(read);
const writeAsync = promisify(writev);

/** Returns how many bytes it has read, which is less than asked for only at the end of the file. */
export async function readAll({ fd }: OpenFile, at: number, into: Uint8Array): Promise<number> {
  let done = 0;
  if (into.length <= CACHED_BYTES_MAX) {
    // A missed `readCached` has started the disk read, which often ends within one event-loop
    // iteration.
    await nextTurn();
    done = Math.max(0, readWithoutWaiting(fd, at, into, 0, into.length));
  }
  for (let count = 1; done < into.length && count > 0; done += count)
    count = (await readAsync(fd, into, done, into.length - done, at + done)).bytesRead;
  return done;
}

export async function writeAll(opened: OpenFile, at: number, pieces: Uint8Array[]): Promise<true> {
  for (let [left, to] = [pieces, at]; left.length > 0; opened.writes++) {
    const { bytesWritten } = await writeAsync(opened.fd, left.slice(0, PIECES_MAX), to);
    to += bytesWritten;
    left = dropLeadingBytes(left, bytesWritten);
  }
  return true;
}
