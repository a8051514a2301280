/**
 * A list of blobs, of any length. It is stored in pages that are blobs themselves, and a manifest
 * names the pages.
 */
import type { BlobStore } from "./blobs.ts";
import { type BlobId, ID_BYTES } from "./keys.ts";

const PAGE_IDS = 4_096;

export type BlobList = readonly BlobId[];

export async function writeBlobList(
  blobs: BlobStore,
  ids: Iterable<BlobId> | AsyncIterable<BlobId>,
): Promise<BlobList> {
  const pages: BlobId[] = [];
  const page: BlobId[] = [];
  const close = async (): Promise<void> => {
    pages.push(await blobs.putContent(Uint8Array.fromHex(page.splice(0).join(""))));
  };
  for await (const id of ids) if (page.push(id) === PAGE_IDS) await close();
  if (page.length > 0) await close();
  return pages;
}

/** Yields a stored list's blob IDs, starting at index `first`. Throws BACKUP_DAMAGED. */
export async function* readBlobList(
  blobs: BlobStore,
  list: BlobList,
  first = 0,
): AsyncGenerator<BlobId> {
  let from = (first % PAGE_IDS) * ID_BYTES;
  for await (const page of blobs.read(list.slice(Math.floor(first / PAGE_IDS)), 1)) {
    for (let at = from; at < page.length; at += ID_BYTES)
      yield page.subarray(at, at + ID_BYTES).toHex();
    from = 0;
  }
}

/** Yields the index entry of every blob in these lists, and of their pages. Throws BACKUP_DAMAGED if one is missing. */
export async function* entriesOfLists(
  blobs: BlobStore,
  lists: readonly BlobList[],
): AsyncGenerator<number> {
  for (const list of lists) {
    for (const id of list) yield blobs.entryOf(id);
    for await (const id of readBlobList(blobs, list)) yield blobs.entryOf(id);
  }
}
