/**
 * The stored form of a value, the same in LMDB and in memory: a format byte, an 8-byte checksum,
 * the version that wrote it (u64), and the payload. Integers are big-endian. The checksum is
 * XXH3-64 of the payload, seeded from the key and version, so a value under the wrong key or
 * version fails too. It detects damage, not tampering. Hot path: two hashes and one copy per value,
 * and no view of a short array (see `viewOf`).
 */
import { readU32be, sliceOrView, writeU32be, writeU64be } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";

export const STORED_HEADER_BYTES = 17;
const FORMAT = 1;
const SLASH = 0x2f;
/** Where a stored value has its checksum, and the version that wrote it. */
export const CHECKSUM_AT = 1;
export const WROTE_AT = 9;
const WORD = 0x1_0000_0000;

/**
 * The last computed hash, as its lower and upper 32 bits. Bigint arithmetic would cost as much as
 * the hash.
 */
const sum = new Uint32Array(2);
const wide = new BigUint64Array(sum.buffer);
/** The runtime also accepts a 32-bit seed as a number, which saves creating a bigint. */
const xxh3 = Bun.hash.xxHash3 as unknown as (bytes: Uint8Array, seed: number) => bigint;

/** The lower half of a key's XXH3-64. */
export function keyHash32(key: Uint8Array, seed: number): number {
  wide[0] = xxh3(key, seed);
  return sum[0] as number;
}

/**
 * Computes the checksum into `sum`. The seed is kept to 32 bits: this runtime's XXH3 ignores the
 * upper half, and a later one may not.
 */
function computeSum(key: Uint8Array, payload: Uint8Array, upper: number, lower: number): void {
  const version = (upper ^ lower) >>> 0;
  wide[0] = xxh3(payload, keyHash32(key, version));
}

/** Writes the stored form of `value` at `at` and returns where it ends. */
export function writeStored(
  target: Uint8Array,
  at: number,
  key: Uint8Array,
  value: Uint8Array,
  wroteAt: number,
): number {
  computeSum(key, value, Math.floor(wroteAt / WORD), wroteAt % WORD);
  target[at] = FORMAT;
  writeU32be(target, at + CHECKSUM_AT, sum[1] as number);
  writeU32be(target, at + CHECKSUM_AT + 4, sum[0] as number);
  writeU64be(target, at + WROTE_AT, wroteAt);
  target.set(value, at + STORED_HEADER_BYTES);
  return at + STORED_HEADER_BYTES + value.length;
}

export function encodeStored(key: Uint8Array, value: Uint8Array, wroteAt: number): Uint8Array {
  const stored = new Uint8Array(STORED_HEADER_BYTES + value.length);
  writeStored(stored, 0, key, value, wroteAt);
  return stored;
}

/** A copy of the payload. Throws STORE_CORRUPT, naming store and key, unless the bytes are what was written under this key. */
export const decodeStored = (store: string, key: Uint8Array, stored: Uint8Array): Uint8Array =>
  checked(store, key, stored, payloadOf);

/** Verifies a stored value's checksum, and returns its payload as a view. Throws STORE_CORRUPT. */
export const viewStored = (store: string, key: Uint8Array, stored: Uint8Array): Uint8Array =>
  checked(store, key, stored, payloadView);

function checked(
  store: string,
  key: Uint8Array,
  stored: Uint8Array,
  read: (stored: Uint8Array) => Uint8Array,
): Uint8Array {
  if (stored.length < STORED_HEADER_BYTES)
    throw corrupt(store, key, `${stored.length} bytes, at least ${STORED_HEADER_BYTES} are stored`);
  if (stored[0] !== FORMAT)
    throw corrupt(store, key, `format ${stored[0]}, this build knows ${FORMAT}`);
  const payload = read(stored);
  if (!isSumRight(key, payload, stored, 0))
    throw corrupt(
      store,
      key,
      `checksum ${checksumOf(stored).toHex()} kept, ${(wide[0] as bigint).toString(16).padStart(16, "0")} computed`,
    );
  return payload;
}

function isSumRight(key: Uint8Array, payload: Uint8Array, bytes: Uint8Array, at: number): boolean {
  computeSum(key, payload, readU32be(bytes, at + WROTE_AT), readU32be(bytes, at + WROTE_AT + 4));
  return (
    sum[1] === readU32be(bytes, at + CHECKSUM_AT) &&
    sum[0] === readU32be(bytes, at + CHECKSUM_AT + 4)
  );
}

/** Whether the header at `at` is valid for this key and payload. */
export const isValidStored = (
  key: Uint8Array,
  payload: Uint8Array,
  bytes: Uint8Array,
  at: number,
): boolean => bytes[at] === FORMAT && isSumRight(key, payload, bytes, at);

/** Checks a stored value without returning its payload. */
export function checkStored(store: string, key: Uint8Array, stored: Uint8Array): void {
  viewStored(store, key, stored);
}

/** A copy of a stored value's payload. This and the accessors below do not verify the checksum. */
export const payloadOf = (stored: Uint8Array): Uint8Array => stored.slice(STORED_HEADER_BYTES);
export const payloadView = (stored: Uint8Array): Uint8Array => stored.subarray(STORED_HEADER_BYTES);
export const wroteAtOf = (stored: Uint8Array, at = 0): number =>
  readU32be(stored, at + WROTE_AT) * WORD + readU32be(stored, at + WROTE_AT + 4);
export const checksumOf = (stored: Uint8Array): Uint8Array =>
  sliceOrView(stored, CHECKSUM_AT, WROTE_AT);

/** Formats a key as `store get` accepts it. From the first path segment with an unprintable byte on, it is in hex. */
export function keyText(key: Uint8Array): string {
  const odd = key.findIndex((byte) => byte < 0x21 || byte > 0x7e);
  if (odd < 0) return String.fromCharCode(...key);
  const from = key.lastIndexOf(SLASH, odd) + 1;
  return `${String.fromCharCode(...key.subarray(0, from))}0x${key.subarray(from).toHex()}`;
}

function corrupt(store: string, key: Uint8Array, what: string): EngineError {
  return new EngineError("STORE_CORRUPT", `${store}: key ${keyText(key)}: ${what}`);
}
