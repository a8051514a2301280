/**
 * Bindings to the system's C library, for the few calls that the runtime lacks: locks, reserving
 * disk space, releasing pages, and Unix datagrams. Never loads another library.
 */
import { dlopen, type FFIFunction, FFIType, type Library } from "bun:ffi";
import { EngineError } from "../../base/errors.ts";

/** Binds functions of libc. Returns null if no library has all of them. */
export function fromLibc<const Functions extends Record<string, FFIFunction>>(
  functions: Functions,
): Library<Functions>["symbols"] | null {
  const isArm = process.arch === "arm64";
  const libraries =
    process.platform === "darwin"
      ? ["libSystem.B.dylib"]
      : ["libc.so.6", `libc.musl-${isArm ? "aarch64" : "x86_64"}.so.1`];
  for (const library of libraries) {
    try {
      return dlopen(library, functions).symbols;
    } catch {
      // This library is missing or lacks a function, so try the next.
    }
  }
  return null;
}

const LOCKS = { shared: 1, exclusive: 2, none: 8 };
const LOCK_NB = 4;
let flockCall: ((fd: number, operation: number) => number) | undefined;

/**
 * flock(2). False if another process, or another descriptor of this one, holds a conflicting lock.
 */
export function flock(fd: number, lock: keyof typeof LOCKS, waits = false): boolean {
  flockCall ??= fromLibc({
    flock: { args: [FFIType.i32, FFIType.i32], returns: FFIType.i32 },
  })?.flock;
  if (flockCall === undefined)
    throw new EngineError("FAILED", "no C library with flock is found on this system");
  return flockCall(fd, LOCKS[lock] | (waits ? 0 : LOCK_NB)) === 0;
}
