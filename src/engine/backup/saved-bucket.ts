/**
 * The metadata of one bucket in a backup. Its rows refer to each other and may be too many for memory,
 * so they are copied to a temporary store.
 */

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { concatBytes, equalBytes, u64be } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import type { View } from "../paxos/services/view.ts";
import { keyringFor } from "../s3/api/data/secret-row.ts";
import { Keyring } from "../s3/api/keys.ts";
import { AS_STORED, Rows } from "../s3/metadata/rows.ts";
import {
  type Bucket,
  bucketRow,
  chunkRow,
  keyParts,
  prefixes,
  rowKeys,
  secretRow,
} from "../s3/metadata/schema.ts";
import { openEnvironmentSync } from "../store/lmdb/store.ts";
import type { SizedChunk } from "./chunk-list.ts";
import { hasPrefix } from "./chunk-list.ts";
import { type Piece, pieceFinder, spansOf } from "./pieces.ts";
import type { Progress } from "./progress.ts";
import { ID_BYTES } from "./repository/keys.ts";
import type { OpenBackup } from "./repository/repository.ts";
import { readRows } from "./rows.ts";

/** Rows whose keys begin with their bucket's ID, and rows whose keys do not tell their bucket. */
const BY_BUCKET = [
  prefixes.current,
  prefixes.older,
  prefixes.setting,
  prefixes.usage,
  prefixes.audit,
];
const OF_ANY = [prefixes.inline, prefixes.manifest, prefixes.tail, prefixes.secret];

export type SavedBucket = AsyncDisposable & {
  readonly bucket: Bucket;
  readonly keyring: Keyring | null;
  read<T>(work: (rows: Rows) => T): T;
  /** Throws BACKUP_DAMAGED. */
  piecesOf(chunk: SizedChunk): Piece[];
};

/** Throws NOT_FOUND. */
export async function openSavedBucket(
  { blobs, manifest, number }: OpenBackup,
  name: string,
  progress: Progress,
): Promise<SavedBucket> {
  await using closers = new AsyncDisposableStack();
  const folder = closers.adopt(await mkdtemp(join(tmpdir(), "cairn-restore-")), (path) =>
    rm(path, { recursive: true, force: true }),
  );
  const { stores } = closers.adopt(
    openEnvironmentSync(folder, ["rows"], { create: true }),
    (each) => each.close(),
  );
  const own = rowKeys.bucket(name);
  let [bucket, wanted] = [null as Bucket | null, OF_ANY];
  const findPieces = pieceFinder(blobs, manifest);
  for await (const { rows } of readRows(
    blobs,
    manifest,
    progress("metadata", manifest.store.bytes),
  )) {
    // The bucket's own row sorts before all that name its ID.
    const row = rows.find(({ key }) => equalBytes(key, own));
    if (row !== undefined) {
      bucket = bucketRow.decode(row.value);
      const { id } = bucket;
      wanted = [...OF_ANY, ...BY_BUCKET.map((prefix) => concatBytes(prefix, u64be(id)))];
    }
    const batch = rows.filter(({ key }) => wanted.some((prefix) => hasPrefix(key, prefix)));
    // In this store the row of a chunk holds the IDs of its blobs.
    for (const { key, value } of rows.filter(({ key }) => hasPrefix(key, prefixes.chunk))) {
      const pieces = await findPieces({ id: keyParts.chunk(key), ...chunkRow.decode(value) });
      const ids = pieces.map(({ blob }) => blob).join("");
      batch.push({ op: "put", key, value: Uint8Array.fromHex(ids) });
    }
    if (batch.length > 0) await stores.rows.commit(batch);
  }
  if (bucket === null)
    throw new EngineError("NOT_FOUND", `backup ${number} has no bucket ${JSON.stringify(name)}`);
  const read = <T>(work: (rows: Rows) => T): T => {
    using snapshot = stores.rows.snapshot();
    const view: View = {
      get(key) {
        const value = snapshot.get(key);
        return value === undefined ? null : { value, version: 0 };
      },
      *range(from, to) {
        for (const [key, value] of snapshot.iterate(from, to)) yield { key, value, version: 0 };
      },
    };
    return work(new Rows(view, manifest.store.version));
  };
  const secret = manifest.secret === null ? null : Uint8Array.fromHex(manifest.secret);
  const row = read((rows) => rows.get(rowKeys.secret(), secretRow));
  const keyring = row === null ? secret && new Keyring(secret) : keyringFor(row, [secret]);
  const piecesOf = (chunk: SizedChunk): Piece[] => {
    const ids = read((rows) => rows.get(rowKeys.chunk(chunk.id), AS_STORED));
    if (ids === null)
      throw new EngineError("BACKUP_DAMAGED", `backup ${number} lacks the chunk ${chunk.id}`);
    return Array.from(spansOf(chunk), (span, at) => ({
      ...span,
      blob: ids.subarray(at * ID_BYTES, (at + 1) * ID_BYTES).toHex(),
    }));
  };
  const kept = closers.move();
  return { bucket, keyring, read, piecesOf, [Symbol.asyncDispose]: () => kept.disposeAsync() };
}
