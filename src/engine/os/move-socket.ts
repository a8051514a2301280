/**
 * Moves a connected socket to another thread. The runtime cannot post a socket, but the threads of a
 * process share their descriptors: one thread duplicates the descriptor and closes its own, and the
 * other one makes a socket of the duplicate.
 */
import { FFIType } from "bun:ffi";
import { closeSync } from "node:fs";
import { EngineError } from "../base/errors.ts";
import { fromLibc } from "../store/os/libc.ts";

/** The ioctl that sets close-on-exec, so that no child inherits a client. fcntl(2) would need a variadic call. */
const FIOCLEX = process.platform === "darwin" ? 0x2000_6601 : 0x5451;
const [SOL_SOCKET, SO_LINGER] = process.platform === "darwin" ? [0xffff, 0x80] : [1, 13];
/** A `struct linger` that is turned off, so that a close is orderly. */
const NO_LINGER = new Int32Array(2);

const { i32, ptr, u64 } = FFIType;
const load = () =>
  fromLibc({
    dup: { args: [i32], returns: i32 },
    ioctl: { args: [i32, u64], returns: i32 },
    setsockopt: { args: [i32, i32, i32, ptr, i32], returns: i32 },
  });
let libc: ReturnType<typeof load> | undefined;

export type MovableSocket = Pick<Bun.Socket<unknown>, "terminate">;

/** Duplicates a socket's descriptor and closes the socket. Null means that this failed, and the connection is lost. */
export function detachSocket(socket: MovableSocket): number | null {
  libc ??= load();
  if (libc === null)
    throw new EngineError("FAILED", "no C library with dup is found on this system");
  // The runtime's types lack `fd`, which its own `node:net` uses.
  const fd = libc.dup((socket as MovableSocket & { fd: number }).fd);
  // With bytes in flight both ways, the runtime's `close` shuts the connection down and discards its input.
  // `terminate` only marks it to be reset at its last close, and that mark can be taken back.
  socket.terminate();
  if (fd < 0) return null;
  libc.setsockopt(fd, SOL_SOCKET, SO_LINGER, NO_LINGER, NO_LINGER.byteLength);
  libc.ioctl(fd, FIOCLEX);
  return fd;
}

/** Wraps a descriptor in a socket. On failure it resolves to false, and calls no handler. */
export async function adoptSocket<Data, Binary extends Bun.BinaryType>(
  fd: number,
  handlers: Bun.SocketHandler<Data | null, Binary>,
  allowHalfOpen: boolean,
): Promise<boolean> {
  const options = { fd, data: null, socket: handlers, allowHalfOpen };
  try {
    // The types of `connect` lack the form that `FdSocketOptions` describes.
    await Bun.connect(options as unknown as Bun.TCPSocketConnectOptions);
    return true;
  } catch {
    closeSync(fd);
    return false;
  }
}
