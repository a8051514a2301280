/**
 * A link's encryption after the handshake: AES-256-GCM frames (NIST SP 800-38D), with one key per
 * direction. The nonce, 4 bytes of key generation and an 8-byte counter, is tracked by both sides
 * and never sent, so a modified, replayed, dropped or reordered frame fails to decrypt. The frame's
 * length is authenticated too. After a fixed number of frames or bytes, both sides replace the key
 * by its HKDF-SHA256. Never continues after a frame fails. Hot path: measured by
 * `test/wire/bench.ts`.
 */
import {
  type CipherGCM,
  createCipheriv,
  createDecipheriv,
  type DecipherGCM,
  hkdfSync,
} from "node:crypto";
import {
  joinBytes,
  plainSliceOrView,
  sliceOrView,
  utf8,
  writeU32be,
  writeU64be,
} from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";
import { FRAME_BYTES_MAX, FRAME_HEADER_BYTES, setFrameLength } from "./frame.ts";

export const TAG_BYTES = 16;
/** A frame holds a request ID of 8 bytes, a message of at most this size, and the tag. */
export const MESSAGE_BYTES_MAX = FRAME_BYTES_MAX - 8 - TAG_BYTES;
const KEY_BYTES = 32;
const NONCE_BYTES = 12;
/** Up to this length, joining the parts is cheaper than another cipher call. */
const JOINED_BYTES_MAX = 4_096;

/**
 * The limits after which a link's key is replaced. They are far below GCM's limits (2^32 frames, 2^36
 * bytes in one), and small enough that a key leaked from memory decrypts little.
 */
export type RekeyLimits = { readonly framesPerKey: number; readonly bytesPerKey: number };
export const REKEY_LIMITS: RekeyLimits = {
  framesPerKey: 65_536,
  bytesPerKey: 1_024 * 1_024 * 1_024,
};

/** One direction's key and counter, kept in step by both sides without a message. */
class KeySchedule {
  private readonly limits: RekeyLimits;
  private key: Uint8Array;
  private readonly nonce = new Uint8Array(NONCE_BYTES);
  private generation = 0;
  private frameCount = 0;
  private byteCount = 0;

  constructor(key: Uint8Array, limits: RekeyLimits) {
    invariant(
      key.length === KEY_BYTES,
      `a frame key has ${KEY_BYTES} bytes, this one ${key.length}`,
    );
    this.key = key.slice();
    this.limits = limits;
  }

  /** The key and nonce of the next frame, once those before it are counted. Each pair is given out once. */
  advance(): { key: Uint8Array; nonce: Uint8Array } {
    if (this.frameCount >= this.limits.framesPerKey || this.byteCount >= this.limits.bytesPerKey)
      this.rekey();
    writeU32be(this.nonce, 0, this.generation);
    writeU64be(this.nonce, 4, this.frameCount);
    this.frameCount += 1;
    return { key: this.key, nonce: this.nonce };
  }

  /** Counts a frame's plaintext bytes. */
  count(length: number): void {
    this.byteCount += length;
  }

  /** The number of this direction's last frame and its key, for error messages. */
  get position(): string {
    return `frame ${this.frameCount} of key ${this.generation}`;
  }

  private rekey(): void {
    invariant(this.generation < 0xffff_ffff, "a link ends before its key generations do");
    const next = new Uint8Array(
      hkdfSync("sha256", this.key, new Uint8Array(0), utf8("cairn rekey"), KEY_BYTES),
    );
    this.key.fill(0);
    this.key = next;
    this.generation += 1;
    this.frameCount = 0;
    this.byteCount = 0;
  }
}

export class FrameEncryptor {
  private readonly schedule: KeySchedule;
  private cipher: CipherGCM | null = null;
  constructor(key: Uint8Array, limits: RekeyLimits = REKEY_LIMITS) {
    this.schedule = new KeySchedule(key, limits);
  }

  /** Creates the next frame's cipher in advance, which is half the cost of a small frame. */
  prepare(): CipherGCM {
    if (this.cipher === null) {
      const { key, nonce } = this.schedule.advance();
      this.cipher = createCipheriv("aes-256-gcm", key, nonce);
    }
    return this.cipher;
  }

  /** A whole frame, length included, whose plaintext is the parts one after the other. */
  seal(...parts: readonly Uint8Array[]): Uint8Array {
    return joinBytes(this.sealPieces(parts));
  }

  /**
   * Like `seal`, but returns pieces to send in order, so that a megabyte is not copied just to
   * prepend its length.
   */
  sealPieces(parts: readonly Uint8Array[]): Uint8Array[] {
    let length = 0;
    for (const part of parts) length += part.length;
    invariant(length + TAG_BYTES <= FRAME_BYTES_MAX, "a sealed frame fits FRAME_BYTES_MAX");
    const header = new Uint8Array(FRAME_HEADER_BYTES);
    setFrameLength(header, length + TAG_BYTES);
    const cipher = this.prepare();
    this.cipher = null;
    this.schedule.count(length);
    cipher.setAAD(header);
    const pieces: Uint8Array[] = [header];
    if (parts.length > 1 && length <= JOINED_BYTES_MAX)
      pieces.push(cipher.update(joinBytes(parts)));
    else for (const part of parts) pieces.push(cipher.update(part));
    cipher.final();
    pieces.push(cipher.getAuthTag());
    return pieces;
  }
}

export class FrameDecryptor {
  private readonly schedule: KeySchedule;
  private readonly header = new Uint8Array(FRAME_HEADER_BYTES);
  private decipher: DecipherGCM | null = null;
  private isBroken = false;
  constructor(key: Uint8Array, limits: RekeyLimits = REKEY_LIMITS) {
    this.schedule = new KeySchedule(key, limits);
  }

  /** Creates the next frame's decipher in advance. */
  prepare(): DecipherGCM {
    if (this.decipher === null) {
      const { key, nonce } = this.schedule.advance();
      this.decipher = createDecipheriv("aes-256-gcm", key, nonce);
    }
    return this.decipher;
  }

  /** Advances past a frame of `length` plaintext bytes that another decryptor with the same key has decrypted. */
  skip(length: number): void {
    this.prepare();
    this.decipher = null;
    this.schedule.count(length);
  }

  /** Plaintext of a frame without its length, as `FrameDecoder` gives it. Throws FRAME_CORRUPT, and from then on always. */
  open(sealed: Uint8Array): Uint8Array {
    const length = sealed.length - TAG_BYTES;
    if (this.isBroken || length < 0)
      throw this.corrupt(
        length < 0
          ? `${sealed.length} bytes are too few for an encrypted frame`
          : "the stream is broken",
      );
    setFrameLength(this.header, sealed.length);
    const decipher = this.prepare();
    this.decipher = null;
    this.schedule.count(length);
    decipher.setAAD(this.header);
    decipher.setAuthTag(sliceOrView(sealed, length, sealed.length));
    const plain = decipher.update(sliceOrView(sealed, 0, length));
    try {
      decipher.final();
    } catch (cause) {
      throw this.corrupt("modified, replayed, dropped or reordered", cause);
    }
    return plainSliceOrView(plain, 0, plain.length);
  }

  private corrupt(detail: string, cause?: unknown): EngineError {
    this.isBroken = true;
    return new EngineError("FRAME_CORRUPT", `${this.schedule.position}: ${detail}`, { cause });
  }
}
