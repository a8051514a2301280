/**
 * What the node plugin needs of its machine. `engine/client/csi` has the system calls behind it.
 */

/** What the plugin remembers of a staged volume, until the machine restarts. */
export type StageRecord = {
  readonly volume: string;
  /** The name under which the cluster lets this staging write. It is never assigned a second time. */
  readonly attachment: string;
  readonly isBlock: boolean;
  /** Only an assigned volume gets a process. A lost one has a device that has lost writes. */
  readonly phase: "assigning" | "assigned" | "lost";
};

export type CsiRecords = {
  /** The volumes that have a record. */
  list(): Promise<string[]>;
  read(volume: string): Promise<StageRecord | null>;
  write(record: StageRecord): Promise<void>;
  remove(volume: string): Promise<void>;
};

/** A running `volume attach`. Neither promise rejects. */
export type AttachProcess = {
  /** The path of the device, or null if the process has ended without serving it. */
  readonly ready: Promise<string | null>;
  readonly exited: Promise<{ readonly isLost: boolean; readonly reason: string }>;
  /** Has the process flush the device and end it. */
  stop(): void;
  /** Has the process flush the device and leave it to a successor. */
  leave(): void;
};

export type CsiDevices = {
  start(record: StageRecord): AttachProcess;
  /** The path of the volume's device, even if that has failed or has no process. */
  find(volume: string): string | null;
  /** Reads a block past every cache. The result is false if the device has failed or was disconnected. */
  isWorking(volume: string): Promise<boolean>;
  /** Removes what is left of a device whose process has ended. */
  discard(volume: string): Promise<void>;
  sizeOf(device: string): Promise<number>;
};

/** A mount of a device's file system, or of the device's own file. */
export type DeviceMount = {
  readonly point: string;
  readonly device: string;
  readonly isReadOnly: boolean;
};
export type SpaceUsage = {
  readonly total: number;
  readonly used: number;
  readonly available: number;
};
export type BindOptions = {
  readonly source: string;
  readonly target: string;
  readonly isBlock: boolean;
  readonly isReadOnly: boolean;
  /** The options with which the source is mounted. */
  readonly flags: readonly string[];
};

export type CsiMounts = {
  /** The topmost mount at exactly this path. */
  at(path: string): Promise<DeviceMount | null>;
  of(device: string): Promise<DeviceMount[]>;
  /** Writes an empty ext4, and flushes it. */
  format(device: string): Promise<void>;
  /** Checks the device's ext4, and mounts it. */
  mount(device: string, path: string, flags: readonly string[]): Promise<void>;
  /** Flushes a mounted ext4. The result is false if errors have made it read-only, or have shut it down. */
  isWorking(path: string): Promise<boolean>;
  /** Grows a mounted ext4 to the size of its device. */
  grow(device: string): Promise<void>;
  /** Creates the target, and binds the source to it. */
  bind(options: BindOptions): Promise<void>;
  unmount(path: string): Promise<void>;
  /** Removes an empty file or folder, if it exists. */
  removeTarget(path: string): Promise<void>;
  usage(path: string): Promise<{ readonly bytes: SpaceUsage; readonly inodes: SpaceUsage }>;
};
