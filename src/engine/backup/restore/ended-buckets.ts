/**
 * Closes the restored buckets and objects as far as a later backup knows them as closed. A bucket that
 * such a backup lacks says nothing, since to get a deleted one back is what a restore is for.
 */
import { pluralized } from "../../base/text.ts";
import { ACL_HISTORY_PREFIXES, settleSavedAcls } from "../../s3/api/access/acl-defaults.ts";
import { KEY_SPLIT_BYTES, longKeyPrefix, type S3Row, type S3Rows } from "../../s3/metadata/rows.ts";
import {
  type Bucket,
  bucketRow,
  objectRow,
  prefixes,
  rowKeys,
  type SettingName,
  settingRow,
} from "../../s3/metadata/schema.ts";
import { moveClaims, websiteOf } from "../../s3/metadata/website.ts";
import { parsePolicy } from "../../s3/policy/policy.ts";
import {
  ACLS_OFF,
  type Acl,
  accessBlocksOf,
  asksForAcls,
  bucketAclOf,
  objectAclOf,
  ownershipOf,
  policyTextOf,
} from "../../s3/policy/settings.ts";
import type { Manifest } from "../repository/manifest.ts";
import { sortPrefixes } from "../row-search.ts";
import { receiptKeysIn } from "../settings.ts";
import type { LaterRows, ReportEnded } from "./later-backups.ts";
import { narrowedPolicy } from "./narrow-rights.ts";

export const BUCKET_PREFIXES = [prefixes.bucket, prefixes.setting, ...ACL_HISTORY_PREFIXES];
/** The canned ACLs. Each allows all that those before it do. */
const OPENNESS: readonly Acl[] = [
  "private",
  "authenticated-read",
  "public-read",
  "public-read-write",
];

const isMoreOpen = (a: Acl, b: Acl): boolean => OPENNESS.indexOf(a) > OPENNESS.indexOf(b);

const bucketsNamed = (name: string, ...sides: readonly S3Rows[]): (Bucket | null)[] =>
  sides.map((rows) => rows.get(rowKeys.bucket(name), bucketRow));

/** Makes the rows of an earlier release's backup say which buckets honour ACLs. Returns those that are closed out of doubt. */
export const settleAclsOf = (rows: S3Rows, { config }: Manifest): string[] =>
  settleSavedAcls(rows, Object.keys(receiptKeysIn(config)).length > 1);

/** Narrows a bucket's policy, its ACL, its website and the settings that block public access. */
export function closeSettings(
  rows: S3Rows,
  name: string,
  later: LaterRows,
  report: ReportEnded,
): void {
  const [own, then] = bucketsNamed(name, rows, later.rows);
  if (!own || !then) return;
  const say = (effect: string): void => report(`bucket ${name}`, effect);
  const set = (setting: SettingName, value: unknown): void => {
    const key = rowKeys.setting(own.id, setting);
    if (value === null) rows.delete(key);
    else rows.put(key, settingRow.encode({ json: JSON.stringify(value) }));
  };

  const ownPolicy = policyTextOf(rows, own);
  const policy = narrowedPolicy(ownPolicy, policyTextOf(later.rows, then), (text) =>
    parsePolicy(text, name),
  );
  if (policy !== ownPolicy) {
    set("policy", policy);
    say(policy === null ? "lost its policy" : "allows only what its policy still allowed");
  }

  const [ownAcl, laterAcl] = [bucketAclOf(rows, own), bucketAclOf(later.rows, then)];
  const bucket = { ...own, isPublic: own.isPublic && then.isPublic };
  if (bucket.isPublic !== own.isPublic || isMoreOpen(ownAcl, laterAcl)) {
    const acl = isMoreOpen(ownAcl, laterAcl) ? laterAcl : ownAcl;
    rows.put(rowKeys.bucket(name), bucketRow.encode(bucket));
    set("acl", acl);
    say(`is less public, with the ACL ${acl}`);
  }

  if (websiteOf(rows, own.id) !== null && websiteOf(later.rows, then.id) === null) {
    set("website", moveClaims(rows, { name, id: own.id }, null));
    say("lost its website");
  }

  const ownBlocks = accessBlocksOf(rows, own) ?? [];
  const blocks = [...new Set([...ownBlocks, ...(accessBlocksOf(later.rows, then) ?? [])])];
  if (blocks.length > ownBlocks.length) {
    set("publicAccessBlock", blocks);
    say("blocks public access");
  }
  const [ownership, laterOwnership] = [ownershipOf(rows, own), ownershipOf(later.rows, then)];
  if (
    laterOwnership === ACLS_OFF ? ownership !== ACLS_OFF : !laterOwnership && asksForAcls(ownership)
  ) {
    set("ownership", laterOwnership);
    say("has its ACLs turned off");
  }
}

/**
 * Gives each public object the ACL that its key has later, if that is less open. Objects are many, so only
 * the newest backup that has their bucket is read. `compared` has the buckets for which that is done.
 */
export async function closeObjects(
  rows: S3Rows,
  name: string,
  { search, rows: laterRows }: LaterRows,
  compared: Set<string>,
  report: ReportEnded,
): Promise<void> {
  const [bucket, then] = bucketsNamed(name, rows, laterRows);
  if (!bucket || bucket.id !== then?.id || compared.has(name)) return;
  const current = rowKeys.current(bucket.id, "");
  const isOpen = ({ value }: S3Row): boolean =>
    objectAclOf(bucket, objectRow.decode(value)) !== "private";
  let count = 0;
  const close = ({ key, value }: S3Row): void => {
    const version = rows.get(key, objectRow);
    const acl = objectAclOf(then, objectRow.decode(value));
    if (version === null || !isMoreOpen(objectAclOf(bucket, version), acl)) return;
    rows.put(key, objectRow.encode({ ...version, acl }));
    count++;
  };
  const tails: Uint8Array[] = [];
  if (rows.scan(current).some(isOpen))
    await search.each(sortPrefixes(current), (row) =>
      row.key.length > KEY_SPLIT_BYTES ? tails.push(longKeyPrefix(row.key)) : close(row),
    );
  await search.each(sortPrefixes(...tails), close);
  compared.add(name);
  if (count > 0) report(`bucket ${name}`, `has ${pluralized(count, "object")} with a stricter ACL`);
}
