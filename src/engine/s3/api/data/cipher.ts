/**
 * AES-256-GCM for object data, in the segments of `s3/metadata/segments.ts`, and for data keys. Every
 * nonce is random. A segment is bound to its chunk and its place there.
 */
import { createCipheriv, createDecipheriv } from "node:crypto";
import { freeBuffer, joinBytes, utf8 } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import type { ChunkSpan } from "../../chunks/transfer/reader.ts";
import { type ChunkId, chunkName } from "../../metadata/schema.ts";
import {
  NONCE_BYTES,
  SEGMENT_BYTES,
  SEGMENT_DATA_BYTES,
  sealedSizeOf,
  TAG_BYTES,
} from "../../metadata/segments.ts";

export const KEY_BYTES = 32;
const CIPHER = "aes-256-gcm";

/** Bytes from a cryptographic generator. */
export type Random = (length: number) => Uint8Array;

/** Encrypts and authenticates data. `context` is authenticated but not stored. */
export function seal(
  key: Uint8Array,
  context: string,
  data: Uint8Array,
  random: Random,
): Uint8Array {
  const nonce = random(NONCE_BYTES);
  const cipher = createCipheriv(CIPHER, key, nonce).setAAD(utf8(context));
  const text = cipher.update(data);
  const sealed = joinBytes([nonce, text, cipher.final(), cipher.getAuthTag()]);
  freeBuffer(text);
  return sealed;
}

/** Decrypts and authenticates. Returns null for a wrong key or context, or a changed byte. */
export function unseal(key: Uint8Array, context: string, sealed: Uint8Array): Uint8Array | null {
  try {
    const cipher = createDecipheriv(CIPHER, key, sealed.subarray(0, NONCE_BYTES), {
      authTagLength: TAG_BYTES,
    });
    cipher.setAAD(utf8(context)).setAuthTag(sealed.subarray(-TAG_BYTES));
    const data = cipher.update(sealed.subarray(NONCE_BYTES, -TAG_BYTES));
    cipher.final();
    return data;
  } catch {
    return null;
  }
}

const INLINE_CONTEXT = "inline";

export const encryptInline = (key: Uint8Array, data: Uint8Array, random: Random): Uint8Array =>
  seal(key, INLINE_CONTEXT, data, random);

/** Decrypts an inline object. Throws CHUNK_UNREADABLE. */
export function decryptInline(key: Uint8Array, sealed: Uint8Array): Uint8Array {
  const data = unseal(key, INLINE_CONTEXT, sealed);
  if (data === null) throw new EngineError("CHUNK_UNREADABLE", "the object does not decrypt");
  return data;
}

/** Encrypts the data of one chunk as it arrives. */
export class Encryptor {
  private readonly key: Uint8Array;
  private readonly id: ChunkId;
  private readonly random: Random;
  private readonly held = new Uint8Array(SEGMENT_DATA_BYTES);
  private heldBytes = 0;
  private index = 0;

  constructor(key: Uint8Array, id: ChunkId, random: Random) {
    this.random = random;
    this.key = key;
    this.id = id;
  }

  /** Buffers data, and yields each encrypted segment that it completes. */
  *add(data: Uint8Array): Generator<Uint8Array> {
    for (let at = 0; at < data.length; ) {
      const piece = data.subarray(at, at + SEGMENT_DATA_BYTES - this.heldBytes);
      this.held.set(piece, this.heldBytes);
      this.heldBytes += piece.length;
      at += piece.length;
      if (this.heldBytes === SEGMENT_DATA_BYTES) yield this.flush();
    }
  }

  /** Encrypts the buffered remainder, which may be empty. */
  flush(): Uint8Array {
    const data = this.held.subarray(0, this.heldBytes);
    this.heldBytes = 0;
    return data.length === 0
      ? data
      : seal(this.key, `${this.id}/${this.index++}`, data, this.random);
  }
}

/** Maps a plaintext range of a chunk to the range of whole encrypted segments that contains it. */
export function ciphertextSpan({ id, size, from, to }: ChunkSpan): ChunkSpan {
  const sealedSize = sealedSizeOf(size);
  return {
    id,
    size: sealedSize,
    from: Math.floor(from / SEGMENT_DATA_BYTES) * SEGMENT_BYTES,
    to: Math.min(sealedSize, Math.ceil(to / SEGMENT_DATA_BYTES) * SEGMENT_BYTES),
  };
}

/** Decrypts the stored blocks of some spans into their plain data. */
export class Decryptor {
  private readonly key: Uint8Array;
  private readonly spans: readonly ChunkSpan[];
  private spanAt = 0;
  /** How many bytes of the current span have been decrypted. */
  private doneBytes = 0;

  constructor(key: Uint8Array, spans: readonly ChunkSpan[]) {
    this.key = key;
    this.spans = spans;
  }

  /** Decrypts the next segments. Throws CHUNK_UNREADABLE. */
  open(segments: Uint8Array): Uint8Array {
    const { id, from, to } = this.spans[this.spanAt] as ChunkSpan;
    const pieces: Uint8Array[] = [];
    for (let at = 0; at < segments.length; at += SEGMENT_BYTES) {
      const position = from + this.doneBytes;
      const index = Math.floor(position / SEGMENT_DATA_BYTES);
      const data = unseal(this.key, `${id}/${index}`, segments.subarray(at, at + SEGMENT_BYTES));
      if (data === null)
        throw new EngineError(
          "CHUNK_UNREADABLE",
          `segment ${index} of chunk ${chunkName(id)} does not decrypt`,
        );
      const start = index * SEGMENT_DATA_BYTES;
      const piece = data.subarray(position - start, to - start);
      pieces.push(piece);
      this.doneBytes += piece.length;
    }
    if (from + this.doneBytes === to) [this.spanAt, this.doneBytes] = [this.spanAt + 1, 0];
    return joinBytes(pieces);
  }
}
