/**
 * The block device of `cairn volume attach`, in Linux's nbd driver. It belongs to the machine: while no
 * process serves it, its requests wait until one gives it a new socket, or disconnects it.
 */
import { FFIType } from "bun:ffi";
import { randomUUID } from "node:crypto";
import { constants, existsSync, openSync } from "node:fs";
import { mkdir, open, readFile, readlink, rm, symlink, writeFile } from "node:fs/promises";
import { basename, dirname } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { readTextOrNull } from "../../store/os/file-system.ts";
import { flock, fromLibc } from "../../store/os/libc.ts";
import { DEVICE_SECTOR_BYTES, EvidenceRecorder } from "../../volume/attach/evidence.ts";
import type { ExportOffer } from "../../volume/attach/finder.ts";
import { EXPORT_FLAG } from "../../volume/nbd/protocol.ts";
import type { Attachment } from "../../volume/owner/clients/generations.ts";
import { type DeviceRecord, EvidenceFile, readDeviceRecord } from "./evidence-file.ts";
import type { KernelSocket } from "./kernel-socket.ts";
import { askNbdDriver } from "./netlink.ts";

/** How long the kernel waits for a new socket. It is ten years, since the kernel has no value for "always". */
const DEAD_SECONDS = 10 * 365 * 86_400;
/** How often the kernel looks whether a request was sent on an earlier socket, and must be sent again. */
const RESEND_MS = 2_000;
const PR_SET_IO_FLUSHER = 57;
const TOOL_PATH = `${process.env["PATH"]}:/usr/sbin:/sbin`;

export const devicePath = (name: string): string => `/dev/cairn/${name}`;
export const socketPath = (name: string): string => `/run/cairn-volumes/${name}.sock`;
/** The device link for mount units. It is outside /dev, where systemd would wait for udev to announce it. */
export const mountablePath = (name: string): string => `/run/cairn-volumes/${name}.disk`;
const evidencePath = (name: string): string => `/run/cairn-volumes/${name}.evidence`;
/** The process that serves the device holds a lock on this file. */
export const lockPath = (name: string): string => `/run/cairn-volumes/${name}.lock`;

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

/** Prepares this machine for the volume's device, and locks that for this process. Throws VOLUME_DEVICE, naming what it lacks. */
export async function prepareDevice(name: string): Promise<void> {
  if (process.platform !== "linux") throw missing("only Linux has an nbd driver");
  if (process.getuid?.() !== 0) throw missing("that takes root");
  const failure = existsSync("/sys/module/nbd") ? null : await run("modprobe", "nbd");
  if (failure !== null) throw missing(`the kernel's nbd module cannot be loaded: ${failure}`);
  // PR_SET_IO_FLUSHER avoids a deadlock: memory reclaim must not make this thread wait for its own
  // writeback.
  const { i32, u64 } = FFIType;
  const libc = fromLibc({ prctl: { args: [i32, u64, u64, u64, u64], returns: i32 } });
  libc?.prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
  await mkdir(dirname(lockPath(name)), { recursive: true });
  if (!flock(openSync(lockPath(name), "a", 0o600), "exclusive"))
    throw new EngineError("VOLUME_CONFLICT", `another process serves ${devicePath(name)}`, {
      hint: "stop that process first; SIGUSR2 makes it leave the device to the next one",
    });
}

export const isShuttingDown = async (): Promise<boolean> =>
  (await run("sh", "-c", "systemctl is-system-running | grep -qx stopping")) === null;

export const unmount = (name: string): Promise<unknown> =>
  run("umount", "--all-targets", mountablePath(name));

const sysPath = (device: string, file: string): string => `/sys/block/${basename(device)}/${file}`;
const backendOf = (device: string): string =>
  readTextOrNull(sysPath(device, "backend"))?.trim() ?? "";
/** A shell command that succeeds if a successor can resume the volume's device. */
export const isResumableCommand = (name: string): string =>
  `[ -e ${evidencePath(name)} ] && grep -qs . /sys/block/$(basename $(readlink ${mountablePath(name)}))/backend`;
/** The file that saves the kernel's PID for the nbd device, to tell this connection from a later one. */
export const savedPidPath = (name: string): string => `/run/cairn-volumes/${name}.pid`;

const backendPrefix = (name: string): string => `cairn:${name}:`;

/**
 * Whether a device was set up for this volume. The PID counts only if there is no backend identifier,
 * since older kernels show an arbitrary one once the process has ended.
 */
export const isOwnDevice = (
  name: string,
  { backend, pid }: { backend: string; pid: string | null },
  savedPid: string | null,
): boolean =>
  pid !== null && (backend === "" ? pid === savedPid : backend.startsWith(backendPrefix(name)));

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
  private readonly name: string;
  private readonly index: number;
  /** The identifier that the kernel keeps for the device. It is empty if 0.7.0 has set it up, or before Linux 5.14. */
  private readonly backend: string;

  private constructor(name: string, index: number) {
    this.name = name;
    this.index = index;
    this.path = `/dev/nbd${index}`;
    this.backend = backendOf(this.path);
  }

  /** Returns the device that an earlier process has left, or null. */
  static async find(name: string): Promise<NbdDevice | null> {
    const path = await readlink(mountablePath(name)).catch(() => null);
    const shown = path && { backend: backendOf(path), pid: readTextOrNull(sysPath(path, "pid")) };
    if (shown && isOwnDevice(name, shown, readTextOrNull(savedPidPath(name))))
      return new NbdDevice(name, Number(basename(path).slice("nbd".length)));
    for (const link of [devicePath(name), mountablePath(name)]) await rm(link, { force: true });
    return null;
  }

  /** Connects a socket to a free device. No request timeout is set, so the kernel waits through an outage. */
  static async connect(
    name: string,
    backend: string,
    socket: number,
    { sizeBytes, isReadOnly }: ExportOffer,
  ): Promise<NbdDevice> {
    const { hasFlags, flush, readOnly, fua, trim } = EXPORT_FLAG;
    const serverFlags = hasFlags | flush | (isReadOnly ? readOnly : fua | trim);
    const settings = { sizeBytes, blockBytes: DEVICE_SECTOR_BYTES, serverFlags, socket, backend };
    const index = await askNbdDriver("connect", settings);
    if (index === undefined) throw missing("the kernel has not named the device");
    const device = new NbdDevice(name, index);
    await writeFile(savedPidPath(name), await readFile(sysPath(device.path, "pid")));
    for (const link of [mountablePath(name), devicePath(name)]) {
      await mkdir(dirname(link), { recursive: true });
      await rm(link, { force: true });
      await symlink(device.path, link);
    }
    await device.adopt({ sizeBytes });
    return device;
  }

  /** Whether a successor could tell that its evidence belongs to this device. */
  get isResumable(): boolean {
    return this.backend !== "";
  }

  /** Returns the record from which the device can be resumed, or why there is none. */
  readRecord(): DeviceRecord | string {
    if (!this.isResumable) return "Cairn 0.7.0 or older, or a kernel before 5.14, has set it up";
    if (!existsSync(devicePath(this.name))) return "it was disconnected";
    return readDeviceRecord(evidencePath(this.name), this.backend);
  }

  /** Makes this process the device's server, with a new socket if the old one is dead. The volume may have grown meanwhile. */
  async adopt({ sizeBytes, ...socket }: { sizeBytes: number; socket?: number }): Promise<void> {
    const { index, backend } = this;
    // The requests of a device that no process can resume must not wait for one.
    if (!this.isResumable) return;
    await askNbdDriver("reconfigure", { index, backend, deadSeconds: DEAD_SECONDS, ...socket });
    // Unlike netlink's timeout, this one never fails a request or closes a socket. It stays at 30 s if /sys is read-only.
    await writeFile(sysPath(this.path, "queue/io_timeout"), String(RESEND_MS)).catch(() => {});
    await this.grow(sizeBytes);
  }

  async grow(sizeBytes: number): Promise<void> {
    await askNbdDriver("reconfigure", { index: this.index, backend: this.backend, sizeBytes });
  }

  /** Fails all requests, now and later. The link for mount units stays, so that the next process sees whether the device is still in use. */
  async fail(): Promise<void> {
    await rm(devicePath(this.name), { force: true });
    await rm(evidencePath(this.name), { force: true });
    // A device that somebody else has disconnected may serve another volume by now.
    if (backendOf(this.path) === this.backend)
      await askNbdDriver("disconnect", { index: this.index });
  }

  /** Fails a device that cannot be resumed, and returns the error that says so. */
  async refuse(why: string, hint?: string): Promise<EngineError> {
    await this.fail();
    const text = `${this.name}: cannot resume ${this.path}, which now fails all requests: ${why}`;
    return new EngineError("VOLUME_WRITES_LOST", text, { hint });
  }

  /** Flushes the kernel's cache of the device, and then disconnects it. */
  async disconnect(): Promise<void> {
    await run("blockdev", "--flushbufs", this.path);
    await this.fail();
    await rm(mountablePath(this.name), { force: true });
  }
}

export type DeviceClaim = {
  /** The device that an earlier process has left, or null until a new one is connected. */
  device: NbdDevice | null;
  /** The socket on which this process serves the device, once it does. */
  socket?: KernelSocket;
  readonly backend: string;
  /** A successor keeps its predecessor's ID and run, so it need not wait for an exclusive volume. */
  readonly attachment: Attachment;
  readonly recorder: EvidenceRecorder;
};

/** Claims a volume's device for this process. One that has no evidence is failed, and replaced if it is unused. */
export async function claimDevice(name: string, attachment: Attachment): Promise<DeviceClaim> {
  await prepareDevice(name);
  const left = await NbdDevice.find(name);
  const found = left?.readRecord();
  if (left !== null && typeof found === "string") {
    const refusal = await left.refuse(found);
    // A new device would not revive the mount, only make its unit look healthy.
    if (await isDeviceBusy(left.path)) throw refusal;
  }
  const record = typeof found === "object" ? found : null;
  const owner = record ?? { backend: backendPrefix(name) + randomUUID(), attachment };
  const file = new EvidenceFile(evidencePath(name), owner);
  const recorder = new EvidenceRecorder(file, record?.evidence ?? null);
  return { ...owner, device: record && left, recorder };
}
