/**
 * Gives a restored cluster the cluster secret and the TLS authority of a later backup, so that what was
 * retired since is not trusted again. A rotated secret keeps the earlier ones, and so opens the restored data.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { S3Rows } from "../../s3/metadata/rows.ts";
import { keyRow, prefixes, rowKeys } from "../../s3/metadata/schema.ts";
import { RAW } from "../../s3/metadata/sealed.ts";
import { type Keyring, secretIdOf } from "../../s3/policy/keys.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { ReportEnded } from "./later-backups.ts";

type Side = { readonly rows: S3Rows; readonly keyring: Keyring };

/** Whether `keyring` is `earlier`, or has come from it by rotations. */
export const descendsFrom = (keyring: Keyring, earlier: Keyring): boolean =>
  [keyring.secret, ...keyring.older].some((each) => secretIdOf(each) === earlier.id);

/** Changes `own` as the rotations up to `later` did, whose keyring must descend from that of `own`. */
export function takeLaterSecret(own: Side, later: Side, report: ReportEnded): void {
  const copy = (key: Uint8Array): boolean => {
    const [value, before] = [later.rows.get(key, RAW), own.rows.get(key, RAW)];
    if (value === null || (before !== null && equalBytes(value, before))) return false;
    own.rows.put(key, value);
    return true;
  };
  if (copy(replicatedKeys.authority()))
    report("TLS authority", "was replaced, and the cluster has the newer one");
  if (later.keyring.id === own.keyring.id) return;
  copy(rowKeys.secret());
  report("cluster secret", "was replaced, and the cluster has the newer one with its root key");
  const oldRoot = own.keyring.root.accessKey;
  const oldRootKey = rowKeys.accessKey(oldRoot);
  if (!own.rows.has(oldRootKey) && copy(oldRootKey) && own.rows.get(oldRootKey, keyRow)?.isRevoked)
    report(`root key ${oldRoot}`, "stays revoked");
  moveRootAccounts(own.rows, later);
}

/** Gives the new root key those service accounts of earlier root keys that a rotation has given it. */
function moveRootAccounts(rows: S3Rows, later: Side): void {
  const parent = later.keyring.root.accessKey;
  for (const { key, value } of Array.from(rows.scan(prefixes.accessKey))) {
    const row = keyRow.decode(value);
    if (row.identity?.parent == null || !later.keyring.oldRootKeys().includes(row.identity.parent))
      continue;
    if (later.rows.get(key, keyRow)?.identity?.parent === parent)
      rows.put(key, keyRow.encode({ ...row, identity: { ...row.identity, parent } }));
  }
}
