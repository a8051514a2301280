/**
 * Keeps the stdout and stderr pipes blocking, as the shell passed them. The runtime makes a pipe
 * non-blocking for every process that shares it, so in `(cairn kv get key; cat big) | slow` it is
 * `cat` that would lose output.
 */
import { FFIType } from "bun:ffi";
import { fstatSync } from "node:fs";
import { fromLibc } from "../../engine/store/os/libc.ts";

const F_GETFL = 3;
const F_SETFL = 4;
const O_NONBLOCK = 0o4000;

/**
 * Makes stdout and stderr pipes blocking again at exit. Linux only: other systems have different
 * constants and pass the third argument differently.
 */
export function restoreBlockingPipes(): void {
  if (process.platform !== "linux") return;
  process.on("exit", () => {
    const pipes = [1, 2].filter(isPipe);
    if (pipes.length === 0) return;
    const libc = fromLibc({
      fcntl: { args: [FFIType.i32, FFIType.i32, FFIType.i32], returns: FFIType.i32 },
    });
    for (const fd of pipes) {
      const flags = libc?.fcntl(fd, F_GETFL, 0) ?? -1;
      if (flags >= 0) libc?.fcntl(fd, F_SETFL, flags & ~O_NONBLOCK);
    }
  });
}

function isPipe(fd: number): boolean {
  try {
    return fstatSync(fd).isFIFO();
  } catch {
    return false; // the descriptor is closed
  }
}
