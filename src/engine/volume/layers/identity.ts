/**
 * The names and ids of snapshots (docs/design/snapshots.md). A snapshot gets a new, random id when it
 * becomes ready. Its content is fixed by then, so that id stands for those bytes in every history of
 * the cluster. The range of an id says how it was made; those up to 2^48 prove nothing.
 */
const READY_IDS_ABOVE = 2 ** 48;
const BACKUP_IDS_ABOVE = 2 ** 49;
const BACKUP_NAME = /^cairn-backup\.([0-9a-f]{8})\.(.+)$/;

/** Builds the name of a backup's snapshot, from the backup's ID and the node that takes the snapshot. */
export const backupSnapshotName = (hold: string, taker: string): string =>
  `cairn-backup.${hold}.${taker}`;

export function parseBackupName(name: string): { hold: string; taker: string } | null {
  const [, hold, taker] = BACKUP_NAME.exec(name) ?? [];
  return hold === undefined || taker === undefined ? null : { hold, taker };
}

export const isBackupSnapshot = ({ name }: { readonly name: string }): boolean =>
  BACKUP_NAME.test(name);

/** Returns the permanent ID of a snapshot that becomes ready. `random` comes from `Host.random`. */
export const finalSnapshotId = (snapshot: { readonly name: string }, random: number): number =>
  random + (isBackupSnapshot(snapshot) ? BACKUP_IDS_ABOVE : READY_IDS_ABOVE);

export const isFinalSnapshotId = (id: number): boolean => id > READY_IDS_ABOVE;
export const isBackupId = (id: number): boolean => id > BACKUP_IDS_ABOVE;
