/**
 * Corrects the runtime's flow control for what a client's streams may be sent. A new initial window
 * size moves the window of every open stream by the difference (RFC 9113 section 6.9.2). The runtime
 * only raises a stream's total credit to the new size. gRPC clients change that size as they measure
 * the link, and a watch would then wait for ever for credit that its client has already given. So the
 * client's frames pass through here, and the runtime gets the difference as window updates.
 */

const PREFACE_BYTES = 24;
const HEADER_BYTES = 9;
const SETTING_BYTES = 6;
const UPDATE_BYTES = 4;
const FRAME_BYTES_MAX = 16_384;
const FRAME = { headers: 1, reset: 3, settings: 4, update: 8 } as const;
const INITIAL_WINDOW_SETTING = 4;
const DEFAULT_WINDOW_BYTES = 65_535;
const INT31_MAX = 2 ** 31 - 1;
/** Limits bursts of window size changes, since each visits every stream. Clients make about one per round trip. */
const CHANGES_AT_ONCE_MAX = 32;
const NOTHING: Buffer = Buffer.alloc(0);

/** A stream's total flow-control credit in bytes: as `given` by the client, and as `known` to the runtime. */
type Credit = { given: number; known: number };

export class SendWindows {
  private readonly credits = new Map<number, Credit>();
  private readonly streamsMax: number;
  private initialBytes = DEFAULT_WINDOW_BYTES;
  private lastId = 0;
  /** The remaining bytes of a frame that is passed through unchanged. */
  private passingBytes = PREFACE_BYTES;
  /** The buffered start of a frame that must be parsed. */
  private held = NOTHING;

  /** Streams beyond `streamsMax` are not tracked, and are left to the runtime. */
  constructor(streamsMax: number) {
    this.streamsMax = streamsMax;
  }

  forget(id: number): void {
    this.credits.delete(id);
  }

  /** Rewrites the client's bytes for the runtime. Returns null if the client floods it with SETTINGS frames. */
  correct(arrived: Buffer): Buffer | null {
    const bytes = this.held.length === 0 ? arrived : Buffer.concat([this.held, arrived]);
    const parts: Buffer[] = [];
    let changeCount = 0;
    let from = 0;
    let at = this.passingBytes;
    while (at + HEADER_BYTES <= bytes.length) {
      const length = bytes.readUIntBE(at, 3);
      const type = bytes[at + 3];
      const id = bytes.readUInt32BE(at + 5) & INT31_MAX;
      const body = at + HEADER_BYTES;
      const end = body + length;
      const isUpdate = type === FRAME.update && length === UPDATE_BYTES;
      const isSettings = type === FRAME.settings && length <= FRAME_BYTES_MAX;
      if ((isUpdate || isSettings) && end > bytes.length) break;
      if (type === FRAME.headers) this.open(id);
      if (type === FRAME.reset) this.forget(id);
      const credit = isUpdate ? this.credits.get(id) : undefined;
      if (credit !== undefined) {
        credit.given += bytes.readUInt32BE(body) & INT31_MAX;
        parts.push(bytes.subarray(from, at), updateFor(id, credit));
        from = end;
      }
      const size = isSettings ? initialWindowIn(bytes.subarray(body, end)) : null;
      if (size !== null) {
        if (++changeCount > CHANGES_AT_ONCE_MAX) return null;
        parts.push(bytes.subarray(from, end), this.resize(size));
        from = end;
      }
      at = end;
    }
    this.passingBytes = Math.max(0, at - bytes.length);
    this.held = at < bytes.length ? Buffer.from(bytes.subarray(at)) : NOTHING;
    const last = bytes.subarray(from, at);
    return parts.length === 0 ? last : Buffer.concat([...parts, last]);
  }

  private open(id: number): void {
    if (id <= this.lastId || this.credits.size >= this.streamsMax) return;
    this.lastId = id;
    this.credits.set(id, { given: this.initialBytes, known: this.initialBytes });
  }

  /** Applies a new initial window size, and returns the WINDOW_UPDATE frames to insert after it. */
  private resize(initialBytes: number): Buffer {
    const updates: Buffer[] = [];
    for (const [id, credit] of this.credits) {
      credit.given += initialBytes - this.initialBytes;
      credit.known = Math.max(credit.known, initialBytes);
      updates.push(updateFor(id, credit));
    }
    this.initialBytes = initialBytes;
    return Buffer.concat(updates);
  }
}

function initialWindowIn(settings: Buffer): number | null {
  let size: number | null = null;
  for (let at = 0; at + SETTING_BYTES <= settings.length; at += SETTING_BYTES)
    if (settings.readUInt16BE(at) === INITIAL_WINDOW_SETTING) size = settings.readUInt32BE(at + 2);
  return size;
}

/** Builds a WINDOW_UPDATE for credit that the runtime has not seen. Credit that the client revoked is withheld. */
function updateFor(id: number, credit: Credit): Buffer {
  const increment = Math.min(credit.given - credit.known, INT31_MAX);
  if (increment <= 0) return NOTHING;
  credit.known += increment;
  const frame = Buffer.alloc(HEADER_BYTES + UPDATE_BYTES);
  frame.writeUIntBE(UPDATE_BYTES, 0, 3);
  frame[3] = FRAME.update;
  frame.writeUInt32BE(id, 5);
  frame.writeUInt32BE(increment, HEADER_BYTES);
  return frame;
}
