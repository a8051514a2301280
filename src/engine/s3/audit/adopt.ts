/**
 * Records the versions that a bucket had before its audit began. The leader reads and hashes them in
 * the order of a listing, while clients go on writing. A version that is recorded already is skipped,
 * so a new leader can restart from the beginning.
 */
import { EngineError } from "../../base/errors.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import { commit, type S3Deps, scanPages } from "../chunks/deps.ts";
import { type LocatedVersion, locateData } from "../chunks/transfer/reader.ts";
import { auditOf, hasAuditRecord } from "../metadata/audit/trail.ts";
import type { AdoptedVersion } from "../metadata/commands.ts";
import { type ListQuery, listVersions } from "../metadata/listing.ts";
import { findVersion } from "../metadata/objects.ts";
import type { S3Rows } from "../metadata/rows.ts";
import {
  type Audit,
  bucketRow,
  type Digest,
  keyParts,
  objectRow,
  prefixes,
  rowKeys,
  versionIdOf,
} from "../metadata/schema.ts";

const PAGE_VERSIONS = 256;
/** A batch of hashed versions is committed once it has this many parts, or `READ_BYTES_MAX` bytes. */
const DIGEST_COUNT_MAX = 1_000;
const READ_BYTES_MAX = 64 * 1_024 * 1_024;
const RETRY_MS = 10_000;

/** Reads a version, and returns the digest of each part, or a single digest if it has no parts. */
export type VersionHasher = (located: LocatedVersion) => Task<readonly Digest[]>;

/**
 * Records the existing versions of newly audited buckets. `retryAtMs` has each audit's retry time after
 * a failed read.
 */
export function* recordOldVersions(
  deps: S3Deps,
  hash: VersionHasher,
  retryAtMs: Map<string, number>,
): Task {
  for (const [id, atMs] of retryAtMs) if (deps.monotonicMs() >= atMs) retryAtMs.delete(id);
  if (deps.leader() !== deps.self) return;
  yield* scanPages(deps, prefixes.auditWork, function* (page) {
    for (const { key } of page) {
      const bucketId = keyParts.number(key);
      const audit = deps.read((rows) => auditOf(rows, bucketId));
      if (audit?.phase !== "adopting" || retryAtMs.has(audit.id)) continue;
      yield* adopt(deps, hash, bucketId, audit);
      retryAtMs.set(audit.id, deps.monotonicMs() + RETRY_MS);
    }
  });
}

function* adopt(deps: S3Deps, hash: VersionHasher, bucketId: number, audit: Audit): Task {
  const named = { by: "", bucket: audit.bucket, bucketId, id: audit.id };
  const items: AdoptedVersion[] = [];
  const unsent = { digestCount: 0, bytes: 0 };
  function* send(isLast: boolean): Task<boolean> {
    Object.assign(unsent, { digestCount: 0, bytes: 0 });
    const done = yield* commit(deps, {
      kind: "audit-adopt",
      ...named,
      items: items.splice(0),
      isLast,
    });
    return done.error === "" && deps.leader() === deps.self;
  }
  const fixed = { bucket: bucketId, prefix: "", delimiter: "", countMax: PAGE_VERSIONS };
  let isComplete = true;
  for (let query: ListQuery = { ...fixed, marker: "", stampMarker: null }; ;) {
    const { entries, next } = deps.read((rows) => listVersions(rows, query));
    for (const { key, row, head } of entries) {
      if (hasAuditRecord(audit, objectRow.decode(row.value))) continue;
      const item = { key, versionId: versionIdOf(head), stamp: head.stamp };
      const located = deps.read((rows) => stillThere(rows, audit.bucket, item));
      if (located === null) continue;
      try {
        const isReadable = !head.isMarker && located.version.encryption?.isCustomer !== true;
        const digests = isReadable ? yield* hash(located) : [];
        items.push({ ...item, digests });
        unsent.digestCount += digests.length;
        unsent.bytes += head.size;
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        // The next pass retries this version, so the others need not wait.
        isComplete = false;
        deps.mark(
          "table.work-postponed",
          `the audit of ${audit.bucket} cannot read ${JSON.stringify(key)}: ${error.message}`,
        );
      }
      const isFull = unsent.digestCount >= DIGEST_COUNT_MAX || unsent.bytes >= READ_BYTES_MAX;
      if (isFull && !(yield* send(false))) return;
    }
    const isLast = next === null && isComplete;
    if ((items.length > 0 || isLast) && !(yield* send(isLast))) return;
    if (next === null) return;
    query = { ...fixed, marker: next.marker, stampMarker: next.entry?.head.stamp ?? null };
    yield* sleep(deps, 1, "adopt");
  }
}

function stillThere(
  rows: S3Rows,
  name: string,
  { key, versionId, stamp }: Omit<AdoptedVersion, "digests">,
): LocatedVersion | null {
  const bucket = rows.get(rowKeys.bucket(name), bucketRow);
  const version = bucket && findVersion(rows, bucket, key, versionId)?.version;
  return version?.stamp === stamp ? locateData(rows, version) : null;
}
