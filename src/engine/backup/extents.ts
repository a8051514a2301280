/**
 * The blobs of a volume (docs/design/backup.md). Each is a series of extents in ascending order:
 * `offset u64 | length u32 | data`. No extent crosses the edge of a window.
 */
import { joinBytes, readU32be, readU64be, writeU32be, writeU64be } from "../base/bytes.ts";

export const WINDOW_BYTES = 1_024 * 1_024;
const HEADER_BYTES = 12;

export type Extent = { readonly offset: number; readonly data: Uint8Array };

export const encodeExtents = (extents: readonly Extent[]): Uint8Array =>
  joinBytes(
    extents.flatMap(({ offset, data }) => {
      const header = new Uint8Array(HEADER_BYTES);
      writeU64be(header, 0, offset);
      writeU32be(header, 8, data.length);
      return [header, data];
    }),
  );

export function* decodeExtents(blob: Uint8Array): Generator<Extent> {
  for (let at = 0; at < blob.length;) {
    const end = at + HEADER_BYTES + readU32be(blob, at + 8);
    yield { offset: readU64be(blob, at) ?? 0, data: blob.subarray(at + HEADER_BYTES, end) };
    at = end;
  }
}
