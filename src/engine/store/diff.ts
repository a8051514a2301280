/**
 * Compares two stores byte for byte, or digests one, without a digest tree. It uses constant
 * memory, one block of rows at a time. Rows are equal only if key, writing version and bytes are
 * equal, so a crafted checksum hides nothing. Throws STORE_CORRUPT like any read.
 */
import { compareBytes } from "../base/bytes.ts";
import type { Hash } from "../base/ids.ts";
import { KEY_BYTES_MAX } from "./limits.ts";
import { RowBlock } from "./row-block.ts";
import { type KeyBounds, runToCompletion, scanInSteps } from "./steps.ts";
import type { StoreSnapshot } from "./types.ts";
import { CHECKSUM_AT, WROTE_AT } from "./value.ts";

/** Rows are hashed in blocks: a call per field would cost more than the hashing. */
const DIGEST_BLOCK_BYTES = 65_536;
const NUMBER_BYTES = 8;
const DIGEST_ROW_BYTES_MAX = 2 + KEY_BYTES_MAX + 2 * NUMBER_BYTES;

/**
 * Fills a block with a store's rows from a key on, or from the start. Returns the first key after
 * the block, or null at the end.
 */
export type FillBlock = (block: RowBlock, from: Uint8Array | undefined) => Uint8Array | null;

/**
 * The key ranges in which two stores differ, in order. All other rows are equal, and are counted
 * through `passed`.
 */
export function* differingRanges(
  a: FillBlock,
  b: FillBlock,
  passed: (rowCount: number) => void,
): Generator<KeyBounds> {
  const [left, right] = [new RowBlock(), new RowBlock()];
  for (let from: Uint8Array | undefined; ;) {
    const [nextOfA, nextOfB] = [a(left, from), b(right, from)];
    const to =
      nextOfA === null || (nextOfB !== null && compareBytes(nextOfB, nextOfA) < 0)
        ? nextOfB
        : nextOfA;
    if (left.equals(right)) passed(left.count);
    else yield { from, to: to ?? undefined };
    if (to === null) return;
    from = to;
  }
}

/** SHA-256 over (key length u16, key, wroteAt u64, checksum 8 bytes) of each row in key order. */
export const digestSnapshot = (snapshot: StoreSnapshot, bounds: KeyBounds = {}): Hash =>
  runToCompletion(digestInSteps(snapshot, bounds));

/** Computes the SHA-256 digest of a store's rows, yielding between steps so as not to block the event loop. */
export function* digestInSteps(
  snapshot: StoreSnapshot,
  bounds: KeyBounds = {},
): Generator<number, Hash> {
  const hasher = new Bun.CryptoHasher("sha256");
  const block = new Uint8Array(DIGEST_BLOCK_BYTES);
  let used = 0;
  yield* scanInSteps(snapshot, bounds, (key, stored, storedAt) => {
    if (used + DIGEST_ROW_BYTES_MAX > block.length) {
      hasher.update(block.subarray(0, used));
      used = 0;
    }
    block[used] = key.length >> 8;
    block[used + 1] = key.length;
    block.set(key, used + 2);
    used += 2 + key.length;
    for (let i = 0; i < NUMBER_BYTES; i++) {
      block[used + i] = stored[storedAt + WROTE_AT + i] as number;
      block[used + NUMBER_BYTES + i] = stored[storedAt + CHECKSUM_AT + i] as number;
    }
    used += 2 * NUMBER_BYTES;
  });
  return new Uint8Array(hasher.update(block.subarray(0, used)).digest());
}
