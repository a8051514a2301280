/**
 * Devices for tests on a kernel without the nbd driver: `volume attach --socket`, nbdfuse and a loop
 * device. Such a device neither grows nor outlives its process.
 */
import { type FileHandle, open, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { AttachProcess, CsiDevices, CsiMounts, StageRecord } from "../../csi/machine.ts";
import { shortDigest } from "../../csi/requests.ts";
import { pause } from "../../os/pause.ts";
import { type AttachOptions, spawnAttach } from "./attach-process.ts";
import { deviceSizeOf, isReadable } from "./devices.ts";
import { checkExt4, LINUX_MOUNTS } from "./mounts.ts";
import { findTool, runTool } from "./tools.ts";

const POLL_MS = 10;

/** A test's machine may lack CAP_SYS_RESOURCE, without which ext4 grows only before it is mounted. */
export const STAND_IN_MOUNTS: CsiMounts = {
  ...LINUX_MOUNTS,
  async mount(device, path, flags) {
    await checkExt4(device, path, "-f");
    await LINUX_MOUNTS.grow(device);
    await LINUX_MOUNTS.mount(device, path, flags);
  },
};

export function openStandInDevices(options: AttachOptions, folder: string): CsiDevices {
  const nbdfuse = findTool("nbdfuse");
  const loops = new Map<string, string>();
  // A socket's path has at most 107 bytes.
  const fileOf = (volume: string): string => join(folder, shortDigest(volume).slice(0, 12));

  function start({ volume, attachment }: StageRecord): AttachProcess {
    const file = fileOf(volume);
    const socket = `${file}.sock`;
    const child = spawnAttach(options, [volume, "--identity", attachment, "--socket", socket]);
    const ended = Promise.withResolvers<void>();
    let held: FileHandle | undefined;

    async function setUp(): Promise<string> {
      await writeFile(file, "");
      const fuse = Bun.spawn([nbdfuse, "-C", "1", file, "--unix", socket], { detached: true });
      while (fuse.exitCode === null && (await stat(file)).size === 0) await pause(POLL_MS);
      const device = await runTool(["losetup", "--find", "--show", file]);
      // A detached loop device lasts until its last user closes it, so a killed plugin leaves none.
      held = await open(device);
      await runTool(["losetup", "--detach", device]);
      loops.set(volume, device);
      return device;
    }
    const fail = (error: unknown): null => {
      options.logLine(`${volume}: ${error}`);
      ended.resolve();
      return null;
    };
    const ready = child.isReady.then((isReady) => (isReady ? setUp().catch(fail) : null));

    async function tearDown(): AttachProcess["exited"] {
      await Promise.race([ended.promise, child.exited]);
      // A process that still waits for the cluster has nothing above it.
      const isServing = await Promise.race([child.isReady, false]);
      if (!isServing) child.stop();
      await ready;
      await held?.close().catch(fail);
      if (await child.isReady) await runTool(["umount", "--lazy", file]).catch(fail);
      if (isServing) child.stop();
      const exit = await child.exited;
      loops.delete(volume);
      await rm(file, { force: true }).catch(fail);
      return exit;
    }
    return { ready, exited: tearDown(), stop: ended.resolve, leave: ended.resolve };
  }

  return {
    start,
    find: (volume) => loops.get(volume) ?? null,
    // The loop device would answer from the cache of its file.
    isWorking: (volume) => isReadable(fileOf(volume)),
    discard: async () => {},
    sizeOf: deviceSizeOf,
  };
}
