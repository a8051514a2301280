/**
 * The metadata of one bucket in a backup. Its rows refer to each other and may be too many for memory,
 * so they are copied to scratch space. The rows of other buckets are not.
 */

import { concatBytes, u64be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { ACL_HISTORY_PREFIXES } from "../../s3/api/access/acl-defaults.ts";
import { keyringFor } from "../../s3/api/data/secret-row.ts";
import { manifestRow } from "../../s3/metadata/manifest.ts";
import {
  KEY_SPLIT_BYTES,
  longKeyPrefix,
  RAW_CODEC,
  type S3Row,
  S3Rows,
} from "../../s3/metadata/rows.ts";
import {
  type Bucket,
  bucketRow,
  chunkRow,
  keyParts,
  objectRow,
  prefixes,
  rowKeys,
  secretRow,
} from "../../s3/metadata/schema.ts";
import { Keyring } from "../../s3/policy/keys.ts";
import type { SizedChunk } from "../chunk-list.ts";
import { type ChunkPiece, pieceFinder, pieceSpansOf } from "../pieces.ts";
import type { BackupProgress, ReportBytes } from "../progress.ts";
import { ID_BYTES } from "../repository/keys.ts";
import type { OpenBackup } from "../repository/repository.ts";
import { ScratchSpace } from "../repository/scratch.ts";
import { hasAnyPrefix, RowSearch, type SortedPrefixes, sortPrefixes } from "../row-search.ts";
import { ScratchKeys, ScratchRows } from "./scratch-rows.ts";

/** In the keys of object versions, the bucket's ID follows these prefixes. */
const VERSIONS = [prefixes.current, prefixes.older];
const SETTINGS = [prefixes.setting, prefixes.usage, prefixes.audit, prefixes.webhook];

export type SavedBucket = {
  readonly bucket: Bucket;
  readonly keyring: Keyring | null;
  read<T>(work: (rows: S3Rows) => T): T;
  /** Finds the pieces of a chunk. Throws BACKUP_DAMAGED. */
  piecesOf(chunk: SizedChunk): ChunkPiece[];
};

/**
 * Loads a bucket's metadata from a backup. With `keyStart`, only the current versions of the keys that begin so are
 * sure to be there. Throws NOT_FOUND.
 */
export async function openSavedBucket(
  backup: OpenBackup,
  name: string,
  progress: BackupProgress,
  keyStart?: string,
): Promise<SavedBucket> {
  const { manifest, number } = backup;
  const { bucket, copied } = await copyRows(backup, name, progress("metadata"), keyStart);
  const read = <T>(work: (rows: S3Rows) => T): T =>
    work(new S3Rows(copied, manifest.store.version));
  const keyring = read((rows) => savedKeyring(rows, manifest));
  const piecesOf = (chunk: SizedChunk): ChunkPiece[] => {
    const ids = read((rows) => rows.get(rowKeys.chunk(chunk.id), RAW_CODEC));
    if (ids === null)
      throw new EngineError("BACKUP_DAMAGED", `backup ${number} lacks the chunk ${chunk.id}`);
    return Array.from(pieceSpansOf(chunk), (span, at) => ({
      ...span,
      blob: ids.subarray(at * ID_BYTES, (at + 1) * ID_BYTES).toHex(),
    }));
  };
  return { bucket, keyring, read, piecesOf };
}

/** Copies the bucket's own rows, and then those that they refer to. */
async function copyRows(
  { blobs, manifest, number }: OpenBackup,
  name: string,
  advance: ReportBytes,
  keyStart: string | undefined,
): Promise<{ readonly bucket: Bucket; readonly copied: ScratchRows }> {
  const search = await RowSearch.open(blobs, manifest);
  const scratch = new ScratchSpace();
  const copied = new ScratchRows(scratch);
  const copy = (wanted: SortedPrefixes, follow?: (row: S3Row) => void): Promise<void> =>
    search.each(wanted, (row) => {
      advance(row.key.length + row.value.length);
      copied.add(row);
      follow?.(row);
    });
  await copy(sortPrefixes(rowKeys.bucket(name), prefixes.secret, ...ACL_HISTORY_PREFIXES));
  const own = copied.get(rowKeys.bucket(name));
  if (own === null)
    throw new EngineError("NOT_FOUND", `backup ${number} has no bucket ${JSON.stringify(name)}`);
  const bucket = bucketRow.decode(own.value);
  const ofBucket = (starts: readonly Uint8Array[]): SortedPrefixes =>
    sortPrefixes(...starts.map((start) => concatBytes(start, u64be(bucket.id))));

  const tails = new ScratchKeys(scratch);
  const inline = new ScratchKeys(scratch);
  const manifests = new ScratchKeys(scratch);
  const chunks = new ScratchKeys(scratch);
  const followVersion = ({ value }: S3Row): void => {
    const version = objectRow.decode(value);
    if (version.chunk !== null) chunks.add(rowKeys.chunk(version.chunk));
    else if (version.manifest !== null) manifests.add(rowKeys.manifest(version.manifest));
    else if (version.size > 0) inline.add(rowKeys.inline(version.stamp));
  };
  await copy(ofBucket(SETTINGS));
  const versions =
    keyStart === undefined
      ? ofBucket(VERSIONS)
      : sortPrefixes(rowKeys.current(bucket.id, keyStart).subarray(0, KEY_SPLIT_BYTES));
  await copy(versions, (row) =>
    row.key.length > KEY_SPLIT_BYTES ? tails.add(longKeyPrefix(row.key)) : followVersion(row),
  );
  await copy(tails.sorted(), followVersion);
  await copy(inline.sorted());
  await copy(manifests.sorted(), ({ value }) => {
    for (const { chunk } of manifestRow.decode(value).parts)
      if (chunk !== null) chunks.add(rowKeys.chunk(chunk));
  });

  // Scan all chunk rows, since a chunk's place in the blob list depends on the sizes of those before
  // it. The copied row of a wanted chunk holds its blob IDs.
  const wanted = chunks.sorted();
  const findPieces = pieceFinder(blobs, manifest);
  if (wanted.count > 0)
    await search.each(sortPrefixes(prefixes.chunk), async ({ key, value }) => {
      advance(key.length + value.length);
      const pieces = await findPieces({ id: keyParts.chunk(key), ...chunkRow.decode(value) });
      if (hasAnyPrefix(key, wanted))
        copied.add({ key, value: Uint8Array.fromHex(pieces.map(({ blob }) => blob).join("")) });
    });
  return { bucket, copied };
}

/** The backup's keyring, or null without a cluster secret. A backup with buckets always has one. */
export function savedKeyring(rows: S3Rows, manifest: OpenBackup["manifest"]): Keyring | null {
  const secret = manifest.secret === null ? null : Uint8Array.fromHex(manifest.secret);
  const row = rows.get(rowKeys.secret(), secretRow);
  return row === null ? secret && new Keyring(secret) : keyringFor(row, [secret]);
}
