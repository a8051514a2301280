/**
 * Finds entries in a published log by their leaf hashes. A server's "not found" proves nothing, so an
 * entry counts as absent only after every leaf hash under the checkpoint has been read and proven.
 */
import { equalBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES } from "../../base/ids.ts";
import { mapInOrder } from "../../base/in-order.ts";
import type { Checkpoint } from "../../log/format/checkpoint.ts";
import { parseProof } from "../../log/format/proof-file.ts";
import { TILE_WIDTH } from "../../log/format/tile.ts";
import type { LogSource } from "../../log/format/verify.ts";
import { ProvenTiles } from "./proven-tiles.ts";

const READS_MAX = 8;
/** Asking for one entry costs about as much as reading this many tiles. */
const LOOK_UP_TILES = 2;

/** Returns the index of each of these hashes, in hex, that the checkpoint `head` covers. */
export async function findLeaves(
  source: LogSource,
  head: Checkpoint,
  hashes: ReadonlySet<string>,
): Promise<Map<string, number>> {
  const tiles = await ProvenTiles.open(source, head);
  const found = new Map<string, number>();
  const tileCount = Math.ceil(head.size / TILE_WIDTH);
  for (const hash of hashes.size * LOOK_UP_TILES < tileCount ? hashes : []) {
    const index = await claimedIndex(source, hash);
    if (index === null || index >= head.size) break;
    if (equalBytes(await tiles.leafHash(index), Uint8Array.fromHex(hash))) found.set(hash, index);
  }
  if (found.size === hashes.size) return found;
  async function* newestFirst(): AsyncGenerator<number> {
    for (let n = tileCount - 1; n >= 0; n--) yield n;
  }
  const read = async (n: number): Promise<[number, Uint8Array]> => [n, await tiles.file(0, n)];
  for await (const [n, tile] of mapInOrder(newestFirst(), READS_MAX, read)) {
    for (let at = 0; at < tile.length; at += HASH_BYTES) {
      const hash = tile.subarray(at, at + HASH_BYTES).toHex();
      if (hashes.has(hash)) found.set(hash, n * TILE_WIDTH + at / HASH_BYTES);
    }
    if (found.size === hashes.size) break;
  }
  return found;
}

/** The index that a frontend gives for a hash, unverified. A static copy gives none. */
async function claimedIndex(source: LogSource, hash: string): Promise<number | null> {
  try {
    const proof = await source.read(`proof?hash=${hash}`);
    return proof === null ? null : parseProof(new TextDecoder().decode(proof)).index;
  } catch (error) {
    if (error instanceof EngineError) return null;
    throw error;
  }
}
