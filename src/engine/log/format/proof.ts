/**
 * Verifies inclusion and consistency proofs for RFC 6962 trees, with the algorithms of RFC 9162
 * sections 2.1.3.2 and 2.1.4.2. A path is its 32-byte hashes concatenated from leaf to root. Only
 * the arguments are read, so verification works offline. A proof that does not lead to the root is
 * LOG_PROOF, with both roots.
 */
import { equalBytes, toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES, type Hash, type TreeSize } from "../../base/ids.ts";
import { EMPTY_ROOT, nodeHash } from "./merkle.ts";

/**
 * A path in a tree of up to 2^53 leaves has at most 53 hashes, and a consistency proof at most one
 * more.
 */
export const PATH_COUNT_MAX = 54;

export type InclusionProof = {
  readonly index: number;
  readonly size: TreeSize;
  readonly leaf: Hash;
  readonly root: Hash;
  readonly path: Uint8Array;
};
export type ConsistencyProof = {
  readonly oldSize: TreeSize;
  readonly oldRoot: Hash;
  readonly newSize: TreeSize;
  readonly newRoot: Hash;
  readonly path: Uint8Array;
};

const half = (value: number): number => Math.floor(value / 2);

/** Throws LOG_PROOF unless the leaf hash lies at `index` of the tree with this size and root. */
export function checkInclusion({ index, size, leaf, root, path }: InclusionProof): void {
  const what = `inclusion of index ${index} in size ${size}`;
  if (!isSize(size) || !isSize(index) || index >= size)
    throw new EngineError("LOG_PROOF", `${what}: expected an index below the size`);
  const hashes = hashesOf(path, what);
  let place = index; // positions of the current node and of the last node on the current level
  let last = size - 1;
  let node = leaf;
  for (const sibling of hashes) {
    if (last === 0)
      throw new EngineError(
        "LOG_PROOF",
        `${what}: ${hashes.length} hashes, more than the path has`,
      );
    if (place % 2 === 1 || place === last) {
      node = nodeHash(sibling, node);
      for (; place % 2 === 0 && place !== 0; place = half(place)) last = half(last); // levels on which the last node has no sibling
    } else node = nodeHash(node, sibling);
    place = half(place);
    last = half(last);
  }
  if (last !== 0)
    throw new EngineError("LOG_PROOF", `${what}: ${hashes.length} hashes, fewer than the path has`);
  mustEqual(node, root, what);
}

/** Throws LOG_PROOF unless the old tree is a prefix of the new one. */
export function checkConsistency(proof: ConsistencyProof): void {
  const [oldNode, newNode] = rootsFromProof(proof);
  mustEqual(oldNode, proof.oldRoot, `${titleOf(proof)}, old root`);
  mustEqual(newNode, proof.newRoot, `${titleOf(proof)}, new root`);
}

const titleOf = ({ oldSize, newSize }: ConsistencyProof): string =>
  `consistency of size ${oldSize} with ${newSize}`;

/** Computes the old and new roots from a consistency proof. Throws LOG_PROOF if its length is wrong. */
export function rootsFromProof(proof: ConsistencyProof): [oldNode: Hash, newNode: Hash] {
  const { oldSize, oldRoot, newSize, newRoot, path } = proof;
  const what = titleOf(proof);
  if (!isSize(oldSize) || !isSize(newSize) || oldSize > newSize)
    throw new EngineError(
      "LOG_PROOF",
      `${what}: expected an old size that is not above the new one`,
    );
  const hashes = hashesOf(path, what);
  if (oldSize === 0 || oldSize === newSize) {
    if (hashes.length > 0)
      throw new EngineError("LOG_PROOF", `${what}: ${hashes.length} hashes, expected none`);
    return [oldSize === 0 ? EMPTY_ROOT : newRoot, newRoot];
  }
  let place = oldSize - 1;
  let last = newSize - 1;
  for (; place % 2 === 1; place = half(place)) last = half(last);
  // A complete old tree is a node of the new one: the proof leaves it out, as the verifier has its root.
  const [first, ...rest] = place === 0 ? [oldRoot, ...hashes] : hashes;
  if (first === undefined)
    throw new EngineError("LOG_PROOF", `${what}: no hashes, fewer than the path has`);
  let [oldNode, newNode] = [first, first];
  for (const sibling of rest) {
    if (last === 0)
      throw new EngineError(
        "LOG_PROOF",
        `${what}: ${hashes.length} hashes, more than the path has`,
      );
    if (place % 2 === 1 || place === last) {
      oldNode = nodeHash(sibling, oldNode);
      newNode = nodeHash(sibling, newNode);
      for (; place % 2 === 0 && place !== 0; place = half(place)) last = half(last);
    } else newNode = nodeHash(newNode, sibling);
    place = half(place);
    last = half(last);
  }
  if (last !== 0)
    throw new EngineError("LOG_PROOF", `${what}: ${hashes.length} hashes, fewer than the path has`);
  return [oldNode, newNode];
}

const isSize = (value: number): boolean => Number.isSafeInteger(value) && value >= 0;

function hashesOf(path: Uint8Array, what: string): Hash[] {
  const count = path.length / HASH_BYTES;
  if (!Number.isInteger(count) || count > PATH_COUNT_MAX)
    throw new EngineError(
      "LOG_PROOF",
      `${what}: ${path.length} bytes of path, expected at most ${PATH_COUNT_MAX} hashes of ${HASH_BYTES}`,
    );
  return Array.from({ length: count }, (_, i) =>
    path.subarray(i * HASH_BYTES, (i + 1) * HASH_BYTES),
  );
}

function mustEqual(computed: Hash, wanted: Hash, what: string): void {
  if (!equalBytes(computed, wanted))
    throw new EngineError(
      "LOG_PROOF",
      `${what}: the path leads to root ${toHex(computed)}, expected ${toHex(wanted)}`,
    );
}
