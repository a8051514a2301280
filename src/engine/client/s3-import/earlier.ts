/**
 * Finds out whether an import has run that left no record, as those of 0.9.0 did (docs/design/import.md).
 * What Cairn lacks after such a run may have been deleted there.
 */
import { IMPORT_HEADER } from "../../s3/api/objects/attributes.ts";
import { listBuckets, listVersions } from "../copier/listing.ts";
import { unlessRefused } from "../other-store.ts";
import { withRetries } from "../retry.ts";
import { type S3Client, versionQuery } from "../s3.ts";
import { hasUnrecordedIdentities } from "./identities.ts";
import type { ImportJob } from "./job.ts";
import { earlierRecordName } from "./record.ts";

/**
 * Notes that for each of the source's `buckets` without a record, before the run can cover the traces.
 * A bucket that the source gets later has no such note. `hasIdentities` says that the run imports users too.
 */
export async function noteEarlierImport(
  job: ImportJob,
  buckets: readonly string[],
  hasIdentities: boolean,
): Promise<void> {
  const { records } = job;
  const unrecorded: string[] = [];
  for (const bucket of buckets) {
    const record =
      (await records.read(`bucket/${bucket}`)) ?? (await records.read(earlierRecordName(bucket)));
    if (record === null) unrecorded.push(bucket);
  }
  if (unrecorded.length === 0) return;
  const { dates } = await withRetries(job.retry, () => listBuckets(job.target));
  const existing = unrecorded.filter((bucket) => dates.has(bucket));
  const marked = await firstMarked(job, existing);
  const hasRun =
    marked !== null ||
    (hasIdentities && (await hasUnrecordedIdentities(job))) ||
    // Of a source without objects, a run leaves only the buckets.
    (hasIdentities && existing.length === buckets.length && (await isEmpty(job, buckets)));
  if (!hasRun) return;
  // The bucket with the trace comes last, so that the run after a killed one looks at it again.
  for (const bucket of unrecorded.filter((each) => each !== marked))
    await records.write(earlierRecordName(bucket), {});
  if (marked !== null) await records.write(earlierRecordName(marked), {});
}

const versionsIn = ({ retry }: ImportJob, client: S3Client, bucket: string) =>
  listVersions({ client, bucket, hasVersions: true, retry }, "");

/** The first of these buckets in Cairn that has an object with an import's mark, or null. */
async function firstMarked(job: ImportJob, buckets: readonly string[]): Promise<string | null> {
  for (const bucket of buckets)
    for await (const { key, id, isMarker } of versionsIn(job, job.target, bucket)) {
      if (isMarker) continue;
      const request = { method: "HEAD", path: `${bucket}/${key}`, query: versionQuery(id) };
      const head = await unlessRefused(withRetries(job.retry, () => job.target.headersOf(request)));
      if (head?.[IMPORT_HEADER] !== undefined) return bucket;
    }
  return null;
}

async function isEmpty(job: ImportJob, buckets: readonly string[]): Promise<boolean> {
  for (const bucket of buckets)
    if (!(await unlessRefused(versionsIn(job, job.source, bucket).next()))?.done) return false;
  return true;
}
