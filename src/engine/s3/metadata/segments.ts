/**
 * The layout of an encrypted chunk. Its data is cut into segments that are sealed one by one, so that
 * a range can be read alone. A block of the chunk store holds a whole number of segments.
 */
export const SEGMENT_BYTES = 64 * 1_024;
/** The size of the nonce before each encrypted segment. The authentication tag follows the data. */
export const NONCE_BYTES = 12;
export const TAG_BYTES = 16;
const OVERHEAD_BYTES = NONCE_BYTES + TAG_BYTES;
export const SEGMENT_DATA_BYTES = SEGMENT_BYTES - OVERHEAD_BYTES;

/** The size of the chunk that holds this much encrypted data. */
export const sealedSizeOf = (size: number): number =>
  size + Math.ceil(size / SEGMENT_DATA_BYTES) * OVERHEAD_BYTES;

/** Returns the plaintext size of a chunk, without any encryption overhead. */
export const plainSizeOf = (
  chunk: { readonly size: number } | null,
  isEncrypted: boolean,
): number => {
  const size = chunk?.size ?? 0;
  return isEncrypted ? size - Math.ceil(size / SEGMENT_BYTES) * OVERHEAD_BYTES : size;
};
