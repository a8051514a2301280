/**
 * AES-256-GCM for object data, in the segments of `s3/metadata/segments.ts`, and for data keys. Every
 * nonce is random. A segment is bound to its chunk and its place there.
 */
import { type CipherGCM, createCipheriv, createDecipheriv } from "node:crypto";
import { freeBuffer, joinBytes, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { ChunkSpan } from "../chunks/transfer/reader.ts";
import { type ChunkId, chunkName } from "../metadata/schema.ts";
import {
  NONCE_BYTES,
  SEGMENT_BYTES,
  SEGMENT_DATA_BYTES,
  sealedSizeOf,
  TAG_BYTES,
} from "../metadata/segments.ts";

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
  /** The cipher of the open segment, and the bytes that it still takes. */
  private cipher: CipherGCM | null = null;
  private leftBytes = 0;
  private index = 0;

  constructor(key: Uint8Array, id: ChunkId, random: Random) {
    this.random = random;
    this.key = key;
    this.id = id;
  }

  /** Encrypts more data. Each piece that it yields is valid until the next one is asked for. */
  *add(data: Uint8Array): Generator<Uint8Array> {
    for (let at = 0; at < data.length;) {
      if (this.cipher === null) {
        const nonce = this.random(NONCE_BYTES);
        const context = utf8(`${this.id}/${this.index++}`);
        this.cipher = createCipheriv(CIPHER, this.key, nonce).setAAD(context);
        this.leftBytes = SEGMENT_DATA_BYTES;
        yield nonce;
      }
      const piece = data.subarray(at, at + this.leftBytes);
      at += piece.length;
      this.leftBytes -= piece.length;
      const text = this.cipher.update(piece);
      yield text;
      freeBuffer(text, SEGMENT_DATA_BYTES);
      if (this.leftBytes === 0) yield* this.flush();
    }
  }

  /** Ends the open segment, if there is one. */
  *flush(): Generator<Uint8Array> {
    const { cipher } = this;
    if (cipher === null) return;
    this.cipher = null;
    cipher.final();
    yield cipher.getAuthTag();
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

  /** Decrypts the next segments into `into`, which may be the same array. Throws CHUNK_UNREADABLE. */
  open(segments: Uint8Array, into: Uint8Array = new Uint8Array(segments.length)): Uint8Array {
    const { id, from, to } = this.spans[this.spanAt] as ChunkSpan;
    let length = 0;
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
      into.set(piece, length);
      length += piece.length;
      this.doneBytes += piece.length;
      freeBuffer(data, SEGMENT_DATA_BYTES);
    }
    if (from + this.doneBytes === to) [this.spanAt, this.doneBytes] = [this.spanAt + 1, 0];
    return into.subarray(0, length);
  }
}
