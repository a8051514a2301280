/**
 * Limits the bytes that the kernel queues for a socket beyond those in flight. It would otherwise take
 * up to 4 MiB for a client that does not read, which count against a cgroup's memory.
 */
import { FFIType } from "bun:ffi";
import { fromLibc } from "../../store/os/libc.ts";

const UNSENT_BYTES_MAX = 128 * 1_024;
const IPPROTO_TCP = 6;
const TCP_NOTSENT_LOWAT = process.platform === "darwin" ? 0x201 : 25;

const { i32, ptr } = FFIType;
const load = () => fromLibc({ setsockopt: { args: [i32, i32, i32, ptr, i32], returns: i32 } });
let libc: ReturnType<typeof load> | undefined;

/** Sets the limit for a client's socket, which 0 lifts. A system without the option keeps its default. */
export function limitUnsentBytes(socket: object, bytes = UNSENT_BYTES_MAX): void {
  const { fd } = socket as { fd: number };
  if (libc === undefined) libc = load();
  libc?.setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, Int32Array.of(bytes), 4);
}
