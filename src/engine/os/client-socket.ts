/**
 * The socket of one NBD client. It keeps what the kernel does not take at once, and passes input to
 * whatever serves the client now: the handshake, a session or a relay. Hot path.
 */
import { concatBytes } from "../base/bytes.ts";
import type { Transport } from "../volume/nbd/output.ts";
import { REQUEST_BYTES } from "../volume/nbd/protocol.ts";
import { isDisconnect } from "../volume/nbd/request.ts";
import { detachSocket } from "./move-socket.ts";

/** A client that is being closed has this long to read its last replies. */
const LINGER_MS = 2_000;
/** How long pending requests are still answered after an NBD client has sent NBD_CMD_DISC and half-closed. */
const HALF_CLOSED_MS = 60_000;

export type NbdClientHandler = {
  push(chunk: Uint8Array): void;
  /** Called when some of the pending output has been sent. */
  drained(): void;
  /** Called when the node is stopping. */
  shutDown(): void;
  /** Called when the socket has closed. `isByClient` is true for an orderly close, not a timeout or a reset. */
  close(isByClient?: boolean): void;
};

/** A node's memory for the replies that its clients have yet to read. */
type ReplyMemory = {
  hold(client: { drain(): void; cut(): void }, bytes: number): void;
  add(bytes: number): void;
  mustPause(resume: () => void): boolean;
};

export class ClientSocket implements Transport {
  readonly id: string;
  served: NbdClientHandler = { push() {}, drained() {}, shutDown() {}, close() {} };
  hasEnded = false;
  isClosing = false;
  private isClosed = false;
  private socket: Bun.Socket<unknown>;
  private readonly queue: Uint8Array[] = [];
  private queuedBytes = 0;
  private readingBytes = 0;
  private readonly memory: ReplyMemory | null;
  private readonly reader = { drain: () => this.onDrain(), cut: () => this.socket.terminate() };
  private readonly resume = (): void => void (this.isClosing || this.served.drained());
  private linger: Timer | undefined;
  /** A copy of the last bytes received, to detect whether the client ended with NBD_CMD_DISC. */
  private tail: Uint8Array = new Uint8Array(0);

  constructor(socket: Bun.Socket<unknown>, memory: ReplyMemory | null = null) {
    this.socket = socket;
    this.memory = memory;
    this.id = `${socket.remoteAddress}:${socket.remotePort}`;
  }

  /** Switches to the TLS socket that `upgrade` returns. Closes instead if unencrypted output is still queued. */
  replaceSocket(upgrade: () => Bun.Socket<unknown>): void {
    if (this.queue.length > 0) this.close();
    else if (!this.isClosing) this.socket = upgrade();
  }

  /** Detaches the socket for another worker. Returns null if it has closed, or output is still pending. */
  release(): number | null {
    if (this.isClosing || this.queue.length > 0) return null;
    this.isClosing = true;
    return detachSocket(this.socket);
  }

  write(bytes: Uint8Array): void {
    if (this.isClosing) return;
    const taken = this.queue.length > 0 ? 0 : Math.max(0, this.socket.write(bytes));
    if (taken === bytes.length) return;
    this.queue.push(bytes.slice(taken));
    this.queuedBytes += bytes.length - taken;
    this.memory?.hold(this.reader, this.queuedBytes);
  }

  mustPause(): boolean {
    return this.memory?.mustPause(this.resume) === true;
  }

  countReading(bytes: number): void {
    if (this.isClosed) return;
    this.readingBytes += bytes;
    this.memory?.add(bytes);
  }

  unsentBytes(): number {
    return this.queuedBytes;
  }

  setReading(isOn: boolean): void {
    if (this.isClosing) return;
    if (isOn) this.socket.resume();
    else this.socket.pause();
  }

  close(): void {
    if (this.isClosing) return;
    this.isClosing = true;
    clearTimeout(this.linger);
    this.linger = setTimeout(() => this.socket.terminate(), LINGER_MS);
    this.socket.resume(); // unread input would turn the close into a reset, which loses replies
    if (this.queue.length === 0) this.socket.end();
  }

  onData(chunk: Uint8Array): void {
    this.tail =
      chunk.length >= REQUEST_BYTES
        ? chunk.slice(-REQUEST_BYTES)
        : concatBytes(this.tail.subarray(-REQUEST_BYTES), chunk);
    if (!this.isClosing) this.served.push(chunk);
  }

  /** Handles the client's half-close. After NBD_CMD_DISC it may still wait for replies, as libnbd does. */
  onEnd(): void {
    this.hasEnded = true;
    if (isDisconnect(this.tail.subarray(-REQUEST_BYTES)))
      this.linger ??= setTimeout(() => this.close(), HALF_CLOSED_MS);
    else {
      this.served.close(true);
      this.close();
    }
  }

  onDrain(): void {
    for (let bytes = this.queue[0]; bytes !== undefined; bytes = this.queue[0]) {
      const taken = Math.max(0, this.socket.write(bytes));
      this.queuedBytes -= taken;
      if (taken < bytes.length) {
        this.queue[0] = bytes.subarray(taken);
        break;
      }
      this.queue.shift();
    }
    this.memory?.hold(this.reader, this.queuedBytes);
    if (!this.isClosing) this.served.drained();
    else if (this.queue.length === 0) this.socket.end();
  }

  /** Handles a closed socket. After NBD_CMD_DISC, the client's pending requests get `graceMs` to finish. */
  onClose(graceMs = 0): void {
    this.isClosing = true;
    clearTimeout(this.linger);
    this.queue.length = this.queuedBytes = 0;
    this.memory?.hold(this.reader, 0);
    // The reads of a closed session may never end.
    this.countReading(-this.readingBytes);
    this.isClosed = true;
    if (graceMs > 0 && isDisconnect(this.tail.subarray(-REQUEST_BYTES)))
      setTimeout(() => this.served.close(), graceMs).unref();
    else this.served.close();
  }
}
