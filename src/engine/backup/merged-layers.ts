/**
 * Reads a saved volume by merging its full and incremental layers, in windows of 1 MiB.
 */
import { equalBytes, freeBuffer } from "../base/bytes.ts";
import { BLOCK_BYTES } from "../wire/volume-messages.ts";
import { decodeExtents, type Extent, WINDOW_BYTES } from "./extents.ts";
import type { BlobStore } from "./repository/blobs.ts";
import { type BlobList, readBlobList } from "./repository/lists.ts";
import type { SavedVolume } from "./repository/manifest.ts";

const ZEROS = new Uint8Array(BLOCK_BYTES);

/** Where to resume reading a saved volume: a window's byte offset, and the index of the next blob in each layer. */
export type VolumePosition = { readonly offset: number; readonly blobs: readonly number[] };
export const VOLUME_START: VolumePosition = { offset: 0, blobs: [] };
/** An extent of a volume, with the position from which an interrupted read would resume. */
export type PositionedExtent = Extent & { readonly position: VolumePosition };

/** Yields a saved volume's non-zero blocks in order. Throws BACKUP_DAMAGED. */
export async function* readSavedVolume(
  blobs: BlobStore,
  { layers }: Pick<SavedVolume, "layers">,
  from = VOLUME_START,
): AsyncGenerator<PositionedExtent> {
  async function* extentsOf(
    list: BlobList,
    layer: number,
  ): AsyncGenerator<Extent & { index: number }> {
    let index = from.blobs[layer] ?? 0;
    for await (const blob of blobs.read(readBlobList(blobs, list, index), layer === 0 ? 4 : 1)) {
      for (const extent of decodeExtents(blob))
        if (extent.offset >= from.offset) yield { ...extent, index };
      freeBuffer(blob);
      index++;
    }
  }
  const readers = [];
  for (const [layer, { list }] of layers.entries()) {
    const extents = extentsOf(list, layer);
    readers.push({ extents, next: await extents.next() });
  }
  const window = new Uint8Array(WINDOW_BYTES);
  for (;;) {
    const first = Math.min(
      ...readers.map(({ next }) => (next.done ? Number.POSITIVE_INFINITY : next.value.offset)),
    );
    if (!Number.isFinite(first)) return;
    const start = first - (first % WINDOW_BYTES);
    const indexes = readers.map(({ next }) =>
      next.done ? Number.MAX_SAFE_INTEGER : next.value.index,
    );
    const position = { offset: start, blobs: indexes };
    window.fill(0);
    for (const reader of readers)
      while (!reader.next.done && reader.next.value.offset < start + WINDOW_BYTES) {
        window.set(reader.next.value.data, reader.next.value.offset - start);
        reader.next = await reader.extents.next();
      }
    for (const extent of nonZeroExtents({ offset: start, data: window }))
      yield { ...extent, position };
  }
}

/** Yields copies of a window's runs of non-zero blocks. */
export function* nonZeroExtents({ offset, data }: Extent): Generator<Extent> {
  for (let [begin, end] = [0, 0]; end <= data.length; end += BLOCK_BYTES) {
    if (end < data.length && !equalBytes(data.subarray(end, end + BLOCK_BYTES), ZEROS)) continue;
    if (end > begin)
      yield { offset: offset + begin, data: new Uint8Array(data.subarray(begin, end)) };
    begin = end + BLOCK_BYTES;
  }
}

/** Yields the offsets of the 1 MiB windows in which the non-zero extents of two copies of a volume differ. */
export async function* differingWindows(
  left: AsyncGenerator<Extent>,
  right: AsyncGenerator<Extent>,
): AsyncGenerator<number> {
  const nextOf = async (extents: typeof left): Promise<Extent | undefined> =>
    (await extents.next()).value;
  let a = await nextOf(left);
  let b = await nextOf(right);
  for (let reported = -1; a !== undefined || b !== undefined;) {
    const offset = Math.min(...[a, b].map((each) => each?.offset ?? Number.POSITIVE_INFINITY));
    const start = offset - (offset % WINDOW_BYTES);
    const isSame = a?.offset === offset && b?.offset === offset && equalBytes(a.data, b.data);
    if (!isSame && start !== reported) {
      reported = start;
      yield start;
    }
    if (a?.offset === offset) a = await nextOf(left);
    if (b?.offset === offset) b = await nextOf(right);
  }
}
