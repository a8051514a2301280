/**
 * A world whose nodes have files beside their databases. A power cut and a copy of a node's
 * directory include them. A node's other processes end with its daemon.
 */
import type { ImageDisk } from "../../assembly/image.ts";
import type { NodeId } from "../../base/ids.ts";
import { DAEMON, type Keep, type Process, type ProcessEnd } from "../world/process.ts";
import { World, type WorldOptions } from "../world/world.ts";
import { type FilesCopy, SimFiles } from "./files.ts";
import type { DiskUse } from "./host.ts";

/** A service's folder in a node's directory. */
export type Folder = "volumes" | "chunks";

export class HostWorld<In, Ans, Send = In, Reply = Ans> extends World<In, Ans, Send, Reply> {
  /** The data disks of a real cluster's nodes. One disk with the files of all stands for those in use. */
  readonly dataDisks = new Map<NodeId, readonly ImageDisk[]>();
  private readonly folders = new Map<NodeId, Map<Folder, SimFiles>>();
  private readonly copies = new Map<string, FilesCopy>();
  private readonly keep: Keep;

  constructor(options: WorldOptions<In, Ans, Send, Reply>) {
    super(options);
    this.keep = options.keep ?? "none";
  }

  filesOf(id: NodeId, folder: Folder = "volumes"): SimFiles {
    const folders = this.foldersOf(id);
    const files = folders.get(folder) ?? new SimFiles();
    folders.set(folder, files);
    return files;
  }

  /** What the node can do with its disks for this folder. */
  diskUseOf(id: NodeId, folder: Folder): DiskUse {
    const other: Folder = folder === "chunks" ? "volumes" : "chunks";
    const disks = this.dataDisks.get(id)?.filter(({ dir }) => dir !== other) ?? [];
    if (disks.length === 0 || disks.some(({ state }) => state === "ok")) return "read-write";
    const isRead = disks.some(({ state }) => state === "full" || state === "emptying");
    return isRead ? "nothing-new" : "none";
  }

  override crashNode(id: NodeId, keep: Keep = this.keep): void {
    super.crashNode(id, keep);
    for (const files of this.foldersOf(id).values()) files.cutPower(keep, this.dice);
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
    if (name === null) this.dataDisks.delete(id);
    for (const [folder, files] of this.foldersOf(id))
      files.restore((name !== null && this.copies.get(`${id}/${name}/${folder}`)) || new Map());
  }

  private foldersOf(id: NodeId): Map<Folder, SimFiles> {
    const folders = this.folders.get(this.node(id).id) ?? new Map<Folder, SimFiles>();
    this.folders.set(id, folders);
    return folders;
  }
}
