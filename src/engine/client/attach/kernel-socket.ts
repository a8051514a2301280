/**
 * The connection between the kernel's nbd driver and `cairn volume attach`. It is a socket pair that needs
 * no handshake, since netlink tells the kernel the size and the flags. Hot path.
 */
import { FFIType } from "bun:ffi";
import { setTimeout as sleep } from "node:timers/promises";
import { concatBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { ClientSocket } from "../../os/client-socket.ts";
import { adoptSocket } from "../../os/move-socket.ts";
import { fromLibc } from "../../store/os/libc.ts";
import type { FailoverGateway, GrantedExport } from "../../volume/attach/failover.ts";
import { clientHandlers, startSession } from "./socket-server.ts";

const AF_UNIX = 1;
/** SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC on Linux. */
const SOCKET_TYPE = 0x1 | 0x800 | 0x8_0000;
const [SOL_SOCKET, SO_SNDBUFFORCE, SHUT_RD, SHUT_RDWR] = [1, 32, 0, 2];
/** The send buffer at a handover, which must take all the last replies in one call. */
const LAST_REPLIES_BYTES = 64 * 1_024 * 1_024;
const QUIET_MS = 5;

function loadLibc() {
  const { i32, u32, ptr } = FFIType;
  const libc = fromLibc({
    socketpair: { args: [i32, i32, i32, ptr], returns: i32 },
    setsockopt: { args: [i32, i32, i32, ptr, u32], returns: i32 },
    shutdown: { args: [i32, i32], returns: i32 },
  });
  if (libc === null) throw new EngineError("FAILED", "no C library with socketpair is found");
  return libc;
}

/** A client's socket that can hold its replies back. */
class HoldingSocket extends ClientSocket {
  held: Uint8Array[] | null = null;
  /** It rises with each read and write. */
  activity = 0;

  override write(bytes: Uint8Array): void {
    this.activity++;
    if (this.held === null) super.write(bytes);
    else this.held.push(bytes.slice());
  }

  override onData(chunk: Uint8Array): void {
    this.activity++;
    super.onData(chunk);
  }
}

export type KernelSocket = {
  /** The kernel's end. The caller closes it once the kernel has it. */
  readonly fd: number;
  /** The export, whose size must be raised before the kernel's. */
  readonly served: { sizeBytes: number };
  /** Answers and flushes all requests, and takes no more. The process must exit as soon as it resolves. */
  handOver(failover: FailoverGateway): Promise<void>;
  /**
   * Fails the kernel's sends. One that waits for room in the socket holds a lock that a disconnect of the
   * device needs, and no signal ends that wait.
   */
  cut(): void;
};

/** Serves a granted export on a new socket pair. */
export async function openKernelSocket(
  name: string,
  { connection, sizeBytes, isReadOnly }: GrantedExport,
): Promise<KernelSocket> {
  const libc = loadLibc();
  const pair = Int32Array.of(-1, -1);
  libc.socketpair(AF_UNIX, SOCKET_TYPE, 0, pair);
  const [own = -1, theirs = -1] = pair;
  const served = { name, description: name, sizeBytes, isReadOnly };
  const opened = Promise.withResolvers<HoldingSocket>();
  let isOpen = true;
  const open = (socket: Bun.Socket<ClientSocket>): void => {
    const client = new HoldingSocket(socket);
    socket.data = client;
    startSession(client, connection, served, { isStructured: false, hasContext: false });
    opened.resolve(client);
  };
  const handlers = clientHandlers(open, () => {
    isOpen = false;
  });
  if (
    own < 0 ||
    !(await adoptSocket(own, handlers as Bun.SocketHandler<unknown, "uint8array">, true))
  )
    throw new EngineError("VOLUME_DEVICE", "cannot open a socket pair");
  const client = await opened.promise;
  // The kernel resends a request that it has sent only after a timeout, and one that it could not send
  // at once. Without replies it soon has nothing to send, and then its socket can be closed for requests.
  const handOver = async (failover: FailoverGateway): Promise<void> => {
    const held: Uint8Array[] = [];
    client.held = held;
    for (let seen = -1; seen !== client.activity || !failover.isFlushed; await sleep(QUIET_MS)) {
      seen = client.activity;
      failover.flush();
    }
    libc.setsockopt(own, SOL_SOCKET, SO_SNDBUFFORCE, Int32Array.of(LAST_REPLIES_BYTES), 4);
    libc.shutdown(own, SHUT_RD);
    client.held = null;
    client.write(concatBytes(...held));
    client.onDrain();
  };
  // A closed socket's descriptor may belong to something else by now.
  const cut = (): void => void (isOpen && libc.shutdown(own, SHUT_RDWR));
  return { fd: theirs, served, handOver, cut };
}
