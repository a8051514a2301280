/**
 * Sorts the rows of a capture for the simulator. Small rows lie end to end in one buffer, since an object
 * for each would take several times their size.
 */
import type { RankedRows } from "../store/ranked.ts";
import { encodeStored, STORED_HEADER_BYTES } from "../store/value.ts";
import type { CapturedRow } from "./format.ts";

/** A row whose value may be computed lazily. */
export type LazyRow = Omit<CapturedRow, "value"> & { readonly value: Uint8Array | LazyValue };
export type LazyValue = { readonly length: number; make(): Uint8Array };

/** Values above this size are not copied into the packed buffer, so that simulated nodes can share them. */
const PACKED_VALUE_BYTES_MAX = 1_024;
const FIRST_BYTES = 64 * 1_024;

export const materialize = (value: Uint8Array | LazyValue): Uint8Array =>
  value instanceof Uint8Array ? value : value.make();

export function packedRows(rows: Iterable<LazyRow>): RankedRows {
  let packed = new Uint8Array(FIRST_BYTES);
  /** Row `n` has its key in `[ends[2n], ends[2n + 1])`, and its value up to `ends[2n + 2]`. */
  const ends = [0];
  const versions: number[] = [];
  const apart = new Map<number, LazyRow["value"]>();
  const append = (bytes: Uint8Array): void => {
    const at = ends.at(-1) as number;
    if (at + bytes.length > packed.length)
      packed = new Uint8Array(packed.buffer.transfer(2 * packed.length));
    packed.set(bytes, at);
    ends.push(at + bytes.length);
  };
  for (const { key, value, version } of rows) {
    const isSmall = value instanceof Uint8Array && value.length <= PACKED_VALUE_BYTES_MAX;
    if (!isSmall) apart.set(versions.length, value);
    append(key);
    append(isSmall ? value : new Uint8Array(0));
    versions.push(version);
  }
  const end = (at: number): number => ends[at] as number;
  const part = (at: number): Uint8Array => packed.subarray(end(at), end(at + 1));
  // Compares keys in place, since a view of each key would leave much garbage.
  const byKey = (one: number, other: number): number => {
    let left = end(2 * one);
    let right = end(2 * other);
    const leftEnd = end(2 * one + 1);
    const rightEnd = end(2 * other + 1);
    for (; left < leftEnd && right < rightEnd; left++, right++)
      if (packed[left] !== packed[right])
        return (packed[left] as number) - (packed[right] as number);
    return leftEnd - left - (rightEnd - right);
  };
  const order = Uint32Array.from(versions.keys()).sort(byKey);
  const sums = new Float64Array(order.length + 1);
  for (const [rank, row] of order.entries()) {
    const bytes = end(2 * row + 2) - end(2 * row) + (apart.get(row)?.length ?? 0);
    sums[rank + 1] = (sums[rank] as number) + STORED_HEADER_BYTES + bytes;
  }
  return {
    count: order.length,
    keyAt: (rank) => part(2 * (order[rank] as number)),
    storedAt(rank) {
      const row = order[rank] as number;
      const value = materialize(apart.get(row) ?? part(2 * row + 1));
      return encodeStored(part(2 * row), value, versions[row] as number);
    },
    bytesBefore: (rank) => sums[rank] as number,
  };
}
