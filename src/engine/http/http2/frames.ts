/**
 * The frames of HTTP/2 (RFC 9113 sections 4, 6 and 7): their numbers, their header and their errors.
 */
import { utf8, writeU32be } from "../../base/bytes.ts";

export const HTTP2_PREFACE = utf8("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
export const FRAME_HEAD_BYTES = 9;
/** The longest payload in either direction. Every peer accepts it, and this server allows no more. */
export const PAYLOAD_BYTES_MAX = 16_384;
export const DEFAULT_WINDOW_BYTES = 65_535;
/** The highest stream ID, and the largest window. */
export const INT31_MAX = 2 ** 31 - 1;

// biome-ignore format: a table
export const FRAME = {
  data: 0, headers: 1, priority: 2, reset: 3, settings: 4, pushPromise: 5, ping: 6, goAway: 7,
  windowUpdate: 8, continuation: 9,
} as const;
export const FLAG = { ack: 1, endStream: 1, endHeaders: 4, padded: 8, priority: 32 } as const;
// biome-ignore format: a table
export const SETTING = {
  tableBytes: 1, push: 2, streams: 3, windowBytes: 4, payloadBytes: 5, headerBytes: 6,
} as const;
// biome-ignore format: a table
export const HTTP2_ERROR = {
  none: 0, protocol: 1, internal: 2, flowControl: 3, streamClosed: 5, frameSize: 6, refused: 7,
  compression: 9, calm: 11, inadequateSecurity: 12,
} as const;
export type Http2ErrorName = keyof typeof HTTP2_ERROR;

/** A client's violation that ends its connection. GOAWAY carries the code and the message. */
export class Http2Violation extends Error {
  readonly code: number;
  constructor(error: Http2ErrorName, message: string) {
    super(message);
    this.code = HTTP2_ERROR[error];
  }
}

export function demand(holds: boolean, error: Http2ErrorName, message: string): asserts holds {
  if (!holds) throw new Http2Violation(error, message);
}

/** Collects frames for one write to a socket. */
export class FrameWriter {
  length = 0;
  private readonly bytes: Uint8Array;

  constructor(capacityBytes: number) {
    this.bytes = new Uint8Array(capacityBytes);
  }

  /** The longest payload that one more frame may have. It is negative if not even a header fits. */
  get room(): number {
    return this.bytes.length - this.length - FRAME_HEAD_BYTES;
  }

  /** Begins a frame, whose payload the caller adds. */
  head(type: number, flags: number, id: number, payloadBytes: number): void {
    writeU32be(this.bytes, this.length, (payloadBytes << 8) | type);
    this.bytes[this.length + 4] = flags;
    writeU32be(this.bytes, this.length + 5, id);
    this.length += FRAME_HEAD_BYTES;
  }

  add(bytes: Uint8Array): void {
    this.bytes.set(bytes, this.length);
    this.length += bytes.length;
  }

  /** Returns the frames, which the next use of the writer overwrites. */
  finish(): Uint8Array {
    const frames = this.bytes.subarray(0, this.length);
    this.length = 0;
    return frames;
  }
}
