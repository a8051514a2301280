/**
 * The keys of `s3 bucket share`, which end with their bucket. Any other key's grant names a bucket that
 * may come later, or come back from a backup. The ID tells the two kinds apart, so both have one format.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import { NO_VALUE, type S3Rows } from "./rows.ts";
import { keyRow, prefixes, rowKeys } from "./schema.ts";

/** The start of a shared key's ID. In any other generated ID, a hexadecimal digit follows `CK`. */
const PREFIX = "CKS";
const SHARED_ID = new RegExp(`^${PREFIX}[0-9A-F]{17}$`);

/** Turns a generated access key ID into that of a shared key. */
export const sharedKeyIdOf = (generated: string): string => PREFIX + generated.slice(PREFIX.length);

/** Takes their grants on a deleted bucket from the shared keys, and revokes those that have no other. */
export function endSharesOf(rows: S3Rows, bucket: string): void {
  for (const { key, value } of [...rows.scan(rowKeys.accessKey(PREFIX))]) {
    const row = keyRow.decode(value);
    if (row.isRevoked || row.identity !== null) continue;
    if (!SHARED_ID.test(fromUtf8(key.subarray(prefixes.accessKey.length)))) continue;
    const grants = row.grants.filter((text) => text.split(/[/:]/)[0] !== bucket);
    if (grants.length === row.grants.length) continue;
    const change =
      grants.length > 0 ? { grants } : { sealed: NO_VALUE, isRevoked: true, limits: null };
    rows.put(key, keyRow.encode({ ...row, ...change }));
  }
}
