/**
 * The sizes of keys and values that every store accepts (docs/design/storage.md).
 */

/** Keys are 1 to 1,024 bytes in unsigned byte order. LMDB itself would take 1,978. */
export const KEY_BYTES_MAX = 1_024;
/** Values are up to 4 MiB, so that one fits a frame with its envelope. */
export const VALUE_BYTES_MAX = 4 * 1_024 * 1_024;
