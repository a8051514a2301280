/**
 * The names and ids of snapshots (docs/design/snapshots.md). A snapshot gets a new, random id when it
 * becomes ready. Its content is fixed by then, so that id stands for those bytes in every history of
 * the cluster. The range of an id says how it was made; those up to 2^48 prove nothing.
 */
import type { Snapshot } from "../../wire/volume-layers.ts";

const READY_IDS_ABOVE = 2 ** 48;
const BACKUP_IDS_ABOVE = 2 ** 49;
const SCHEDULED_IDS_ABOVE = 3 * 2 ** 48;
/** The number of IDs for scheduled snapshots. It keeps them within the 15 digits of a change token. */
const SCHEDULED_ID_COUNT = 2 ** 47;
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

/** Whether somebody has asked for a snapshot. Those of backups and schedules go with their volume. */
export const isUsersSnapshot = (snapshot: Pick<Snapshot, "id" | "name">): boolean =>
  !isBackupSnapshot(snapshot) && !isScheduledId(snapshot.id);

/** Returns the permanent ID of a snapshot that becomes ready. `random` comes from `Host.random`. */
export function finalSnapshotId(snapshot: Pick<Snapshot, "id" | "name">, random: number): number {
  if (isScheduledId(snapshot.id)) return scheduledIdOf(random);
  return random + (isBackupSnapshot(snapshot) ? BACKUP_IDS_ABOVE : READY_IDS_ABOVE);
}

/** Returns an ID for a scheduled snapshot. No command, of any release, gives a snapshot such an ID. */
export const scheduledIdOf = (random: number): number =>
  SCHEDULED_IDS_ABOVE + 1 + (random % SCHEDULED_ID_COUNT);

export const isFinalSnapshotId = (id: number): boolean => id > READY_IDS_ABOVE;
export const isBackupId = (id: number): boolean => id > BACKUP_IDS_ABOVE && !isScheduledId(id);
export const isScheduledId = (id: number): boolean => id > SCHEDULED_IDS_ABOVE;
