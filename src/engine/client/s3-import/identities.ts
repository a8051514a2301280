/**
 * Reads MinIO's identities from its admin API, and carries out the `IdentityPlan` for them.
 */
import { inflateRawSync } from "node:zlib";
import { fromUtf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { pluralized } from "../../base/text.ts";
import { applyDeclaration, declarationIn } from "../../s3/identity/declaration.ts";
import { scratchDirectory } from "../../s3/identity/directory.ts";
import { requestCluster } from "../ask-in-turn.ts";
import { listBuckets } from "../copier/listing.ts";
import { HttpRefusal, isTransient, withRetries } from "../retry.ts";
import {
  IdentityPlan,
  type MinioExport,
  type PresentIdentities,
  secretSubjectOf,
  subjectOf,
} from "./identity-plan.ts";
import { attempt, CHANGED_IN_CAIRN, type ImportJob } from "./job.ts";
import { withoutOwnBuckets } from "./own-buckets.ts";
import { earlierRecordName, type ImportRecord } from "./record.ts";

const FILE_BYTES_MAX = 64 * 1_024 * 1_024;
/** The last record of a ZIP archive without a comment. */
const END_RECORD_BYTES = 22;
const FILES = ["policies", "users", "groups", "svcaccts", "user_mappings", "group_mappings"];

const listKeys = async ({ cluster, timeoutMs }: ImportJob) =>
  (await requestCluster(cluster, "GET /s3/keys", timeoutMs, { query: { digests: "" } })).keys;

async function readBothSides(job: ImportJob, accessKey: string) {
  const { cluster, timeoutMs } = job;
  const read = (name: string): Promise<Uint8Array> =>
    withRetries(job.retry, () =>
      job.source.bytes({ method: "GET", path: `minio/admin/v3/${name}` }),
    );
  const { exported, id } = parseExport(await read("export-iam"), await read("info"));
  const recordName = `identities/${id}`;
  const [keys, stored] = [await listKeys(job), await job.records.read(recordName)];
  const { accessKey: rootKey } = await requestCluster(cluster, "GET /s3/access", timeoutMs);
  const named = await requestCluster(cluster, "GET /s3/identities", timeoutMs);
  const present = { ...named, keys, rootKey };
  const source = { mark: `(from MinIO ${id})`, accessKey, overwrites: job.overwrites };
  // A run without a record let the source win, and denied no bucket.
  const unrecordedRun = (): IdentityPlan =>
    new IdentityPlan(exported, { ...present, record: {} }, { ...source, overwrites: true });
  return { exported, id, recordName, stored, present, source, unrecordedRun };
}

/** Whether Cairn has identities from this MinIO, and no record of them. */
export async function hasUnrecordedIdentities(job: ImportJob): Promise<boolean> {
  const sides = await readBothSides(job, "").catch((error: unknown) => {
    // `importIdentities` reports a source that gives no export.
    if (error instanceof EngineError && !isTransient(error)) return null;
    throw error;
  });
  return sides?.stored === null && sides.unrecordedRun().showsEarlierRun;
}

async function hasEarlierNote(job: ImportJob, buckets: readonly string[]): Promise<boolean> {
  for (const bucket of buckets)
    if ((await job.records.read(earlierRecordName(bucket))) !== null) return true;
  return false;
}

/** Signs a request with the source's secret for each key whose secret is unknown, and records those that Cairn accepts. */
async function withKnownSecrets(
  job: ImportJob,
  { users, svcaccts }: MinioExport,
  keys: PresentIdentities["keys"],
  record: ImportRecord,
): Promise<ImportRecord> {
  const known = { ...record };
  for (const { accessKey, identity, secretMark } of job.overwrites ? [] : keys) {
    const subject = secretSubjectOf(accessKey);
    const secretKey = (users[accessKey] ?? svcaccts[accessKey])?.secretKey;
    if (record[subject]?.length !== 0 || !identity || secretKey === undefined) continue;
    const client = job.target.withKey({ accessKey, secretKey });
    const refusal = await withRetries(job.retry, () => listBuckets(client)).then(
      () => null,
      (error: unknown) => {
        if (error instanceof HttpRefusal && !isTransient(error)) return error.answer.s3Code;
        throw error;
      },
    );
    const isAccepted = refusal === null || refusal === "AccessDenied";
    if (isAccepted && secretMark !== undefined) known[subject] = [secretMark];
    // A disabled or expired key gets another refusal, and is tried again by the next run.
    if (refusal === "SignatureDoesNotMatch") {
      const text = `its secret may have been replaced ${CHANGED_IN_CAIRN}`;
      await job.report("difference", subjectOf(accessKey, identity), text);
    }
  }
  return known;
}

/** `accessKey` is the one that reads the source, and `imported` are those of its `buckets` that Cairn has from it. */
export async function importIdentities(
  job: ImportJob,
  accessKey: string,
  buckets: readonly string[],
  imported: ReadonlySet<string>,
): Promise<void> {
  const { cluster, timeoutMs } = job;
  const sides = await readBothSides(job, accessKey);
  const { exported, id, recordName, stored, present, source } = sides;
  const { keys } = present;
  const { dates } = await withRetries(job.retry, () => listBuckets(job.target));
  const ownBuckets = [...dates.keys()].filter((bucket) => !imported.has(bucket));
  const { from, confined } = withoutOwnBuckets(exported, ownBuckets, `not-from-minio-${id}`);
  const earlier = stored === null ? sides.unrecordedRun() : null;
  const hasRun = earlier && (earlier.showsEarlierRun || (await hasEarlierNote(job, buckets)));
  const left = hasRun ? earlier.presumedRecord : (stored ?? {});
  const record = await withKnownSecrets(job, exported, keys, left);
  const plan = new IdentityPlan(from, { ...present, record }, source);
  await job.records.write(recordName, plan.recordWith(keys, null));
  // A dry run takes its steps on a copy, which refuses what the cluster would.
  const copy = scratchDirectory(keys);
  for (const { name, text, isBuiltIn } of present.policies)
    if (!isBuiltIn) copy.setPolicy(name, text);
  for (const group of present.groups) copy.setGroup(group.name, group);
  const failed = new Set<string>();
  for (const { subject, text, changes, needs } of plan.steps) {
    const isDone = await attempt(job, subject, "it was not imported", async () => {
      const lacked = needs.find((each) => failed.has(each));
      if (lacked !== undefined) throw new EngineError("FAILED", `it needs the ${lacked}`);
      if (job.isDryRun) applyDeclaration(copy, declarationIn(changes), undefined);
      else await requestCluster(cluster, "POST /s3/identities", timeoutMs, { body: { changes } });
      if (text !== null) await job.report("change", subject, text);
    });
    if (!isDone) failed.add(subject);
  }
  await job.records.write(recordName, plan.recordWith(await listKeys(job), failed));
  if (confined.length > 0)
    for (const bucket of ownBuckets)
      await job.report(
        "note",
        bucket,
        `it is Cairn's own, so ${pluralized(confined.length, "key")} of MinIO, such as ${confined[0]}, got a Deny for it`,
      );
  for (const { subject, text } of plan.differences) await job.report("difference", subject, text);
  for (const { subject, text } of plan.notes) await job.report("note", subject, text);
  if (!Object.hasOwn(from.users, accessKey) && !keys.some((key) => key.accessKey === accessKey))
    await job.report("note", `user ${accessKey}`, "MinIO's root user is not imported");
}

function parseExport(zip: Uint8Array, info: Uint8Array): { exported: MinioExport; id: string } {
  try {
    const files = unzip(zip);
    // A missing file must not pass for an empty one, which would disable every user.
    const parsed = FILES.map((name) => [
      name,
      JSON.parse(files.get(`iam-assets/${name}.json`) ?? "") ?? {},
    ]);
    const { deploymentID } = JSON.parse(fromUtf8(info));
    return { exported: Object.fromEntries(parsed), id: deploymentID.slice(0, 8) };
  } catch (cause) {
    throw new EngineError("FAILED", "MinIO's export is incomplete or has an unknown form", {
      cause,
    });
  }
}

/**
 * Reads the deflated text files of a ZIP archive, by its central directory. `Bun.Archive` takes no limit,
 * and would unpack a thousand times the archive's size into memory.
 */
function unzip(zip: Uint8Array): Map<string, string> {
  const view = new DataView(zip.buffer, zip.byteOffset, zip.byteLength);
  const [u16, u32] = [
    (at: number): number => view.getUint16(at, true),
    (at: number): number => view.getUint32(at, true),
  ];
  const end = zip.length - END_RECORD_BYTES;
  const files = new Map<string, string>();
  let at = u32(end + 16);
  for (let leftCount = u16(end + 10); leftCount > 0; leftCount--) {
    const [header, nameEnd] = [u32(at + 42), at + 46 + u16(at + 28)];
    const start = header + 30 + u16(header + 26) + u16(header + 28);
    const packed = zip.subarray(start, start + u32(at + 20));
    const text = fromUtf8(inflateRawSync(packed, { maxOutputLength: FILE_BYTES_MAX }));
    files.set(fromUtf8(zip.subarray(at + 46, nameEnd)), text);
    at = nameEnd + u16(at + 30) + u16(at + 32);
  }
  return files;
}
