/**
 * The plain files of a stopped node, for its image (`assembly/image.ts`): the merge's, and the
 * mirrors and chunks of all its disks. They are listed at once and read later. Never writes.
 */
import {
  closeSync,
  existsSync,
  fstatSync,
  openSync,
  readdirSync,
  readSync,
  statSync,
} from "node:fs";
import { isAbsolute, join } from "node:path";
import { diskKeyOf, type ImageDisk, type ImageFile, OWN_DISK_KEY } from "../../assembly/image.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import type { NodeSettings } from "../../config/config.ts";
import { DATA_FOLDERS } from "../../host/disks.ts";
import { dataRangesIn, isFileMissing, spaceOf } from "../../store/os/file-system.ts";
import { readDiskMarkerSync, readKnownDisksSync } from "../data-disks/marks.ts";

/** The limit on files in one node's image. Each takes about 400 bytes of memory. */
const FILES_MAX = 1_000_000;

export const fileChangedError = (path: string): EngineError =>
  new EngineError(
    "UNAVAILABLE",
    `${path} has changed since it was opened; stop its node, and open the directory again`,
  );

class StoppedFile implements ImageFile {
  readonly size: number;
  readonly changedMs: number;
  disk = OWN_DISK_KEY;
  private readonly path: string;

  constructor(path: string) {
    const { size, mtimeMs } = statSync(path);
    this.path = path;
    this.size = size;
    this.changedMs = mtimeMs;
  }

  read(at: number, into: Uint8Array): void {
    this.withFile((fd) => {
      for (let done = 0; done < into.length;) {
        const count = readSync(fd, into, done, into.length - done, at + done);
        if (count === 0) throw fileChangedError(this.path);
        done += count;
      }
    });
  }

  dataRanges(): [number, number][] {
    return this.withFile((fd) => dataRangesIn(fd, this.size));
  }

  private withFile<T>(work: (fd: number) => T): T {
    let fd: number | null = null;
    try {
      fd = openSync(this.path, "r");
      if (fstatSync(fd).mtimeMs !== this.changedMs) throw fileChangedError(this.path);
      return work(fd);
    } catch (cause) {
      if (cause instanceof EngineError || !(cause instanceof Error)) throw cause;
      if (isFileMissing(cause)) throw fileChangedError(this.path);
      throw new EngineError("UNAVAILABLE", `cannot read ${this.path}: ${cause.message}`, { cause });
    } finally {
      if (fd !== null) closeSync(fd);
    }
  }
}

type Listed = Map<string, StoppedFile>;

/** Adds the files under `base/folder`, without the hidden ones and the locks. */
function list(files: Listed, base: string, folder: string): void {
  const path = join(base, folder);
  if (statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return;
  for (const entry of readdirSync(path, { withFileTypes: true })) {
    if (/^(\.|lock\.|lost\+found$)/.test(entry.name)) continue;
    const name = `${folder}/${entry.name}`;
    if (entry.isDirectory()) list(files, base, name);
    else if (entry.isFile()) files.set(name, new StoppedFile(`${path}/${entry.name}`));
    if (files.size > FILES_MAX)
      throw new EngineError(
        "INPUT_TOO_LARGE",
        `${base} has more than ${FILES_MAX} files, and a simulated node cannot list them all`,
      );
  }
}

const mirrorOf = (name: string): string | null => /^volumes\/[^/]+\//.exec(name)?.[0] ?? null;

/** When each mirror was last written. */
function mirrorTimesIn(files: Listed): Map<string | null, number> {
  const times = new Map<string | null, number>();
  for (const [name, { changedMs }] of files) {
    const mirror = mirrorOf(name);
    if (mirror !== null) times.set(mirror, Math.max(changedMs, times.get(mirror) ?? 0));
  }
  return times;
}

/** Adds a disk's files to the list. If a mirror is on two disks, the most recently written copy wins. */
function addDisk(files: Listed, disk: Listed): void {
  const known = mirrorTimesIn(files);
  const added = mirrorTimesIn(disk);
  const isNewer = (name: string): boolean =>
    (added.get(mirrorOf(name)) ?? 0) > (known.get(mirrorOf(name)) ?? 0);
  for (const name of files.keys()) if (isNewer(name)) files.delete(name);
  for (const [name, file] of disk)
    if (mirrorOf(name) === null ? !files.has(name) : isNewer(name)) files.set(name, file);
}

/** Lists the data disks outside the node's directory. `notes` describes those that are missing or not its own. */
export function externalDisksOf({ dir, data, merge, clusterId }: NodeSettings): {
  bases: string[];
  notes: string[];
} {
  const bases: string[] = [];
  const notes: string[] = [];
  const known = readKnownDisksSync(dir)
    .filter(({ leaving }) => leaving !== "given-up")
    .map((each) => each.dir);
  for (const base of new Set([...data.dirs, ...known.filter(isAbsolute)])) {
    const mark = unlessDamaged(() => readDiskMarkerSync(base));
    if (mark?.cluster === clusterId.toHex() && mark.node === merge.self) bases.push(base);
    else notes.push(`its disk ${base} is missing, or lacks the node's mark`);
  }
  return { bases, notes };
}

/** Predicts the state of a stopped node's disks at its next start, from their ownership markers. */
export function stoppedNodeDisks(node: NodeSettings): ImageDisk[] {
  const { dirs, useOwnDir } = node.data;
  if (dirs.length === 0) return [];
  const { bases } = externalDisksOf(node);
  const known = readKnownDisksSync(node.dir);
  // An unused directory counts as present, since the next start will claim it.
  const isThere = (dir: string): boolean =>
    bases.includes(dir) || (!known.some((each) => each.dir === dir) && existsSync(dir));
  return [
    ...DATA_FOLDERS.map(
      (dir): ImageDisk => ({ dir, state: useOwnDir ? "ok" : "empty", isSeparate: false }),
    ),
    ...dirs.map(
      (dir): ImageDisk => ({
        dir,
        state: isThere(dir) ? "ok" : "missing",
        isSeparate: true,
        key: diskKeyOf(dir),
      }),
    ),
  ];
}

export type DiskFreeSpace = {
  readonly base: string;
  readonly key: string;
  readonly freeBytes: number;
};

/** Lists a node's disks with their free space: the lower of `chunks/` and `volumes/`, which may be mounts. */
export function freeSpaceByDisk(node: NodeSettings): DiskFreeSpace[] {
  return [node.dir, ...externalDisksOf(node).bases].map((base, at) => {
    const folders = DATA_FOLDERS.map((folder) => join(base, folder));
    const spaces = folders.map((folder) => spaceOf(existsSync(folder) ? folder : base));
    const freeBytes = Math.min(...spaces.map((space) => space.freeBytes));
    return { base, key: at === 0 ? OWN_DISK_KEY : diskKeyOf(base), freeBytes };
  });
}

/** Lists a stopped node's merge, volume and chunk files on all disks. Throws INPUT_TOO_LARGE or a system error. */
export function listNodeFiles(node: NodeSettings): {
  files: ReadonlyMap<string, ImageFile>;
  notes: string[];
} {
  const files: Listed = new Map();
  for (const folder of [node.merge.folder, ...DATA_FOLDERS]) list(files, node.dir, folder);
  const { bases, notes } = externalDisksOf(node);
  for (const base of bases) {
    const disk: Listed = new Map();
    for (const folder of DATA_FOLDERS) list(disk, base, folder);
    for (const file of disk.values()) file.disk = diskKeyOf(base);
    addDisk(files, disk);
  }
  return { files, notes };
}
