/**
 * The CSI node plugin's devices in Linux's nbd driver, which `cairn volume attach` sets up.
 */
import { existsSync, readlinkSync } from "node:fs";
import { readFile, rm } from "node:fs/promises";
import { release } from "node:os";
import { basename } from "node:path";
import { EngineError } from "../../base/errors.ts";
import type { CsiDevices } from "../../csi/machine.ts";
import { readTextOrNull } from "../../store/os/file-system.ts";
import {
  devicePath,
  isOwnDevice,
  lockPath,
  mountablePath,
  savedPidPath,
} from "../attach/device.ts";
import { type AttachOptions, spawnAttach } from "./attach-process.ts";
import { runTool, toolSucceeds } from "./tools.ts";

const SYSFS_SECTOR_BYTES = 512;

const sysPath = (device: string, file: string): string => `/sys/block/${basename(device)}/${file}`;

export const deviceSizeOf = async (device: string): Promise<number> =>
  Number(await readFile(sysPath(device, "size"), "utf8")) * SYSFS_SECTOR_BYTES;

/** Whether the first block of a file can be read past the page cache. A child does it, since it may wait. */
export const isReadable = (path: string): Promise<boolean> =>
  toolSucceeds(["dd", `if=${path}`, "of=/dev/null", "iflag=direct", "bs=4096", "count=1"]);

/** A link may be left from a device that serves another volume by now, so the kernel must confirm it. */
function findDevice(volume: string): string | null {
  if (!existsSync(mountablePath(volume))) return null;
  const device = readlinkSync(mountablePath(volume));
  const backend = readTextOrNull(sysPath(device, "backend"))?.trim() ?? "";
  const pid = readTextOrNull(sysPath(device, "pid"));
  return isOwnDevice(volume, { backend, pid }, null) ? device : null;
}

export async function openNbdDevices(options: AttachOptions): Promise<CsiDevices> {
  if (!existsSync("/sys/module/nbd")) await runTool(["modprobe", "nbd"]);
  if (Bun.semver.order(/^\d+\.\d+/.exec(release())?.[0].concat(".0") ?? "0.0.0", "5.14.0") < 0)
    throw new EngineError(
      "VOLUME_DEVICE",
      `this is Linux ${release()}, and the plugin needs 5.14`,
      {
        hint: "on an older kernel, a pod's disk would fail whenever the plugin restarts",
      },
    );
  return {
    start({ volume, attachment }) {
      const child = spawnAttach(options, [volume, "--identity", attachment]);
      return {
        ...child,
        ready: child.isReady.then((isReady) => (isReady ? findDevice(volume) : null)),
      };
    },
    find: findDevice,
    async isWorking(volume) {
      const device = findDevice(volume);
      return device !== null && (await deviceSizeOf(device)) > 0 && (await isReadable(device));
    },
    async discard(volume) {
      if (findDevice(volume) !== null && existsSync(devicePath(volume)))
        await spawnAttach(options, [volume, "--abandon"]).exited;
      for (const path of [mountablePath(volume), lockPath(volume), savedPidPath(volume)])
        await rm(path, { force: true });
    },
    sizeOf: deviceSizeOf,
  };
}
