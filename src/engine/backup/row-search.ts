/**
 * Finds some of a backup's rows without reading the rest. The pages are in the order of their keys, so
 * one bisection serves any number of prefixes, and reads no page twice.
 */
import { compareBytes } from "../base/bytes.ts";
import { invariant } from "../base/invariant.ts";
import type { PutOp } from "../client/store-rows.ts";
import { decodeBatch } from "../store/batch.ts";
import { prefixEnd } from "../store/keys.ts";
import { hasPrefix } from "./chunk-list.ts";
import type { BlobStore } from "./repository/blobs.ts";
import { type BlobId, ID_BYTES } from "./repository/keys.ts";
import { readBlobList } from "./repository/lists.ts";
import type { Manifest } from "./repository/manifest.ts";
import { ScratchArray } from "./repository/scratch.ts";

/** A list of key prefixes in ascending order, none of which begins with a shorter one. */
export type SortedPrefixes = { readonly count: number; at(index: number): Uint8Array };
type Span = { readonly from: number; readonly to: number };
/** A range of row pages to search. `before` and `after` are the keys just outside it, if known. */
type Pages = Span & { readonly before?: Uint8Array; readonly after?: Uint8Array };

/** With at most this many pages per wanted prefix, a range is read whole, in far fewer requests than a bisection. */
const DENSE_PAGES = 2;

export function sortPrefixes(...keys: Uint8Array[]): SortedPrefixes {
  keys.sort(compareBytes);
  return { count: keys.length, at: (index) => keys[index] as Uint8Array };
}

/** Binary search for the first index at which the condition holds. Returns `to` if there is none. */
export function bisect({ from, to }: Span, holds: (index: number) => boolean): number {
  while (from < to) {
    const middle = (from + to) >>> 1;
    if (holds(middle)) to = middle;
    else from = middle + 1;
  }
  return from;
}

export function hasAnyPrefix(
  key: Uint8Array,
  prefixes: SortedPrefixes,
  among: Span = { from: 0, to: prefixes.count },
): boolean {
  const next = bisect(among, (at) => compareBytes(prefixes.at(at), key) > 0);
  return next > among.from && hasPrefix(key, prefixes.at(next - 1));
}

export class RowSearch {
  private readonly blobs: BlobStore;
  private readonly ids = new ScratchArray(ID_BYTES);

  private constructor(blobs: BlobStore) {
    this.blobs = blobs;
  }

  static async open(blobs: BlobStore, { store }: Manifest): Promise<RowSearch> {
    const search = new RowSearch(blobs);
    for await (const id of readBlobList(blobs, store.list)) search.ids.add().setFromHex(id);
    return search;
  }

  /** Passes each row that has one of the prefixes to `take`, in key order. Throws BACKUP_DAMAGED. */
  async each(prefixes: SortedPrefixes, take: (row: PutOp) => unknown): Promise<void> {
    const visit = async (pages: Pages, among: Span): Promise<void> => {
      if (pages.from === pages.to || among.from === among.to) return;
      const takeFrom = async (rows: readonly PutOp[]): Promise<void> => {
        for (const row of rows) if (hasAnyPrefix(row.key, prefixes, among)) await take(row);
      };
      const isInside = [pages.before, pages.after].every(
        (key) => key !== undefined && hasPrefix(key, prefixes.at(among.from)),
      );
      if (isInside || pages.to - pages.from <= DENSE_PAGES * (among.to - among.from)) {
        for await (const rows of this.read(pages)) await takeFrom(rows);
        return;
      }
      const middle = (pages.from + pages.to) >>> 1;
      const [rows = []] = await Array.fromAsync(this.read({ from: middle, to: middle + 1 }));
      const [first, last] = [rows[0]?.key, rows.at(-1)?.key];
      invariant(first !== undefined && last !== undefined, "no saved page is empty");
      const to = bisect(among, (at) => compareBytes(prefixes.at(at), first) >= 0);
      const from = bisect(among, (at) => compareBytes(prefixEnd(prefixes.at(at)), last) > 0);
      await visit({ ...pages, to: middle, after: first }, { ...among, to });
      await takeFrom(rows);
      await visit({ ...pages, from: middle + 1, before: last }, { ...among, from });
    };
    await visit({ from: 0, to: this.ids.count }, { from: 0, to: prefixes.count });
  }

  private async *read(pages: Span): AsyncGenerator<readonly PutOp[]> {
    for await (const page of this.blobs.read(this.idsOf(pages)))
      yield decodeBatch(page).batch as readonly PutOp[];
  }

  private *idsOf({ from, to }: Span): Generator<BlobId> {
    for (let at = from; at < to; at++) yield this.ids.at(at).toHex();
  }
}
