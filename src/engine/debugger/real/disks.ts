/**
 * The data disks of a real node in its world: their states, their files and their free space.
 */
import { resolve } from "node:path";
import { type ImageDisk, type NodeImage, OWN_DISK_KEY } from "../../assembly/image.ts";
import { DATA_FOLDERS } from "../../host/disks.ts";
import { baseFilesOf } from "../../sim/host/base-files.ts";
import { NODE_DIR } from "../../sim/host/drives.ts";
import type { PaxosCluster } from "../../sim/paxos/world.ts";
import { VOLUME_LIMITS } from "../../volume/host.ts";

/** A file whose disk is unknown is put on a disk in one of these states, in order of preference. */
const HOLDING = ["ok", "full", "emptying", "stalled", "failed"];

const pathOf = ({ dir }: ImageDisk): string => resolve(NODE_DIR, dir);
const isListed = ({ state }: ImageDisk): boolean => state !== "emptying" && state !== "empty";

export function mountImageDisks(
  paxos: PaxosCluster,
  { id: node, disks, files, freeBytes }: NodeImage,
): void {
  const drives = paxos.world.drivesOf(node);
  const [own, further] = [disks.slice(0, DATA_FOLDERS.length), disks.slice(DATA_FOLDERS.length)];
  drives.config = { dirs: further.filter(isListed).map(pathOf), useOwnDir: own.every(isListed) };
  for (const disk of disks.filter(({ isSeparate }) => isSeparate)) {
    const drive = drives.plug(pathOf(disk));
    const { dir: id, state } = disk;
    const dir = own.includes(disk) ? id : pathOf(disk);
    const owner = { cluster: paxos.log.toHex(), node: state === "foreign" ? "unknown" : node };
    drives.known = [...drives.known, { dir, id, isMounted: true }];
    if (disk.key !== undefined) drives.dirsByKey.set(disk.key, pathOf(disk));
    if (state !== "missing") drive.mark = { ...owner, id };
    if (state === "failed" || state === "stalled") drive.fault = state;
  }
  for (const folder of DATA_FOLDERS) {
    const plain: ImageDisk = { dir: folder, state: "ok", isSeparate: false };
    const usable = [
      { ...(own.find(({ dir }) => dir === folder) ?? plain), key: OWN_DISK_KEY },
      ...further,
    ];
    const [fallback] = [
      ...HOLDING.flatMap((state) => usable.filter((disk) => disk.state === state)),
      ...usable,
    ];
    const holderOf = (key: string | undefined): ImageDisk | undefined =>
      usable.find((disk) => key !== undefined && disk.key === key) ?? fallback;
    for (const disk of usable) {
      const held =
        drives.byDir.get(pathOf(disk))?.files[folder] ?? paxos.world.filesOf(node, folder);
      held.overlayOn(baseFilesOf(files, folder, (file) => holderOf(file.disk) === disk));
      const realBytes =
        disk.state === "full" ? VOLUME_LIMITS.reserveBytes : freeBytes.get(disk.key ?? disk.dir);
      if (realBytes !== undefined && realBytes < held.space().freeBytes) held.leaveFree(realBytes);
    }
  }
}
