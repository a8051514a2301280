/**
 * Knows which disks the folders of a local source are on, and were on at earlier copies. A missing file
 * proves a deletion only on the mounts where the source once had all files of the target.
 */
import { mkdirSync, realpathSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { list, parseShaped, type ReceivedJson, text } from "../../base/shape.ts";
import { plannedMountPoints, presentMounts, readOrEmpty } from "../../os/mounts.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { statOrNull } from "./walk.ts";

/** The file keeps this many of the newest sources. */
const SOURCE_COUNT_MAX = 1_000;
const JOB_COUNT_MAX = 100;

/** A folder of the source at which a mount begins to hold its files. */
const PLACEMENT = { folder: text, point: text, root: text };
/** `jobs` names the copies for which the source was whole on these mounts. */
const RECORDS = list({ source: text, placements: list(PLACEMENT), jobs: list(text) });
type Placement = ReceivedJson<typeof PLACEMENT>;

export class SourceDisks {
  private readonly source: string;
  private readonly job: string;
  private readonly file: string;
  private readonly read: typeof readOrEmpty;
  /** The root of the mount at each point. It is read last, since a listing wakes an automounter. */
  private mounted = new Map<string, string>();
  private readonly remembered: readonly Placement[];
  private readonly wholeJobs: readonly string[];
  private readonly planned: readonly string[];

  /** `job` stands for the copy's target and patterns, since a source can be whole for one and not for another. */
  constructor(source: string, job: string, stateFolder: string, read = readOrEmpty) {
    this.source = resolve(source);
    this.job = Bun.hash(job).toString(16);
    this.file = join(stateFolder, "source-disks.json");
    this.read = read;
    const record = this.records().find((each) => each.source === this.source);
    this.remembered = record?.placements ?? [];
    this.wholeJobs = record?.jobs ?? [];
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

  /** Whether an earlier run of this job found the source whole, and no other mount has taken the place of one since. */
  isAsBefore(): boolean {
    return this.wholeJobs.includes(this.job) && !this.remembered.some(this.isReplaced);
  }

  /**
   * Records the mounts of these folders, of which each comes after its parent. A mount that is missing
   * stays in the record, unless the target no longer has anything from it. The source is whole if the
   * target is left with nothing else.
   */
  async remember(
    folders: Iterable<string>,
    { isWhole, forgetsMissing }: Readonly<Record<"isWhole" | "forgetsMissing", boolean>>,
  ): Promise<void> {
    const placements = this.remembered.filter(
      (each) => !this.isReplaced(each) && (!forgetsMissing || this.mounted.has(each.point)),
    );
    const jobs = new Set(this.remembered.some(this.isReplaced) ? [] : this.wholeJobs);
    if (isWhole) jobs.add(this.job);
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
    if (Bun.deepEquals([placements, [...jobs]], [this.remembered, this.wholeJobs])) return;
    const record = { source: this.source, placements, jobs: [...jobs].slice(-JOB_COUNT_MAX) };
    const others = this.records().filter(({ source }) => source !== this.source);
    const records = [...others, record].slice(-SOURCE_COUNT_MAX);
    try {
      mkdirSync(dirname(this.file), { recursive: true, mode: 0o700 });
      await replaceFile(this.file, JSON.stringify({ records }), 0o600);
    } catch {
      // A user without a home directory can still copy. Such a source is never `isAsBefore`.
    }
  }

  /** A container sees this when the disk behind its folder is not mounted on the host. */
  private readonly isReplaced = ({ point, root }: Placement): boolean =>
    (this.mounted.get(point) ?? root) !== root;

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
