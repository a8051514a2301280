/**
 * Writes and reads decimal digits and lower-case hex in place in byte arrays, for the files that
 * have one line per entry. Readers accept only what the writers produce: no sign, leading zero or
 * upper case. Hot path: nothing is allocated.
 */
const DIGIT_0 = 0x30;
const DIGIT_9 = 0x39;

const hexOf = new Uint16Array(256); // both digits of a byte, high digit in the high byte
const nibbleOf = new Uint8Array(256).fill(0xff);
for (let i = 0; i < 16; i++) nibbleOf[i.toString(16).charCodeAt(0)] = i;
for (let i = 0; i < 256; i++) {
  const text = i.toString(16).padStart(2, "0");
  hexOf[i] = (text.charCodeAt(0) << 8) | text.charCodeAt(1);
}

/** Writes the hash at `fromAt` as hex, and returns the offset after it. */
export function putHashHex(to: DataView, at: number, from: Uint8Array, fromAt: number): number {
  for (let i = 0; i < 32; i += 2) {
    const high = hexOf[from[fromAt + i] as number] as number;
    to.setInt32(at + 2 * i, (high << 16) | (hexOf[from[fromAt + i + 1] as number] as number));
  }
  return at + 64;
}

/** Decodes `length` bytes of hex into `to`. Returns false unless all digits are lower-case hex. */
export function readHex(
  from: Uint8Array,
  at: number,
  to: Uint8Array,
  toAt: number,
  length: number,
): boolean {
  let seen = 0;
  for (let i = 0; i < length; i++) {
    const high = nibbleOf[from[at + 2 * i] as number] as number;
    const low = nibbleOf[from[at + 2 * i + 1] as number] as number;
    seen |= high | low;
    to[toAt + i] = (high << 4) | low;
  }
  return seen < 16;
}

/** Parses eight lower-case hex digits. Returns -1 if they are invalid. */
export function readHexU32(from: Uint8Array, at: number): number {
  let value = 0;
  for (let i = 0; i < 8; i++) {
    const nibble = nibbleOf[from[at + i] as number] as number;
    if (nibble > 15) return -1;
    value = (value << 4) | nibble;
  }
  return value >>> 0;
}

/** Writes a count's decimal digits so that they end before `end`; returns where they start. */
export function putDigits(to: Uint8Array, end: number, value: number): number {
  let at = end;
  let rest = value;
  do {
    const next = Math.floor(rest / 10);
    to[--at] = DIGIT_0 + (rest - next * 10);
    rest = next;
  } while (rest > 0);
  return at;
}

/** Copies `bytes` to offset `at`, and returns the offset after them. */
export function putTextBytes(to: Uint8Array, at: number, bytes: Uint8Array): number {
  to.set(bytes, at);
  return at + bytes.length;
}

export function putNumber(to: Uint8Array, at: number, value: number): number {
  const end = at + digitCount(value);
  putDigits(to, end, value);
  return end;
}

function digitCount(value: number): number {
  let count = 1;
  for (let limit = 10; value >= limit; limit *= 10) count++;
  return count;
}

/** Returns the offset after the decimal digits that start at `at`, reading at most 16. */
export function digitsEnd(from: Uint8Array, at: number): number {
  let end = at;
  while (end < at + 16 && (from[end] as number) >= DIGIT_0 && (from[end] as number) <= DIGIT_9)
    end++;
  return end;
}

/** Parses the decimal digits `[at, end)`. Returns -1 if empty, with a leading zero, or above 2^53 − 1. */
export function readDigits(from: Uint8Array, at: number, end: number): number {
  if (end === at || (from[at] === DIGIT_0 && end - at > 1)) return -1;
  let value = 0;
  for (let i = at; i < end; i++) value = value * 10 + ((from[i] as number) - DIGIT_0);
  return value <= Number.MAX_SAFE_INTEGER ? value : -1;
}
