/**
 * The erasure codes, and the IDs of their shards (docs/design/erasure.md). A shard is stored, sent and
 * collected like a whole copy, under its chunk's ID with two digits changed. Those digits are zeros in the
 * ID of every chunk, since a counter has only 53 bits.
 */
import { invariant } from "../../base/invariant.ts";

/** A code cuts a chunk into `dataCount` shards, and adds `parityCount`. Any `dataCount` of them give the chunk. */
export type Code = { readonly dataCount: number; readonly parityCount: number };

export const CODE_2_1: Code = { dataCount: 2, parityCount: 1 };
export const CODE_3_2: Code = { dataCount: 3, parityCount: 2 };
export const CODE_4_2: Code = { dataCount: 4, parityCount: 2 };
/** Rows name a code by its `dataCount`. */
export const CODES: readonly Code[] = [CODE_4_2, CODE_3_2, CODE_2_1];

/** One shard of any chunk. The data shards have the positions below `dataCount`. */
export type ShardPlace = { readonly dataCount: number; readonly position: number };

export const shardCountOf = ({ dataCount, parityCount }: Code): number => dataCount + parityCount;

export const placesOfCode = (code: Code): ShardPlace[] =>
  Array.from({ length: shardCountOf(code) }, (_, position) => ({
    dataCount: code.dataCount,
    position,
  }));

export const SHARD_PLACES: readonly ShardPlace[] = CODES.flatMap(placesOfCode);

export function codeOf({ dataCount }: Pick<Code, "dataCount">): Code {
  const code = CODES.find((each) => each.dataCount === dataCount);
  invariant(code !== undefined, "a shard belongs to a known code");
  return code;
}

/** Names a code as `4+2`, and the absence of one as `copies`. */
export const codeName = (code: Code | null): string =>
  code === null ? "copies" : `${code.dataCount}+${code.parityCount}`;

export const isParity = ({ dataCount, position }: ShardPlace): boolean => position >= dataCount;

const PLACE_AT = 16;
const PLACE_END = 18;
const digitsOf = ({ dataCount, position }: ShardPlace): string => `${dataCount}${position}`;
const PLACES_BY_DIGITS = new Map(SHARD_PLACES.map((place) => [digitsOf(place), place]));
const withDigits = (id: string, digits: string): string =>
  id.slice(0, PLACE_AT) + digits + id.slice(PLACE_END);

export const isShardPlace = (place: ShardPlace): boolean => PLACES_BY_DIGITS.has(digitsOf(place));

export const shardIdOf = (chunkId: string, place: ShardPlace): string =>
  withDigits(chunkId, digitsOf(place));

/** Returns the shard that a file's ID names, or null for a whole copy. */
export const shardPlaceOf = (fileId: string): ShardPlace | null =>
  fileId[PLACE_AT] === "0"
    ? null
    : (PLACES_BY_DIGITS.get(fileId.slice(PLACE_AT, PLACE_END)) ?? null);

/** Returns the ID of the chunk to which a copy or a shard belongs. */
export const chunkOfFile = (fileId: string): string =>
  shardPlaceOf(fileId) === null ? fileId : withDigits(fileId, "00");

/** The IDs of all files that a chunk can have. */
export const possibleFilesOf = (chunkId: string): string[] => [
  chunkId,
  ...SHARD_PLACES.map((place) => shardIdOf(chunkId, place)),
];
