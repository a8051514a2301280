/**
 * Merges and compares the layers of saved volumes and snapshots, in windows of 1 MiB.
 */
import { equalBytes, freeBuffer } from "../base/bytes.ts";
import { BLOCK_BYTES } from "../wire/volume-messages.ts";
import { decodeExtents, type Extent, WINDOW_BYTES } from "./extents.ts";
import type { BlobStore } from "./repository/blobs.ts";
import { readBlobList } from "./repository/lists.ts";
import type { SavedImage, SavedLayers } from "./repository/manifest.ts";

const ZEROS = new Uint8Array(BLOCK_BYTES);

/** Where to resume reading a saved volume: a window's byte offset, and the index of the next blob in each layer. */
export type VolumePosition = { readonly offset: number; readonly blobs: readonly number[] };
export const VOLUME_START: VolumePosition = { offset: 0, blobs: [] };
/** An extent of a volume, with the position from which an interrupted read would resume. */
export type PositionedExtent = Extent & { readonly position: VolumePosition };

type Source = AsyncGenerator<Extent & { readonly index?: number }>;

/**
 * Yields an image's blocks in order, as `overlay` does. Over a base they include the zeros, which hide
 * its data. Throws BACKUP_DAMAGED.
 */
export function readSavedImage(
  blobs: BlobStore,
  { layers, base }: Pick<SavedImage, "layers" | "base">,
  from = VOLUME_START,
): AsyncGenerator<PositionedExtent> {
  async function* extentsOf({ list }: SavedLayers[number], layer: number): Source {
    let index = from.blobs[layer] ?? 0;
    for await (const blob of blobs.read(readBlobList(blobs, list, index), layer === 0 ? 4 : 1)) {
      for (const extent of decodeExtents(blob))
        if (extent.offset >= from.offset) yield { ...extent, index };
      freeBuffer(blob);
      index++;
    }
  }
  return overlay(layers.map(extentsOf), base !== undefined);
}

/** Yields the blocks of all sources, of which the last one counts. An extent has no block of zeros, or only such. */
export async function* overlay(
  sources: readonly Source[],
  keepsZeros: boolean,
): AsyncGenerator<PositionedExtent> {
  const data = new Uint8Array(WINDOW_BYTES);
  for await (const { position, isHeld } of byWindow(sources, () => data)) {
    const { offset } = position;
    const kindAt = (at: number): string | null => {
      if (!equalBytes(blockAt(data, at), ZEROS)) return "data";
      return keepsZeros && isHeld[at / BLOCK_BYTES] === 1 ? "zeros" : null;
    };
    for (const extent of runsOf({ offset, data }, kindAt)) yield { ...extent, position };
  }
}

/** Yields the blocks in which `later` differs from `earlier`. What either lacks counts as zeros. */
export async function* changedExtents(earlier: Source, later: Source): AsyncGenerator<Extent> {
  const [old, data] = [new Uint8Array(WINDOW_BYTES), new Uint8Array(WINDOW_BYTES)];
  for await (const { position } of byWindow([earlier, later], (at) => (at === 0 ? old : data)))
    yield* runsOf({ offset: position.offset, data }, (at) =>
      equalBytes(blockAt(old, at), blockAt(data, at)) ? null : "changed",
    );
}

/** Fills each source's buffer with the next window that any of them has data in. `isHeld` flags those blocks. */
async function* byWindow(
  sources: readonly Source[],
  bufferOf: (source: number) => Uint8Array,
): AsyncGenerator<{ readonly position: VolumePosition; readonly isHeld: Uint8Array }> {
  const readers = [];
  for (const [at, extents] of sources.entries())
    readers.push({ extents, buffer: bufferOf(at), next: await extents.next() });
  const buffers = new Set(readers.map(({ buffer }) => buffer));
  for (;;) {
    const first = Math.min(
      ...readers.map(({ next }) => (next.done ? Number.POSITIVE_INFINITY : next.value.offset)),
    );
    if (!Number.isFinite(first)) return;
    const start = first - (first % WINDOW_BYTES);
    const indexes = readers.map(({ next }) =>
      next.done ? Number.MAX_SAFE_INTEGER : (next.value.index ?? 0),
    );
    const isHeld = new Uint8Array(WINDOW_BYTES / BLOCK_BYTES);
    for (const buffer of buffers) buffer.fill(0);
    for (const reader of readers)
      while (!reader.next.done && reader.next.value.offset < start + WINDOW_BYTES) {
        const { offset, data } = reader.next.value;
        reader.buffer.set(data, offset - start);
        isHeld.fill(
          1,
          (offset - start) / BLOCK_BYTES,
          (offset - start + data.length) / BLOCK_BYTES,
        );
        reader.next = await reader.extents.next();
      }
    yield { position: { offset: start, blobs: indexes }, isHeld };
  }
}

const blockAt = (data: Uint8Array, at: number): Uint8Array => data.subarray(at, at + BLOCK_BYTES);

/** Yields copies of a window's runs of blocks that have one kind, other than null. */
function* runsOf(
  { offset, data }: Extent,
  kindAt: (at: number) => string | null,
): Generator<Extent> {
  let [begin, kind] = [0, kindAt(0)];
  for (let end = BLOCK_BYTES; end <= data.length; end += BLOCK_BYTES) {
    const next = end < data.length ? kindAt(end) : null;
    if (next === kind) continue;
    if (kind !== null) yield { offset: offset + begin, data: data.slice(begin, end) };
    [begin, kind] = [end, next];
  }
}

/** Yields the offsets of the 1 MiB windows in which the extents of two copies of a volume differ. */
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
