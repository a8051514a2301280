/**
 * Finds the objects that lost chunks belong to. A chunk's row does not name its objects, so this
 * reads every object's row.
 */
import type { Task } from "../../../host/task.ts";
import type { S3Row } from "../../metadata/rows.ts";
import {
  bucketRow,
  type ChunkId,
  keyParts,
  objectRow,
  prefixes,
  versionIdOf,
} from "../../metadata/schema.ts";
import { type S3Deps, scanPages } from "../deps.ts";
import { chunkSpans, readManifestParts } from "../transfer/reader.ts";

/** The most lost objects that are named. The rest are only counted. */
const NAMED_MAX = 1_000;

export type LostObject = {
  readonly bucket: string;
  readonly key: string;
  readonly versionId: string;
  readonly isCurrent: boolean;
};
export type LostObjects = { readonly lost: LostObject[]; lostCount: number };

export function* findLostObjects(deps: S3Deps, chunks: ReadonlySet<ChunkId>): Task<LostObjects> {
  const found: LostObjects = { lost: [], lostCount: 0 };
  const buckets = new Map<number, string>();
  const scan = (prefix: Uint8Array, visit: (row: S3Row) => void): Task<void> =>
    // biome-ignore lint/correctness/useYield: a page needs no waiting
    scanPages(deps, prefix, function* (page) {
      for (const row of page) visit(row);
    });
  const check = ({ key, value }: S3Row, isCurrent: boolean): void => {
    const version = objectRow.decode(value);
    const pieces = deps.read((rows) => readManifestParts(rows, version)) ?? ([version] as const);
    if (!chunkSpans(pieces, 0, version.size).some(({ id }) => chunks.has(id))) return;
    if (++found.lostCount > NAMED_MAX) return;
    found.lost.push({
      bucket: buckets.get(keyParts.number(key)) ?? "",
      key: isCurrent ? keyParts.currentKey(key) : keyParts.stampedKey(key),
      versionId: versionIdOf(version),
      isCurrent,
    });
  };
  yield* scan(prefixes.bucket, ({ key, value }) =>
    buckets.set(bucketRow.decode(value).id, keyParts.name(key)),
  );
  yield* scan(prefixes.current, (row) => check(row, true));
  yield* scan(prefixes.older, (row) => check(row, false));
  return found;
}
