/**
 * Keeps the access that later backups know as ended from coming back with a whole cluster, or with one bucket.
 */
import { invariant } from "../../base/invariant.ts";
import { CLOSED_ACLS_FIX, CLOSED_ACLS_TEXT } from "../../s3/api/access/acl-defaults.ts";
import { raiseFormat, S3_FORMAT, s3FormatOf } from "../../s3/metadata/format.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import { bucketRow, keyParts, prefixes, rowKeys } from "../../s3/metadata/schema.ts";
import type { Keyring } from "../../s3/policy/keys.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { Manifest } from "../repository/manifest.ts";
import type { OpenBackup } from "../repository/repository.ts";
import { BUCKET_PREFIXES, closeObjects, closeSettings, settleAclsOf } from "./ended-buckets.ts";
import { closeIdentities, IDENTITY_PREFIXES } from "./ended-identities.ts";
import { compareWithLater, type EndedAccess, endedAccessText } from "./later-backups.ts";
import { descendsFrom, takeLaterSecret } from "./later-secret.ts";
import { type SavedBucket, savedKeyring } from "./saved-bucket.ts";

export type LaterBackups = {
  /** The backups after the restored one, newest first. */
  readonly later?: readonly OpenBackup[];
  logLine(text: string): void;
};

function logClosed(buckets: readonly string[], logLine: LaterBackups["logLine"]): void {
  if (buckets.length > 0) logLine(`${CLOSED_ACLS_TEXT}: ${buckets.join(", ")}; ${CLOSED_ACLS_FIX}`);
}

/** Changes the rows of a restored cluster, and returns what stays ended and the secrets that it now has. */
export async function closeCluster(
  rows: S3Rows,
  manifest: Manifest,
  { later: backups = [], logLine }: LaterBackups,
): Promise<{ readonly ended: readonly EndedAccess[]; readonly keyring: Keyring | null }> {
  logClosed(settleAclsOf(rows, manifest), logLine);
  let keyring = savedKeyring(rows, manifest);
  let hasNewestSecret = false;
  const buckets = Array.from(rows.scan(prefixes.bucket), ({ key }) => keyParts.name(key));
  const compared = new Set<string>();
  const wanted = [...IDENTITY_PREFIXES, ...BUCKET_PREFIXES, replicatedKeys.authority()];
  const ended = await compareWithLater(backups, wanted, logLine, async (later, report) => {
    settleAclsOf(later.rows, later.manifest);
    // A later Deny or setting may need a later format.
    raiseFormat(rows, Math.min(s3FormatOf(later.rows), S3_FORMAT));
    const laterKeyring = savedKeyring(later.rows, later.manifest);
    if (keyring !== null && laterKeyring !== null && !hasNewestSecret) {
      hasNewestSecret = descendsFrom(laterKeyring, keyring);
      if (hasNewestSecret) {
        takeLaterSecret({ rows, keyring }, { ...later, keyring: laterKeyring }, report);
        keyring = laterKeyring;
      } else
        report(
          "cluster secret",
          "was given up, but is back with its TLS authority: run `cairn secret rotate` and `cairn tls rotate`",
        );
    }
    closeIdentities({ rows, keyring }, { ...later, keyring: laterKeyring }, report);
    for (const name of buckets) {
      closeSettings(rows, name, later, report);
      await closeObjects(rows, name, later, compared, report);
    }
  });
  return { ended, keyring };
}

/** Returns a saved bucket without the access that has ended since, and logs that. */
export async function closeSavedBucket(
  { manifest }: OpenBackup,
  saved: SavedBucket,
  name: string,
  part: "bucket" | "objects",
  { later: backups = [], logLine }: LaterBackups,
): Promise<SavedBucket> {
  const rows = saved.read((each) => each);
  const closed = settleAclsOf(rows, manifest);
  if (part === "bucket") logClosed(closed, logLine);
  const compared = new Set<string>();
  const ended = await compareWithLater(backups, BUCKET_PREFIXES, logLine, async (later, report) => {
    settleAclsOf(later.rows, later.manifest);
    if (part === "bucket") closeSettings(rows, name, later, report);
    await closeObjects(rows, name, later, compared, report);
  });
  for (const each of ended) logLine(endedAccessText(each));
  const bucket = rows.get(rowKeys.bucket(name), bucketRow);
  invariant(bucket !== null, "a saved bucket has its row");
  return { ...saved, bucket, read: (work) => work(rows) };
}
