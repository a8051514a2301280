/**
 * A copy of what `show` compares on one node: its processes' memory, timers and pending writes, its
 * rows, its files, and its mirrors' blocks. Disks and pages are immutable, so a copy is cheap.
 */
import type { NodeId } from "../../base/ids.ts";
import type { FilesCopy } from "../../sim/host/files.ts";
import { HostWorld } from "../../sim/host/world.ts";
import type { AnyProcess, AnyWorld } from "../../sim/world/any-world.ts";
import type { DiskImage } from "../../sim/world/disk.ts";
import type { BlockTable } from "../../volume/mirror/block-table.ts";
import { kindAt, stampAt } from "../../volume/mirror/table-page.ts";
import { stampText } from "../../volume/stamp.ts";
import { BLOCK_KINDS } from "./decode.ts";
import { blockTablesOf, factsOf } from "./memory.ts";

export type ProcessState = Pick<AnyProcess, "name" | "timers" | "writes"> & {
  readonly facts: ReadonlyMap<string, string>;
};
/** A file of a volume or a chunk, as the page cache has it. */
export type DataFile = NonNullable<ReturnType<FilesCopy["get"]>> & {
  /** Whether the file has writes that are not synced, or null if that is not known. */
  readonly isUnsynced: boolean | null;
};
/** A mirror's table of blocks, with copies of the entries in the pages that are not stored yet. */
type Blocks = { readonly table: BlockTable; readonly dirty: ReadonlyMap<number, Uint32Array> };

export type NodeState = {
  readonly processes: ReadonlyMap<number, ProcessState>;
  readonly disk: DiskImage;
  readonly dataFiles: ReadonlyMap<string, DataFile>;
  readonly blocks: ReadonlyMap<string, Blocks>;
};

export const processesOn = (world: AnyWorld, node: NodeId): AnyProcess[] =>
  [...world.live()].filter((process) => process.node === node);

export function dataFilesOf(world: AnyWorld, node: NodeId): Map<string, DataFile> {
  const found = new Map<string, DataFile>();
  for (const [folder, files] of world instanceof HostWorld ? world.usedFolders(node) : [])
    for (const [name, content] of files.copy())
      found.set(`${folder}/${name}`, { ...content, isUnsynced: files.isUnsynced(name) });
  return found;
}

export function nodeStateOf(world: AnyWorld, node: NodeId): NodeState {
  const [processes, blocks] = [new Map<number, ProcessState>(), new Map<string, Blocks>()];
  for (const { id, name, core, timers, writes } of processesOn(world, node)) {
    processes.set(id, { name, facts: factsOf(core), timers: new Map(timers), writes: [...writes] });
    for (const [volume, table] of blockTablesOf(core)) {
      const dirty = new Map(table.dirty.entries().map(([at, { words }]) => [at, words.slice()]));
      blocks.set(volume, { table, dirty });
    }
  }
  return { processes, disk: world.diskOf(node), dataFiles: dataFilesOf(world, node), blocks };
}

/** What a block holds, by its entry in a page of the table. */
export function blockText(words: Uint32Array, index: number): string {
  const stamp = stampAt(words, index);
  return `${BLOCK_KINDS[kindAt(words, index)]}${stamp.epoch === 0 ? "" : ` of transaction ${stampText(stamp)}`}`;
}
