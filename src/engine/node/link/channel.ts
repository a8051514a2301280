/**
 * One socket of a link: runs the handshake, then encrypts outgoing frames and decrypts incoming
 * ones. `link.ts` and `listener.ts` use it for the two ends. All waiting is bounded: the handshake
 * by a total deadline, queued output in bytes, and a stalled reader by a timeout. The frames of one
 * event-loop turn go out in one write. An empty frame means goodbye, which distinguishes a clean
 * close from a cut connection. It uses the runtime's own sockets, because `node:net` costs about 10
 * µs more per message on each side and copies queued data. Never authorises or reconnects.
 */
import { concatBytes, joinBytes, letGo } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { FRAME_BYTES_MAX, FrameDecoder } from "../../wire/frame.ts";
import {
  type Handshake,
  type HandshakeStep,
  type Session,
  takeHandshake,
  wantedBytes,
} from "../../wire/handshake.ts";
import { Opener, Sealer } from "../../wire/sealed.ts";

/** Pieces up to here are copied into one write; a longer one is a write of its own. */
const JOINED_BYTES_MAX = 64 * 1_024;
/** How long a socket may take to send its goodbye before it is cut. */
const LINGER_MS = 1_000;
/** A probe of a silent peer, so that a connection to a machine without power ends. */
const KEEPALIVE_MS = 15_000;

/** What a write returns may be less than it was given; `drain` tells when there is room again. */
export type ChannelSocket = Pick<
  Bun.Socket<unknown>,
  "write" | "shutdown" | "end" | "pause" | "resume" | "setNoDelay" | "setKeepAlive"
>;

/** What the runtime tells a socket's channel, beside `open`. Null: a connection that was not taken. */
export const channelHandlers = {
  binaryType: "uint8array", // a piece of a `Buffer` is always a view (see `viewOf`)
  data: ({ data }, bytes: Uint8Array) => data?.take(bytes),
  drain: ({ data }) => data?.drain(),
  close: ({ data }, cause) => data?.gone(cause),
  error: (_, error) => {
    throw error; // of ours: those of a connection close it
  },
} satisfies Bun.SocketHandler<Channel | null, "uint8array">;

export type ChannelLimits = {
  /** From the socket's birth until both sides are proven. */
  readonly handshakeMs: number;
  /** Output waits, and the peer takes none of it for so long: it is gone. */
  readonly stallMs: number;
  readonly frameBytesMax: number;
};

export const CHANNEL_LIMITS: ChannelLimits = {
  handshakeMs: 5_000,
  stallMs: 30_000,
  frameBytesMax: FRAME_BYTES_MAX,
};

export type ChannelHooks = {
  /** The handshake is done. */
  opened(session: Session): void;
  frame(payload: Uint8Array): void;
  /** Waiting output became less. */
  drained(): void;
  /** Once, after which no hook is called; null where the other side said goodbye. Not called after `close`. */
  closed(reason: EngineError | null): void;
};

export class Channel {
  /** Who is at the other end, for messages. */
  readonly name: string;
  /** Null until it is connected, and when it is closed. */
  private socket: ChannelSocket | null = null;
  private readonly limits: ChannelLimits;
  private readonly hooks: ChannelHooks;
  private readonly allows: (publicKey: Uint8Array) => boolean;
  private handshake: Handshake | null;
  private message: Uint8Array = new Uint8Array(0);
  private sealer: Sealer | null = null;
  private opener: Opener | null = null;
  private readonly decoder: FrameDecoder;
  /** Plain payloads from before the handshake's end. */
  private early: (readonly Uint8Array[])[] = [];
  private outbox: Uint8Array[] = [];
  private waitingBytes = 0;
  private isFlushPlanned = false;
  private isBlocked = false;
  private isReading = true;
  private isPumping = false;
  /** `leaves`: what waits is still sent, behind it the socket is closed; nothing is told any more. */
  private phase: "open" | "leaves" | "over" = "open";
  private deadline: NodeJS.Timeout;
  private stall: NodeJS.Timeout | undefined;

  constructor(options: {
    name: string;
    limits: ChannelLimits;
    hooks: ChannelHooks;
    allows: (publicKey: Uint8Array) => boolean;
    first: HandshakeStep;
  }) {
    this.name = options.name;
    this.limits = options.limits;
    this.hooks = options.hooks;
    this.allows = options.allows;
    this.handshake = options.first.next;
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
    this.put(options.first.send);
  }

  /** Its socket is there. */
  connected(socket: ChannelSocket): void {
    this.socket = socket;
    if (this.phase === "over") {
      socket.end();
      return;
    }
    socket.setNoDelay(true);
    socket.setKeepAlive(true, KEEPALIVE_MS);
    this.flush();
  }

  /** Whether the other side has shown yet that it knows the cluster. */
  get isStranger(): boolean {
    return this.handshake?.phase === "awaiting-client-hello";
  }

  /** Closed or failed: nothing is sent any more. */
  get isOver(): boolean {
    return this.phase !== "open";
  }

  /** Bytes that wait for the peer to take more. */
  queuedBytes(): number {
    return this.waitingBytes;
  }

  /** Queues one frame made of the parts. False: before the handshake's end the parts themselves are kept. */
  send(parts: readonly Uint8Array[]): boolean {
    if (this.isOver) return true;
    if (this.sealer === null) {
      this.early.push(parts);
      for (const part of parts) this.waitingBytes += part.length;
      return false;
    }
    for (const piece of this.sealer.sealPieces(parts)) this.put(piece);
    this.planFlush();
    return true;
  }

  private put(piece: Uint8Array): void {
    if (piece.length > 0) this.outbox.push(piece);
    this.waitingBytes += piece.length;
  }

  /** Off: no more frames are handed out, and the socket is not read. */
  setReading(on: boolean): void {
    if (this.isOver || this.isReading === on) return;
    this.isReading = on;
    if (!on) this.socket?.pause();
    else {
      this.socket?.resume();
      this.pump();
    }
  }

  /** Says goodbye behind what is queued, and hangs up. No hook is called any more. */
  close(): void {
    if (this.isOver) return;
    if (this.sealer === null) {
      this.finish();
      return;
    }
    this.isFlushPlanned = true; // below, with what is queued
    this.send([]);
    this.phase = "leaves";
    this.stopTimers();
    this.deadline = setTimeout(() => this.finish(), LINGER_MS);
    this.socket?.resume(); // what still comes is read and dropped, so that the other side's end is seen
    this.flush();
  }

  /** Hangs up at once. */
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

  /** The socket is closed, by whomever. */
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

  /** A handshake that the other side breaks off says nothing of its reason: neither side tells a stranger. */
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

  take(chunk: Uint8Array): void {
    let rest = chunk;
    while (rest.length > 0 && this.handshake !== null && !this.isOver)
      rest = this.shake(this.handshake, rest);
    if (this.isOver) return;
    this.decoder.push(rest);
    this.pump();
  }

  /** Takes what the phase's one message still lacks; returns what is left of the chunk. */
  private shake(state: Handshake, chunk: Uint8Array): Uint8Array {
    const lacking = wantedBytes(state) - this.message.length;
    this.message = concatBytes(this.message, chunk.subarray(0, lacking));
    if (this.message.length === wantedBytes(state)) {
      const message = this.message;
      this.message = new Uint8Array(0);
      const step = this.attempt(() => takeHandshake(state, message, this.allows));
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
    clearTimeout(this.deadline);
    this.sealer = new Sealer(session.sendKey);
    this.opener = new Opener(session.receiveKey);
    const early = this.early;
    this.early = [];
    for (const part of early.flat()) this.waitingBytes -= part.length;
    for (const parts of early) this.send(parts);
    this.hooks.opened(session);
  }

  /** Hands out frames until there is none, or nobody wants one. */
  private pump(): void {
    if (this.isPumping) return;
    this.isPumping = true;
    while (this.isReading && !this.isOver) {
      const payload = this.attempt(this.nextPayload);
      if (payload === null) break;
      if (payload.length > 0) this.hooks.frame(payload);
      else this.fail(null);
    }
    this.isPumping = false;
  }

  private readonly nextPayload = (): Uint8Array | null => {
    const frame = this.decoder.next();
    return frame === null || this.opener === null ? null : this.opener.open(frame);
  };

  /** What the other side got wrong ends the channel; anything else is ours, and goes up. */
  attempt<T>(work: () => T): T | null {
    try {
      return work();
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      this.fail(new EngineError(error.code, `${this.name}: ${error.message}`, { cause: error }));
      return null;
    }
  }

  /** The first piece of a turn leaves at once, since a put waits for it, and what comes behind it in one. */
  private planFlush(): void {
    if (this.isFlushPlanned || this.isBlocked) return;
    this.isFlushPlanned = true;
    this.flush();
    queueMicrotask(this.flushRest);
  }

  private readonly flushRest = (): void => {
    this.isFlushPlanned = false;
    if (this.outbox.length > 0) this.flush();
    this.sealer?.prepare(); // the other side is at work now
    this.opener?.prepare();
  };

  private flush(): void {
    const { socket } = this;
    if (socket === null || this.phase === "over") return;
    while (!this.isBlocked && this.outbox.length > 0) {
      const piece = this.takePiece();
      const taken = Math.max(0, socket.write(piece));
      this.waitingBytes -= taken;
      if (taken === piece.length) letGo(piece);
      else {
        this.outbox.unshift(piece.subarray(taken));
        this.isBlocked = true;
      }
    }
    if (this.phase === "leaves") {
      if (this.outbox.length === 0) socket.shutdown();
      return;
    }
    if (this.isBlocked) this.watchStall();
    else if (!this.isReading) this.hooks.drained(); // no `drain` comes where all was taken at once
  }

  /** The small pieces in front as one, or the next large one. */
  private takePiece(): Uint8Array {
    let count = 0;
    let bytes = 0;
    for (const { length } of this.outbox) {
      if (bytes + length > JOINED_BYTES_MAX) break;
      bytes += length;
      count += 1;
    }
    const front =
      count === this.outbox.length ? this.outbox : this.outbox.splice(0, Math.max(1, count));
    if (front === this.outbox) this.outbox = [];
    return front.length === 1 ? (front[0] as Uint8Array) : joinBytes(front);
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
