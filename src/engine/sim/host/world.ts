/**
 * A world whose nodes have files beside their databases. A power cut and a copy of a node's
 * directory include them. A node's other processes end with its daemon.
 */
import type { NodeId } from "../../base/ids.ts";
import type { DataFolder } from "../../host/disks.ts";
import { DAEMON, type Keep, type Process, type ProcessEnd } from "../world/process.ts";
import { World, type WorldOptions } from "../world/world.ts";
import { Drives } from "./drives.ts";
import { type FilesCopy, SimFiles } from "./files.ts";

export class HostWorld<In, Ans, Send = In, Reply = Ans> extends World<In, Ans, Send, Reply> {
  private readonly drives = new Map<NodeId, Drives>();
  private readonly folders = new Map<NodeId, Map<DataFolder, SimFiles>>();
  private readonly copies = new Map<string, FilesCopy>();
  private readonly keep: Keep;

  constructor(options: WorldOptions<In, Ans, Send, Reply>) {
    super(options);
    this.keep = options.keep ?? "none";
  }

  filesOf(id: NodeId, folder: DataFolder = "volumes"): SimFiles {
    const folders = this.foldersOf(id);
    const files = folders.get(folder) ?? new SimFiles();
    folders.set(folder, files);
    return files;
  }

  drivesOf(id: NodeId): Drives {
    return this.drives.getOrInsertComputed(id, () => new Drives());
  }

  /** The folder in the node's directory, and on each of its data disks, mounted or not. */
  allFilesOf(id: NodeId, folder: DataFolder = "volumes"): [SimFiles, ...SimFiles[]] {
    const found = [...this.drivesOf(id).byDir.values()];
    const drives = [...found, ...found.flatMap(({ unmounted }) => unmounted ?? [])];
    return [this.filesOf(id, folder), ...drives.map(({ files }) => files[folder])];
  }

  override crashNode(id: NodeId, keep: Keep = this.keep): void {
    super.crashNode(id, keep);
    for (const folder of this.foldersOf(id).keys())
      for (const files of this.allFilesOf(id, folder)) files.cutPower(keep, this.dice);
  }

  override end(process: Process<In, Ans, Send, Reply>, end: ProcessEnd<Reply>): void {
    super.end(process, end);
    if (process.name !== DAEMON) return;
    for (const other of [...this.live()]) {
      if (other.node !== process.node) continue;
      this.writes.abandon(other, this.keep);
      this.end(other, { kind: "crashed" });
    }
  }

  override saveFolder(id: NodeId, name: string): void {
    super.saveFolder(id, name);
    for (const [folder, files] of this.foldersOf(id))
      this.copies.set(`${id}/${name}/${folder}`, files.copy());
  }

  override restoreFolder(id: NodeId, name: string | null): void {
    super.restoreFolder(id, name);
    if (name === null) this.drives.delete(id);
    for (const [folder, files] of this.foldersOf(id))
      files.restore((name !== null && this.copies.get(`${id}/${name}/${folder}`)) || new Map());
  }

  private foldersOf(id: NodeId): Map<DataFolder, SimFiles> {
    const folders = this.folders.get(this.node(id).id) ?? new Map<DataFolder, SimFiles>();
    this.folders.set(id, folders);
    return folders;
  }
}
