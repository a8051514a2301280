/** Deliberate bugs by which access to objects widens, or is reported wrongly. */
import type { Edit, Mutant } from "../mutant.ts";

const bugIn =
  (file: string) =>
  (name: string, title: string, edit: Edit): Mutant => ({
    name: `access.${name}`,
    test: [file, title],
    edits: [edit],
  });
const [acls, survey] = [bugIn("s3/access/acls"), bugIn("s3/access/survey")];

export const accessMutants: readonly Mutant[] = [
  acls("every-bucket-honours-acls", "a new bucket drops", [
    "ownershipOf(rows, bucket) !== null",
    "true",
  ]),
  acls("dropped-acl-is-stored", "a new bucket drops", ["keptAcl(rows, bucket, named)", "named"]),
  acls("creator-asks-for-acls", "asking for ACLs does", [
    '!may("PutBucketOwnershipControls")',
    "false",
  ]),
  acls("possible-server-opens", "keeps what was in effect", [
    "rows.scan(prefixes.accessKey).some(isOfSettings)",
    "false",
  ]),
  acls("new-format-forgets-old-buckets", "keeps what was in effect", [
    "rows.put(rowKeys.aclsSettled(), ACLS_UNSETTLED);",
    ";",
  ]),
  acls("settles-again", "settles late", ["if («areAclsSettled(rows)») return null", "false"]),
  acls("copy-publishes", "neither private bytes", ["key, «original.isWithheld»)", "false"]),
  acls("replacement-publishes", "neither private bytes", ["isWithheld(bucket, current)", "false"]),
  acls("part-publishes", "no part of an upload", ["!isWithheld(call.bucket, found)", "false"]),
  acls("kept-escapes-deny", "a kept object", ["!former.isAllowed", "false"]),
  survey("anyone-asks", "a caller learns only", ["!ofBucket.every(maySee)", "false"]),
  bugIn("backup/ended-access")("restore-turns-acls-on", "ACLs that were turned off", [
    "!laterOwnership && asksForAcls(ownership)",
    "false",
  ]),
];
