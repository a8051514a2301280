/** The kernel of one machine for the CSI node plugin: its devices, its mounts and the files in /run. */
import { EngineError } from "../../src/engine/base/errors.ts";
import type {
  AttachProcess,
  CsiDevices,
  CsiMounts,
  CsiRecords,
  DeviceMount,
  StageRecord,
} from "../../src/engine/csi/machine.ts";
import type { Content, FakeCluster } from "./fake-cluster.ts";

/** Runs one system call, which a test may fail before or after its effect. */
export type Step = <T>(name: string, effect: () => T) => Promise<T>;
type Device = { readonly path: string; readonly attachment: string; isFailed: boolean };
type Process = { readonly signals: string[]; exit(isLost: boolean): void };

const failure = (text: string): EngineError => new EngineError("VOLUME_DEVICE", text);

export class FakeMachine {
  readonly records = new Map<string, StageRecord>();
  readonly devices = new Map<string, Device>();
  readonly processes = new Map<string, Process>();
  mounts: DeviceMount[] = [];
  /** The copies of mounts in other containers. They last until their folder is removed. */
  copies: DeviceMount[] = [];
  readonly targets = new Set<string>();
  /** The mount options that each target was last bound with. */
  readonly boundFlags = new Map<string, readonly string[]>();
  /** What must never happen, and did. */
  readonly harm: string[] = [];
  startCount = 0;
  isUnreadable = false;
  /** Whether the mounted file system has noted errors, which the check before a mount repairs. */
  hasErrors = false;
  /** Whether errors have stopped the mounted file system, which then takes no write until its next mount. */
  isAborted = false;
  /** While this is set, a stopped process cannot flush, and so does not exit. */
  isCutOff = false;
  private deviceCount = 0;
  private readonly cluster: FakeCluster;

  constructor(cluster: FakeCluster) {
    this.cluster = cluster;
    cluster.connected.add((volume) => {
      const device = this.devices.get(volume);
      return device && this.processes.has(volume) && !this.isCutOff ? [device.attachment] : [];
    });
  }

  reboot(): void {
    for (const each of [this.records, this.devices, this.processes]) each.clear();
    this.mounts = [];
  }

  mountAt(path: string): DeviceMount | null {
    return this.mounts.findLast(({ point }) => point === path) ?? null;
  }

  /** What a pod reaches at a path. Throws if it could not write there. */
  contentAt(path: string): Content {
    const volume = this.volumeOf(this.mountAt(path)?.device);
    if (this.isAborted) throw failure("read-only file system");
    if (this.cluster.status(volume)["isNew"]) this.harm.push(`${volume} is used while it is new`);
    return this.writable(volume);
  }

  recordsFor(step: Step): CsiRecords {
    const { records } = this;
    return {
      list: async () => [...records.keys()],
      read: async (volume) => records.get(volume) ?? null,
      write: (record) => step("write record", () => void records.set(record.volume, record)),
      remove: (volume) => step("remove record", () => void records.delete(volume)),
    };
  }

  devicesFor(step: Step): CsiDevices {
    return {
      start: (record) => this.start(record, step),
      find: (volume) => this.devices.get(volume)?.path ?? null,
      isWorking: (volume) => step("read block", () => this.devices.get(volume)?.isFailed === false),
      discard: (volume) => step("discard", () => void this.devices.delete(volume)),
      sizeOf: (device) => step("size", () => this.sizeOf(device)),
    };
  }

  mountsFor(step: Step): CsiMounts {
    const add = (point: string, device: string, isReadOnly: boolean): void => {
      if (this.mountAt(point) !== null) this.harm.push(`${point} is mounted twice`);
      this.mounts.push({ point, device, isReadOnly });
    };
    const remove = (path: string): void => {
      this.mounts = this.mounts.filter(({ point }) => point !== path);
    };
    const usage = { total: 8, used: 3, available: 5 };
    return {
      at: (path) => step("read mounts", () => this.mountAt(path)),
      of: async (device) => this.mounts.filter((each) => each.device === device),
      format: (device) =>
        step("mkfs", () => {
          const content = this.writable(this.volumeOf(device));
          if (content.data.length > 0) this.harm.push("mkfs has destroyed data");
          Object.assign(content, { fileSystemBytes: this.sizeOf(device), data: [] });
        }),
      mount: (device, path, flags) =>
        step("mount", () => {
          const { fileSystemBytes } = this.writable(this.volumeOf(device));
          if (this.isUnreadable || fileSystemBytes === 0) throw failure("bad superblock");
          if (this.mounts.some((each) => each.device === device)) throw failure("in use");
          this.hasErrors = false;
          this.isAborted = false;
          add(
            path,
            device,
            flags
              .join()
              .split(",")
              .findLast((each) => /^r[ow]$/.test(each)) === "ro",
          );
        }),
      isWorking: () => step("sync", () => !this.isAborted),
      grow: (device) =>
        step("resize2fs", () => {
          if (this.hasErrors) throw failure("permission denied");
          this.writable(this.volumeOf(device)).fileSystemBytes = this.sizeOf(device);
        }),
      bind: async ({ source, target, isBlock, isReadOnly, flags }) => {
        this.boundFlags.set(target, flags);
        await step("create target", () => this.targets.add(target));
        const device = isBlock ? source : (this.mountAt(source)?.device ?? "the root disk");
        if (device === "the root disk") this.harm.push("a pod has got the bare staging folder");
        await step("bind", () => add(target, device, this.mountAt(source)?.isReadOnly ?? false));
        if (!isReadOnly) return;
        await step("remount", () => {
          remove(target);
          add(target, device, true);
        });
      },
      unmount: (path) => step("umount", () => remove(path)),
      removeTarget: (path) =>
        step("remove target", () => {
          this.targets.delete(path);
          this.copies = this.copies.filter(({ point }) => point !== path);
        }),
      usage: () => step("statfs", () => ({ bytes: usage, inodes: usage })),
    };
  }

  private sizeOf(device: string): number {
    return this.cluster.volume(this.volumeOf(device)).map.sizeBytes;
  }

  private volumeOf(device: string | undefined): string {
    const [volume] = [...this.devices].find(([, { path }]) => path === device) ?? [];
    if (volume === undefined) throw failure(`${device} is no device`);
    return volume;
  }

  private writable(volume: string): Content {
    const { attachment, isFailed } = this.devices.get(volume)!;
    const isAssigned = this.cluster.status(volume)["assignment"]?.attachment === attachment;
    if (isFailed || !isAssigned) throw failure("input/output error");
    return this.cluster.volume(volume).content;
  }

  private start({ volume, attachment }: StageRecord, step: Step): AttachProcess {
    const { promise: exited, resolve } = Promise.withResolvers<Awaited<AttachProcess["exited"]>>();
    const signals: string[] = [];
    let isOver = false;
    const exit = (isLost: boolean): void => {
      if (isOver) return;
      isOver = true;
      if (isLost) this.devices.get(volume)!.isFailed = true;
      this.processes.delete(volume);
      resolve({ isLost, reason: "it has exited" });
    };
    const connect = (): string | null => {
      if (isOver) return null;
      if (this.processes.has(volume)) this.harm.push(`${volume} has two processes`);
      this.processes.set(volume, { signals, exit });
      this.startCount++;
      const device = this.devices.get(volume);
      if (device !== undefined && device.attachment !== attachment)
        this.harm.push(`${volume} has kept its device under another attachment`);
      const path = device?.path ?? `/dev/nbd${this.deviceCount++}`;
      this.devices.set(volume, device ?? { path, attachment, isFailed: false });
      return path;
    };
    const ready = step("attach", connect).catch(() => {
      exit(false);
      return null;
    });
    const signal = (name: string): void => {
      if (signals.push(name) > 1) this.harm.push(`the process of ${volume} got a second signal`);
      if (isOver || this.isCutOff) return;
      const device = this.devices.get(volume);
      const isOpen = [...this.mounts, ...this.copies].some((each) => each.device === device?.path);
      if (name === "SIGTERM" && isOpen) return;
      if (name === "SIGTERM") this.devices.delete(volume);
      exit(false);
    };
    return { ready, exited, stop: () => signal("SIGTERM"), leave: () => signal("SIGUSR2") };
  }
}
