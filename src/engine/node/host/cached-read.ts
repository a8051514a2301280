/**
 * A read that never waits for the disk: preadv2(2) with RWF_NOWAIT. A trip through the thread pool
 * costs ten times as much as a cached read, so only the reads that miss the cache should take it.
 */
import { FFIType, ptr } from "bun:ffi";
import { invariant } from "../../base/invariant.ts";
import { fromLibc } from "../../store/os/libc.ts";

const RWF_NOWAIT = 8;
const { i32, i64, i64_fast: count, ptr: pointer } = FFIType;
const load = () =>
  fromLibc({ preadv2: { args: [i32, pointer, i32, i64, i32], returns: count } })?.preadv2 ?? null;
let preadv2: ReturnType<typeof load> | undefined;
/** One `struct iovec`, in little-endian halves. */
const vector = new Uint32Array(4);

/** Reads from the page cache only. Returns the byte count, 0 at end of file, or -1 on a miss or without support. */
export function readWithoutWaiting(
  fd: number,
  at: number,
  into: Uint8Array,
  offset: number,
  length: number,
): number {
  if (preadv2 === undefined) preadv2 = load();
  if (preadv2 === null || length === 0) return -1;
  invariant(offset >= 0 && offset + length <= into.length, "a read stays inside its buffer");
  const address = ptr(into) + offset;
  vector[0] = address;
  vector[1] = address / 2 ** 32;
  vector[2] = length;
  return Number(preadv2(fd, vector, 1, at, RWF_NOWAIT));
}
