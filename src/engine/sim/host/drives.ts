/**
 * The data disks of one simulated machine, and what its node's config and `disks.json` say of them.
 * They outlive the daemon. An unmounted disk keeps its files, as after a lazy unmount.
 */
import { resolve } from "node:path";
import { diskKeyOf } from "../../assembly/image.ts";
import type { DataConfig } from "../../host/disks.ts";
import type { DiskMarker, KnownDisk } from "../../operations/disks/observation.ts";
import { SimFiles } from "./files.ts";

/** The directory of every simulated node. */
export const NODE_DIR = "/";
export const DRIVE_ACTIONS = ["list", "unlist", "unmount", "mount", "replace", "fail"] as const;

export const isOwnDir = (dir: string): boolean => /^\/(chunks|volumes)?$/.test(dir);

export class Drive {
  readonly files = { chunks: new SimFiles(), volumes: new SimFiles() };
  /** The device number, which is 0 for the disk of the node's directory. */
  device = 0;
  mark: DiskMarker | null = null;
  fault: "failed" | "stalled" | null = null;
  /** The writes, syncs and other asynchronous calls that have reached the disk. */
  callCount = 0;
  /** If this is a bare mount point, the disk that belongs there. */
  unmounted: Drive | null = null;
}

export class Drives {
  config: DataConfig = { dirs: [], useOwnDir: true };
  known: readonly KnownDisk[] = [];
  /** The last number that was assigned to a device or a disk marker. */
  lastNumber = 0;
  readonly byDir = new Map<string, Drive>();
  /** The directories of a real machine's disks, by the keys of their real paths. */
  readonly dirsByKey = new Map<string, string>();

  /** Resolves a path that a user typed, which may be the real path of a captured disk, to a data directory. */
  dirOf(typed: string): string {
    return this.dirsByKey.get(diskKeyOf(typed)) ?? resolve(NODE_DIR, typed);
  }

  /** Mounts a new, empty disk. */
  plug(dir: string): Drive {
    const drive = Object.assign(new Drive(), { device: ++this.lastNumber });
    this.byDir.set(dir, drive);
    return drive;
  }

  /** Applies an action to a data directory, which gets a disk on first use. With none listed, the node uses its own. */
  change(dir: string, action: (typeof DRIVE_ACTIONS)[number]): void {
    const isOwn = isOwnDir(dir);
    const found = this.byDir.get(dir) ?? (isOwn ? new Drive() : this.plug(dir));
    const disk = found.unmounted ?? found;
    if (action === "list" || action === "unlist") {
      const dirs = this.config.dirs.filter((each) => each !== dir);
      if (action === "list" && !isOwn) dirs.push(dir);
      const useOwnDir = isOwn ? action === "list" : this.config.useOwnDir;
      this.config = { dirs, useOwnDir: useOwnDir || dirs.length === 0 };
    } else if (action !== "unmount") disk.fault = action === "mount" ? null : "failed";
    if (action === "unmount") this.byDir.set(dir, Object.assign(new Drive(), { unmounted: disk }));
    if (action === "mount") this.byDir.set(dir, disk);
    if (action === "replace") this.plug(dir);
  }
}
