/**
 * Byte-string functions shared by every codec: comparison, concatenation, hex, base64 and
 * big-endian integers. Each function documents whether it returns a view or a copy.
 */
const encoder = new TextEncoder();
/** Without `ignoreBOM`, a leading byte order mark would be dropped. */
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const lenientDecoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Up to this length, a loop is faster than a call into the runtime. */
const SHORT_BYTES_MAX = 40;

/** UTF-8 bytes of a text. */
export function utf8(text: string): Uint8Array {
  if (text.length > SHORT_BYTES_MAX) return encoder.encode(text);
  const bytes = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code > 0x7f) return encoder.encode(text);
    bytes[i] = code;
  }
  return bytes;
}

/** Text of UTF-8 bytes; throws a TypeError where they are not valid UTF-8. */
export const fromUtf8 = (bytes: Uint8Array): string => decoder.decode(bytes);

/** Decodes UTF-8, or returns null if the bytes are invalid. */
export function tryFromUtf8(bytes: Uint8Array): string | null {
  try {
    return fromUtf8(bytes);
  } catch {
    return null;
  }
}

/** Decodes untrusted bytes as UTF-8. Invalid sequences become U+FFFD. */
export const lenientText = (bytes: Uint8Array): string => lenientDecoder.decode(bytes);

/** Compares in unsigned byte order, the key order of every store. A prefix sorts before its extensions. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const length = Math.min(a.length, b.length);
  for (let i = 0; i < length; i++) {
    const difference = (a[i] as number) - (b[i] as number);
    if (difference !== 0) return difference;
  }
  return a.length - b.length;
}

/** Like `compareBytes`, on `[from, to)` of each array, without creating views. */
export function compareSlices(
  a: Uint8Array,
  aFrom: number,
  aTo: number,
  b: Uint8Array,
  bFrom = 0,
  bTo = b.length,
): number {
  const length = Math.min(aTo - aFrom, bTo - bFrom);
  for (let i = 0; i < length; i++) {
    const difference = (a[aFrom + i] as number) - (b[bFrom + i] as number);
    if (difference !== 0) return difference;
  }
  return aTo - aFrom - (bTo - bFrom);
}

export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false;
  return true;
}

/** Copies `bytes` into `target` at an offset, faster than `set` for short arrays. They must fit. */
export function putBytes(target: Uint8Array, at: number, bytes: Uint8Array): void {
  if (bytes.length > SHORT_BYTES_MAX) target.set(bytes, at);
  else for (let i = 0; i < bytes.length; i++) target[at + i] = bytes[i] as number;
}

/** One new array holding the parts in order. */
export const concatBytes = (...parts: readonly Uint8Array[]): Uint8Array => joinBytes(parts);

/** Concatenates a list of byte arrays into a new array. */
export function joinBytes(parts: readonly Uint8Array[]): Uint8Array {
  let total = 0;
  for (const part of parts) total += part.length;
  const joined = new Uint8Array(total);
  let at = 0;
  for (const part of parts) {
    putBytes(joined, at, part);
    at += part.length;
  }
  return joined;
}

/** The smallest array that `freeBuffer` frees. Smaller ones are left to the garbage collector. */
export const FREED_BYTES_MIN = 64 * 1_024;

/**
 * Frees a large array that is no longer read. Left to the garbage collector, megabyte buffers pile
 * up to a hundred megabytes and then cause a long pause. Afterwards the array and every view of it
 * are empty.
 */
export function freeBuffer(bytes: Uint8Array, bytesMin = FREED_BYTES_MIN): void {
  // The length is checked first, because reading `.buffer` of a short array is slow (see `dataViewOf`).
  if (bytes.byteOffset + bytes.length < bytesMin) return;
  const { buffer } = bytes;
  if (buffer instanceof ArrayBuffer) buffer.transfer(0);
}

/** Lower-case hex: the form of hashes in JSON and files. */
export const toHex = (bytes: Uint8Array): string => bytes.toHex();
/** Bytes of lower-case hex, or null where the text is not exactly that. */
export function fromHex(text: string): Uint8Array | null {
  return text.length % 2 === 0 && /^[0-9a-f]*$/.test(text) ? Uint8Array.fromHex(text) : null;
}

/** Standard base64 with padding: the form of hashes in C2SP texts. */
export const toBase64 = (bytes: Uint8Array): string => bytes.toBase64();
/** Bytes of canonical standard base64 (padding required, unused bits zero), or null. */
export function fromBase64(text: string): Uint8Array | null {
  try {
    const bytes = Uint8Array.fromBase64(text, { lastChunkHandling: "strict" });
    return bytes.toBase64() === text ? bytes : null;
  } catch {
    return null;
  }
}

/**
 * Returns a DataView of `bytes`. Use it only for large arrays: a short array is stored inline, and its
 * first `.buffer`, `subarray` or view moves it out, which costs about 300 ns. The functions below
 * therefore read and write numbers byte by byte, and `sliceOrView` copies short slices.
 */
export const dataViewOf = (bytes: Uint8Array): DataView =>
  new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);

/** The longest slice that is copied instead of viewed. */
const PIECE_COPY_BYTES_MAX = 1_000;

/** Bytes `[from, to)`, read-only: a copy if that is cheaper than a view. */
export const sliceOrView = (bytes: Uint8Array, from: number, to: number): Uint8Array =>
  to - from <= PIECE_COPY_BYTES_MAX ? bytes.slice(from, to) : bytes.subarray(from, to);

/** Returns bytes `[from, to)` as a plain Uint8Array, never a `Buffer`: a copy if short, otherwise a view. */
export function plainSliceOrView(bytes: Uint8Array, from: number, to: number): Uint8Array {
  if (to - from > PIECE_COPY_BYTES_MAX)
    return new Uint8Array(bytes.buffer, bytes.byteOffset + from, to - from);
  return copyBytes(to - from === bytes.length ? bytes : bytes.subarray(from, to));
}

/** Copies into a plain Uint8Array, even from a `Buffer`. */
export function copyBytes(bytes: Uint8Array): Uint8Array {
  const copy = new Uint8Array(bytes.length);
  copy.set(bytes);
  return copy;
}

const WORD = 0x1_0000_0000;
/** The upper 32 bits of a safe integer are below this. */
const UPPER_MAX = 0x20_0000;

export function writeU16be(target: Uint8Array, at: number, value: number): void {
  target[at] = value >>> 8;
  target[at + 1] = value;
}

export function writeU32be(target: Uint8Array, at: number, value: number): void {
  target[at] = value >>> 24;
  target[at + 1] = value >>> 16;
  target[at + 2] = value >>> 8;
  target[at + 3] = value;
}

export function u32be(value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  writeU32be(bytes, 0, value);
  return bytes;
}

export const readU32be = (bytes: Uint8Array, at: number): number =>
  (((bytes[at] as number) << 24) |
    ((bytes[at + 1] as number) << 16) |
    ((bytes[at + 2] as number) << 8) |
    (bytes[at + 3] as number)) >>>
  0;

/** Writes a safe integer as 8 big-endian bytes. */
export function writeU64be(target: Uint8Array, at: number, value: number): void {
  writeU32be(target, at, value < WORD ? 0 : Math.floor(value / WORD));
  writeU32be(target, at + 4, value >>> 0);
}

/** Big-endian bytes of a safe integer: 8 bytes sort as the numbers do. */
export function u64be(value: number): Uint8Array {
  const bytes = new Uint8Array(8);
  writeU64be(bytes, 0, value);
  return bytes;
}

/** Reads 8 big-endian bytes at an offset; null above 2^53 − 1. The caller checks the bounds. */
export function readU64be(bytes: Uint8Array, offset = 0): number | null {
  const upper = readU32be(bytes, offset);
  // Avoids the multiplication: its result is a float, which deoptimises integer code.
  if (upper === 0) return readU32be(bytes, offset + 4);
  return upper < UPPER_MAX ? upper * WORD + readU32be(bytes, offset + 4) : null;
}

/** The pieces without their first `bytes` bytes. */
export function dropLeadingBytes(pieces: readonly Uint8Array[], bytes: number): Uint8Array[] {
  let skipped = 0;
  return pieces.flatMap((piece) => {
    const from = bytes - skipped;
    skipped += piece.length;
    return from >= piece.length ? [] : [from > 0 ? piece.subarray(from) : piece];
  });
}

/** Returns the smallest key that sorts after `key`, by appending a zero byte. */
export function keySuccessor(key: Uint8Array): Uint8Array {
  const next = new Uint8Array(key.length + 1);
  next.set(key);
  return next;
}
