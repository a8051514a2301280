/**
 * The file systems and mounts of the CSI node plugin, on Linux.
 */
import {
  mkdir,
  readFile,
  realpath,
  rmdir,
  stat,
  statfs,
  unlink,
  writeFile,
} from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { CsiMounts, DeviceMount } from "../../csi/machine.ts";
import { mountIn, readOrEmpty } from "../../os/mounts.ts";
import { isFileMissing } from "../../store/os/file-system.ts";
import { runTool, toolSucceeds } from "./tools.ts";

export const MOUNT_TOOLS: readonly string[] = [
  "mkfs.ext4",
  "e2fsck",
  "resize2fs",
  "mount",
  "umount",
  "dd",
  "sync",
  "blockdev",
  "dumpe2fs",
  "unshare",
];
/** The exit status of e2fsck after it has corrected all errors. */
const CORRECTED = 1;

/** Parses a line of /proc/self/mountinfo. A bound device file shows as the root of a mount of /dev. */
function deviceMountIn(line: string): DeviceMount {
  const { point, root } = mountIn(line);
  const [own = "", shared = ""] = line.split(" - ");
  const [type, source = ""] = shared.split(" ");
  const isDeviceFile = type === "devtmpfs" || type === "tmpfs";
  const isReadOnly = own.split(" ")[5]?.split(",").includes("ro") === true;
  return { point, device: isDeviceFile ? join("/dev", root) : source, isReadOnly };
}

/** Throws if the table cannot be read, since an empty one would say that nothing is mounted. */
const mountTable = async (): Promise<DeviceMount[]> =>
  (await readFile("/proc/self/mountinfo", "utf8")).trimEnd().split("\n").map(deviceMountIn);

function unlessMissing(error: unknown): null {
  if (isFileMissing(error)) return null;
  throw error;
}

/**
 * Has Linux replay the journal, by a mount that ends with its own namespace. e2fsck must never do that:
 * it empties the journal even if the replayed blocks could not be written, as in a full cluster.
 */
async function replayJournal(device: string, path: string): Promise<void> {
  const superblock = await runTool(["dumpe2fs", "-h", device]);
  if (!/^Filesystem features:.* needs_recovery\b/m.test(superblock)) return;
  await runTool(["unshare", "--mount", "mount", "-t", "ext4", "-o", "ro", device, path]).catch(
    (cause: unknown) => {
      throw new EngineError("VOLUME_DEVICE", `Linux cannot replay the ext4 journal of ${device}`, {
        cause,
        hint: "that needs free space in the cluster, so see `cairn status`; this machine's `dmesg` has the cause",
      });
    },
  );
}

/** Checks an ext4 that is about to be mounted at `path`. */
export async function checkExt4(device: string, path: string, ...words: string[]): Promise<void> {
  await mkdir(path, { recursive: true, mode: 0o750 });
  // After a try that failed, the cache may hold blocks that never reached the volume.
  await runTool(["blockdev", "--flushbufs", device]);
  await replayJournal(device, path);
  await runTool(["e2fsck", "-p", ...words, device], CORRECTED);
}

export const LINUX_MOUNTS: CsiMounts = {
  async at(path) {
    // The path itself is not touched, since its file system may have failed.
    const parent = await realpath(dirname(path)).catch(unlessMissing);
    const point = parent && join(parent, basename(path));
    return (await mountTable()).findLast((each) => each.point === point) ?? null;
  },
  of: async (device) => (await mountTable()).filter((each) => each.device === device),
  async format(device) {
    // A new volume reads as zeroes, apart from what an interrupted mkfs has written. Otherwise the
    // kernel would write zeroes to the inode tables, which are a 64th of the volume, on every mirror.
    const extended = "nodiscard,assume_storage_prezeroed=1";
    await runTool(["mkfs.ext4", "-q", "-F", "-b", "4096", "-m", "0", "-E", extended, device]);
  },
  async mount(device, path, flags) {
    await checkExt4(device, path);
    const options = ["defaults", ...flags].join(",");
    await runTool(["mount", "-t", "ext4", "-o", options, device, path]).catch((cause: unknown) => {
      // mount has one message for an unknown option and for a damaged file system.
      if (flags.length === 0 || !(cause instanceof EngineError)) throw cause;
      throw new EngineError("VOLUME_DEVICE", cause.message, {
        cause,
        hint: "the file system has passed its check, so see whether ext4 takes the mountOptions of the PersistentVolume",
      });
    });
  },
  // Not every kernel shows such a failure in the mount table, but every one fails an fsync.
  isWorking: (path) => toolSucceeds(["sync", path]),
  async grow(device) {
    await runTool(["resize2fs", device]).catch((cause: unknown) => {
      // resize2fs says only "Permission denied".
      if (Number(readOrEmpty(`/sys/fs/ext4/${basename(device)}/errors_count`)) === 0) throw cause;
      throw new EngineError(
        "VOLUME_DEVICE",
        `Linux does not grow ${device}, whose ext4 has errors`,
        {
          cause,
          hint: "restart all pods of this claim at once, so that it is checked",
        },
      );
    });
  },
  async bind({ source, target, isBlock, isReadOnly, flags }) {
    await mkdir(isBlock ? dirname(target) : target, { recursive: true, mode: 0o750 });
    if (isBlock) await writeFile(target, "", { flag: "a", mode: 0o600 });
    // A bind inherits nosuid, nodev and noexec, but making it read-only clears those that are not repeated.
    const options = isReadOnly ? ["bind", ...flags, "ro"] : ["bind"];
    await runTool(["mount", "-o", options.join(","), source, target]);
  },
  unmount: async (path) => void (await runTool(["umount", path])),
  async removeTarget(path) {
    const found = await stat(path).catch(unlessMissing);
    if (found?.isDirectory() === true) await rmdir(path);
    else if (found?.isFile() === true && found.size === 0) await unlink(path);
  },
  async usage(path) {
    const { bsize, blocks, bfree, bavail, files, ffree } = await statfs(path);
    return {
      bytes: { total: blocks * bsize, used: (blocks - bfree) * bsize, available: bavail * bsize },
      inodes: { total: files, used: files - ffree, available: ffree },
    };
  },
};
