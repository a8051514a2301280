/**
 * Asynchronous fsync and write-through by io_submit(2), without the runtime's thread pool. The
 * event loop collects completions itself (`node/os/turn.ts`). With the thread pool, a put costs a
 * sixth more CPU and 6% more time. A hung disk blocks only those who wait for it, as long as its
 * queue has room. Falls back to a thread if the system or sandbox lacks these calls.
 */
import { FFIType, ptr } from "bun:ffi";
import { fdatasync, readdirSync, readFileSync, readlinkSync, write } from "node:fs";
import { constants } from "node:os";
import { promisify } from "node:util";
import { fromLibc } from "../../store/libc.ts";
import { Poller } from "../os/poll.ts";
import { pollInTurns, type Wait, waitInTurns } from "../os/turn.ts";

/** The first `length` bytes of `bytes`, to be written at file offset `at`. */
type Pages = { readonly bytes: Uint8Array; readonly length: number; readonly at: number };
/** With null, flushes what was written earlier. */
type Flush = (fd: number, pages: Pages | null) => Promise<void>;
/** Keeps the pages alive while the disk reads them. */
type Waiter = { readonly pages: Pages | null; resolve(): void; reject(error: Error): void };

/** System call numbers; the C library has no wrappers for these. */
const CALLS: Partial<
  Record<string, { readonly setup: number; readonly submit: number; readonly events: number }>
> = {
  x64: { setup: 206, submit: 209, events: 208 },
  arm64: { setup: 0, submit: 2, events: 4 },
};
/** Maximum concurrent flushes. A process has only one busy journal. */
const SLOTS = 8;
/**
 * Sizes of struct iocb and struct io_event (linux/aio_abi.h), and the largest size of struct
 * epoll_event.
 */
const REQUEST_BYTES = 64;
const EVENT_BYTES = 32;
const WATCH_BYTES = 16;
/** An offset inside the `data` field, whether or not the struct is packed. */
const WATCH_TAG_AT = 8;
const PWRITE = 1;
const FDSYNC = 3;
const TELLS_BY_FD = 1;
const CLOEXEC = 0o2_000_000;
const EPOLL_ADD = 1;
const EPOLLIN = 1;
/**
 * Edge-triggered: one event per completed flush. This saves reading the counter, a system call that
 * would delay a vote.
 */
const EPOLLET = 2 ** 31;
const WORD = 2 ** 32;
/** A signal may interrupt the call that fetches completions. */
const FETCHES_MAX = 3;

let flushing: Flush | null = null;
let pollMs = 0;

/**
 * Makes this process poll instead of sleeping while flushes are at most `withinUs` apart
 * (`node/os/poll.ts`). 0 disables polling.
 */
export function pollBetweenFlushes(withinUs: number): void {
  pollMs = withinUs / 1_000;
}

/**
 * Like fdatasync(2): the data is durable when it resolves. Rejects with the system error, whose
 * name is in `code`.
 */
export function flush(fd: number): Promise<void> {
  flushing ??= byKernel() ?? byThread;
  return flushing(fd, null);
}

/**
 * Durably writes pages to a file opened with O_DIRECT and O_DSYNC. The pages must not change until
 * it finishes. A short write is EIO.
 */
export function writeThrough(fd: number, pages: Pages): Promise<void> {
  flushing ??= byKernel() ?? byThread;
  return flushing(fd, pages);
}

async function byThread(fd: number, pages: Pages | null): Promise<void> {
  if (pages === null) return promisify(fdatasync)(fd);
  const { bytesWritten } = await promisify(write)(fd, pages.bytes, 0, pages.length, pages.at);
  if (bytesWritten < pages.length) throw systemError(constants.errno.EIO);
}

function byKernel(): Flush | null {
  const calls = process.platform === "linux" ? CALLS[process.arch] : undefined;
  const loops = loopFds();
  if (calls === undefined || loops.length === 0) return null;
  const libc = fromLibc({
    syscall: {
      args: [FFIType.i64, FFIType.u64, FFIType.u64, FFIType.u64, FFIType.u64, FFIType.u64],
      returns: FFIType.i64_fast,
    },
    sched_yield: { args: [], returns: FFIType.i32 },
    eventfd: { args: [FFIType.u32, FFIType.i32], returns: FFIType.i32 },
    epoll_create1: { args: [FFIType.i32], returns: FFIType.i32 },
    epoll_ctl: { args: [FFIType.i32, FFIType.i32, FFIType.i32, FFIType.ptr], returns: FFIType.i32 },
    epoll_wait: {
      args: [FFIType.i32, FFIType.ptr, FFIType.i32, FFIType.i32],
      returns: FFIType.i32,
    },
  });
  const context = new BigUint64Array(1);
  if (libc === null || libc.syscall(calls.setup, SLOTS, ptr(context), 0, 0, 0) !== 0) return null;
  const ring = Number(context[0]);
  const ended = libc.eventfd(0, CLOEXEC);
  const watcher = libc.epoll_create1(CLOEXEC);
  const watched = new DataView(new ArrayBuffer(WATCH_BYTES));
  const watch = (fd: number): boolean => {
    watched.setUint32(0, fd === ended ? EPOLLIN + EPOLLET : EPOLLIN, true);
    watched.setInt32(WATCH_TAG_AT, fd, true);
    return libc.epoll_ctl(watcher, EPOLL_ADD, fd, ptr(watched)) === 0;
  };
  if (![ended, ...loops].every(watch)) return null;

  const requests = new DataView(new ArrayBuffer(SLOTS * REQUEST_BYTES));
  const addresses = new BigUint64Array(SLOTS);
  for (let slot = 0; slot < SLOTS; slot++) {
    const at = slot * REQUEST_BYTES;
    requests.setUint32(at, slot, true);
    requests.setUint32(at + 56, TELLS_BY_FD, true);
    requests.setInt32(at + 60, ended, true);
    addresses[slot] = BigInt(ptr(requests) + at);
  }
  const events = new DataView(new ArrayBuffer(SLOTS * EVENT_BYTES));
  const waiters: (Waiter | null)[] = Array.from({ length: SLOTS }, () => null);

  const end = (slot: number, result: number): void => {
    const waiter = waiters[slot];
    waiters[slot] = null;
    if (result === (waiter?.pages?.length ?? 0)) waiter?.resolve();
    else waiter?.reject(systemError(result < 0 ? -result : constants.errno.EIO));
  };
  const fetchEnded = (): number =>
    Number(libc.syscall(calls.events, ring, 0, SLOTS, ptr(events), 0));
  const take = (): void => {
    let count = fetchEnded();
    for (let left = FETCHES_MAX - 1; count < 0 && left > 0; left--) count = fetchEnded();
    for (let at = 0; at < count * EVENT_BYTES; at += EVENT_BYTES)
      end(events.getUint32(at, true), events.getInt32(at + 16, true));
    if (count >= 0) return;
    flushing = byThread; // later events could no longer be matched to their flushes
    for (const slot of waiters.keys()) end(slot, -constants.errno.EIO);
  };
  const hasCome = (withinMs = 0): boolean => {
    if (libc.epoll_wait(watcher, ptr(watched), 1, withinMs) !== 1) return false;
    if (watched.getInt32(WATCH_TAG_AT, true) === ended) take();
    return true;
  };
  const wait: Wait = (forMs) => {
    hasCome(forMs);
    return waiters.some((waiter) => waiter !== null);
  };
  const poller = new Poller({ hasCome, giveWay: libc.sched_yield, nowMs: () => performance.now() });
  return (fd, pages) => {
    const slot = waiters.indexOf(null);
    if (slot < 0) return byThread(fd, pages);
    describe(requests, slot * REQUEST_BYTES, fd, pages);
    if (
      libc.syscall(
        calls.submit,
        ring,
        1,
        ptr(addresses) + slot * addresses.BYTES_PER_ELEMENT,
        0,
        0,
      ) !== 1
    )
      return byThread(fd, pages);
    if (poller.asked(pollMs)) pollInTurns(poller.poll);
    return new Promise((resolve, reject) => {
      waiters[slot] = { pages, resolve, reject };
      waitInTurns(wait);
    });
  };
}

/** Fills in the fields that differ between requests. */
function describe(requests: DataView, at: number, fd: number, pages: Pages | null): void {
  requests.setUint16(at + 16, pages === null ? FDSYNC : PWRITE, true);
  requests.setInt32(at + 20, fd, true);
  setU64(requests, at + 24, pages === null ? 0 : ptr(pages.bytes));
  setU64(requests, at + 32, pages?.length ?? 0);
  setU64(requests, at + 40, pages?.at ?? 0);
}

function setU64(view: DataView, at: number, value: number): void {
  view.setUint32(at, value >>> 0, true);
  view.setUint32(at + 4, Math.floor(value / WORD), true);
}

/**
 * The runtime's epoll descriptors, which can themselves be watched (epoll(7)). Excludes watchers
 * from earlier loads of this module, because the kernel refuses chains longer than five.
 */
function loopFds(): number[] {
  const isLoop = (fd: string): boolean =>
    told(() => readlinkSync(`/proc/self/fd/${fd}`)) === "anon_inode:[eventpoll]";
  const watchedBy = (fd: string): string[] =>
    told(() => readFileSync(`/proc/self/fdinfo/${fd}`, "latin1"))?.match(/(?<=^tfd: +)\d+/gm) ?? [];
  const loops = told(() => readdirSync("/proc/self/fd"))?.filter(isLoop) ?? [];
  return loops
    .filter((fd) => !watchedBy(fd).some((watched) => loops.includes(watched)))
    .map(Number);
}

/**
 * Null if the system does not provide it or the descriptor is already closed, like the one used to
 * list them.
 */
function told<T>(read: () => T): T | null {
  try {
    return read();
  } catch {
    return null;
  }
}

function systemError(errno: number): Error {
  const [code = `errno ${errno}`] =
    Object.entries(constants.errno).find(([, number]) => number === errno) ?? [];
  return Object.assign(new Error(`${code}: a flush failed`), { code });
}
