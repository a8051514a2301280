/**
 * Where a secret or a seal key is stored, by Linux's table of mounts. A file's `st_dev` cannot tell: it
 * differs between an overlay's files and folders, and between the subvolumes and partitions of one disk.
 */
import { existsSync, readdirSync, realpathSync, statSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { type Mount, presentMounts, readOrEmpty } from "../../os/mounts.ts";

const mountOf = (path: string, mounts: readonly Mount[]): Mount | undefined => {
  const real = `${realpathSync(path)}/`;
  return mounts.findLast(({ point }) => real.startsWith(join(point, "/")));
};

/** Whether a file lies in a directory, once all links are followed. */
export const liesWithin = (dir: string, path: string): boolean =>
  existsSync(dir) && existsSync(path) && realpathSync(path).startsWith(`${realpathSync(dir)}/`);

export const isOnSameMount = (one: string, other: string, mounts: readonly Mount[]): boolean =>
  mountOf(one, mounts) === mountOf(other, mounts);

/** The whole disks below a block device's folder in sysfs. An encrypted device counts as a disk of its own. */
function disksBelow(device: string): string[] {
  const folder = realpathSync(device);
  if (existsSync(join(folder, "partition"))) return disksBelow(dirname(folder));
  const slaves = join(folder, "slaves");
  const isEncrypted = readOrEmpty(join(folder, "dm/uuid")).startsWith("CRYPT-");
  const parts = isEncrypted || !existsSync(slaves) ? [] : readdirSync(slaves);
  return parts.length === 0 ? [folder] : parts.flatMap((name) => disksBelow(join(slaves, name)));
}

/** Names the disks of a mount, or else its file system. The datasets of ZFS share their pool's disks. */
export function disksOfMount({ device, type, source }: Mount, sysfs = "/sys"): string[] {
  if (type === "zfs") return [`pool ${source.replace(/\/.*/, "")}`];
  // Btrfs has a device number of its own, so only its source leads to the disk.
  const name = type === "btrfs" && basename(existsSync(source) ? realpathSync(source) : source);
  const folder = name ? join(sysfs, "class/block", name) : join(sysfs, "dev/block", device);
  return existsSync(folder) ? disksBelow(folder) : [device];
}

/** Whether whoever takes the disk of one path may get the other too. */
export function sharesDisk(one: string, other: string): boolean {
  if (statSync(one).dev === statSync(other).dev) return true;
  const mounts = presentMounts();
  const disksOf = (path: string): string[] => {
    const mount = mountOf(path, mounts);
    return mount === undefined ? [] : disksOfMount(mount);
  };
  return !new Set(disksOf(one)).isDisjointFrom(new Set(disksOf(other)));
}
