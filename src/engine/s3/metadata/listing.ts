/**
 * Pages of a bucket's objects, versions and uploads, in the byte order of their keys. When a key
 * falls under a common prefix, the scan seeks past that prefix, so a page costs as much as the
 * entries it returns, however many keys lie below them.
 */
import { compareBytes, utf8 } from "../../base/bytes.ts";
import { prefixEnd } from "../../store/keys.ts";
import { nameSearch } from "./name-search.ts";
import { nextRowKey, type S3Row, type S3Rows } from "./rows.ts";
import {
  decodeHead,
  keyParts,
  type ObjectHead,
  rowKeys,
  type Upload,
  uploadRow,
} from "./schema.ts";

export type ListQuery = {
  readonly bucket: number;
  readonly prefix: string;
  readonly delimiter: string;
  /** The page begins after this key. Empty: at the first key. */
  readonly marker: string;
  /** The version or upload of the key `marker` after which the page begins, or null to skip that whole key. */
  readonly stampMarker: number | null;
  readonly countMax: number;
  /** The page ends early at this cost of reading and encoding. A tiny entry costs 1. */
  readonly costMax?: number;
  /** Only the keys that `nameSearch` finds with this text are listed. */
  readonly search?: string;
};

export type ListingPage<Entry> = {
  readonly entries: readonly Entry[];
  readonly prefixes: readonly string[];
  /** Where the next page begins; null on the last page. `entry` is null after a common prefix. */
  readonly next: { readonly marker: string; readonly entry: Entry | null } | null;
  /** The cost of reading and encoding the page. A tiny entry costs 1. */
  readonly cost: number;
  /** How many entries a search has passed over. */
  readonly passedCount: number;
};

const KEY_LENGTH_PER_COST = 100;
const ROW_BYTES_PER_COST = 1_000;
/** The cost of the seek that follows a common prefix. */
const SEEK_COST = 6;

export type ListedObject = { readonly key: string; readonly row: S3Row };
export type ListedVersion = ListedObject & {
  readonly head: ObjectHead;
  readonly isLatest: boolean;
};
export type ListedUpload = ListedObject & { readonly id: number; readonly upload: Upload };

/** Builds one page. `source(skipped)` yields the entries from the marker on, or those after a common prefix. */
function pageOf<Entry extends ListedObject>(
  { prefix, delimiter, marker, countMax, search, costMax = Number.POSITIVE_INFINITY }: ListQuery,
  source: (skipped: string | null) => Iterable<Entry>,
): ListingPage<Entry> {
  const entries: Entry[] = [];
  const prefixes: string[] = [];
  let last: ListingPage<Entry>["next"] = null;
  let cost = 0;
  let passedCount = 0;
  const isFound = search === undefined ? null : nameSearch(prefix, search);
  let skipped = null as string | null;
  for (let isDone = countMax === 0; !isDone;) {
    isDone = true;
    for (const entry of source(skipped)) {
      const at: number = delimiter === "" ? -1 : entry.key.indexOf(delimiter, prefix.length);
      const common: string | null = at < 0 ? null : entry.key.slice(0, at + delimiter.length);
      const isNew = common === null || !marker.startsWith(common);
      if (isNew) {
        if (entries.length + prefixes.length === countMax || cost >= costMax)
          return { entries, prefixes, next: last, cost, passedCount };
        last = { marker: common ?? entry.key, entry: common === null ? entry : null };
        cost += (common === null ? 1 : SEEK_COST) + entry.key.length / KEY_LENGTH_PER_COST;
        cost += entry.row.value.length / ROW_BYTES_PER_COST;
      }
      if (common === null) {
        if (isFound === null || isFound(entry.key)) entries.push(entry);
        else passedCount++;
        continue;
      }
      if (isNew) prefixes.push(common);
      skipped = common;
      isDone = false;
      break;
    }
  }
  return { entries, prefixes, next: null, cost, passedCount };
}

function* currents(
  rows: S3Rows,
  query: ListQuery,
  skipped: string | null,
): Generator<ListedObject> {
  const keyOf = (key: string): Uint8Array => rowKeys.current(query.bucket, key);
  const from = skipped === null ? nextRowKey(keyOf(query.marker)) : prefixEnd(keyOf(skipped));
  for (const row of rows.scan(keyOf(query.prefix), from))
    yield { key: keyParts.currentKey(row.key), row };
}

export const listObjects = (rows: S3Rows, query: ListQuery): ListingPage<ListedObject> =>
  pageOf(query, (skipped) => currents(rows, query, skipped));

function olderStart(
  { bucket, marker, stampMarker }: ListQuery,
  skipped: string | null,
): Uint8Array {
  if (skipped !== null) return prefixEnd(rowKeys.olderFrom(bucket, skipped));
  if (stampMarker === null) return prefixEnd(rowKeys.olderOf(bucket, marker));
  return nextRowKey(rowKeys.older(bucket, marker, stampMarker));
}

/** Yields a bucket's current and noncurrent versions in key order, and each key's newest first. */
function* versions(
  rows: S3Rows,
  query: ListQuery,
  skipped: string | null,
): Generator<ListedVersion> {
  const current = currents(rows, query, skipped);
  // The marker's own version may be gone, and an older one may have become current since.
  if (skipped === null && query.stampMarker !== null) yield* promoted(rows, query);
  let seen = query.marker;
  let next = current.next();
  function* currentsUpTo(key: string | null): Generator<ListedVersion> {
    for (; next.done !== true; next = current.next()) {
      if (key !== null && compareBytes(utf8(next.value.key), utf8(key)) > 0) return;
      seen = next.value.key;
      yield { ...next.value, head: decodeHead(next.value.row.value), isLatest: true };
    }
  }
  try {
    const prefix = rowKeys.olderFrom(query.bucket, query.prefix);
    for (const row of rows.scan(prefix, olderStart(query, skipped))) {
      const key = keyParts.stampedKey(row.key);
      yield* currentsUpTo(key);
      const isLatest = key !== seen;
      seen = key;
      yield { key, row, head: decodeHead(row.value), isLatest };
    }
    yield* currentsUpTo(null);
  } finally {
    current.return(undefined);
  }
}

function* promoted(rows: S3Rows, query: ListQuery): Generator<ListedVersion> {
  const key = rowKeys.current(query.bucket, query.marker);
  const row = query.marker.startsWith(query.prefix) ? rows.first(key) : null;
  if (row === null || row.key.length !== key.length) return;
  const head = decodeHead(row.value);
  if (head.stamp < (query.stampMarker ?? 0)) yield { key: query.marker, row, head, isLatest: true };
}

export const listVersions = (rows: S3Rows, query: ListQuery): ListingPage<ListedVersion> =>
  pageOf(query, (skipped) => versions(rows, query, skipped));

export function listUploads(rows: S3Rows, query: ListQuery): ListingPage<ListedUpload> {
  const { bucket, marker, stampMarker } = query;
  return pageOf(query, function* (skipped) {
    const from =
      skipped === null
        ? nextRowKey(rowKeys.upload(bucket, marker, stampMarker ?? Number.MAX_SAFE_INTEGER))
        : prefixEnd(rowKeys.uploadsFrom(bucket, skipped));
    for (const row of rows.scan(rowKeys.uploadsFrom(bucket, query.prefix), from))
      yield {
        key: keyParts.stampedKey(row.key),
        row,
        id: keyParts.upload(row.key),
        upload: uploadRow.decode(row.value),
      };
  });
}
