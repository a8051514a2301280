/**
 * The rows of the replicated store in a backup. They are cut into pages at keys that a hash picks, so
 * a change to one row leaves the other pages as they were.
 */

import { equalBytes } from "../base/bytes.ts";
import { type PutOp, streamRowBatches } from "../client/store-rows.ts";
import { findUnfinished, UNFINISHED_ROWS, type UnfinishedWork } from "../health/unfinished.ts";
import { registerRecord } from "../paxos/services/register.ts";
import { feedRow, type Subscriber, subscriberRow } from "../s3/metadata/feed/schema.ts";
import { keyParts, prefixes, secretRow } from "../s3/metadata/schema.ts";
import { decodeBatch, encodeBatch } from "../store/batch.ts";
import { replicatedKeys } from "../store/keys.ts";
import { mapRow } from "../volume/stored-map.ts";
import type { VolumeMap } from "../wire/volume-messages.ts";
import { ChunkList, hasPrefix } from "./chunk-list.ts";
import type { ReportBytes } from "./progress.ts";
import type { BlobStore } from "./repository/blobs.ts";
import type { BlobId } from "./repository/keys.ts";
import { readBlobList, writeBlobList } from "./repository/lists.ts";
import type { Manifest } from "./repository/manifest.ts";
import { RowSearch, sortPrefixes } from "./row-search.ts";
import type { BackupSource } from "./source.ts";

const PAGE_BYTES_MEAN = 4_096;
const PAGE_BYTES_MAX = 256 * 1_024;
/** The approximate heap garbage from decoding one row, however small the row is. */
const ROW_GARBAGE_BYTES = 1_024;
/** A restore commits store rows in batches of about this size. */
const BATCH_BYTES = 2 * 1_024 * 1_024;
const BATCH_ROWS = 8_192;
const KV = replicatedKeys.kv(new Uint8Array(0));
const VOLUMES = replicatedKeys.volumeMap("");
const REGISTERS = replicatedKeys.register(new Uint8Array(0));
/** A sample key of the row with the log's signed head. Longer keys with the same prefix record primaries' terms. */
const REGISTER = replicatedKeys.register(new Uint8Array(8));

const UNFINISHED_KEYS = Object.values(UNFINISHED_ROWS);

const unfinishedAmong = (rows: readonly PutOp[]): UnfinishedWork =>
  findUnfinished((prefix) => rows.filter(({ key }) => hasPrefix(key, prefix)));

/** What was found in the store's rows while they were saved. The later phases of the backup need it. */
export type SavedRows = {
  readonly store: Manifest["store"];
  readonly buckets: number;
  readonly objectCount: number;
  readonly chunks: ChunkList;
  readonly volumes: readonly VolumeMap[];
  readonly unfinished: UnfinishedWork;
  /** Whether the log has a checkpoint. */
  readonly hasLog: boolean;
  /** The ID of the cluster secret that the rows are sealed with, if they name one. */
  readonly secretId: string | null;
};

/** Saves the store's rows. `onObject` is called with the key of each current object. */
export const saveRows = (
  source: BackupSource,
  blobs: BlobStore,
  advance: ReportBytes,
  onObject: (key: string) => void,
): Promise<SavedRows> =>
  source.onAny(async (node) => {
    const store = { version: 0, keys: 0, bytes: 0 };
    const found = {
      buckets: 0,
      objectCount: 0,
      volumes: [] as VolumeMap[],
      hasLog: false,
      secretId: null as string | null,
    };
    const chunks = new ChunkList();
    const telling: PutOp[] = [];
    const note = ({ key, value }: PutOp): void => {
      if (hasPrefix(key, KV)) return void store.keys++;
      chunks.addRow(key, value);
      if (UNFINISHED_KEYS.some((prefix) => hasPrefix(key, prefix)))
        telling.push({ op: "put", key: new Uint8Array(key), value: new Uint8Array(value) });
      if (hasPrefix(key, prefixes.current)) {
        found.objectCount++;
        onObject(keyParts.currentKey(key));
      } else if (hasPrefix(key, prefixes.bucket)) found.buckets++;
      else if (key.length === REGISTER.length && hasPrefix(key, REGISTERS))
        found.hasLog ||= registerRecord.decode(value).head !== null;
      else if (hasPrefix(key, VOLUMES)) found.volumes.push(mapRow.decode(value).map);
      else if (equalBytes(key, prefixes.secret)) found.secretId = secretRow.decode(value).id;
    };
    async function* pages(): AsyncGenerator<BlobId> {
      const page: PutOp[] = [];
      let pageBytes = 0;
      for await (const rows of streamRowBatches(node, source.timeoutMs, store))
        for (const row of rows) {
          const bytes = row.key.length + row.value.length;
          note(row);
          page.push(row);
          pageBytes += bytes;
          store.bytes += bytes;
          if (Bun.hash.xxHash32(row.key) % PAGE_BYTES_MEAN >= bytes && pageBytes < PAGE_BYTES_MAX)
            continue;
          advance(pageBytes, pageBytes + page.length * ROW_GARBAGE_BYTES);
          yield blobs.putContent(encodeBatch(page.splice(0), null));
          pageBytes = 0;
        }
      if (page.length > 0) yield blobs.putContent(encodeBatch(page, null));
    }
    const list = await writeBlobList(blobs, pages());
    return { store: { ...store, list }, chunks, unfinished: unfinishedAmong(telling), ...found };
  });

/** Yields the saved rows from page `first` on, in batches for one commit each. `next` is the page to resume from. */
export async function* readRows(
  blobs: BlobStore,
  { store }: Manifest,
  advance: ReportBytes,
  first = 0,
): AsyncGenerator<{ readonly rows: readonly PutOp[]; readonly next: number }> {
  const rows: PutOp[] = [];
  let bytes = 0;
  let next = first;
  for await (const page of blobs.read(readBlobList(blobs, store.list, first))) {
    const batch = decodeBatch(page).batch as readonly PutOp[];
    for (const row of batch) rows.push(row);
    bytes += page.length;
    next++;
    advance(batch.reduce((sum, { key, value }) => sum + key.length + value.length, 0));
    if (bytes < BATCH_BYTES && rows.length < BATCH_ROWS) continue;
    yield { rows: rows.splice(0), next };
    bytes = 0;
  }
  yield { rows, next };
}

/** The buckets of a backup, and what was unfinished when it was made. A manifest names neither. */
export async function savedContents(
  blobs: BlobStore,
  manifest: Manifest,
): Promise<{ readonly buckets: string[]; readonly unfinished: UnfinishedWork }> {
  const found: PutOp[] = [];
  const search = await RowSearch.open(blobs, manifest);
  await search.each(sortPrefixes(...UNFINISHED_KEYS), (row) => found.push(row));
  const buckets = found.filter(({ key }) => hasPrefix(key, prefixes.bucket));
  return {
    buckets: buckets.map(({ key }) => keyParts.name(key)),
    unfinished: unfinishedAmong(found),
  };
}

/** The subscriptions of `s3 sync --watch` in a backup, each with the name of its bucket. */
export async function savedCopies(
  blobs: BlobStore,
  manifest: Manifest,
): Promise<{ readonly bucket: string; readonly name: string }[]> {
  const buckets = new Map<number, string>();
  const subscribers: Subscriber[] = [];
  const search = await RowSearch.open(blobs, manifest);
  await search.each(sortPrefixes(prefixes.feed, prefixes.subscription), ({ key, value }) => {
    if (hasPrefix(key, prefixes.feed))
      buckets.set(keyParts.number(key), feedRow.decode(value).bucket);
    else subscribers.push(subscriberRow.decode(value));
  });
  return subscribers
    .filter(({ copy }) => copy !== null)
    .map(({ feed, name }) => ({ bucket: buckets.get(feed) ?? "", name }));
}
