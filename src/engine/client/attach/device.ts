/**
 * Makes a Unix socket a block device of Linux's nbd driver, through `nbd-client`.
 */
import { FFIType } from "bun:ffi";
import { constants, existsSync } from "node:fs";
import { mkdir, open, readdir, readFile, readlink, rm, symlink, writeFile } from "node:fs/promises";
import { basename, dirname } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { fromLibc } from "../../store/os/libc.ts";

const PR_SET_IO_FLUSHER = 57;
const TOOL_PATH = `${process.env["PATH"]}:/usr/sbin:/sbin`;

export const devicePath = (name: string): string => `/dev/cairn/${name}`;
export const socketPath = (name: string): string => `/run/cairn-volumes/${name}.sock`;
/** The device link for mount units. It is outside /dev, where systemd would wait for udev to announce it. */
export const mountablePath = (name: string): string => `/run/cairn-volumes/${name}.disk`;

const missing = (what: string): EngineError =>
  new EngineError("VOLUME_DEVICE", `cannot set up a device: ${what}`);

/** Runs a tool. Returns null if it succeeds, and otherwise its error text. */
async function run(tool: string, ...words: string[]): Promise<string | null> {
  const path = Bun.which(tool, { PATH: TOOL_PATH });
  if (path === null) return `${tool} is not installed`;
  const child = Bun.spawn([path, ...words], { stdin: "ignore", stdout: "ignore", stderr: "pipe" });
  const [stderr, status] = await Promise.all([new Response(child.stderr).text(), child.exited]);
  return status === 0
    ? null
    : stderr.trim().replaceAll("\n", "; ") || `${tool} exited with ${status}`;
}

/** Prepares this machine for NBD devices. Throws VOLUME_DEVICE, naming what it lacks. */
export async function prepareDevices(): Promise<void> {
  if (process.platform !== "linux") throw missing("only Linux has an nbd driver");
  if (process.getuid?.() !== 0) throw missing("that takes root");
  if (Bun.which("nbd-client", { PATH: TOOL_PATH }) === null)
    throw missing(
      "nbd-client is not installed; Debian's package is nbd-client, and Fedora's is nbd",
    );
  const failure = existsSync("/sys/block/nbd0") ? null : await run("modprobe", "nbd");
  if (failure !== null) throw missing(`the kernel's nbd module cannot be loaded: ${failure}`);
  // PR_SET_IO_FLUSHER avoids a deadlock: memory reclaim must not make this thread wait for its own
  // writeback.
  const { i32, u64 } = FFIType;
  const libc = fromLibc({ prctl: { args: [i32, u64, u64, u64, u64], returns: i32 } });
  libc?.prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
}

export const isShuttingDown = async (): Promise<boolean> =>
  (await run("sh", "-c", "systemctl is-system-running | grep -qx stopping")) === null;

export const unmount = (name: string): Promise<unknown> =>
  run("umount", "--all-targets", mountablePath(name));

const pidPath = (device: string): string => `/sys/block/${basename(device)}/pid`;
const isConnected = (device: string): boolean => existsSync(pidPath(device));
/** The file that saves the kernel's PID for the nbd device, to tell this connection from a later one. */
const savedPidPath = (name: string): string => `/run/cairn-volumes/${name}.pid`;
/** This file records the systemd invocation that connected the device. */
const invocationPath = (name: string): string => `/run/cairn-volumes/${name}.invocation`;

/** Disconnects the device of a killed process, whose requests would otherwise wait forever. */
export async function endDeadDevice(name: string): Promise<void> {
  const device = await readlink(mountablePath(name)).catch(() => null);
  if (device === null) return;
  const reading = [savedPidPath(name), pidPath(device)].map((path) =>
    readFile(path, "utf8").catch(() => null),
  );
  const [noted, shown] = await Promise.all(reading);
  await rm(devicePath(name), { force: true });
  if (noted !== null && noted === shown) {
    await run("nbd-client", "-d", device);
    // The dead device is still mounted. A new device would not revive the mount, only make its unit
    // look healthy.
    if (await isDeviceBusy(device))
      throw new EngineError(
        "VOLUME_WRITES_LOST",
        `${name}: its dead device ${device} is still in use`,
      );
  }
  await rm(mountablePath(name));
}

/** The `ExecStopPost` command that disconnects a dead device. systemd restarts nothing while an unmount hangs. */
export const endDeadDeviceCommand = (name: string): string =>
  [
    `grep -qsx $INVOCATION_ID ${invocationPath(name)}`,
    `device=$(readlink ${devicePath(name)})`,
    `rm ${devicePath(name)}`,
    `grep -qsxf ${savedPidPath(name)} /sys/block/$(basename $device)/pid`,
    "nbd-client -d $device",
  ].join(" && ");

/** Whether the device is mounted, or held by something such as LVM. */
export async function isDeviceBusy(device: string): Promise<boolean> {
  try {
    await (await open(device, constants.O_RDONLY | constants.O_EXCL)).close();
    return false;
  } catch (error) {
    return error instanceof Error && "code" in error && error.code === "EBUSY";
  }
}

export class NbdDevice {
  readonly path: string;
  private readonly links: readonly string[];

  private constructor(path: string, links: readonly string[]) {
    this.path = path;
    this.links = links;
  }

  /**
   * Connects the socket to a free nbd device, trying the next if another process takes it first. No
   * timeout is set, so the kernel waits through an outage.
   */
  static async connect(name: string, socket: string): Promise<NbdDevice> {
    const devices = (await readdir("/sys/block")).filter((each) => /^nbd\d+$/.test(each));
    for (const each of devices.sort((a, b) => a.length - b.length || a.localeCompare(b))) {
      if (isConnected(each)) continue;
      const failure = await run("nbd-client", "-unix", socket, "-N", name, `/dev/${each}`);
      if (failure !== null && isConnected(each)) continue;
      if (failure !== null) throw missing(failure);
      const device = new NbdDevice(`/dev/${each}`, [devicePath(name), mountablePath(name)]);
      await writeFile(savedPidPath(name), await readFile(pidPath(each)));
      await writeFile(invocationPath(name), process.env["INVOCATION_ID"] ?? "");
      for (const link of device.links) {
        await mkdir(dirname(link), { recursive: true });
        await rm(link, { force: true });
        await symlink(device.path, link);
      }
      return device;
    }
    throw missing("every nbd device is in use; load the module with a larger nbds_max");
  }

  /** Flushes the kernel's cache of the device, and then disconnects it. */
  async disconnect(): Promise<void> {
    await run("blockdev", "--flushbufs", this.path);
    for (const link of this.links)
      if ((await readlink(link).catch(() => null)) === this.path) await rm(link);
    const failure = await run("nbd-client", "-d", this.path);
    if (failure !== null) throw new EngineError("VOLUME_DEVICE", `${this.path}: ${failure}`);
  }
}
