/**
 * One socket of a link: runs the handshake, then encrypts outgoing frames and decrypts incoming
 * ones. `link.ts` and `listener.ts` use it for the two ends. All waiting is bounded: the handshake
 * by a total deadline, queued output in bytes, and a stalled reader by a timeout. The frames of one
 * event-loop turn go out in one write. An empty frame means goodbye, which distinguishes a clean
 * close from a cut connection. It uses the runtime's own sockets, because `node:net` costs about 10
 * µs more per message on each side and copies queued data. Never authorises or reconnects.
 */

import { concatBytes, freeBuffer, putBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { IDLE_LINK_MS } from "../../host/link-watch.ts";
import { detachSocket } from "../../os/move-socket.ts";
import { writeVectored } from "../../os/write-vectored.ts";
import { FRAME_BYTES_MAX, FrameDecoder } from "../../wire/frame.ts";
import {
  advanceHandshake,
  type Handshake,
  type HandshakeStep,
  type LinkSession,
  nextHandshakeBytes,
} from "../../wire/handshake.ts";
import { FrameDecryptor, FrameEncryptor } from "../../wire/sealed.ts";

/**
 * A buffer for coalescing small pieces, since every write wakes the peer. Larger output uses a vectored
 * write, which is then cheaper than the copy.
 */
const GATHERED = new Uint8Array(64 * 1_024);
/** How long a socket may take to send its goodbye before it is closed. */
const LINGER_MS = 1_000;

/** The socket methods that a channel uses. A write may be partial; `drain` then signals free buffer space. */
export type ChannelSocket = Pick<
  Bun.Socket<unknown>,
  "write" | "shutdown" | "end" | "pause" | "resume" | "setNoDelay" | "setKeepAlive" | "terminate"
>;

/** A channel on its way to another thread. It has received one frame, and sent none. */
export type MovedChannel = {
  readonly fd: number;
  readonly name: string;
  readonly session: LinkSession;
  readonly firstPayload: Uint8Array;
  /** The bytes that were read after the first frame. */
  readonly rest: Uint8Array;
};

/** Socket handlers other than `open`. The socket's data is null for a refused connection. */
export const channelHandlers = {
  binaryType: "uint8array", // a piece of a `Buffer` is always a view (see `dataViewOf`)
  data: ({ data }, bytes: Uint8Array) => {
    if (data?.take(bytes) === true) freeBuffer(bytes);
  },
  drain: ({ data }) => data?.drain(),
  close: ({ data }, cause) => data?.gone(cause),
  error: (_, error) => {
    throw error; // our own bug: a connection error closes the socket instead
  },
} satisfies Bun.SocketHandler<Channel | null, "uint8array">;

export type ChannelLimits = {
  /** The handshake timeout, from the creation of the socket until both sides are authenticated. */
  readonly handshakeMs: number;
  /** A peer that reads none of the pending output for this long is considered gone. */
  readonly stallMs: number;
  readonly frameBytesMax: number;
};

export const CHANNEL_LIMITS: ChannelLimits = {
  handshakeMs: 5_000,
  stallMs: 30_000,
  frameBytesMax: FRAME_BYTES_MAX,
};

export type ChannelHooks = {
  /** Called when the handshake is done. */
  opened(session: LinkSession): void;
  frame(payload: Uint8Array): void;
  /** Called when queued output has been written to the socket. */
  drained(): void;
  /**
   * Called once, as the last hook; `reason` is null if the peer said goodbye. Not called after
   * `close`.
   */
  closed(reason: EngineError | null): void;
};

export class Channel {
  /** The peer's name, for error messages. */
  readonly name: string;
  /** The bytes read from the socket so far. */
  receivedBytes = 0;
  /** The socket, which is null before it connects and after it closes. */
  private socket: ChannelSocket | null = null;
  private limits: ChannelLimits;
  private readonly hooks: ChannelHooks;
  private readonly allows: (publicKey: Uint8Array) => boolean;
  private handshake: Handshake | null;
  private message: Uint8Array = new Uint8Array(0);
  /** The session keys, kept only while the channel can still be moved to another thread. */
  private session: LinkSession | null = null;
  private sealer: FrameEncryptor | null = null;
  private opener: FrameDecryptor | null = null;
  private readonly decoder: FrameDecoder;
  /** Plaintext payloads queued before the handshake finished. */
  private early: (readonly Uint8Array[])[] = [];
  private outbox: Uint8Array[] = [];
  private waitingBytes = 0;
  private isFlushPlanned = false;
  private hadSeveral = false;
  private isBlocked = false;
  private isReading = true;
  private isPumping = false;
  /** The channel's state. While it `leaves`, it sends its remaining output and calls no more hooks. */
  private phase: "open" | "leaves" | "over" = "open";
  private deadline: NodeJS.Timeout;
  private stall: NodeJS.Timeout | undefined;

  constructor(options: {
    name: string;
    limits: ChannelLimits;
    hooks: ChannelHooks;
    allows: (publicKey: Uint8Array) => boolean;
    /** The first step of the handshake, or null for a channel that `resume` continues. */
    first: HandshakeStep | null;
  }) {
    this.name = options.name;
    this.limits = options.limits;
    this.hooks = options.hooks;
    this.allows = options.allows;
    this.handshake = options.first?.next ?? null;
    this.decoder = new FrameDecoder(options.limits.frameBytesMax);
    this.deadline = setTimeout(
      () =>
        this.fail(
          new EngineError(
            "TIMEOUT",
            `${this.name}: no handshake within ${this.limits.handshakeMs} ms`,
          ),
        ),
      this.limits.handshakeMs,
    );
    if (options.first !== null) this.put(options.first.send);
  }

  /** Whether the channel can change threads: only during its first frame and before any send, or a nonce repeats. */
  get isMovable(): boolean {
    return this.session !== null && this.outbox.length === 0;
  }

  /** Detaches the connection for another thread. No more hooks are called. Returns null if it was lost. */
  move(firstPayload: Uint8Array): MovedChannel | null {
    const { socket, session, name } = this;
    invariant(this.isMovable && session !== null, "a channel moves at its first frame");
    const rest = this.decoder.takeRest();
    this.socket = null;
    this.finish();
    const fd = socket && detachSocket(socket);
    return fd === null ? null : { fd, name, session, firstPayload, rest };
  }

  /** Continues a connection that was moved from another thread, and delivers its first frame again. */
  resume(socket: ChannelSocket, { session, firstPayload, rest }: MovedChannel): void {
    this.start(session).skip(firstPayload.length);
    this.session = null;
    this.connected(socket);
    this.hooks.opened(session);
    if (!this.isOver) this.hooks.frame(firstPayload);
    this.take(rest);
  }

  /** Call when the socket has connected. */
  connected(socket: ChannelSocket): void {
    this.socket = socket;
    if (this.phase === "over") {
      socket.end();
      return;
    }
    socket.setNoDelay(true);
    socket.setKeepAlive(true, IDLE_LINK_MS);
    this.flush();
  }

  /** True until the peer has shown that it knows the cluster id. */
  get isStranger(): boolean {
    return this.handshake?.phase === "awaiting-client-hello";
  }

  /** Closed or failed: nothing is sent any more. */
  get isOver(): boolean {
    return this.phase !== "open";
  }

  /** How much of the next frame has arrived. */
  partialBytes(): number {
    return this.decoder.partialBytes;
  }

  /** Returns the bytes that are queued for the peer and not yet written to the socket. */
  queuedBytes(): number {
    return this.waitingBytes;
  }

  /** Queues one frame. Returns whether the caller may reuse `parts`, which is false during the handshake. */
  send(parts: readonly Uint8Array[]): boolean {
    if (this.isOver) return true;
    if (this.sealer === null) {
      this.early.push(parts);
      for (const part of parts) this.waitingBytes += part.length;
      return false;
    }
    this.session = null;
    for (const piece of this.sealer.sealPieces(parts)) this.put(piece);
    this.planFlush();
    return true;
  }

  /** Sends the frames that were queued during the handshake. */
  private sendEarly(): void {
    const early = this.early;
    this.early = [];
    for (const part of early.flat()) this.waitingBytes -= part.length;
    for (const parts of early) this.send(parts);
  }

  private put(piece: Uint8Array): void {
    if (piece.length > 0) this.outbox.push(piece);
    this.waitingBytes += piece.length;
  }

  /** Pauses or resumes reading from the socket and delivering frames. */
  setReading(on: boolean): void {
    if (this.isOver || this.isReading === on) return;
    this.isReading = on;
    if (!on) this.socket?.pause();
    else {
      this.socket?.resume();
      this.pump();
    }
  }

  /** Sends a goodbye after the queued output and closes the socket. No more hooks are called. */
  close(): void {
    if (this.isOver) return;
    if (this.sealer === null) {
      this.finish();
      return;
    }
    this.isFlushPlanned = true; // flushed below, together with the queue
    this.send([]);
    this.phase = "leaves";
    this.stopTimers();
    this.deadline = setTimeout(() => this.finish(), LINGER_MS);
    this.socket?.resume(); // keep reading and discarding, to see the peer close
    this.flush();
  }

  /** Closes the channel at once. */
  fail(reason: EngineError | null): void {
    if (this.isOver) return;
    this.finish();
    this.hooks.closed(reason);
  }

  private finish(): void {
    this.phase = "over";
    this.stopTimers();
    this.early = [];
    this.outbox = [];
    this.waitingBytes = 0;
    this.socket?.end(); // not `terminate`: a reset would hide from the peer that it was refused
  }

  private stopTimers(): void {
    clearTimeout(this.deadline);
    clearTimeout(this.stall);
  }

  /** The socket was closed, by either side. */
  gone(cause?: Error): void {
    this.socket = null;
    if (this.phase === "leaves") this.finish();
    else
      this.fail(
        cause === undefined
          ? this.cutOff()
          : new EngineError("UNAVAILABLE", `${this.name}: ${cause.message}`, { cause }),
      );
  }

  /** Builds the error for a lost connection. A failed handshake has no exact reason, since the peer sends none. */
  private cutOff(): EngineError {
    if (this.handshake === null)
      return new EngineError(
        "UNAVAILABLE",
        `${this.name}: the connection was lost${this.decoder.isInside ? " inside a frame" : ""}`,
      );
    return new EngineError(
      "HANDSHAKE_FAILED",
      `${this.name}: disconnected in handshake phase ${this.handshake.phase}: wrong cluster, wrong key, or not allowed`,
    );
  }

  /** Consumes received bytes. Returns false if it still refers to `chunk`. */
  take(chunk: Uint8Array): boolean {
    this.receivedBytes += chunk.length;
    let rest = chunk;
    while (rest.length > 0 && this.handshake !== null && !this.isOver)
      rest = this.shake(this.handshake, rest);
    if (this.isOver) return true;
    this.decoder.push(rest);
    this.pump();
    return this.decoder.isDrained;
  }

  /**
   * Consumes the bytes that the current handshake message still needs, and returns the rest of the
   * chunk.
   */
  private shake(state: Handshake, chunk: Uint8Array): Uint8Array {
    const lacking = nextHandshakeBytes(state) - this.message.length;
    this.message = concatBytes(this.message, chunk.subarray(0, lacking));
    if (this.message.length === nextHandshakeBytes(state)) {
      const message = this.message;
      this.message = new Uint8Array(0);
      const step = this.attempt(() => advanceHandshake(state, message, this.allows));
      if (step !== null) this.advance(step);
    }
    return chunk.subarray(lacking);
  }

  private advance(step: HandshakeStep): void {
    this.put(step.send);
    this.planFlush();
    this.handshake = step.next;
    if (step.next.phase !== "done") return;
    const { session } = step.next;
    this.handshake = null;
    this.start(session);
    this.sendEarly();
    this.hooks.opened(session);
  }

  private start(session: LinkSession): FrameDecryptor {
    clearTimeout(this.deadline);
    this.session = session;
    this.sealer = new FrameEncryptor(session.sendKey);
    this.opener = new FrameDecryptor(session.receiveKey);
    return this.opener;
  }

  /** Delivers frames until none is left or reading is paused. */
  private pump(): void {
    if (this.isPumping) return;
    this.isPumping = true;
    while (this.isReading && !this.isOver) {
      const payload = this.attempt(this.nextPayload);
      if (payload === null) break;
      if (payload.length > 0) this.hooks.frame(payload);
      else this.fail(null);
      this.session = null;
    }
    this.isPumping = false;
  }

  private readonly nextPayload = (): Uint8Array | null => {
    const frame = this.decoder.next();
    return frame === null || this.opener === null ? null : this.opener.open(frame);
  };

  /** Runs `work`. An EngineError, such as a peer's protocol violation, fails the channel and returns null. */
  attempt<T>(work: () => T): T | null {
    try {
      return work();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.fail(new EngineError(error.code, `${this.name}: ${error.message}`, { cause: error }));
      return null;
    }
  }

  /**
   * Schedules a write of the queued frames. The first frame of an event-loop iteration is sent at once
   * for low latency, unless the last iteration had several. Later frames are sent together.
   */
  private planFlush(): void {
    if (this.isFlushPlanned) this.hadSeveral = true;
    if (this.isFlushPlanned || this.isBlocked) return;
    this.isFlushPlanned = true;
    if (!this.hadSeveral) this.flush();
    this.hadSeveral = false;
    queueMicrotask(this.flushRest);
  }

  private readonly flushRest = (): void => {
    this.isFlushPlanned = false;
    if (this.outbox.length > 0) this.flush();
    this.sealer?.prepare(); // use the time while the peer is busy
    this.opener?.prepare();
  };

  private flush(): void {
    const { socket } = this;
    if (socket === null || this.phase === "over") return;
    while (!this.isBlocked && this.outbox.length > 0) {
      const isLong = this.waitingBytes > GATHERED.length;
      if (isLong) this.forget(writeVectored(socket, this.outbox));
      const bytes = isLong ? this.outbox[0] : this.gather();
      if (bytes === undefined) break;
      const taken = Math.max(0, socket.write(bytes));
      this.isBlocked = taken < bytes.length;
      this.forget(taken);
    }
    if (this.phase === "leaves") {
      if (this.outbox.length === 0) socket.shutdown();
      return;
    }
    if (this.isBlocked) this.watchStall();
    // There is no `drain` event if everything was written at once.
    else if (!this.isReading) this.hooks.drained();
  }

  /** Coalesces a short outbox into one buffer, which is valid until the next call on any channel. */
  private gather(): Uint8Array {
    const [first, second] = this.outbox as [Uint8Array, Uint8Array?];
    if (second === undefined) return first;
    let bytes = 0;
    for (const piece of this.outbox) {
      putBytes(GATHERED, bytes, piece);
      bytes += piece.length;
    }
    return GATHERED.subarray(0, bytes);
  }

  /** Removes the bytes that have been sent from the outbox. */
  private forget(bytes: number): void {
    const { outbox } = this;
    let [count, left] = [0, bytes];
    for (let piece = outbox[0]; piece !== undefined && left > 0; piece = outbox[count]) {
      const { length } = piece;
      if (length > left) outbox[count] = piece.subarray(left);
      else {
        freeBuffer(piece);
        count++;
      }
      left -= length;
    }
    this.outbox = count === outbox.length ? [] : outbox.slice(count);
    this.waitingBytes -= bytes;
  }

  drain(): void {
    clearTimeout(this.stall);
    this.stall = undefined;
    this.isBlocked = false;
    this.flush();
    if (!this.isOver) this.hooks.drained();
  }

  private watchStall(): void {
    this.stall ??= setTimeout(
      () =>
        this.fail(
          new EngineError(
            "TIMEOUT",
            `${this.name}: read none of ${this.queuedBytes()} queued bytes for ${this.limits.stallMs} ms`,
          ),
        ),
      this.limits.stallMs,
    );
  }
}
