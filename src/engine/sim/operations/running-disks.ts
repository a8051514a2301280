/**
 * The data disks of one simulated daemon: the real `DiskSet` over the machine's drives, and the lanes
 * that follow it. A check takes no time. A node without data disks gets no event from here.
 */
import { EngineError } from "../../base/errors.ts";
import { DATA_FOLDERS, type DataDisk, type DataFolder } from "../../host/disks.ts";
import { immediateTask, spawn, type Task } from "../../host/task.ts";
import type { DiskDeps } from "../../operations/disks/data-disk.ts";
import { type DiskInUse, DiskSet } from "../../operations/disks/disk-set.ts";
import type { DiskLocation, DiskObservation } from "../../operations/disks/observation.ts";
import { DRAFTS_FOLDER } from "../../s3/chunks/storage/chunks.ts";
import { type Drive, type Drives, NODE_DIR } from "../host/drives.ts";
import type { SimFiles } from "../host/files.ts";
import type { SimHost } from "../host/host.ts";
import { sealedChunksIn } from "../s3/stored.ts";
import { DAEMON } from "../world/process.ts";
import type { SimMachine } from "./machine.ts";

type Service = Pick<SimHost, "disks" | "ownDisk" | "files" | "plan" | "isStarted">;
type Node = SimMachine & Pick<DiskDeps, "events">;

const NO_LINKS = { exists: true, innerMarks: [], folderIds: [], brokenLink: null };
const brokenDisk = (): EngineError => new EngineError("FAILED", "cannot write: EIO");

export const hasData = (files: SimFiles, folder: DataFolder): boolean =>
  files.list(folder === "chunks" ? DRAFTS_FOLDER : "").length + sealedChunksIn(files).length > 0;

function diskDepsOf(
  { self, world, events, timer }: Node,
  cluster: string,
  drives: Drives,
): DiskDeps {
  /** The node's own folders have no drive, unless they are mount points. */
  const driveAt = ({ dir }: DiskLocation): Drive | undefined => drives.byDir.get(dir);
  const filesAt = (place: DiskLocation, folder: DataFolder): SimFiles =>
    driveAt(place)?.files[folder] ?? world.filesOf(self, folder);
  const write = (place: DiskLocation, change: (drive: Drive) => unknown): Task =>
    immediateTask(() => {
      const drive = driveAt(place);
      if (drive === undefined || drive.fault === "failed") throw brokenDisk();
      change(drive);
    });
  const look = (place: DiskLocation): DiskObservation => {
    const { mark = null, device = 0 } = driveAt(place) ?? {};
    const space = filesAt(place, place.folders[0] as DataFolder).space();
    return {
      ...NO_LINKS,
      realDir: place.dir,
      device,
      isMounted: device > 0,
      space,
      mark,
      content: null,
    };
  };
  return {
    nodeDir: NODE_DIR,
    names: { cluster, node: self },
    events,
    timer,
    newId: () => String(++drives.lastNumber),
    look: (place) => immediateTask(() => look(place)),
    writeMark: (place, mark) => write(place, (drive) => Object.assign(drive, { mark })),
    removeMark: (place) =>
      write(place, (drive) => {
        drive.mark = null;
        // Sync the folders: on a real file system, earlier removals become durable before the marker's
        // does.
        for (const folder of place.folders) drive.files[folder].cutPower("all", world.rng);
      }),
    probe: (place) => write(place, () => {}),
    callCount: (place) => driveAt(place)?.callCount ?? 0,
    holdsData: (place) =>
      immediateTask(() => place.folders.some((folder) => hasData(filesAt(place, folder), folder))),
    draftsIn: (place) =>
      immediateTask(() => driveAt(place)?.files.chunks.list(DRAFTS_FOLDER) ?? []),
    removeDraft: (place, name) =>
      write(place, ({ files }) => files.chunks.remove(`${DRAFTS_FOLDER}/${name}`)),
    saveKnown: (known) => immediateTask(() => void Object.assign(drives, { known })),
    watched: (_, call) => call,
    isStalled: (place) => driveAt(place)?.fault === "stalled",
  };
}

export class RunningDisks extends DiskSet {
  readonly drives: Drives;

  constructor(node: Node, clusterId: string, services: Readonly<Record<DataFolder, Service>>) {
    const { self, world } = node;
    super(diskDepsOf(node, clusterId, world.drivesOf(self)));
    this.drives = world.drivesOf(self);
    spawn(this.load(this.drives.known, this.drives.config)).result();
    for (const folder of DATA_FOLDERS) {
      const follow = (): void => this.follow(services[folder], folder);
      if (!services[folder].isStarted) follow();
      this.listen(() => {
        const daemon = world.running(self, DAEMON);
        const timer = services[folder].plan("disks", follow);
        if (daemon !== null)
          world.inject(daemon, { kind: "timer", timer }, "a change of its disks");
      });
    }
  }

  private follow(service: Service, folder: DataFolder): void {
    const opened = (use: DiskInUse): DataDisk => {
      const old = service.disks.all.find((disk) => "key" in disk && disk.key === use.key);
      return use.isApart ? (old ?? this.open(service, folder, use)) : service.ownDisk;
    };
    service.disks.set(this.inUse(folder).map((use) => Object.assign(opened(use), use)));
  }

  /** Opens a data disk. Calls on it never complete once it has been taken out of use. */
  private open(service: Service, folder: DataFolder, use: DiskInUse): DataDisk {
    const found = this.drives.byDir.get(use.place.dir) as Drive;
    // The disk may have been unmounted since its check.
    const drive = (use.device > 0 && found.unmounted) || found;
    const fail = ({ message }: EngineError): void => {
      this.failed(use.key, message);
      this.follow(service, folder);
    };
    const disk = { ...use, files: drive.files[folder], fail };
    disk.files.process = {
      halt: fail,
      later: (name, rangeMs, work) =>
        service.files.process.later(name, rangeMs, () => {
          if (!service.disks.all.includes(disk)) return;
          drive.callCount++;
          if (drive.fault === "failed") fail(brokenDisk());
          else work();
        }),
    };
    return disk;
  }
}
