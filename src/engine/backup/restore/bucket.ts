/**
 * Restores a saved bucket into a running cluster, as a new one, through its S3 port. Every version is
 * written again, oldest first and in the same parts. The bucket stays private until it is complete,
 * and until then it has a tag by which the same command finds it and goes on.
 */

import { EngineError } from "../../base/errors.ts";
import { forEachConcurrent } from "../../base/in-order.ts";
import { pluralized } from "../../base/text.ts";
import type { S3Client } from "../../client/s3.ts";
import { element, leaf } from "../../s3/api/body/xml.ts";
import { legalHoldText, PAST_DATE_HEADER } from "../../s3/api/lock/headers.ts";
import { retentionXml } from "../../s3/api/lock/operations.ts";
import { subscribersIn } from "../../s3/metadata/feed/read.ts";
import { nextRowKey } from "../../s3/metadata/rows.ts";
import {
  decodeHead,
  keyParts,
  type ObjectVersion,
  objectRow,
  rowKeys,
} from "../../s3/metadata/schema.ts";
import { isBucketName, uriDecode } from "../../s3/protocol/request.ts";
import { prefixEnd } from "../../store/keys.ts";
import type { ReportBytes } from "../progress.ts";
import type { OpenBackup } from "../repository/repository.ts";
import { GatewayFailover } from "./any-gateway.ts";
import {
  createRestoredBucket,
  enableObjectLock,
  type RestoredBucket,
  restoreBucketClass,
  restoreBucketSettings,
  setVersioning,
} from "./bucket-settings.ts";
import { closeSavedBucket, type LaterBackups } from "./ended-access.ts";
import { openSavedBucket, type SavedBucket } from "./saved-bucket.ts";
import { lateTagsOf, taggingXml, VersionUploader } from "./version-uploader.ts";
import type { RestoreDestination } from "./volume.ts";

const UPLOADS_MAX = 8;
const NAMED_MAX = 5;
/**
 * A version gets the ID "null" only while its bucket's versioning is not enabled. So the versions of
 * all keys are written in three passes: those before a key's null version, that one, and those after it.
 */
const PASSES = ["before", "null", "after"] as const;
type Pass = (typeof PASSES)[number];

/**
 * Restores a bucket and returns the number of versions. Throws S3_CONFLICT if the bucket exists, and
 * DIFFERENCES if some versions cannot be restored.
 */
export async function restoreBucket(
  backup: OpenBackup,
  name: string,
  into: RestoreDestination & LaterBackups & { readonly name: string },
): Promise<number> {
  const { cluster, timeoutMs, progress, logLine } = into;
  if (!isBucketName(into.name))
    throw new EngineError("BAD_OPTION", `${JSON.stringify(into.name)} is not a valid bucket name`);
  const saved = await closeSavedBucket(
    backup,
    await openSavedBucket(backup, name, progress),
    name,
    "bucket",
    into,
  );
  const copy = {
    ...into,
    gateway: new GatewayFailover(cluster, timeoutMs),
    keepsAccess: into.name === name,
  };
  const id = Bun.SHA256.hash(JSON.stringify([backup.manifest, name]), "hex");
  const isResumed = await createRestoredBucket(saved, copy, id);
  if (isResumed) logLine(`going on with the unfinished restore of ${into.name}`);
  const advance = progress("objects");
  const writer = new VersionWriter(backup, saved, { ...copy, isResumed }, advance);
  try {
    await restoreBucketClass(saved, copy);
    for (const pass of saved.bucket.versioning === "" ? (["null"] as const) : PASSES)
      await forEachConcurrent(keysOf(saved), UPLOADS_MAX, (key) => writer.writeKey(key, pass));
    // Object Lock is enabled only after the copy, so that a failed restore can still be deleted.
    if (saved.bucket.lock !== null) await enableObjectLock(copy);
    if (saved.bucket.lock !== null || writer.hasLateTags) {
      await forEachConcurrent(keysOf(saved), UPLOADS_MAX, (key) => {
        advance(0);
        return finishKey(saved, copy, key);
      });
    }
    await restoreBucketSettings(saved, copy);
  } catch (error) {
    logLine(`the bucket ${into.name} is incomplete: run the same command again to go on`);
    throw error;
  }
  if (!copy.keepsAccess)
    logLine(
      `${into.name} has another name, so it gets no ACLs, and of a policy only what that denies`,
    );
  if (saved.read((rows) => rows.has(rowKeys.audit(saved.bucket.id))))
    logLine(
      `${name} was audited, and this copy is not: run \`cairn s3 bucket audit ${into.name}\``,
    );
  if (saved.read((rows) => subscribersIn(rows, saved.bucket.id, ["webhook"])).length > 0)
    logLine(`${name} had notification rules, and this copy has none`);
  const { count, leftOut } = writer;
  if (leftOut.count === 0) return count;
  throw new EngineError(
    "DIFFERENCES",
    `${into.name} has ${pluralized(count, "version")}, and lacks ${leftOut.count} that a customer key encrypts (${leftOut.keys.join(", ")}); only a restore of the whole cluster brings those back`,
  );
}

/** Yields each key once: those that have older versions, and then the others. */
function* keysOf({ read, bucket }: SavedBucket): Generator<string> {
  const [older, current] = [rowKeys.olderFrom(bucket.id, ""), rowKeys.current(bucket.id, "")];
  for (let row = read((rows) => rows.first(older)); row !== null;) {
    const key = keyParts.stampedKey(row.key);
    yield key;
    row = read((rows) => rows.first(older, prefixEnd(rowKeys.olderOf(bucket.id, key))));
  }
  for (let row = read((rows) => rows.first(current)); row !== null;) {
    const key = keyParts.currentKey(row.key);
    const next = nextRowKey(row.key);
    if (read((rows) => rows.first(rowKeys.olderOf(bucket.id, key))) === null) yield key;
    row = read((rows) => rows.first(current, next));
  }
}

/**
 * Lists the IDs and ETags of one key's versions, newest first, and counts its delete markers. It lists
 * with the key as the prefix, which puts the key's own versions first.
 */
async function versionsOf(client: S3Client, bucket: string, key: string) {
  const found = { ids: [] as string[], etags: [] as string[], markerCount: 0 };
  for (let from = {}; ;) {
    const query = { versions: "", prefix: key, "encoding-type": "url", ...from };
    const page = await client.xml({ method: "GET", path: bucket, query }, "ListVersionsResult");
    const isOwn = (text: string | null): boolean => uriDecode(text ?? "") === key;
    const own = (kind: string) => page.all(kind).filter((each) => isOwn(each.text("Key")));
    found.ids.push(...own("Version").map((each) => each.required("VersionId")));
    found.etags.push(...own("Version").map((each) => each.required("ETag").replaceAll('"', "")));
    found.markerCount += own("DeleteMarker").length;
    if (page.text("IsTruncated") !== "true" || !isOwn(page.text("NextKeyMarker"))) return found;
    from = { "key-marker": key, "version-id-marker": page.required("NextVersionIdMarker") };
  }
}

/** Yields the saved versions of a key, oldest first. */
function* savedVersions({ read, bucket }: SavedBucket, key: string): Generator<ObjectVersion> {
  const stamps = read((rows) =>
    Array.from(rows.scan(rowKeys.olderOf(bucket.id, key)), ({ value }) => decodeHead(value).stamp),
  );
  for (const stamp of [...stamps.reverse(), null]) {
    const row =
      stamp === null ? rowKeys.current(bucket.id, key) : rowKeys.older(bucket.id, key, stamp);
    const version = read((rows) => rows.get(row, objectRow));
    if (version !== null) yield version;
  }
}

/** Gives the restored versions of a key their long tags, retentions and legal holds. */
async function finishKey(saved: SavedBucket, { gateway, name }: RestoredBucket, key: string) {
  const all = savedVersions(saved, key)
    .filter(({ isMarker, encryption }) => !isMarker && encryption?.isCustomer !== true)
    .map((each) => ({ tags: lateTagsOf(each), retention: each.retention, isHeld: each.isHeld }))
    .toArray();
  if (all.every(({ tags, retention, isHeld }) => (tags ?? retention ?? isHeld) === null)) return;
  const { ids } = await gateway.run((client) => versionsOf(client, name, key));
  if (ids.length !== all.length)
    throw new EngineError(
      "S3_CONFLICT",
      `another client changed ${JSON.stringify(key)} during the restore: it has ${pluralized(ids.length, "version")} instead of ${all.length}`,
    );
  for (const { tags, retention, isHeld } of all) {
    const versionId = ids.pop() ?? "";
    const put = (subresource: string, body: string) =>
      gateway.run((client) =>
        client.headersOf({
          method: "PUT",
          path: `${name}/${key}`,
          query: { [subresource]: "", versionId },
          headers: { [PAST_DATE_HEADER]: "true" },
          body,
        }),
      );
    if (tags !== null) await put("tagging", taggingXml(tags));
    if (retention !== null) await put("retention", element("Retention", retentionXml(retention)));
    if (isHeld !== null)
      await put("legal-hold", element("LegalHold", leaf("Status", legalHoldText(isHeld))));
  }
}

class VersionWriter {
  count = 0;
  hasLateTags = false;
  readonly leftOut = { count: 0, keys: [] as string[] };
  private readonly backup: OpenBackup;
  private readonly saved: SavedBucket;
  private readonly copy: RestoredBucket & { readonly isResumed: boolean };
  private readonly advance: ReportBytes;
  private readonly uploader: VersionUploader;
  private readonly entered = new Map<Pass, Promise<unknown>>();

  constructor(
    backup: OpenBackup,
    saved: SavedBucket,
    copy: VersionWriter["copy"],
    advance: ReportBytes,
  ) {
    this.backup = backup;
    this.saved = saved;
    this.copy = copy;
    this.advance = advance;
    this.uploader = new VersionUploader(backup, saved, copy.keepsAccess, advance);
  }

  async writeKey(key: string, pass: Pass): Promise<void> {
    const { gateway, name, isResumed } = this.copy;
    /** How many versions of this key the new bucket has already, or null until they are counted. */
    let foundCount: number | null = isResumed ? null : 0;
    let index = 0;
    let reached: Pass = "before";
    for (const version of savedVersions(this.saved, key)) {
      this.advance(0);
      if (version.isNull) reached = "null";
      else if (reached === "null") reached = "after";
      if (version.encryption?.isCustomer === true) {
        if (reached === pass && ++this.leftOut.count <= NAMED_MAX)
          this.leftOut.keys.push(JSON.stringify(key));
        continue;
      }
      const at = index++;
      if (reached !== pass) continue;
      await this.backup.blobs.retryAfterStalls((wasStalled) =>
        gateway.run(async (client, isRepeat) => {
          if (isRepeat || wasStalled || foundCount === null)
            foundCount = await this.restoredCount(client, key);
          if (foundCount > at) return;
          await this.enter(pass);
          await this.uploader.write(client, `${name}/${key}`, version);
        }),
      );
      this.count++;
      this.hasLateTags ||= lateTagsOf(version) !== null;
    }
  }

  /** Suspends the bucket's versioning for the pass of null versions, and enables it for the others, once per pass. */
  private enter(pass: Pass): Promise<unknown> | undefined {
    if (this.saved.bucket.versioning === "") return undefined;
    return this.entered.getOrInsertComputed(pass, () =>
      setVersioning(this.copy, pass === "null" ? "Suspended" : "Enabled"),
    );
  }

  /** Counts the key's restored versions. Throws S3_CONFLICT unless they are the oldest of the saved ones. */
  private async restoredCount(client: S3Client, key: string): Promise<number> {
    const { etags, markerCount } = await versionsOf(client, this.copy.name, key);
    const count = etags.length + markerCount;
    const expected = savedVersions(this.saved, key)
      .filter(({ encryption }) => encryption?.isCustomer !== true)
      .take(count)
      .map(({ isMarker, etag }) => (isMarker ? null : etag))
      .toArray();
    const savedEtags = expected.filter((etag) => etag !== null).reverse();
    if (expected.length === count && Bun.deepEquals(savedEtags, etags)) return count;
    throw new EngineError(
      "S3_CONFLICT",
      `another client changed ${JSON.stringify(key)} during the restore: delete the bucket, or name another with --as`,
    );
  }
}
