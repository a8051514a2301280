/**
 * The errors of backups and captures.
 */
import { row } from "./row.ts";

export const backupErrors = {
  BACKUP_PASSPHRASE: row(
    4,
    403,
    false,
    "the passphrase is not the one that these backups were made with",
    "check CAIRN_BACKUP_PASSPHRASE or --password-file; nothing can be restored without the passphrase",
  ),
  BACKUP_LOCKED: row(
    5,
    409,
    true,
    "another backup command is using the target",
    "wait for it to end; the lock of a command that died on another machine expires after two minutes",
  ),
  BACKUP_FULL: row(
    6,
    507,
    true,
    "the target of the backup has no room left",
    "add space or run `cairn backup prune`; earlier backups are unharmed",
  ),
  BACKUP_DAMAGED: row(
    7,
    500,
    false,
    "a file of the backups is damaged or missing",
    "`cairn backup verify` shows which backups are intact; docs/backup.md says how to go on",
  ),
  BACKUP_DIFFERS: row(
    7,
    500,
    false,
    "a restored backup does not give back what was saved",
    "run `cairn backup create --full`, and drill the new backup; keep the earlier ones until that passes",
  ),
  SNAPSHOT_DAMAGED: row(
    7,
    500,
    false,
    "the file is cut short, damaged or not a snapshot of etcd",
    "no key has changed; copy the file again, or make a new one with `etcdctl snapshot save`",
  ),
  CAPTURE_DAMAGED: row(
    7,
    500,
    false,
    "the file is cut short, damaged or not a capture",
    "copy it again, or make a new one with `cairn debug capture`",
  ),
};
