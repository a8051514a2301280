/**
 * Knows which disks the folders of a local source are on, and were on at earlier copies. A missing file
 * proves a deletion only while its disk is mounted.
 */
import { mkdirSync, realpathSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { list, parseShaped, type ReceivedJson, text } from "../../base/shape.ts";
import { plannedMountPoints, presentMounts, readOrEmpty } from "../../os/mounts.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { statOrNull } from "./walk.ts";

/** The file keeps this many of the newest sources. */
const SOURCE_COUNT_MAX = 1_000;

/** A folder of the source at which a mount begins to hold its files. */
const PLACEMENT = { folder: text, point: text, root: text };
const RECORDS = list({ source: text, placements: list(PLACEMENT) });
type Placement = ReceivedJson<typeof PLACEMENT>;

export class SourceDisks {
  private readonly source: string;
  private readonly file: string;
  private readonly read: typeof readOrEmpty;
  /** The root of the mount at each point. It is read last, since a listing wakes an automounter. */
  private mounted = new Map<string, string>();
  private readonly remembered: readonly Placement[];
  private readonly planned: readonly string[];

  constructor(source: string, stateFolder: string, read = readOrEmpty) {
    this.source = resolve(source);
    this.file = join(stateFolder, "source-disks.json");
    this.read = read;
    this.remembered = this.records().find((each) => each.source === this.source)?.placements ?? [];
    this.planned = plannedMountPoints(read).flatMap((point) => realPathOf(point) ?? []);
  }

  /** Reads what is mounted now. Call it once the source is listed. */
  look(): void {
    this.mounted = new Map(presentMounts(this.read).map(({ point, root }) => [point, root]));
  }

  hasFolder(folder: string): boolean {
    return statOrNull(join(this.source, folder))?.isDirectory() === true;
  }

  /** The mount point of a folder's disk, if an earlier copy or /etc/fstab knows one and nothing is mounted there. */
  unmountedPointOf(folder: string): string | null {
    const points = this.remembered
      .filter((each) => each.folder === folder)
      .map(({ point }) => point);
    const planned = this.pointAbove(folder, this.planned);
    if (planned !== null) points.push(planned);
    return this.mounted.size === 0
      ? null
      : (points.find((point) => !this.mounted.has(point)) ?? null);
  }

  /** Whether an earlier copy found the source on the same mounts. */
  isAsBefore(): boolean {
    return this.remembered.length > 0 && this.remembered.every((each) => this.isPresent(each));
  }

  /**
   * Records the mounts of these folders, of which each comes after its parent. A mount that is missing
   * stays in the record, unless the target no longer has anything from it.
   */
  async remember(folders: Iterable<string>, forgetsMissing: boolean): Promise<void> {
    const placements = this.remembered.filter((each) => !forgetsMissing || this.isPresent(each));
    const pointByFolder = new Map<string, string | null>();
    for (const folder of folders) {
      const point = this.pointAbove(folder, []);
      pointByFolder.set(folder, point);
      const isInherited =
        folder !== "" && point === pointByFolder.get(folder.replace(/[^/]*\/$/, ""));
      const isRecorded = placements.some((each) => each.folder === folder && each.point === point);
      if (point !== null && !isInherited && !isRecorded)
        placements.push({ folder, point, root: this.mounted.get(point) ?? "/" });
    }
    if (Bun.deepEquals(placements, this.remembered)) return;
    const others = this.records().filter(({ source }) => source !== this.source);
    const records = [...others, { source: this.source, placements }].slice(-SOURCE_COUNT_MAX);
    try {
      mkdirSync(dirname(this.file), { recursive: true, mode: 0o700 });
      await replaceFile(this.file, JSON.stringify({ records }), 0o600);
    } catch {
      // A user without a home directory can still copy. Such a source is never `isAsBefore`.
    }
  }

  private isPresent({ point, root }: Placement): boolean {
    return this.mounted.get(point) === root;
  }

  /** The innermost mount point at or above a folder, among those in use and `further` ones. */
  private pointAbove(folder: string, further: readonly string[]): string | null {
    for (let path = realPathOf(join(this.source, folder)); path !== null; path = dirname(path)) {
      if (this.mounted.has(path) || further.includes(path)) return path;
      if (path === "/") break;
    }
    return null;
  }

  private records(): ReceivedJson<typeof RECORDS> {
    return parseShaped({ records: RECORDS }, readOrEmpty(this.file))?.records ?? [];
  }
}

function realPathOf(path: string): string | null {
  try {
    return realpathSync.native(path);
  } catch {
    return null;
  }
}
