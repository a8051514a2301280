/**
 * A long response as pieces, some of which are not encoded yet. Protobuf puts the length of a message
 * before it, so every piece knows its length.
 */
import { utf8 } from "../../base/bytes.ts";
import { KvFault } from "../commands.ts";

export type Encoding = "protobuf" | "json";
/** A piece of a response, with its encoded length. For JSON, the length may be that of the protobuf encoding. */
export type SizedPiece = { readonly length: number };

const RESPONSE_BYTES_MAX = 2 ** 31 - 1;
export const COMMA = utf8(",");
const NEWLINE = utf8("\n");

/** A whole response as it is sent: with gRPC's prefix, or as a line of JSON. */
export class EncodedResponse {
  readonly parts: readonly Uint8Array[];
  /** The remaining parts, read as they are sent. The iterator must be finished or returned. */
  readonly rest: AsyncIterableIterator<Uint8Array> | null;
  constructor(parts: readonly Uint8Array[], rest: AsyncIterableIterator<Uint8Array> | null = null) {
    this.parts = parts;
    this.rest = rest;
  }
}

function lengthOf(pieces: readonly SizedPiece[]): number {
  const bytes = pieces.reduce((sum, { length }) => sum + length, 0);
  if (bytes > RESPONSE_BYTES_MAX) throw new KvFault("too-large");
  return bytes;
}

export function frameResponse<P extends SizedPiece>(
  pieces: readonly P[],
  encoding: Encoding,
): (P | Uint8Array)[] {
  const bytes = lengthOf(pieces);
  if (encoding === "json") return [...pieces, NEWLINE];
  return [Uint8Array.of(0, bytes >>> 24, bytes >>> 16, bytes >>> 8, bytes), ...pieces];
}

export function varintBytes(value: number | bigint): number {
  if (value < 0) return 10;
  if (typeof value === "bigint") return Math.ceil(value.toString(2).length / 7);
  let count = 1;
  for (let limit = 128; value >= limit; limit *= 128) count++;
  return count;
}

/** The encoded size of a length-delimited protobuf field whose field number is below 16. */
export const protoFieldSize = (length: number): number => 1 + varintBytes(length) + length;

/** Wraps an encoded message as field `number` of an enclosing protobuf message. */
export function asProtobufField<P extends SizedPiece>(
  number: number,
  pieces: readonly P[],
): (P | Uint8Array)[] {
  const head = [(number << 3) | 2];
  let rest = lengthOf(pieces);
  for (; rest >= 128; rest >>>= 7) head.push((rest & 127) | 128);
  return [Uint8Array.of(...head, rest), ...pieces];
}
