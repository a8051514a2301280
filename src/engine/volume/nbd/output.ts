/**
 * The replies of one NBD connection. They are gathered and leave in one write. A read that can be
 * served at once is placed straight into the gathering buffer. While a simple reply is sent in
 * several pieces, all other replies wait, because nothing may come in between. Hot path.
 */

/** A connection's socket. */
export type Transport = {
  /** Sends all the bytes. Those that cannot be sent yet are copied, so the caller may reuse its buffer. */
  write(bytes: Uint8Array): void;
  unsentBytes(): number;
  /** Whether the node's memory for replies is full. If so, the session is told once it has room. */
  mustPause?(): boolean;
  /** Counts the buffer of a read against that memory, or with a negative number gives it back. */
  countReading?(bytes: number): void;
  setReading(isOn: boolean): void;
  /** Whether the client has closed its side. */
  readonly hasEnded?: boolean;
  /** Closes the connection once all written bytes are sent. */
  close(): void;
};

/** The buffer's size, which fits one piece of a long read. */
const BUFFER_BYTES = 260 * 1_024;
const NO_BUFFER: Uint8Array = new Uint8Array(0);
/** The pool of free buffers. A connection borrows one only between two flushes, so a few are enough. */
const spares: Uint8Array[] = [];
const SPARES_MAX = 4;

export class NbdOutput {
  /** The buffer in which to build a reply. It is valid from `reserve` until the next other call. */
  buffer = NO_BUFFER;
  private readonly transport: Transport;
  private used = 0;
  private held: Uint8Array[] | null = null;
  private heldBytes = 0;

  constructor(transport: Transport) {
    this.transport = transport;
  }

  /** Bytes that the client could read but has not. */
  get unreadBytes(): number {
    return this.used + this.transport.unsentBytes();
  }

  get waitingBytes(): number {
    return this.unreadBytes + this.heldBytes;
  }

  /** Where in `buffer` a reply of this size can be built, or -1. `commit` then sends it. */
  reserve(bytes: number): number {
    return this.held === null ? this.allocate(bytes) : -1;
  }

  commit(bytes: number): void {
    this.used += bytes;
  }

  reply(bytes: Uint8Array): void {
    if (this.held === null) this.add(bytes);
    else {
      this.held.push(bytes);
      this.heldBytes += bytes.length;
    }
  }

  /** Sends one piece of a long reply. Other replies are held back until its last piece. */
  piece(bytes: Uint8Array, isLast: boolean): void {
    const held = this.held ?? [];
    this.add(bytes);
    this.held = isLast ? null : held;
    if (!isLast) return;
    this.heldBytes = 0;
    for (const each of held) this.add(each);
  }

  flush(): void {
    const { buffer, used } = this;
    if (buffer === NO_BUFFER) return;
    this.buffer = NO_BUFFER;
    this.used = 0;
    if (used > 0) this.transport.write(buffer.subarray(0, used));
    if (spares.length < SPARES_MAX) spares.push(buffer);
  }

  private allocate(bytes: number): number {
    if (this.used + bytes > BUFFER_BYTES) this.flush();
    if (bytes > BUFFER_BYTES) return -1;
    if (this.buffer === NO_BUFFER) this.buffer = spares.pop() ?? new Uint8Array(BUFFER_BYTES);
    return this.used;
  }

  private add(bytes: Uint8Array): void {
    const at = this.allocate(bytes.length);
    if (at < 0) this.transport.write(bytes);
    else {
      this.buffer.set(bytes, at);
      this.used += bytes.length;
    }
  }
}
