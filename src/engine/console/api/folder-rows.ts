/**
 * Reads the rows of a folder, or the hits of a search in it, across as many answers of the node as that takes.
 */
import { compareBytes, utf8 } from "../../base/bytes.ts";
import { nameSearch, SEARCH_PARAM } from "../../s3/metadata/name-search.ts";
import { parentPrefix, type ResultPage } from "../parts/state.ts";
import { type ListingScope, listPage, type ObjectEntry, REQUEST_KEYS_MAX } from "./objects.ts";
import type { StringMap } from "./sign.ts";

/** A search covers everything below the folder. Its text is empty if there is none. */
export type FolderScope = ListingScope & { readonly search: string };
export type FolderRows = ResultPage<ObjectEntry, StringMap> & {
  /** How many names the node has looked at for these rows. */
  readonly readCount: number;
};

/** Reports the rows so far after each answer, until there are `countMax` of them or the folder ends. */
export async function readFolderRows(
  scope: FolderScope,
  start: StringMap,
  countMax: number,
  signal: AbortSignal,
  onProgress: (rows: FolderRows) => void,
): Promise<FolderRows> {
  const { prefix, search, hasVersions } = scope;
  const narrowing: StringMap = search === "" ? { delimiter: "/" } : { [SEARCH_PARAM]: search };
  const isFound = nameSearch(prefix, search);
  const isMarker = ({ key, kind, size }: ObjectEntry): boolean =>
    kind !== "folder" && size === 0 && key === parentPrefix(prefix);
  const items: ObjectEntry[] = [];
  let readCount = 0;
  // One row more than fits tells whether there is a next page.
  for (let [from, count] = [start, countMax + 1]; ; count = REQUEST_KEYS_MAX) {
    const asked = { ...from, ...narrowing, "max-keys": String(count) };
    const page = await listPage(scope, asked, signal);
    signal.throwIfAborted();
    const rows = page.items.filter((each) => each.isLatest && !isMarker(each) && isFound(each.key));
    items.push(...rows.sort((a, b) => compareBytes(utf8(a.key), utf8(b.key))));
    readCount += page.items.length + page.passedCount;
    const last = items.length > countMax ? items[countMax - 1] : undefined;
    if (last !== undefined) {
      const next = { [hasVersions ? "key-marker" : "start-after"]: last.key };
      return { items: items.slice(0, countMax), next, readCount };
    }
    if (page.next === null) return { items, next: null, readCount };
    // Without a version's marker, the node skips the key's older versions.
    from = { ...page.next, ...(hasVersions && { "version-id-marker": "" }) };
    onProgress({ items: [...items], next: from, readCount });
  }
}
