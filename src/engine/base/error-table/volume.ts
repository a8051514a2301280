/**
 * The errors of volumes.
 */
import { row } from "./row.ts";

export const volumeErrors = {
  VOLUME_DEVICE: row(
    1,
    500,
    false,
    "this machine cannot make a block device of a volume",
    "--socket serves the volume without a device, for qemu or nbdfuse",
  ),
  VOLUME_NOT_SUSPENDED: row(
    5,
    409,
    false,
    "the volume is serving, so there is nothing to recover",
    "a stale mirror is resynced when its node returns; see `cairn volume status VOLUME`",
  ),
  VOLUME_ASSIGNED: row(
    5,
    409,
    false,
    "the volume's assignment is not the one that the request names",
    "`cairn volume status VOLUME` shows its attachment, and `--expected ATTACHMENT` overrides that one",
  ),
  VOLUME_CONFLICT: row(
    5,
    409,
    false,
    "the volume's mirrors, settings, clients or snapshots do not allow this change",
    "`cairn volume status VOLUME` and `cairn volume snapshot list VOLUME` show them",
  ),
  VOLUME_NAME_RETIRED: row(
    5,
    409,
    false,
    "a client of a deleted volume of this name may still try to reconnect",
    "choose another name, or stop every client of the old volume and add --reuse-name",
  ),
  VOLUME_EXISTS: row(
    5,
    409,
    false,
    "a volume or snapshot of this name exists already",
    "choose another name, or remove it with `cairn volume delete VOLUME`",
  ),
  VOLUME_SUSPENDED: row(
    6,
    503,
    true,
    "the volume has no owner, or too few clean mirrors to answer a flush",
    "start the missing nodes; if their disks are lost, see `cairn volume recover --help`",
  ),
  VOLUME_FULL: row(
    6,
    507,
    false,
    "a mirror of a clone has no room for the data that flattening would copy",
    "free space or add a disk on that node; `cairn df` shows what takes the space",
  ),
  VOLUME_SOURCE_MISSING: row(
    6,
    503,
    true,
    "no mirror answered that a new epoch of the volume could start from",
    "start a node that holds a mirror; `cairn volume status VOLUME` lists them",
  ),
  VOLUME_WRITES_LOST: row(
    7,
    409,
    false,
    "an attached volume no longer has a write that its client was told is done",
    "unmount it, attach it again, and check its file system",
  ),
  VOLUME_BLOCK_LOST: row(
    7,
    500,
    false,
    "no clean mirror has a good copy of a block; reading it fails with EIO",
    "write the whole block again, or restore it from a backup of the volume",
  ),
};
