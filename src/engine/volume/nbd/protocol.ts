/**
 * Constants and reply headers of the NBD protocol, after the NBD project's specification.
 * All numbers on the wire are big-endian.
 */
import { writeU16be, writeU32be, writeU64be } from "../../base/bytes.ts";

export const GREETING = "NBDMAGICIHAVEOPT";
export const OPTION_MAGIC = "IHAVEOPT";
export const OPTION_REPLY_MAGIC = 0x3_e889_0455_65a9;
export const REQUEST_MAGIC = 0x2560_9513;
export const SIMPLE_REPLY_MAGIC = 0x6744_6698;
const STRUCTURED_REPLY_MAGIC = 0x668e_33ef;

export const REQUEST_BYTES = 28;
export const SIMPLE_REPLY_BYTES = 16;
/** The size of the transaction ID that Cairn appends to a flush's reply for `cairn volume attach`. */
export const STAMP_BYTES = 12;
export const CHUNK_HEAD_BYTES = 20;
/** The largest read that is served, and the advertised maximum. */
export const PAYLOAD_BYTES_MAX = 32 * 1_024 * 1_024;

export const HANDSHAKE = { fixedNewstyle: 1, noZeroes: 2 } as const;
export const OPTION = {
  exportName: 1,
  abort: 2,
  list: 3,
  startTls: 5,
  info: 6,
  go: 7,
  structuredReply: 8,
  listContexts: 9,
  setContexts: 10,
  /** Cairn's own options, far from the numbers that the specification assigns. */
  cairnClient: 0x4341_4952,
  cairnNode: 0x4341_4953,
  cairnToken: 0x4341_4954,
  cairnIdentity: 0x4341_4955,
} as const;
/** The one byte with which a client of the admin port asks for NBD. Neither HTTP nor TLS begins with it. */
export const NBD_KNOCK = 0xca;
const ERROR_BIT = 2 ** 31;
export const OPTION_REPLY = {
  ack: 1,
  server: 2,
  info: 3,
  context: 4,
  unsupported: ERROR_BIT + 1,
  policy: ERROR_BIT + 2,
  invalid: ERROR_BIT + 3,
  tlsRequired: ERROR_BIT + 5,
  unknown: ERROR_BIT + 6,
  shutdown: ERROR_BIT + 7,
  tooBig: ERROR_BIT + 9,
} as const;
export const INFO = {
  export: 0,
  name: 1,
  description: 2,
  blockSize: 3,
  cairnLineage: 0x4341,
} as const;
export const EXPORT_FLAG = {
  hasFlags: 1,
  readOnly: 2,
  flush: 4,
  fua: 8,
  trim: 32,
  writeZeroes: 64,
  dontFragment: 128,
  multiConn: 256,
  cache: 1_024,
  fastZero: 2_048,
} as const;
export const COMMAND = {
  read: 0,
  write: 1,
  disconnect: 2,
  flush: 3,
  trim: 4,
  cache: 5,
  writeZeroes: 6,
  blockStatus: 7,
} as const;
export const COMMAND_FLAG = {
  fua: 1,
  noHole: 2,
  dontFragment: 4,
  reqOne: 8,
  fastZero: 16,
} as const;
export const CHUNK = { none: 0, data: 1, hole: 2, blockStatus: 5, error: 32_769 } as const;
export const ERRNO = {
  EPERM: 1,
  EIO: 5,
  EINVAL: 22,
  ENOSPC: 28,
  EOVERFLOW: 75,
  ESHUTDOWN: 108,
} as const;
export type Errno = keyof typeof ERRNO;

/** NBD's standard meta context for block status: its name, the ID that Cairn gives it, and its flags. */
export const ALLOCATION = { name: "base:allocation", id: 1, hole: 1, zero: 2 } as const;

/** A request's cookie, as two halves: it is opaque and may use all 64 bits. */
export type Cookie = { readonly cookieHigh: number; readonly cookieLow: number };

export const readU16be = (bytes: Uint8Array, at: number): number =>
  ((bytes[at] as number) << 8) | (bytes[at + 1] as number);

export function u16be(value: number): Uint8Array {
  const bytes = new Uint8Array(2);
  writeU16be(bytes, 0, value);
  return bytes;
}

export function putSimpleReply(
  to: Uint8Array,
  at: number,
  { cookieHigh, cookieLow }: Cookie,
  errno: number,
): void {
  writeU32be(to, at, SIMPLE_REPLY_MAGIC);
  writeU32be(to, at + 4, errno);
  writeU32be(to, at + 8, cookieHigh);
  writeU32be(to, at + 12, cookieLow);
}

export function putChunk(
  to: Uint8Array,
  at: number,
  { cookieHigh, cookieLow }: Cookie,
  type: number,
  length: number,
  isLast: boolean,
): void {
  writeU32be(to, at, STRUCTURED_REPLY_MAGIC);
  writeU16be(to, at + 4, isLast ? 1 : 0);
  writeU16be(to, at + 6, type);
  writeU32be(to, at + 8, cookieHigh);
  writeU32be(to, at + 12, cookieLow);
  writeU32be(to, at + 16, length);
}

/** The header size of a data chunk in a structured reply, including its 8-byte offset. */
export const DATA_HEAD_BYTES = CHUNK_HEAD_BYTES + 8;

export function putDataChunk(
  to: Uint8Array,
  at: number,
  cookie: Cookie,
  offset: number,
  length: number,
  isLast: boolean,
): void {
  putChunk(to, at, cookie, CHUNK.data, 8 + length, isLast);
  writeU64be(to, at + CHUNK_HEAD_BYTES, offset);
}

export function holeChunk(
  cookie: Cookie,
  offset: number,
  length: number,
  isLast: boolean,
): Uint8Array {
  const chunk = new Uint8Array(DATA_HEAD_BYTES + 4);
  putChunk(chunk, 0, cookie, CHUNK.hole, chunk.length - CHUNK_HEAD_BYTES, isLast);
  writeU64be(chunk, CHUNK_HEAD_BYTES, offset);
  writeU32be(chunk, DATA_HEAD_BYTES, length);
  return chunk;
}

/** The last chunk of a structured reply: an error without a message, or nothing. */
export function endChunk(cookie: Cookie, errno: number): Uint8Array {
  const chunk = new Uint8Array(CHUNK_HEAD_BYTES + (errno === 0 ? 0 : 6));
  putChunk(
    chunk,
    0,
    cookie,
    errno === 0 ? CHUNK.none : CHUNK.error,
    chunk.length - CHUNK_HEAD_BYTES,
    true,
  );
  if (errno !== 0) writeU32be(chunk, CHUNK_HEAD_BYTES, errno);
  return chunk;
}
