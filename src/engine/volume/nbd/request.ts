/**
 * An NBD request of the transmission phase: its header, and the rules by which it is refused.
 */
import { readU32be } from "../../base/bytes.ts";
import type { Export, NegotiatedOptions } from "./handshake.ts";
import {
  COMMAND,
  COMMAND_FLAG,
  type Cookie,
  type Errno,
  PAYLOAD_BYTES_MAX,
  REQUEST_BYTES,
  REQUEST_MAGIC,
  readU16be,
} from "./protocol.ts";

/** A read that must not be fragmented is answered in one piece, up to this size. */
export const UNFRAGMENTED_BYTES_MAX = 1_024 * 1_024;

export type NbdRequest = Cookie & {
  readonly type: number;
  readonly flags: number;
  /** The byte offset. It is rounded above 2^53, which is outside every volume anyway. */
  readonly offset: number;
  readonly length: number;
  /** Bytes that were handed to the volume so far. */
  started: number;
  /** The request's unfinished pieces, plus one until the last has started. The reply is sent at 0. */
  open: number;
  error: Errno | null;
};

export function parseRequest(header: Uint8Array): NbdRequest {
  return {
    flags: readU16be(header, 4),
    type: readU16be(header, 6),
    cookieHigh: readU32be(header, 8),
    cookieLow: readU32be(header, 12),
    offset: readU32be(header, 16) * 2 ** 32 + readU32be(header, 20),
    length: readU32be(header, 24),
    started: 0,
    open: 1,
    error: null,
  };
}

export const isDisconnect = (header: Uint8Array): boolean =>
  header.length === REQUEST_BYTES &&
  readU32be(header, 0) === REQUEST_MAGIC &&
  readU16be(header, 6) === COMMAND.disconnect;

const { fua, noHole, dontFragment, reqOne, fastZero } = COMMAND_FLAG;
/** The flags that each command allows. The protocol lets a client set FUA on any of them. */
const KNOWN_FLAGS = [
  fua | dontFragment,
  fua,
  fua,
  fua,
  fua,
  fua,
  fua | noHole | fastZero,
  fua | reqOne,
];

export function requestErrno(
  { type, flags, offset, length }: NbdRequest,
  { sizeBytes, isReadOnly }: Export,
  terms: NegotiatedOptions,
): Errno | null {
  const known = KNOWN_FLAGS[type];
  if (known === undefined || (flags & ~known) !== 0) return "EINVAL";
  const isOutside = offset + length > sizeBytes;
  switch (type) {
    case COMMAND.read:
      if (isOutside || length > PAYLOAD_BYTES_MAX) return "EINVAL";
      if ((flags & dontFragment) === 0) return null;
      return !terms.isStructured ? "EINVAL" : length > UNFRAGMENTED_BYTES_MAX ? "EOVERFLOW" : null;
    case COMMAND.write:
    case COMMAND.writeZeroes:
      return isReadOnly ? "EPERM" : isOutside ? "ENOSPC" : null;
    case COMMAND.trim:
      return isReadOnly ? "EPERM" : isOutside ? "EINVAL" : null;
    case COMMAND.flush:
      return offset !== 0 || length !== 0 ? "EINVAL" : null;
    case COMMAND.blockStatus:
      if (!terms.hasContext && terms.changeContexts === undefined) return "EINVAL";
      return isOutside || length === 0 ? "EINVAL" : null;
    default:
      return isOutside ? "EINVAL" : null;
  }
}
